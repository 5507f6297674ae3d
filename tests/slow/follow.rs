//! `crabcache migrate --follow` from real Redis and Valkey servers.

use crate::rollback::{Contents, assert_equal, contents};
use crabcache_common::clock;
use std::time::Duration;
use testkit::dataset::LIBRARY;
use testkit::import::{Connection, migrate, start_node};
use testkit::nodes::Nodes;
use testkit::{Redis, eventually, ports};

pub(crate) use testkit::Follow;

pub(crate) const DISKLESS: &str = "--repl-diskless-sync-delay 0";

/// Twenty writes of all types, some across slots.
fn writes(i: u64) -> Vec<String> {
    let (a, b) = (i % 50, i * 7 % 50);
    let text = format!(
        "SET s{a} {i} EX 9000|INCR n{a}|INCRBYFLOAT f{a} 0.5|APPEND t{a} x|HSET h{a} {b} {i}|\
         EXPIRE h{a} 9000|RPUSH l{a} {i} {a}|LMOVE l{a} done{b} LEFT RIGHT|SADD set{a} {i} {b}|\
         SPOP set{a}|ZINCRBY z{a} 1.5 {b}|XADD x{a} MAXLEN 9 * f {i}|MSET m{a} {i} o{b} {i}|\
         DEL m{b} s{b}|MULTI|DECR from{a}|INCR to{b}|EXEC|SET new {i}|RENAME new r{a}|\
         SETBIT b{a} {b} 1|HINCRBY h{b} n 2"
    );
    text.split('|').map(str::to_owned).collect()
}

#[test]
fn cluster_equals_each_kind_of_source_after_mixed_writes() {
    let nodes = Nodes::steady();
    let to = format!("127.0.0.1:{}", nodes.port(1));
    let mut target = Connection::to(&format!("127.0.0.1:{}", nodes.forward_port(2)));
    for program in Redis::all_programs() {
        let redis = Redis::start_program(&program, DISKLESS);
        let mut source = redis.connect();
        source.run((0..100).flat_map(writes));
        source.run(["SELECT 2", "SET flushed 1", "SELECT 0", "XGROUP CREATE g g 0 MKSTREAM"]);
        let follow = Follow::start(&redis.address, &to, &["--replace"]);
        follow.until(&["in sync"]);
        source.run(["SELECT 2", "FLUSHDB", "SELECT 0", "MOVE n1 2", "COPY h1 copy DB 2"]);
        source.run(["XADD g * a b", "XREADGROUP GROUP g c STREAMS g >", "SORT l1 STORE sorted"]);
        source.run(["SUNIONSTORE union set1 set2", "MSETNX p 1 q 2", "GETEX p EX 9000"]);
        // 10,000 writes per second for three seconds.
        let began = clock::boot_millis();
        for step in 0..300 {
            let early = (began + step * 10).saturating_sub(clock::boot_millis());
            std::thread::park_timeout(Duration::from_millis(early));
            source.run((step * 5..step * 5 + 5).flat_map(writes));
        }
        source.run(["SET last 1"]);
        let ended = clock::boot_millis();
        eventually("the last write", || target.get::<u8>("EXISTS last") == 1);
        follow.finish();
        let (writing, waiting) = (ended - began, clock::boot_millis() - ended);
        eprintln!("{program}: 30,000 writes in {writing} ms, finished {waiting} ms after the last");
        let [mut found, mut expected] = [&mut target, &mut source].map(|it| contents(it, &[0, 2]));
        // Older servers do not replicate this counter to their own replicas either.
        for (value, _) in found.values_mut().chain(expected.values_mut()) {
            if let rdb::Value::Stream(stream) = value {
                stream.groups.iter_mut().for_each(|group| group.entries_read = None);
            }
        }
        assert_equal(&found, &expected);
    }
}

#[test]
fn broken_link_resumes_or_starts_over_and_spares_other_keys() {
    let Some(redis) = Redis::start("--repl-diskless-sync no --enable-debug-command yes") else {
        return;
    };
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    source.run(["MSET a1 1 a2 2 other 3"]);
    target.run(["SET own 1"]);
    migrate(&redis.address, &to, &["--follow"]).expect(1, &["already has keys", "--replace"]);
    let mut follow = Follow::start(&redis.address, &to, &["--prefix", "p:", "--match", "a*"]);
    follow.until(&["in sync"]);
    source.run(["CLIENT KILL TYPE replica", "INCR a1", "RENAME other a3"]);
    follow.until(&["broke", "resumed", "in sync"]);
    assert_eq!(target.get::<Vec<u8>>("MGET p:a1 p:a2 p:a3"), [2, 2, 3]);
    assert_eq!(source.info("sync_full"), 1);
    source.run(["DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica", "DEL a2"]);
    follow.until(&["starting over", "in sync"]);
    assert_eq!(target.get::<Vec<Option<u8>>>("MGET own p:a1 p:a2"), [Some(1), Some(2), None]);
    source.run(["DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica", "FLUSHALL"]);
    follow.until(&["is empty now"]);
    assert_eq!((follow.exit_code(), target.get::<u8>("DBSIZE")), (Some(1), 3));
}

