//! Commands on collections cost what their smallest input or their result does.

use super::allocations::allocated_by;
use crate::engine_large::{NOW, command, logged_bytes, logging};
use crate::engine_ops::{run_by, words};
use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::reply::{Reply, errors};

const MEMBERS: usize = 50_000;
/// Less than one byte for each member of the large input.
const FEW_BYTES: usize = 32 * 1024;

fn names(names: &str) -> Reply {
    Reply::Array(names.split_whitespace().map(Reply::bulk).collect())
}

fn with_large_inputs() -> Engine {
    let engine = Engine::new(&EngineOptions::default());
    let members: String = (0..MEMBERS).map(|i| format!("m{i} ")).collect();
    let scored: String = (0..MEMBERS).map(|i| format!("{i} m{i} ")).collect();
    command(&engine, &format!("zadd all {scored}"));
    command(&engine, &format!("sadd set {members}"));
    command(&engine, &format!("rpush list {members}"));
    command(&engine, "zadd few 1 m7 2 m9 3 other");
    command(&engine, "sadd fewset m7 other");
    engine
}

#[track_caller]
fn check_cheap(engine: &Engine, cases: &[(&str, Reply)]) {
    for (line, expected) in cases {
        let (reply, bytes) = allocated_by(|| command(engine, line));
        assert_eq!(reply, *expected, "{line}");
        assert!(bytes < FEW_BYTES, "{line} allocated {bytes} bytes");
    }
}

#[test]
fn intersections_and_differences_follow_the_small_input() {
    let cases = [
        ("zinter 2 all few", names("m7 m9")),
        ("zinter 2 few all", names("m7 m9")),
        ("zinter 3 set all few", names("m7 m9")),
        ("zinter 2 all missing", names("")),
        ("zinterstore out 2 all few", Reply::Integer(2)),
        ("zdiff 2 few all", names("other")),
        ("zdiff 2 missing all", names("")),
        ("zdiffstore out 3 few set all", Reply::Integer(1)),
        ("zintercard 2 all few", Reply::Integer(2)),
        ("sinterstore out set fewset", Reply::Integer(1)),
        ("sdiffstore out fewset set", Reply::Integer(1)),
    ];
    check_cheap(&with_large_inputs(), &cases);
}

#[test]
fn a_difference_takes_smaller_and_larger_inputs_together() {
    let engine = with_large_inputs();
    command(&engine, "sadd some m1 other a b");
    command(&engine, "sadd one a");
    assert_eq!(command(&engine, "sdiff some one set fewset"), Reply::Set(vec![Reply::bulk("b")]));
    assert_eq!(command(&engine, "zdiff 4 some few all one"), names("b"));
    let left = Reply::Integer(MEMBERS as i64 - 2);
    assert_eq!(command(&engine, "sdiffstore out set fewset some one missing"), left);
}

#[test]
fn sort_without_an_order_reads_only_its_limit() {
    let cases = [
        ("sort all by nosort limit 0 3", names("m0 m1 m2")),
        ("sort all by nosort limit 1 2 desc", names("m49998 m49997")),
        ("sort list by nosort limit 30000 2", names("m30000 m30001")),
        ("sort list by nosort limit 49999 -1 desc", names("m0")),
        ("sort list by nosort limit 50000 5", names("")),
        ("sort list by nosort limit -4 1 get # get #", names("m0 m0")),
        ("sort list by nosort limit 0 5 store out", Reply::Integer(5)),
    ];
    check_cheap(&with_large_inputs(), &cases);
}

#[test]
fn sort_does_not_copy_a_value_for_each_element() {
    let engine = Engine::new(&EngineOptions { max_memory: Some(64 << 20), ..Default::default() });
    command(&engine, &format!("rpush list {}", "1 ".repeat(20_000)));
    command(&engine, &format!("set w_1 {}", "w".repeat(10_000)));
    for (line, expected) in [
        ("sort list by w_* alpha limit 0 1", names("1")),
        ("sort list by nosort get w_* store out", Reply::error(errors::MANY_REPEATS)),
        ("sort list by nosort limit 0 100 get w_* store out", Reply::Integer(100)),
    ] {
        let (reply, bytes) = allocated_by(|| command(&engine, line));
        assert_eq!(reply, expected, "{line}");
        assert!(bytes < 8 << 20, "{line} allocated {bytes} bytes");
    }
}

