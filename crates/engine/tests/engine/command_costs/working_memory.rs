//! Reservations of working memory on a full node whose machine has nothing to spare.

use crate::engine_large::{NOW, command};
use crate::engine_ops::{run_by, words};
use crabcache_engine::engine::{
    Access, Duty, Engine, EngineOptions, MemoryClass, Policy, Reach, When,
};
use crabcache_protocol::command::reply::Reply;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 48 * MIB;
const ELEMENTS: usize = 500_000;
/// It needs 30 MB at once, which is 13 MB more than the allowance, …
const SORT: &str = "sort list limit 0 1";
/// … and this one about as much in steps.
const SEARCH: &str = "georadius places 1 1 999 km count 1";

fn options(shards: usize, policy: Policy) -> EngineOptions {
    EngineOptions { shards, policy, max_memory: Some(LIMIT), ..EngineOptions::default() }
}

fn fill(engine: &Engine, value_bytes: usize) {
    engine.set_machine_bytes(LIMIT / 3 * 4);
    let value = "v".repeat(value_bytes);
    (0..LIMIT as usize / value_bytes)
        .for_each(|i| _ = command(engine, &format!("set {i} {value}")));
}

fn full(shards: usize, policy: Policy) -> Engine {
    let engine = Engine::new(&options(shards, policy));
    command(&engine, &format!("rpush list{}", " 1".repeat(ELEMENTS)));
    fill(&engine, 10_000);
    engine
}

fn keys(engine: &Engine) -> i64 {
    let Reply::Integer(keys) = command(engine, "dbsize") else { panic!("a number") };
    keys
}

/// Executes a command like a script that holds all shards.
fn in_script(engine: &Engine, line: &str, is_admitted: bool) -> Reply {
    let when = When { now: NOW, access: Access::Counted, duty: Duty::Any };
    let reply = engine.transact(Reach::All, when, |script| {
        if is_admitted {
            script.admit();
        }
        run_by(&words(line), NOW, |command, out| script.run(command, out).expect("a locked key"))
    });
    reply.expect("a node without a cluster")
}

#[track_caller]
fn assert_refused(reply: Reply) {
    let Reply::Error(text) = reply else { panic!("it was executed") };
    assert!(text.starts_with("OOM ") && text.contains("memory.max_memory"), "{text}");
}

#[test]
fn a_cache_evicts_for_a_command_whichever_shards_that_holds() {
    for (shards, is_script) in [(1, false), (4, false), (4, true)] {
        let engine = full(shards, Policy::CacheEntries);
        let reply = if is_script { in_script(&engine, SORT, true) } else { command(&engine, SORT) };
        assert_eq!(reply, Reply::Array(vec![Reply::bulk("1")]), "{shards} shards");
        let freed = LIMIT - engine.used_bytes();
        assert!((12 * MIB..20 * MIB).contains(&freed), "{shards} shards: {freed}");
        assert_eq!(engine.charges().transient_bytes(), 0);
    }
}

#[test]
fn a_command_that_reserves_in_steps_is_repeated_until_it_has_enough() {
    for (shards, is_script) in [(1, false), (4, true)] {
        let engine = Engine::new(&options(shards, Policy::CacheEntries));
        for part in 0..40 {
            let places: String = (0..10_000).map(|i| format!(" 1 1 {part}.{i}")).collect();
            command(&engine, &format!("geoadd places{places}"));
        }
        fill(&engine, 10_000);
        let before = keys(&engine);
        let reply =
            if is_script { in_script(&engine, SEARCH, false) } else { command(&engine, SEARCH) };
        assert!(matches!(reply, Reply::Array(_)) && keys(&engine) < before, "{reply:?}");
        assert_eq!(engine.charges().transient_bytes(), 0);
    }
}

#[test]
fn a_command_that_cannot_fit_evicts_nothing() {
    let engine = full(4, Policy::CacheEntries);
    command(&engine, &format!("rpush list{}", " 1".repeat(ELEMENTS)));
    let before = keys(&engine);
    assert_refused(command(&engine, SORT));
    assert_eq!((keys(&engine), engine.charges().transient_bytes()), (before, 0));
}

