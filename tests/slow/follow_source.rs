//! What `migrate --follow` costs its source, and how it handles the source's failovers.

use crate::follow::{DISKLESS, Follow, redis_cluster};
use crate::rollback::{assert_equal, contents};
use std::process::Command;
use testkit::import::{Connection, migrate, noise, start_node};
use testkit::nodes::Nodes;
use testkit::{Redis, Running, eventually, ports};

pub(crate) fn replica_of(program: &str, primary: &Redis) -> Redis {
    let options = format!("{DISKLESS} --replicaof 127.0.0.1 {}", primary.port);
    let (replica, mut connection) = (Redis::start_program(program, &options), primary.connect());
    eventually("the link", || replica.connect().get::<String>("INFO").contains("link_status:up"));
    connection.run(["SET first 1"]);
    eventually("the replica", || connection.get::<u8>("WAIT 1 100") == 1);
    replica
}

pub(crate) fn has_run(server: &mut Connection, command: &str) -> bool {
    server.get::<String>("INFO commandstats").contains(&format!("cmdstat_{command}:"))
}

/// A nearly full source with a hash of 5 MB in which one field has a TTL, one with many fields, and
/// a list of 5 MB.
fn full_source(program: &str) -> Redis {
    let redis = Redis::start_program(program, DISKLESS);
    let (mut source, value) = (redis.connect(), noise(10_000));
    for n in 0..500 {
        for command in
            [format!("SET key{}", n % 50), format!("HSET sessions {n}"), "RPUSH jobs".into()]
        {
            source.get_with::<()>(&command, &[&value]);
        }
    }
    source.run(["HEXPIREAT sessions 4000000000 FIELDS 1 499"]);
    source.run((0..3000).map(|n| format!("HSET scores {n} 1")));
    let limit = source.info("used_memory") + (3 << 20);
    source.run([format!("CONFIG SET maxmemory {limit} maxmemory-policy allkeys-lru")]);
    redis
}

/// Sends small writes to large keys, and returns the bytes that the source has sent meanwhile to
/// anyone but the writer.
fn bytes_for_small_writes(redis: &Redis, copy: &mut Connection) -> u64 {
    let mut source = redis.connect();
    let sent_to_others = |source: &mut Connection| {
        let client: String = source.get("CLIENT INFO");
        let own =
            client.split(' ').find_map(|it| it.strip_prefix("tot-net-out=")?.parse::<u64>().ok());
        source.info("total_net_output_bytes") - own.expect("a counter") - client.len() as u64
    };
    let before = sent_to_others(&mut source);
    for n in 0..100 {
        source.run([format!("HSET sessions {n} y"), format!("HINCRBYFLOAT scores {n} 0.5")]);
        source.run(["LMOVE jobs done LEFT RIGHT"]);
        eventually("the write", || {
            assert_eq!(copy.get::<u8>("EXISTS sessions scores jobs"), 3);
            copy.get::<u64>("LLEN done") > n
        });
    }
    assert_eq!(source.info("evicted_keys"), 0);
    sent_to_others(&mut source) - before
}

#[test]
fn small_writes_to_large_keys_cost_what_they_cost_for_a_replica() {
    let Some(program) = Redis::reference() else { return };
    let redis = full_source(&program);
    let replica = replica_of(&program, &redis);
    let for_replica = bytes_for_small_writes(&redis, &mut replica.connect());

    let (nodes, redis) = (Nodes::steady(), full_source(&program));
    let mut target = Connection::to(&format!("127.0.0.1:{}", nodes.forward_port(2)));
    let follow = Follow::start(&redis.address, &format!("127.0.0.1:{}", nodes.port(1)), &[]);
    follow.until(&["in sync"]);
    let (for_follow, mut source) = (bytes_for_small_writes(&redis, &mut target), redis.connect());
    eprintln!("{for_follow} bytes, and {for_replica} for a replica");
    assert!(for_follow <= 2 * for_replica);
    source.run(
        "SADD a 1 2 3|SMOVE a b 1|SUNIONSTORE c a b|SINTERSTORE a a b|ZUNIONSTORE z 2 b c|\
         PFADD p 1|PFADD q 2|PFMERGE p q|BITOP XOR bits key1 p|RPOPLPUSH jobs done|\
         EXPIRE jobs 9000|RENAME jobs queue|LPOP queue|COPY scores copy|MOVE sessions 2|\
         GEOADD geo 1 1 x|GEORADIUS geo 1 1 1 km STORE near|HSETEX h FNX EX 9000 FIELDS 1 f 1|\
         HINCRBY h f 1|HGETEX h PERSIST FIELDS 1 f|HSETNX h g 1|\
         SORT queue ALPHA LIMIT 0 3 STORE sorted|SORT b BY nosort STORE members|EXPIRE copy 500|\
         RENAME copy renamed"
            .split('|'),
    );
    follow.finish();
    assert!(!has_run(&mut source, "dump") && !has_run(&mut source, "memory|usage"));
    source.run(["CONFIG SET maxmemory 0"]);
    assert_equal(&contents(&mut target, &[0, 2]), &contents(&mut source, &[0, 2]));
}

