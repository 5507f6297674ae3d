//! Switchovers that meet a failing node, a hung disk or a long script.

use super::pair::{EAST, NAMES, Pair, WEST, single, until_switchover};
use super::{assert_read_only, write};
use crate::rollback::assert_equal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use testkit::disk::Disk;
use testkit::{eventually, within_patience};

/// Adds numbers to a set of the synchronous database until the cluster is read-only. Returns how
/// many were acknowledged.
fn add_until_read_only(port: u16) -> usize {
    let server = redis::Client::open(format!("redis://127.0.0.1:{port}/16")).expect("a URL");
    let mut count = 0;
    eventually("READONLY", || {
        let Ok(mut connection) = server.get_connection() else { return false };
        let error = (0..1000).find_map(|_| {
            let added = redis::cmd("SADD").arg("added").arg(count).exec(&mut connection);
            count += usize::from(added.is_ok());
            added.err()
        });
        error.is_some_and(|error| error.code() == Some("READONLY"))
    });
    count
}

/// Begins a switchover, and kills a node before it can end.
fn kill_in_switchover(pair: &mut Pair, standby: usize, (region, node): (usize, u16)) {
    let line = format!("crabcache standby switchover -a {}:7001", NAMES[standby]);
    let is_killed = AtomicBool::new(false);
    thread::scope(|scope| {
        let attempt = || is_killed.load(Ordering::Relaxed) || pair.run(&line).0 == 0;
        scope.spawn(move || within_patience(attempt));
        until_switchover(&mut pair.regions[1 - standby].nodes.plain(3));
        is_killed.store(true, Ordering::Relaxed);
        pair.regions[region].nodes.signal(node, "KILL");
    });
    pair.regions[region].nodes.kill(node);
}

#[test]
fn a_standby_whose_disk_hangs_serves_reads_and_loses_nothing() {
    let (disk, mut west) =
        (Disk::prepare(), single(&["wal.stall_timeout=0s", "wal.buffer_bytes=8MiB"]));
    west.nodes.set_environment(1, disk.environment());
    let pair = Pair::following(single(&["standby.backlog=128MiB"]), west);
    pair.assert_equal(WEST);
    let waiting_bytes = || pair.regions[WEST].metric("crabcache_wal_waiting_bytes");

    disk.hang();
    let (mut east, value) = (pair.regions[EAST].connect(), "v".repeat(64 << 10));
    east.run((0..1000).map(|i| format!("SET key:{} {value}{i}", i % 10)));
    eventually("a long queue", || waiting_bytes() >= 4 << 20);
    eventually("the lag", || pair.regions[WEST].status()["lag_ms"].as_u64() > Some(3000));
    assert!(waiting_bytes() < 8 << 20, "{}", waiting_bytes());
    assert!(pair.regions[WEST].connect().get::<u64>("DBSIZE") > 0);
    pair.refuses("crabcache standby switchover -a west:7001", "behind; try again");
    write(&pair.regions[EAST], 0);

    disk.heal();
    pair.assert_equal(WEST);

    // Now the switchover begins, and the standby cannot store its new role.
    write(&pair.regions[EAST], 1);
    let before = pair.regions[EAST].contents();
    disk.hang();
    thread::scope(|scope| {
        scope.spawn(|| pair.switch_to(WEST));
        eventually("the yield", || pair.regions[EAST].status()["role"] == "standby");
        assert_read_only(&pair.regions[EAST]);
        disk.heal();
    });
    assert_equal(&before, &pair.regions[WEST].contents());
    write(&pair.regions[WEST], 2);
    pair.assert_equal(EAST);
}

/// These tests must act within the first second of a switchover.
mod quiet {
    use super::{add_until_read_only, kill_in_switchover};
    use crate::rollback::assert_equal;
    use crate::standby::pair::{EAST, Pair, Region, WEST};
    use crate::standby::{assert_read_only, write};
    use std::thread;

    #[test]
    fn a_node_that_is_killed_in_a_switchover_loses_no_acknowledged_write() {
        let region = || Region::new(3, 3, &["cluster.sync_databases=16"]);
        let mut pair = Pair::following(region(), region());
        // Node 1 of the standby conducts the switchover, and talks to the other node 1.
        let rounds = [(WEST, (EAST, 1)), (EAST, (EAST, 1)), (WEST, (WEST, 2))];
        for (round, (standby, victim)) in rounds.into_iter().enumerate() {
            let active = 1 - standby;
            write(&pair.regions[active], round);
            pair.assert_equal(standby);
            let before = pair.regions[active].contents();
            let port = pair.regions[active].nodes.forward_port(3);
            let writer = thread::spawn(move || add_until_read_only(port));
            kill_in_switchover(&mut pair, standby, victim);
            pair.start_node(victim.0, victim.1, &[]);
            pair.switch_to(standby);
            let added = writer.join().expect("the writer ends");
            pair.assert_equal(active);
            assert_read_only(&pair.regions[active]);

            let mut client = pair.regions[standby].connect();
            client.run(["SELECT 16"]);
            let numbers: Vec<usize> = client.get("SMEMBERS added");
            assert!(added > 0);
            assert_eq!(numbers.iter().filter(|number| **number < added).count(), added);
            client.run(["DEL added"]);
            assert_equal(&before, &pair.regions[standby].contents());
        }
    }

    #[cfg(feature = "scripts")]
    #[test]
    fn a_flushall_that_a_switchover_interrupts_is_not_acknowledged() {
        use crate::standby::pair::{single, until_switchover};
        use crate::synchronous::select;
        use testkit::nodes::check_answered;

        let pair = Pair::following(single(&[]), single(&[]));
        let source = "redis.call('FLUSHALL') local began = os.clock() \
            while os.clock() < began + 1.5 do end return redis.status_reply('OK')";
        let script = ["EVAL", source, "0"];
        for (standby, is_queued) in [(WEST, false), (EAST, true)] {
            let active = &pair.regions[1 - standby];
            active.connect().run(["SET kept 1"]);
            pair.assert_equal(standby);
            let mut client = select(&active.nodes, 1, "16");
            thread::scope(|scope| {
                scope.spawn(|| pair.switch_to(standby));
                until_switchover(&mut client);
                if is_queued {
                    client.check(&["MULTI"], "+OK\r\n");
                    client.check(&script, "+QUEUED\r\n");
                }
                client.send_command(if is_queued { &["EXEC"] } else { &script });
                let reply = client.line();
                assert!(reply.starts_with("-UNCERTAIN") && reply.contains("FLUSHALL"), "{reply}");
            });
            let mut client = pair.regions[standby].nodes.plain(1);
            check_answered(&mut client, &["EXISTS", "kept"], ":1\r\n");
        }
    }
}
