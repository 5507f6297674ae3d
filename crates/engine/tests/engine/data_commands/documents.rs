//! JSON documents: where they differ from RedisJSON, and what depends on memory and other nodes.

use super::{check, text};
use crate::engine_large::{NOW, apply, command, logging, records};
use cluster::replication::Digester;
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{Engine, EngineOptions, Followed, Policy};

/// An array with a number and a string of this length.
fn document(len: usize) -> String {
    format!(r#"[1,"{}"]"#, "x".repeat(len))
}

#[test]
fn documents_are_keys_like_any_other() {
    check(
        "JSON.SET k $ [1] => OK
         PEXPIRE k 500
         JSON.SET k $ [2,3] => OK
         JSON.ARRAPPEND k $ 4 => [3]
         COPY k copy => 1
         RENAME k new => OK
         JSON.DEL new $[0] => 1
         JSON.MGET new copy k . => [[3,4] [2,3,4] nil]
         TYPE new => ReJSON-RL
         DEL copy
         SET string 1
         SCAN 0 COUNT 100000 TYPE rejson-rl => [0 [new]]
         SORT new => WRONGTYPE Operation against a key holding the wrong kind of value
         APPEND new 1 => WRONGTYPE Operation against a key holding the wrong kind of value
         JSON.GET string => WRONGTYPE Operation against a key holding the wrong kind of value
         + 500
         JSON.GET new => nil",
    );
}

#[test]
fn failed_command_changes_nothing() {
    check(
        "JSON.SET k $ [[1,9223372036854775807],[]]
         JSON.ARRINSERT k $[*] 1 0 => ERR index out of bounds
         JSON.NUMINCRBY k $..* 1 => ERR numeric overflow
         JSON.MSET other $ 1 k $[0] 1 k $[9] 1 => ERR array index out of range
         JSON.SET k $ 1x => ERR trailing characters at line 1 column 2
         JSON.SET k $ 1 FPHA FP16 => ERR FPHA is not supported
         JSON.DEL k $[ => ERR invalid JSON path at offset 2
         JSON.DEL k $[?('a'=~'(a{999}){999}')] => ERR the path is too complex
         JSON.DEL k $.length() => ERR calling a function is not supported in JSON paths
         JSON.DEL k $[-3] => 0
         JSON.MGET k other . => [[[1,9223372036854775807],[]] nil]",
    );
}

#[test]
fn filters_match_regular_expressions() {
    check(
        r#"JSON.SET k $ {"p":"^b","a":[{"t":"Äl","n":0},{"t":"bal","n":1},{"t":7,"n":2}]}
         JSON.GET k $.a[?(@.t=~'(?i)ä')].n => [0]
         JSON.GET k $.a[?(@.t=~'l$'||@.t=~'7')].n => [0,1]
         JSON.GET k $.a[?(@.t=~$.p)].n => [1]
         JSON.GET k $.a[?(@.t=~'^\\w{3,30}$')].n => [1]
         JSON.GET k $.a[?(@.t=~'(?i)[[[[[[[[[^a]]]]]]]]]')] => ERR the path is too complex
         JSON.GET k $.a[?(@.t=~'(')] => []
         JSON.GET k $.a[?(@.t=~7)] => []"#,
    );
}

#[test]
fn each_value_changes_once_and_assignments_see_earlier_ones() {
    check(
        "JSON.MSET k $ {} k $.a [1] k $.b 2 k $.c 3 k $.a[0] 5 => OK
         JSON.MSET k $.d [] k $.d [7,8] k $.d[1] 9 => OK
         JSON.NUMINCRBY k $.a[0,0] 1 => [6,6]
         JSON.DEL k $.b => 1
         JSON.OBJKEYS k => [a c d]
         JSON.GET k $.* => [[6],3,[7,9]]",
    );
}

#[test]
fn results_follow_the_path_however_many_matches_there_are() {
    check(
        "JSON.SET k $ [[null],[],7,[8,9],true]
         JSON.ARRPOP k $[3,0,1,2,3] => [9 null nil nil 9]
         JSON.ARRPOP k [1] => nil
         JSON.TOGGLE k $[4,0] => [0 nil]
         JSON.TOGGLE k [4] => true
         JSON.NUMINCRBY k $.none 1 => []
         JSON.NUMMULTBY k $..* 0.5 => [null,null,3.5,null,null,4.0]
         JSON.GET k => [[],[],3.5,[4.0],true]",
    );
    let engine = Engine::new(&EngineOptions::default());
    let reply = |line: &str| text(&command(&engine, line));
    let numbers = |from: u32| (from..from + 20_000).map(|it| it.to_string()).collect::<Vec<_>>();
    let [old, new] = [0, 1].map(|from| format!("[{}]", numbers(from).join(",")));
    reply(&format!("json.set k $ {old}"));
    assert!(reply("json.numincrby k $[*] 1") == new && reply("json.get k $[*]") == new);
    assert!(reply("json.get k $[*] $[0]") == format!(r#"{{\"$[*]\":{new},\"$[0]\":[1]}}"#));
    assert!(reply("json.mget k k $[*]") == format!("[{new} {new}]"));
    assert!(reply("json.resp k $[*]") == format!("[{}]", numbers(1).join(" ")));
}

/// A node in a container that leaves it only the usual share beside its limit.
fn node(limit: u64, policy: Policy) -> Engine {
    let options =
        EngineOptions { shards: 4, max_memory: Some(limit), policy, ..Default::default() };
    let engine = Engine::new(&options);
    engine.set_machine_bytes(limit / 3 * 4);
    engine
}

fn fill(engine: &Engine, bytes: usize) {
    let value = "x".repeat(10_000);
    (0..bytes / value.len()).for_each(|i| drop(command(engine, &format!("set {i} {value}"))));
}

#[test]
fn refused_commands_and_repeated_matches_evict_nothing() {
    let engine = node(16 << 20, Policy::AllKeysLru);
    let reply = |line: &str| text(&command(&engine, line));
    reply("json.set tiny $ [[[[[0]]]]]");
    reply(&format!("json.set numbers $ [{}0]", "0,".repeat(70_000)));
    fill(&engine, 13 << 20);
    let zeros = |brackets| format!("[{}]", ["0"; 99].join(",")).repeat(brackets);
    let keys = reply("dbsize");
    for (line, start) in [
        (format!("json.get tiny ${}", zeros(4)), "ERR the path is too complex"),
        (format!("json.get tiny ${}", zeros(3)), "OOM"),
        (format!("json.type tiny ${}", zeros(3)), "OOM"),
        (format!("json.clear tiny ${}", zeros(3)), "1"),
        (format!("json.set numbers $[*] {}", document(1000)), "ERR the document would exceed"),
    ] {
        let found = reply(&line);
        assert!(found.starts_with(start), "{line:.20}: {found:.80}");
    }
    assert_eq!(reply("dbsize"), keys);
}

#[test]
fn full_node_shrinks_a_large_document_in_place_and_refuses_to_copy_it() {
    let engine = node(48 << 20, Policy::NoEviction);
    let reply = |line: &str| text(&command(&engine, line));
    let parts = [document(10), document(4 << 20), document(20 << 20)].join(",");
    assert_eq!(reply(&format!("json.set k $ [{parts}]")), "OK");
    fill(&engine, 30 << 20);
    assert!(reply("json.get k").starts_with("OOM"));
    assert_eq!(reply("json.del k $[1]"), "1");
    assert_eq!(reply("json.strlen k $[*][1]"), format!("[10 {}]", 20 << 20));
    // The rest is small enough to be copied, which returns all the memory.
    assert_eq!(reply("json.del k $[1]"), "1");
    assert_eq!(reply(&format!("json.set other $ {}", document(12 << 20))), "OK");
}

#[test]
fn records_reproduce_documents_of_any_size() {
    let options = EngineOptions::default();
    let (primary, replica, loaded) = (logging(&options), logging(&options), Engine::new(&options));
    Group::all().for_each(|group| replica.become_replica(group));
    for line in [
        "set {a}string 1",
        &format!("json.set {{a}}k $ {}", document(100)),
        &format!("json.arrappend {{a}}k $ {}", document(9000)),
        "json.numincrby {a}k $..* 99",
        "copy {a}k {a}medium",
        &format!("json.mset {{a}}k $[1] {} {{a}}huge $ {0}", document(300_000)),
        "copy {a}k {a}large",
        "json.del {a}k $[1,2]",
        "json.clear {a}large $[0]",
    ] {
        assert!(!text(&command(&primary, line)).starts_with("ERR"), "{line:.40}");
        for (header, payload) in records(&primary) {
            assert_eq!(replica.follow_at(&header, &payload, NOW), Ok(Followed::Applied));
            apply(&loaded, header.group, &payload);
        }
        let state = |engine: &Engine| {
            let digest = engine.digest(Slot::of(b"a").group(), NOW, &Digester::new(1));
            digest.map(|(_, digest)| digest)
        };
        assert_eq!([state(&replica), state(&loaded)], [state(&primary); 2], "{line:.40}");
    }
    let first = command(&loaded, "json.mget {a}k {a}medium {a}large {a}huge [0]");
    assert_eq!(text(&first), "[100 100 0 1]");
    let usage =
        |key| text(&command(&loaded, &format!("memory usage {key}"))).parse::<u64>().unwrap();
    assert!((1..100).contains(&usage("{a}k")) && (300_000..330_000).contains(&usage("{a}huge")));
}

#[test]
fn naming_a_key_again_multiplies_neither_work_nor_records() {
    let engine = logging(&EngineOptions::default());
    command(&engine, &format!("json.set k $ {}", document(1 << 20)));
    command(&engine, &format!("json.set many $ [{}]", ["0"; 100].join(",")));
    let reply = command(&engine, &format!("json.mget {} $..x", "k ".repeat(1000)));
    assert_eq!(text(&reply), "ERR the path is too complex");
    let reply = command(&engine, &format!("json.mset {}", "k $[0] 2 ".repeat(2000)));
    assert_eq!(text(&reply), "ERR the path is too complex");
    records(&engine);
    command(&engine, &format!("json.mset {}", format!("many $[*] {} ", document(1000)).repeat(20)));
    let logged: usize = records(&engine).iter().map(|(_, payload)| payload.len()).sum();
    assert!((100_000..300_000).contains(&logged), "{logged}");
}

#[test]
fn documents_stay_within_the_memory_limit() {
    const LIMIT: usize = 8 << 20;
    for (policy, len) in [Policy::NoEviction, Policy::AllKeysLru]
        .into_iter()
        .flat_map(|policy| [3000, 50_000].map(|len| (policy, len)))
    {
        let max_memory = Some(LIMIT as u64);
        let options = EngineOptions { shards: 2, max_memory, policy, ..Default::default() };
        let (engine, value, mut refused) = (Engine::new(&options), document(len), 0);
        for i in 0..LIMIT / len {
            let reply = command(&engine, &format!("json.mset a{i} $ {value} b{i} $ {value}"));
            if text(&reply).starts_with("OOM") {
                assert_eq!(text(&command(&engine, &format!("exists a{i} b{i}"))), "0");
                refused += 1;
            }
        }
        let kept = text(&command(&engine, "dbsize")).parse::<usize>().unwrap() * len;
        assert!((LIMIT / 2..LIMIT).contains(&kept), "{policy:?}: {kept} bytes in parts of {len}");
        assert_eq!(refused > 0, policy == Policy::NoEviction);
        if refused > 0 {
            let grown = command(&engine, &format!("json.set a0 $[*] {}", document(1 << 20)));
            assert!(text(&grown).starts_with("OOM"));
            assert_eq!(text(&command(&engine, "json.del a0 $[1]")), "1");
            assert_eq!(text(&command(&engine, "json.get a0")), "[1]");
        }
    }
}