#[test]
fn repairs_keep_to_the_budget_and_leave_the_key_in_place() {
    for program in Redis::all_programs().iter().skip(1) {
        let (redis, (_node, to, mut target)) = (full_source(program), start_node(&[]));
        target.run(["ACL SETUSER default -lset"]);
        let (follow, mut source) = (Follow::start(&redis.address, &to, &[]), redis.connect());
        follow.until(&["in sync"]);
        follow.signal("STOP");
        // These fields expire on the target before it receives the commands that keep them.
        source.run(
            "MULTI|HPEXPIRE sessions 200 FIELDS 2 1 2|HPERSIST sessions FIELDS 1 1|\
             HPEXPIRE scores 200 FIELDS 1 7|HINCRBYFLOAT scores 7 2|HEXPIRE scores 9000 FIELDS 1 7|\
             HSET one a 1|EXPIRE one 9000|HPEXPIRE one 200 FIELDS 1 a|HSET one b 1|\
             EXPIRE jobs 9000|LSET jobs 0 changed|EXEC"
                .split('|'),
        );
        eventually("the expiry", || {
            source.get::<u64>("HLEN sessions") + source.get::<u64>("HLEN one") == 500
        });
        follow.signal("CONT");
        eventually("the repair", || {
            assert_eq!(target.get::<u64>("LLEN jobs"), 500);
            target.get::<Vec<u8>>("LINDEX jobs 0") == b"changed"
        });
        follow.finish();
        assert!(!has_run(&mut source, "dump") && !has_run(&mut source, "hscan"));
        source.run(["CONFIG SET maxmemory 0"]);
        assert_equal(&contents(&mut target, &[0]), &contents(&mut source, &[0]));
    }
}

#[test]
fn failover_promotes_the_real_replica_which_is_then_followed() {
    for program in Redis::all_programs() {
        let (redis, (_node, to, mut target)) =
            (Redis::start_program(&program, DISKLESS), start_node(&[]));
        let (follow, mut old) = (Follow::start(&redis.address, &to, &[]), redis.connect());
        follow.until(&["in sync"]);
        old.run(["SET a 1"]);
        assert_eq!(old.get::<u8>("WAIT 1 300"), 0);
        let replica = replica_of(&program, &redis);
        let mut new = replica.connect();
        old.run(["SET a 2", "FAILOVER"]);
        eventually("the failover", || new.get::<String>("INFO").contains("role:master"));
        new.run(["SET b 3"]);
        eventually("the write", || target.get("EXISTS b"));
        follow.finish();
        new.assert_same(&mut target);
    }
}