#[test]
fn restarted_source_does_not_wipe_the_target() {
    check_restart(DISKLESS);
    check_restart(&format!("{DISKLESS} --user default on nopass ~* +@all -info"));
}

fn check_restart(options: &str) {
    let Some(redis) = Redis::start(options) else { return };
    let (_node, to, mut target) = start_node(&[]);
    redis.connect().run(["MSET a 1 b 2"]);
    let mut follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    follow.signal("STOP");
    let redis = redis.restart(options);
    redis.connect().run(["SET written-after-the-restart 1"]);
    follow.signal("CONT");
    follow.until(&["has restarted"]);
    assert_eq!(follow.exit_code(), Some(1));
    assert_eq!(target.get::<Vec<u8>>("MGET a b"), [1, 2]);
}

#[test]
fn function_flush_on_the_source_spares_the_targets_libraries() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (_node, to, mut target) = start_node(&[]);
    let library = b"#!lua name=own\nredis.register_function('seven', function() return 7 end)";
    target.get_with::<String>("FUNCTION LOAD", &[library]);
    let mut follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    redis.connect().run(["FUNCTION FLUSH"]);
    follow.until(&["can delete other libraries"]);
    follow.signal("INT");
    assert_eq!((follow.exit_code(), target.get::<u8>("FCALL seven 0")), (Some(1), 7));
}

#[test]
fn key_that_expires_on_a_lagging_target_is_repaired() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    follow.signal("STOP");
    source.run(["MULTI", "HSET h a 1", "PEXPIRE h 200", "HSET h b 2", "EXPIRE h 9000", "EXEC"]);
    source.run(["SET timer 1 PX 300"]);
    eventually("the first TTL", || source.get::<u8>("EXISTS timer") == 0);
    follow.signal("CONT");
    follow.finish();
    assert_equal(&contents(&mut target, &[0]), &contents(&mut source, &[0]));
}

#[test]
fn hash_field_that_expires_on_a_lagging_target_is_repaired() {
    let Some(program) = Redis::reference() else { return };
    let redis = Redis::start_program(&program, DISKLESS);
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    follow.signal("STOP");
    source.run(["MULTI", "HSET h f 5", "HPEXPIRE h 200 FIELDS 1 f", "HINCRBY h f 1"]);
    source.run(["HEXPIRE h 9000 FIELDS 1 f", "EXEC", "SET timer 1 PX 300"]);
    eventually("the first TTL", || source.get::<u8>("EXISTS timer") == 0);
    follow.signal("CONT");
    follow.finish();
    assert_eq!(target.get::<u8>("HGET h f"), 6);
}

#[test]
fn source_without_psync_points_to_the_plain_copy() {
    let Some(redis) = Redis::start("") else { return };
    let (_node, to, mut target) = start_node(&[]);
    target.run(["SET own 1"]);
    for command in ["psync", "replconf", "role"] {
        redis.connect().run([format!("ACL SETUSER default -{command}")]);
        migrate(&redis.address, &to, &["--follow", "--replace"])
            .expect(1, &["PSYNC", "without --follow"]);
    }
    assert_eq!(target.get::<u8>("DBSIZE"), 1);
}

/// A cluster of two primaries, with the slots up to 8000 and above. A third node replicates the
/// second.
pub(crate) fn redis_cluster(program: &str, count: usize) -> Vec<Redis> {
    let buses: Vec<_> = (0..count).map(|_| ports::free_port()).collect();
    let options = |bus| format!("{DISKLESS} --cluster-enabled yes --cluster-port {bus}");
    let servers: Vec<_> =
        buses.iter().map(|bus| Redis::start_program(program, &options(bus))).collect();
    let [mut low, mut high] = [0, 1].map(|at| servers[at].connect());
    low.run(["CLUSTER SET-CONFIG-EPOCH 1", "CLUSTER ADDSLOTSRANGE 0 8000"]);
    high.run(["CLUSTER SET-CONFIG-EPOCH 2", "CLUSTER ADDSLOTSRANGE 8001 16383"]);
    low.run(
        (1..count).map(|at| format!("CLUSTER MEET 127.0.0.1 {} {}", servers[at].port, buses[at])),
    );
    for mut node in servers.iter().map(Redis::connect) {
        eventually("the cluster", || node.get::<String>("CLUSTER INFO").contains("state:ok"));
    }
    if let Some(mut spare) = servers.get(2).map(Redis::connect) {
        spare.run([format!("CLUSTER REPLICATE {}", high.get::<String>("CLUSTER MYID"))]);
        eventually("the replica", || spare.get::<String>("INFO").contains("link_status:up"));
    }
    servers
}

