//! A Raft follower whose disk stalls learns of the cluster's changes seconds after the others.

use std::thread;
use std::time::Duration;
use testkit::disk::Disk;
use testkit::eventually;
use testkit::nodes::{Nodes, answered, check_answered};

const STALL: Duration = Duration::from_secs(3);
const SLOT_OF_FOO: &str = "12182";

/// Returns three nodes that all store every key, with the number and the disk of a follower.
fn cluster() -> (Nodes, u16, Disk) {
    let mut nodes =
        Nodes::prepare(3, &["cluster.replication_factor=3", "wal.policy=none"], (0, ""));
    let [first, second] = [1, 2].map(|number| {
        let disk = Disk::prepare();
        nodes.set_environment(number, disk.environment());
        disk
    });
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    if nodes.leader(1) == 1 { (nodes, 2, second) } else { (nodes, 1, first) }
}

/// Runs a scenario, during whose first seconds the disk hangs.
fn with_stall(disk: &Disk, scenario: impl FnOnce()) {
    disk.hang();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::park_timeout(STALL);
            disk.heal();
        });
        scenario();
    });
}

#[test]
fn its_client_gets_no_error_for_a_committed_change_of_indexes() {
    let (nodes, follower, disk) = cluster();
    let mut client = nodes.client(follower);
    with_stall(&disk, || {
        check_answered(&mut client, &["FT.CREATE", "items", "SCHEMA", "n", "TAG"], "+OK\r\n");
        assert_eq!(answered(&mut client, &["FT._LIST"]), "*1");
    });
}

#[test]
fn clients_are_redirected_to_it_only_once_it_knows_that_it_is_the_primary() {
    let (nodes, follower, disk) = cluster();
    let get = |node| answered(&mut nodes.client(node), &["GET", "foo"]);
    nodes.operate(3, &["move", SLOT_OF_FOO, "--to", "3"]);
    eventually("the first move", || get(3) == "$-1" && get(follower).starts_with("-MOVED"));
    nodes.until_well();
    with_stall(&disk, || {
        nodes.operate(3, &["move", SLOT_OF_FOO, "--to", &follower.to_string(), "--no-wait"]);
        eventually("a redirection", || get(3).starts_with("-MOVED"));
        assert_eq!(get(follower), "$-1");
    });
}