#[test]
fn primary_that_a_sentinel_promotes_is_followed() {
    let Some(program) = Redis::reference() else { return };
    let (redis, (_node, to, mut target)) =
        (Redis::start_program(&program, DISKLESS), start_node(&[]));
    let (replica, port) = (replica_of(&program, &redis), ports::free_port());
    let file = redis.directory().join("sentinel.conf");
    let text =
        format!("bind 127.0.0.1\nport {port}\nsentinel monitor main 127.0.0.1 {} 1\n", redis.port);
    std::fs::write(&file, text).expect("a file");
    let _sentinel = Running::start(Command::new(&program).arg(&file).arg("--sentinel"));
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    let mut old = redis.connect();
    old.run(["CONFIG RESETSTAT"]);
    eventually("an announcement", || has_run(&mut old, "publish"));
    let mut sentinel = testkit::Client::connect(port);
    eventually("a failover", || {
        testkit::acl::ask(&mut sentinel, "SENTINEL FAILOVER main") == "+OK"
    });
    eventually("the new address", || {
        let reply = testkit::acl::ask(&mut sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME main");
        reply.contains(&replica.port.to_string())
    });
    let mut new = replica.connect();
    new.run(["SET late 1"]);
    follow.finish();
    new.assert_same(&mut target);
}

#[test]
fn hung_primary_of_a_cluster_is_left_without_waiting_for_its_link() {
    let Some(program) = Redis::installed() else { return };
    let (cluster, (_node, to, mut target)) = (redis_cluster(&program, 3), start_node(&[]));
    let [mut high, mut spare] = [1, 2].map(|at| cluster[at].connect());
    high.run(["SET a 1"]);
    eventually("the replica", || high.get::<u8>("WAIT 1 100") == 1);
    let follow = Follow::start(&cluster[1].address, &to, &[]);
    follow.until(&["in sync"]);
    let process = high.info("process_id").to_string();
    Command::new("kill").args(["-s", "STOP", &process]).status().expect("kill");
    spare.run(["CLUSTER FAILOVER TAKEOVER"]);
    eventually("the failover", || spare.get::<String>("CLUSTER INFO").contains("state:ok"));
    spare.run(["SET a 2"]);
    eventually("the write", || target.get::<Option<u8>>("GET a") == Some(2));
    assert!(
        follow.output().contains("replaced in a failover") && !follow.output().contains("30 s")
    );
    follow.finish();
}

#[test]
fn forgotten_writer_fails_the_cutover_but_expiring_keys_do_not() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (mut source, (_node, to, _)) = (redis.connect(), start_node(&[]));
    source.run((1..2000).map(|n| format!("SET key{n} 1 PX {}", n * 50)));
    assert!(Follow::start(&redis.address, &to, &[]).load_and_stop().0);
    let mut follow = Follow::start(&redis.address, &to, &["--replace"]);
    follow.until(&["writes, lag"]);
    source.run(["INCR count"]);
    follow.signal("INT");
    eventually("the end", || source.get::<u64>("INCR count") > 0 && follow.has_ended());
    assert_eq!(follow.exit_code(), Some(1));
    assert!(follow.output().contains("writes were still arriving"));
}

#[test]
fn evictions_and_unusable_keys_of_the_source_are_named() {
    let Some(program) = Redis::reference() else { return };
    let redis =
        Redis::start_program(&program, &format!("{DISKLESS} --maxmemory-policy allkeys-lru"));
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    source.run(["SET lost 1", "CONFIG SET maxmemory 1", "PING", "CONFIG SET maxmemory 0"]);
    source.run([&format!("SET {} 1", "k".repeat(40_000)), "ARSET array 0 a", "SET last 1"]);
    let (is_success, output) = follow.load_and_stop();
    for text in ["evicted 1 keys", "such as 'kkk", "'array': CrabCache does not support this type"]
    {
        assert!(!is_success && output.contains(text), "{text}");
    }
    assert_eq!(target.get::<Vec<String>>("KEYS *"), ["last"]);
}

#[test]
fn full_copies_that_never_catch_up_are_limited() {
    let options = format!(
        "{DISKLESS} --repl-backlog-size 16kb --client-output-buffer-limit replica 64kb 0 0 \
         --rdb-key-save-delay 100000"
    );
    let Some(redis) = Redis::start(&options) else { return };
    let (mut source, (_node, to, _), value) = (redis.connect(), start_node(&[]), noise(200_000));
    source.run((0..100).map(|n| format!("SET key{n} 1")));
    let mut follow = Follow::start(&redis.address, &to, &[]);
    eventually("the end", || {
        source.get_with::<()>("SET large", &[&value]);
        follow.has_ended()
    });
    assert_eq!((follow.exit_code(), source.info("sync_full")), (Some(1), 3));
    assert!(follow.output().contains("client-output-buffer-limit"));
}