/// Creates data, and checks that each command is refused without an eviction.
#[track_caller]
fn check_early_refusals(data: impl IntoIterator<Item = String>, commands: &[&str]) {
    let engine = Engine::new(&options(4, Policy::CacheEntries));
    for line in data {
        assert!(!matches!(command(&engine, &line), Reply::Error(_)), "{line:.40}");
    }
    fill(&engine, 10_000);
    let before = keys(&engine);
    for line in commands {
        assert_refused(command(&engine, line));
        assert_eq!((keys(&engine), engine.charges().transient_bytes()), (before, 0), "{line:.40}");
    }
}

/// Commands that add `parts` times 10,000 different names, each after these words.
fn names(command: &str, before: &str, parts: usize) -> impl Iterator<Item = String> {
    let names = move |part| String::from_iter((0..10_000).map(|i| format!("{before} {part}.{i}")));
    (0..parts).map(move |part| format!("{command}{}", names(part)))
}

#[test]
fn commands_on_sets_are_refused_before_they_evict() {
    let data = names("sadd s", "", 110).chain(names("sadd half", "", 50));
    let commands = ["sunion s", "sinter s s", "sdiff s", "sdiffstore d s half", "spop s 900000"];
    check_early_refusals(data, &commands);
}

#[test]
fn commands_on_sorted_sets_are_refused_before_they_evict() {
    let search = "georadius z 1 1 999 km withcoord";
    let commands = [search, "zunion 1 z", "zinter 2 z z withscores", "zdiffstore d 1 z"];
    check_early_refusals(names("geoadd z", " 1 1", 55), &commands);
}

#[test]
fn commands_on_lists_are_refused_before_they_evict() {
    let data = (0..200).map(|_| format!("rpush l{}", " 1 2".repeat(11_000)));
    let sort = "sort l by nosort limit 0 300000 get # get a get b get c";
    check_early_refusals(data, &["lpos l 1 count 0", "lrem l 0 1", sort]);
}

#[test]
fn commands_on_pending_entries_are_refused_before_they_evict() {
    let create = "xgroup create x g 0 mkstream".to_owned();
    let batch = |_| {
        let entries = std::iter::repeat_n("xadd x * f v".to_owned(), 10_000);
        entries.chain(["xreadgroup group g c streams x >".to_owned()])
    };
    let data = [create].into_iter().chain((0..30).flat_map(batch));
    check_early_refusals(data, &["xautoclaim x g d 0 0 count 300000", "xpending x g - + 300000"]);
}

#[test]
fn changes_of_fields_and_documents_are_refused_before_they_evict() {
    let fields = (0..300).map(|i| format!("hset h {i} {}", "v".repeat(60_000)));
    let document = format!("json.set j $ [{}1]", "1,".repeat(70_000));
    let names = String::from_iter((0..300).map(|i| format!(" {i}")));
    let expire = format!("hgetex h ex 99 fields 300{names}");
    let edit = format!("json.set j $[*] \"{}\"", "x".repeat(400));
    check_early_refusals(fields.chain([document]), &[&expire, &edit]);
}

#[test]
fn a_node_evicts_for_the_record_of_a_whole_collection() {
    for line in ["persist h", "rename h other"] {
        let engine = Engine::new(&options(1, Policy::CacheEntries));
        engine.open_log();
        engine.start_log();
        fill(&engine, 10_000);
        (0..400).for_each(|i| _ = command(&engine, &format!("hset h {i} {}", "v".repeat(60_000))));
        command(&engine, "expire h 99");
        assert!(!matches!(command(&engine, line), Reply::Error(_)), "{line}");
        assert!(engine.used_bytes() < LIMIT - 5 * MIB, "{line}: {}", engine.used_bytes());
    }
}