#[test]
fn redis_cluster_is_followed_through_a_failover_and_resharding() {
    let Some(program) = Redis::installed() else { return };
    let servers = redis_cluster(&program, 3);
    let [mut low, mut high, mut spare] = [0, 1, 2].map(|at| servers[at].connect());
    let place = |at: usize| servers[at].address.replace(':', " ");
    let [low_id, spare_id] = [&mut low, &mut spare].map(|it| it.get::<String>("CLUSTER MYID"));
    // Slots 3300 and 15495.
    low.run(["SET b 1"]);
    high.run(["SET a 1"]);
    let (_node, to, mut target) = start_node(&[]);
    let follow = Follow::start(&servers[0].address, &to, &[]);
    follow.until(&["in sync"]);
    low.run(["FLUSHALL", "SET {b}new 2"]);
    spare.run(["CLUSTER FAILOVER TAKEOVER"]);
    eventually("the failover", || spare.get::<String>("CLUSTER INFO").contains("state:ok"));
    spare.run(["SET {a}new 3"]);
    eventually("the write", || target.get::<u8>("EXISTS {a}new {b}new") == 2);
    spare.run([format!("CLUSTER SETSLOT 3300 IMPORTING {low_id}")]);
    low.run([format!("CLUSTER SETSLOT 3300 MIGRATING {spare_id}")]);
    low.run([format!("MIGRATE {} {{b}}new 0 60000", place(2))]);
    for node in [&mut spare, &mut low] {
        node.run([format!("CLUSTER SETSLOT 3300 NODE {spare_id}")]);
    }
    follow.until(&["slots have moved", "in sync"]);
    follow.finish();
    let expected: Contents = [low, spare].iter_mut().flat_map(|it| contents(it, &[0])).collect();
    assert_equal(&contents(&mut target, &[0]), &expected);
}

#[test]
fn target_with_a_rate_limit_receives_everything_in_order() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    target.run(["ACL SETUSER slow on >secret ~* +@all rate:200/s", "CONFIG SET guard.wait 0s"]);
    source.run((0..400).map(|n| format!("SET key:{n} {n}")));
    let follow = Follow::start(&redis.address, &format!("redis://slow:secret@{to}"), &[]);
    follow.until(&["in sync"]);
    source.run((0..300).flat_map(|n| [format!("RPUSH list {n}"), format!("INCR key:{}", n % 50)]));
    eventually("the whole list", || target.get::<u64>("LLEN list") == 300);
    follow.finish();
    source.assert_same(&mut target);
    assert_eq!(source.info("sync_full"), 1);
    assert!(target.get::<String>("INFO errorstats").contains("errorstat_THROTTLED"));
}

#[test]
fn differing_library_and_unknown_evictions_of_the_target_count_as_missing() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    source.get_with::<()>("FUNCTION LOAD", &[LIBRARY.as_bytes()]);
    target.get_with::<()>("FUNCTION LOAD", &[LIBRARY.replace("42", "7").as_bytes()]);
    let (is_success, output) = Follow::start(&redis.address, &to, &[]).load_and_stop();
    assert!(!is_success && output.contains("not copied: function library 'dataset'"));

    target.run(["ACL SETUSER default -info"]);
    let follow = Follow::start(&redis.address, &to, &["--replace"]);
    follow.until(&["allow INFO", "in sync"]);
    source.run(["INCR count"]);
    assert!(!follow.load_and_stop().0);
}

#[cfg(feature = "scripts")]
#[test]
fn stream_changes_copied_libraries_but_not_the_targets_own() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    let load = |server: &mut Connection, name: &str, answer: &str| {
        let code = LIBRARY.replace("dataset", name).replace("42", answer);
        server.get_with::<()>("FUNCTION LOAD REPLACE", &[code.as_bytes()]);
    };
    load(&mut source, "copied", "1");
    load(&mut target, "own", "1");
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    ["copied", "own", "brief"].iter().for_each(|name| load(&mut source, name, "2"));
    source.run(["FUNCTION DELETE own", "FUNCTION DELETE brief"]);
    let (is_success, output) = follow.load_and_stop();
    assert!(!is_success && output.contains("not copied: function library 'own'"));
    assert_eq!(target.get::<u8>("FCALL copied_answer 0"), 2);
    assert_eq!(target.get::<u8>("FCALL own_answer 0"), 1);
    assert_eq!(target.get::<Vec<redis::Value>>("FUNCTION LIST").len(), 2);
}

#[test]
fn backlog_is_applied_however_long_after_the_signal() {
    let (Some(redis), Some(slow)) = (Redis::start(DISKLESS), Redis::start("")) else { return };
    let (mut source, mut target) = (redis.connect(), slow.connect());
    let follow = Follow::start(&redis.address, &slow.address, &[]);
    follow.until(&["in sync"]);
    target.run(["CLIENT PAUSE 13000 WRITE"]);
    source.run((0..1000).map(|n| format!("SET key{n} {n:01000}")));
    follow.finish();
    source.assert_same(&mut target);
}