#[test]
fn a_field_that_is_named_many_times_is_changed_once() {
    let engine = logging(&EngineOptions::default());
    command(&engine, &format!("hset hash field {}", "v".repeat(100_000)));
    logged_bytes(&engine);
    let line = format!("hexpire hash 100 fields 1000 {}", "field ".repeat(1000));
    let (reply, bytes) = allocated_by(|| command(&engine, &line));
    assert_eq!(reply, Reply::Array(vec![Reply::Integer(1); 1000]));
    assert!(bytes < 2 << 20, "{bytes} bytes allocated");
    assert!(logged_bytes(&engine) < 101_000);
    assert_eq!(
        command(&engine, "httl hash fields 1 field"),
        Reply::Array(vec![Reply::Integer(100)])
    );
}

#[test]
fn an_edit_of_a_small_collection_does_not_copy_it() {
    let engine = Engine::new(&EngineOptions::default());
    let pairs: String = (0..100).map(|i| format!("{i:03} member-{i:020} ")).collect();
    command(&engine, &format!("zadd sorted {pairs}"));
    command(&engine, &format!("hset hash {pairs}"));
    // The first removal leaves spare bytes.
    command(&engine, "hdel hash 007");
    let (_, baseline) = allocated_by(|| command(&engine, "hlen hash"));
    for (line, expected) in [
        ("hset hash 050 short", 0),
        ("hset hash 007 back", 1),
        ("hdel hash 008", 1),
        ("zadd sorted ch 99.5 member-00000000000000000003", 1),
        ("zadd sorted ch -1 member-00000000000000000098", 1),
    ] {
        let (reply, bytes) = allocated_by(|| command(&engine, line));
        assert_eq!(reply, Reply::Integer(expected), "{line}");
        assert!(bytes < baseline + 1024, "{line} allocated {bytes} bytes");
    }
    assert_eq!(command(&engine, "hmget hash 050 007"), names("short back"));
    assert_eq!(command(&engine, "zrank sorted member-00000000000000000003"), Reply::Integer(99));
    assert_eq!(command(&engine, "object encoding sorted"), Reply::bulk("listpack"));
}

#[test]
fn many_pending_entries_are_deleted_by_one_command() {
    let engine = Engine::new(&EngineOptions::default());
    (1..=MEMBERS).for_each(|i| drop(command(&engine, &format!("xadd all {i}-0 f v"))));
    command(&engine, "xgroup create all group 0");
    command(&engine, "xreadgroup group group me streams all >");
    let ids: String = (1..=MEMBERS).map(|i| format!(" {i}-0")).collect();
    for head in ["xackdel stream group", "xdelex stream delref"] {
        command(&engine, "copy all stream replace");
        command(&engine, &format!("{head} ids {MEMBERS}{ids}"));
        assert_eq!(command(&engine, "xpending stream group - + 1"), names(""), "{head}");
        assert_eq!(command(&engine, "xlen stream"), Reply::Integer(0), "{head}");
    }
}

#[test]
fn renaming_a_small_string_allocates_no_more_than_setting_it() {
    let engine = Engine::new(&EngineOptions::default());
    let allocated = |line: &str| {
        let mut bytes = 0;
        let reply = run_by(&words(line), NOW, |parsed, out| {
            bytes = allocated_by(|| engine.execute(parsed, NOW, out)).1;
        });
        assert!(!matches!(reply, Reply::Error(_)), "{line}");
        bytes
    };
    let round = || ["set {t}a value", "rename {t}a {t}b", "rename {t}b {t}a"].map(allocated);
    // The first round creates the segments and the index.
    round();
    let [set, there, back] = round();
    assert!(there <= set && back <= set, "{set}, {there}, {back}");
}