#[test]
fn target_that_overlaps_the_source_is_refused() {
    let Some(program) = Redis::installed() else { return };
    let refuse = |from: &str, to: &str, reason: &str| {
        migrate(from, to, &["--replace"]).expect(2, &[reason]);
        let mut follow = Follow::start(from, to, &["--replace"]);
        assert!(follow.exit_code() == Some(2) && follow.output().contains(reason));
    };
    let (cluster, single) = (redis_cluster(&program, 2), Redis::start_program(&program, DISKLESS));
    let replica = replica_of(&program, &single);
    refuse(&replica.address, &single.address, "replicate the same data");
    for rule in ["+info", "-info"] {
        for server in cluster.iter().chain([&single]) {
            server.connect().run([format!("ACL SETUSER default {rule}")]);
        }
        refuse(&cluster[0].address, &cluster[1].address, "the same server");
        refuse(&single.address, &format!("localhost:{}", single.port), "the same server");
    }
    let mut unsure = Follow::start(&single.address, &cluster[0].address, &["--replace"]);
    assert!(unsure.exit_code() == Some(2) && unsure.output().contains("may be the source"));
    assert_eq!(single.connect().get::<u8>("GET first"), 1);
}

fn evict_all_keys(server: &mut Connection) {
    server.run(["CONFIG SET maxmemory-policy allkeys-lru maxmemory 1"]);
    eventually("the eviction", || server.get::<u64>("DBSIZE") == 0);
    server.run(["CONFIG SET maxmemory 0"]);
}

#[test]
fn evictions_are_remembered_after_a_failover_and_a_full_copy() {
    let Some(program) = Redis::installed() else { return };
    let (redis, (_node, to, mut target)) =
        (Redis::start_program(&program, DISKLESS), start_node(&[]));
    let replica = replica_of(&program, &redis);
    let (mut old, mut new) = (redis.connect(), replica.connect());
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    evict_all_keys(&mut old);
    old.run(["FAILOVER"]);
    eventually("the failover", || new.get::<String>("INFO").contains("role:master"));
    new.run(["SET a 1"]);
    eventually("the write", || target.get("EXISTS a"));
    new.run(["SWAPDB 1 2"]);
    follow.until(&["swapped", "starting over", "writes, lag"]);
    let (is_success, output) = follow.load_and_stop();
    assert!(!is_success && output.contains("evicted 1 keys") && output.contains("are missing"));
}

#[test]
fn resharding_costs_one_full_copy_and_keeps_earlier_evictions() {
    let Some(program) = Redis::installed() else { return };
    let (cluster, (_node, to, _)) = (redis_cluster(&program, 2), start_node(&[]));
    let [mut low, mut high] = [0, 1].map(|at| cluster[at].connect());
    let high_id: String = high.get("CLUSTER MYID");
    low.run(["SET b 1"]);
    let follow = Follow::start(&cluster[0].address, &to, &[]);
    follow.until(&["in sync"]);
    evict_all_keys(&mut low);
    // The open slot keeps the resharding going, however slowly this test runs.
    low.run([format!("CLUSTER SETSLOT 3 MIGRATING {high_id}")]);
    for slot in 0..=3 {
        let assign = format!("CLUSTER SETSLOT {slot} NODE {high_id}");
        high.run([&assign]);
        low.run([&assign]);
        let seen = slot_queries(&mut low);
        eventually("the next query", || slot_queries(&mut low) != seen);
    }
    follow.until(&["slots have moved", "starting over", "writes, lag"]);
    assert_eq!([low.info("sync_full"), high.info("sync_full")], [2, 2]);
    let (is_success, output) = follow.load_and_stop();
    assert!(!is_success && output.contains("evicted 1 keys") && output.contains("are missing"));
}

#[test]
fn evictions_of_a_replica_count_from_before_its_promotion() {
    let Some(program) = Redis::installed() else { return };
    let [redis, replica] = [(); 2].map(|()| Redis::start_program(&program, DISKLESS));
    let (mut old, mut new, (_node, to, _)) = (redis.connect(), replica.connect(), start_node(&[]));
    new.run(["MSET before 1 the-run 2"]);
    evict_all_keys(&mut new);
    new.run([format!("REPLICAOF 127.0.0.1 {}", redis.port)]);
    old.run(["SET lost 1"]);
    eventually("the replica", || new.get::<String>("INFO").contains("link_status:up"));
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    follow.signal("STOP");
    old.run(["SET lost 2", "FAILOVER"]);
    eventually("the failover", || new.get::<String>("INFO").contains("role:master"));
    evict_all_keys(&mut new);
    follow.signal("CONT");
    follow.until(&["resumed", "writes, lag"]);
    let (is_success, output) = follow.load_and_stop();
    assert!(!is_success && output.contains("evicted 1 keys"));
}

