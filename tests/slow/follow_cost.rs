//! `migrate --follow` does not weaken its source's `min-replicas-to-write`, and does not copy large
//! keys again for small writes.

use crate::follow::{DISKLESS, Follow};
use crate::follow_source::{has_run, replica_of};
use crate::rollback::{assert_equal, contents};
use crabcache_common::clock;
use testkit::import::{Connection, migrate, noise, start_node};
use testkit::{Redis, eventually};

const LARGE_BYTES: u64 = 1_000_000;

/// Runs a command with pieces of 10 kB until they add up to [`LARGE_BYTES`]. `#` is their number.
fn fill(server: &mut Connection, command: &str) {
    let piece = noise(10_000);
    for n in 0..LARGE_BYTES / 10_000 {
        server.get_with::<()>(&command.replace('#', &n.to_string()), &[&piece]);
    }
}

/// The bytes that a server has sent to all of its connections, and to each of its replicas.
fn traffic(server: &mut Connection) -> [u64; 2] {
    ["total_net_output_bytes", "master_repl_offset"].map(|name| server.info(name))
}

fn traffic_since(server: &mut Connection, before: [u64; 2]) -> [u64; 2] {
    let now = traffic(server);
    let [total, for_replica] = [0, 1].map(|at| now[at] - before[at]);
    eprintln!("{total} bytes, and {for_replica} for a replica");
    [total, for_replica]
}

#[test]
fn source_that_lacks_replicas_for_writes_is_followed_only_with_the_flag() {
    let (_node, to, _) = start_node(&[]);
    for program in Redis::all_programs() {
        let redis = Redis::start_program(&program, DISKLESS);
        let (mut source, mut writer) = (redis.connect(), redis.client());
        let mut is_writable = || testkit::acl::ask(&mut writer, "SET a 1") == "+OK";
        for rule in ["-info", "+info -config|get"] {
            source.run([&format!("ACL SETUSER default {rule}")]);
            source.run(["CONFIG SET min-replicas-to-write 1 min-replicas-max-lag 0"]);
            let mut follow = Follow::start(&redis.address, &to, &["--replace"]);
            follow.until(&["in sync"]);
            source.run(["CONFIG SET min-replicas-max-lag 1000"]);
            assert_eq!(follow.exit_code(), Some(1));
            assert!(follow.output().contains("--count-as-replica"));
            eventually("the refusal of writes", || !is_writable());
            migrate(&redis.address, &to, &["--follow", "--replace"])
                .expect(2, &["min-replicas-to-write", "--count-as-replica"]);
        }
        assert_eq!(source.info("sync_full"), 2);
        let follow = Follow::start(&redis.address, &to, &["--replace", "--count-as-replica"]);
        follow.until(&["in sync"]);
        eventually("a write", &mut is_writable);
        drop(follow);
        source.run(["ACL SETUSER default -info"]);
        Follow::start(&redis.address, &to, &["--replace"])
            .until(&["not checked: whether", "min-replicas-to-write"]);
    }
}

#[test]
fn source_is_followed_while_it_has_the_replicas_that_it_needs() {
    let (_node, to, _) = start_node(&[]);
    for program in Redis::all_programs() {
        let redis = Redis::start_program(&program, DISKLESS);
        let replica = replica_of(&program, &redis);
        let mut source = redis.connect();
        source.run(["CONFIG SET min-replicas-to-write 1 min-replicas-max-lag 1000"]);
        let mut follow = Follow::start(&redis.address, &to, &["--replace"]);
        follow.until(&["in sync"]);
        drop(replica);
        assert_eq!(follow.exit_code(), Some(1));
        assert!(follow.output().contains("--count-as-replica"));
    }
}

#[test]
fn large_keys_with_sliding_ttls_and_sorts_cost_what_they_cost_for_a_replica() {
    for program in Redis::all_programs() {
        let redis =
            Redis::start_program(&program, &format!("{DISKLESS} --enable-debug-command yes"));
        let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
        fill(&mut source, "HSET loaded #");
        source.run(["EXPIRE loaded 500", "SADD set 3 b 1 a 20", "ZADD zset 1 9 2 07 3 7 4 8"]);
        let follow = Follow::start(&redis.address, &to, &[]);
        follow.until(&["in sync"]);
        fill(&mut source, "RPUSH grown");
        eventually("the list", || target.get::<u64>("LLEN grown") == 100);
        let before = traffic(&mut source);

        // Each short TTL has passed before the target receives it.
        follow.signal("STOP");
        for n in 0..200 {
            let text = format!(
                "MULTI|PEXPIRE loaded 200 LT|HSET loaded field {n}|EXPIRE loaded 500 GT|\
                 PEXPIRE grown 200|RPUSH grown {n}|EXPIRE grown 500|EXEC"
            );
            source.run(text.split('|'));
        }
        source.run(["SET timer 1 PX 300"]);
        eventually("the first TTL", || source.get::<u8>("EXISTS timer") == 0);
        follow.signal("CONT");
        source.run(
            "SORT grown ALPHA DESC STORE sorted|EXPIRE sorted 500|SORT grown ALPHA STORE sorted|\
             SORT set BY nosort GET # STORE members|SORT zset LIMIT 0 3 STORE numbers|\
             SORT zset BY nosort DESC STORE ranks|COPY loaded moved|MOVE moved 2|\
             COPY loaded kept|PERSIST kept|COPY loaded expired|RENAME grown renamed|\
             DEBUG SET-ACTIVE-EXPIRE 0|PEXPIRE expired 50|SET last 1"
                .split('|'),
        );
        // The source has not deleted this key yet.
        eventually("the expiry", || {
            target.get("EXISTS last") && !target.get::<bool>("EXISTS expired")
        });
        follow.finish();
        let [total, for_replica] = traffic_since(&mut source, before);
        assert!(total <= 2 * for_replica && !has_run(&mut source, "memory|usage"));
        assert_equal(&contents(&mut target, &[0, 2]), &contents(&mut source, &[0, 2]));
    }
}

#[test]
fn steady_writes_that_cannot_be_replayed_copy_a_large_key_once() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let (mut source, (_node, to, mut target)) = (redis.connect(), start_node(&[]));
    target.run(["ACL SETUSER default -lset"]);
    fill(&mut source, "RPUSH jobs");
    fill(&mut source, "SET job:#");
    source.run((0..100).map(|n| format!("SADD ids {n}")));
    source.run(["SORT ids GET job:* STORE sorted"]);
    let follow = Follow::start(&redis.address, &to, &[]);
    follow.until(&["in sync"]);
    let (before, began_ms) = (traffic(&mut source), clock::boot_millis());
    let (mut written_ms, mut has_paused) = (began_ms, false);
    eventually("four seconds of writes", || {
        source.run([&format!("LSET jobs 0 {written_ms}"), "EXPIRE jobs 9000"]);
        source.run(["SORT ids DESC GET job:* STORE sorted"]);
        assert_eq!(target.get::<u8>("EXISTS jobs sorted"), 2);
        // On a busy machine, the writes can pause for long enough to start a copy.
        has_paused |= clock::boot_millis() - written_ms >= 400;
        written_ms = clock::boot_millis();
        written_ms - began_ms >= 4000
    });
    follow.finish();
    let [total, for_replica] = traffic_since(&mut source, before);
    assert!(has_paused || total <= 2 * for_replica + 2 * LARGE_BYTES * 11 / 10);
    assert_equal(&contents(&mut target, &[0]), &contents(&mut source, &[0]));
}