#[test]
fn a_cluster_stores_no_filter_or_document_that_a_replica_could_not_copy() {
    let engine = Engine::new(&options(4, Policy::CacheEntries));
    engine.set_machine_bytes(LIMIT / 3 * 4);
    engine.open_log();
    engine.start_log();
    engine.keep_groups_apart();
    let string = |mebibytes| format!("\"{}\"", "x".repeat(mebibytes * MIB as usize));
    command(&engine, &format!("json.set j $ [{}]", string(11)));
    assert_refused(command(&engine, "bf.reserve f 0.01 12000000"));
    let writes = [
        format!("json.set k $ {}", string(13)),
        format!("json.arrappend j $ {}", string(2)),
        format!("json.mset k $ 1 j $[0] {}", string(13)),
    ];
    for line in writes {
        let reply = command(&engine, &line);
        assert!(matches!(&reply, Reply::Error(text) if text.starts_with("OOM ")), "{line:.20}");
    }
    assert_eq!(command(&engine, "json.del j $[0]"), Reply::Integer(1));
}

#[test]
fn a_value_that_cannot_fit_evicts_nothing_as_it_arrives() {
    let engine = Engine::new(&options(4, Policy::CacheEntries));
    (0..200).for_each(|_| _ = command(&engine, &format!("rpush l {}", "v".repeat(60_000))));
    fill(&engine, 10_000);
    let before = keys(&engine);
    let receive = |mebibytes: usize| {
        let mut buffer = engine.incoming_buffer(mebibytes << 20).expect("a buffer");
        (1..=16 * mebibytes).all(|parts| engine.claim(&mut buffer, parts << 16, 0, NOW))
    };
    assert_eq!((receive(40), receive(60), keys(&engine)), (false, false, before));
    assert!(engine.no_memory_for_argument().contains("process less data at once"));
    assert!(receive(30));
    while matches!(command(&engine, &format!("rpush l {}", "v".repeat(60_000))), Reply::Integer(_))
    {
    }
    assert!(!receive(20) && engine.no_memory_for_argument().contains("not cache entries"));
}

#[test]
fn a_small_result_of_huge_inputs_is_not_refused() {
    let engine = Engine::new(&options(4, Policy::CacheEntries));
    names("sadd s", "", 20).for_each(|line| _ = command(&engine, &line));
    fill(&engine, 10_000);
    let same = " s".repeat(12);
    assert_eq!(command(&engine, &format!("sunionstore d{same}")), Reply::Integer(200_000));
}

#[test]
fn a_node_that_cannot_evict_lends_only_what_its_machine_has() {
    let engine = full(4, Policy::NoEviction);
    assert_refused(command(&engine, "sort list store list"));
    assert_refused(in_script(&engine, SORT, true));
    engine.set_machine_bytes(8 * LIMIT);
    assert!(matches!(command(&engine, SORT), Reply::Array(_)));
    engine.set_machine_bytes(LIMIT / 3 * 4);
    assert_eq!(command(&engine, "lrem list 0 1"), Reply::Integer(ELEMENTS as i64));
}

#[test]
fn an_admitted_unit_gets_more_than_the_headroom() {
    let engine = Engine::new(&options(4, Policy::NoEviction));
    command(&engine, &format!("rpush list{}", " 1".repeat(4 * ELEMENTS)));
    assert_refused(in_script(&engine, SORT, false));
    assert!(matches!(in_script(&engine, SORT, true), Reply::Array(_)));
}

#[test]
fn evicted_values_that_are_still_in_use_are_not_free() {
    let engine = Engine::new(&options(4, Policy::AllKeysRandom));
    fill(&engine, 200_000);
    let replies: Vec<_> = (0..60).map(|i| command(&engine, &format!("get {}", 4 * i))).collect();
    let mut charge = engine.charges().charge(MemoryClass::Working);
    engine.grow_charge(&mut charge, 36 * MIB as usize, NOW).expect("other values are evicted");
    let (loose, all) = (engine.loose_bytes(), engine.big_bytes());
    assert!(loose > 2 * MIB && all <= 29 * MIB, "{loose} of {all}");
    drop(replies);
}