#[test]
fn starting_over_deletes_only_what_the_source_no_longer_has() {
    let (Some(redis), Some(copy)) = (Redis::start(DISKLESS), Redis::start("")) else { return };
    let (mut source, mut target) = (redis.connect(), copy.connect());
    source.run(["MSET a 1 b 2", "SELECT 1", "SET swapped 3"]);
    let follow = Follow::start(&redis.address, &copy.address, &[]);
    follow.until(&["in sync"]);
    source.run(["SWAPDB 1 2", "SELECT 0", "INCR a"]);
    follow.until(&["starting over", "in sync"]);
    follow.finish();
    assert!(target.get::<String>("INFO commandstats").contains("cmdstat_unlink:calls=1,"));
    assert_equal(&contents(&mut target, &[0, 1, 2]), &contents(&mut source, &[0, 1, 2]));
}

#[test]
fn deletions_from_a_primary_whose_counter_is_lost_count_as_evictions() {
    let Some(program) = Redis::installed() else { return };
    for (evicts, resumes) in [(true, true), (true, false), (false, true)] {
        let (redis, (_node, to, _)) = (Redis::start_program(&program, DISKLESS), start_node(&[]));
        let replica = replica_of(&program, &redis);
        let (mut old, mut new) = (redis.connect(), replica.connect());
        let follow = Follow::start(&redis.address, &to, &[]);
        follow.until(&["in sync"]);
        follow.signal("STOP");
        old.run(["CLIENT KILL TYPE replica", "SET missed 1"]);
        eventually("the replica", || old.get::<u8>("WAIT 1 100") == 1);
        if !resumes {
            old.run(["SWAPDB 1 2"]);
        }
        if evicts {
            evict_all_keys(&mut old);
        }
        old.run(["ACL SETUSER default -info", "FAILOVER"]);
        eventually("the failover", || new.get::<String>("INFO").contains("role:master"));
        new.run(["MSET kept 1 deleted 2", "DEL deleted"]);
        follow.signal("CONT");
        follow.until(&[if resumes { "resumed" } else { "starting over" }, "writes, lag"]);
        let (is_success, output) = follow.load_and_stop();
        assert_eq!((is_success, output.contains("may have evicted")), (!evicts, evicts));
    }
}

#[test]
fn restart_of_the_source_does_not_hide_its_evictions() {
    for evicts in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let options = format!(
            "{DISKLESS} --repl-ping-replica-period 3600 --dir {}",
            directory.path().display()
        );
        let Some(redis) = Redis::start(&options) else { return };
        let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
        source.run(["SET first 1"]);
        let follow = Follow::start(&redis.address, &to, &[]);
        follow.until(&["in sync"]);
        if evicts {
            evict_all_keys(&mut source);
        }
        // After a restart, Redis resumes only replicas that have received everything.
        source.run(["SET second 2"]);
        eventually("the stream", || target.get("EXISTS second"));
        eventually("the end of the fork", || source.info("rdb_bgsave_in_progress") == 0);
        follow.signal("STOP");
        source.run(["SAVE"]);
        let redis = redis.restart(&options);
        redis.connect().run(["DEL second", "SET third 3"]);
        follow.signal("CONT");
        follow.until(&["resumed"]);
        eventually("the write", || target.get("EXISTS third"));
        let (is_success, output) = follow.load_and_stop();
        assert_eq!((is_success, output.contains("evicted")), (!evicts, evicts));
    }
}

#[test]
fn starting_over_fits_a_nearly_full_target_and_spares_temporary_keys() {
    let (Some(redis), Some(copy)) = (Redis::start(DISKLESS), Redis::start("")) else { return };
    let (mut source, mut target, value) = (redis.connect(), copy.connect(), noise(10_000));
    (0..1000).for_each(|_| source.get_with::<()>("RPUSH jobs", &[&value]));
    let follow = Follow::start(&redis.address, &copy.address, &[]);
    follow.until(&["in sync"]);
    let limit = target.info("used_memory") + (5 << 20);
    let staged = format!("crabcache-migrate:{{1}}:{:032x}", 0);
    target.run([format!("CONFIG SET maxmemory {limit}"), format!("RPUSH {staged} 1")]);
    source.run(["SWAPDB 1 2", "RPUSH jobs last"]);
    follow.until(&["starting over", "writes, lag"]);
    follow.finish();
    assert_eq!(target.get::<u64>("LLEN jobs"), 1001);
    assert_eq!(target.get::<u64>(&format!("LLEN {staged}")), 1);
}

fn load(server: &mut Connection, name: &str, result: u8) {
    let code = format!(
        "#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"
    );
    server.get_with::<()>("FUNCTION LOAD REPLACE", &[code.as_bytes()]);
}

#[test]
fn starting_over_updates_and_deletes_only_copied_libraries() {
    let (Some(redis), Some(copy)) = (Redis::start(DISKLESS), Redis::start("")) else { return };
    let (mut source, mut target) = (redis.connect(), copy.connect());
    load(&mut source, "restored", 4);
    let dump: Vec<u8> = source.get("FUNCTION DUMP");
    source.run(["SET a 1", "FUNCTION FLUSH"]);
    load(&mut source, "changed", 1);
    load(&mut source, "deleted", 1);
    load(&mut target, "own", 3);
    let follow = Follow::start(&redis.address, &copy.address, &[]);
    follow.until(&["in sync"]);
    source.get_with::<()>("FUNCTION RESTORE", &[&dump]);
    eventually("the restored library", || target.info("number_of_libraries") == 4);
    follow.signal("STOP");
    load(&mut source, "streamed", 1);
    source.run(["SWAPDB 1 2", "FUNCTION FLUSH"]);
    load(&mut source, "changed", 2);
    follow.signal("CONT");
    follow.until(&["starting over", "writes, lag"]);
    follow.finish();
    assert_eq!(target.info("number_of_libraries"), 2);
    assert_eq!(["FCALL changed 0", "FCALL own 0"].map(|call| target.get::<u8>(call)), [2, 3]);
}

#[test]
fn function_restore_follows_its_policy() {
    let (Some(redis), Some(copy)) = (Redis::start(DISKLESS), Redis::start("")) else { return };
    let (mut source, mut target) = (redis.connect(), copy.connect());
    load(&mut source, "restored", 1);
    let dump: Vec<u8> = source.get("FUNCTION DUMP");
    let follow = Follow::start(&redis.address, &copy.address, &["--replace"]);
    follow.until(&["in sync"]);
    for (policy, libraries) in [("REPLACE", 2), ("FLUSH", 1)] {
        load(&mut source, "restored", 2);
        load(&mut source, "other", 3);
        source.get_with::<()>("FUNCTION RESTORE", &[&dump, policy.as_bytes()]);
        source.run([format!("SET {policy} 1")]);
        eventually("the write", || target.get(&format!("EXISTS {policy}")));
        assert_eq!(target.info("number_of_libraries"), libraries);
        assert_eq!(target.get::<u8>("FCALL restored 0"), 1);
    }
    follow.finish();
}

#[test]
fn write_just_before_the_expiry_time_is_not_read_again() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    let mut was_late = false;
    for n in 1..=3 {
        let sent_ms = crabcache_common::clock::boot_millis();
        source.run(["MULTI", "RPUSH l a", "PEXPIRE l 240", "RPUSH l b", "PERSIST l", "EXEC"]);
        eventually("the write", || {
            target.get::<u64>("LLEN l") == 2 * n && target.get::<i64>("TTL l") == -1
        });
        // On a busy machine, the key can really expire on the target.
        was_late |= crabcache_common::clock::boot_millis() - sent_ms >= 200;
    }
    follow.finish();
    assert!(was_late || !has_run(&mut source, "dump"));
    source.assert_same(&mut target);
}

fn slot_queries(server: &mut Connection) -> Option<String> {
    server.get::<redis::InfoDict>("INFO commandstats").get("cmdstat_cluster|slots")
}
