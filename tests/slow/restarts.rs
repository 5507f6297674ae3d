//! Restarts of nodes that keep their data in memory only, by scripts that know little.

use testkit::nodes::{Nodes, check_answered};
use testkit::{eventually, resp};

const KEYS: usize = 20_000;

/// Nodes with data in memory, of which copies take some seconds.
fn filled(count: u16, sets: &[&str]) -> Nodes {
    let sets = [&["data.dir="][..], sets].concat();
    let nodes = Nodes::start(count, &sets);
    let value = "x".repeat(100);
    let set = |i: usize| resp(&["SET", &format!("key:{i}"), &value]);
    let mut client = nodes.plain(1);
    for first in (0..KEYS).step_by(1000) {
        client.send((first..first + 1000).flat_map(set).collect::<Vec<u8>>());
        client.expect("+OK\r\n".repeat(1000));
    }
    has_all(&nodes);
    nodes.operate(1, &["config", "set", "resync_rate=500000"]);
    nodes
}

fn has_all(nodes: &Nodes) {
    nodes.until_well();
    check_answered(&mut nodes.plain(1), &["DBSIZE"], &format!(":{KEYS}\r\n"));
}

#[test]
fn restarts_that_wait_only_for_readiness_lose_nothing() {
    // A node that ends waits for nobody here: that it is ready has to be enough.
    let mut nodes = filled(3, &["cluster.leave_wait=1s"]);
    for number in 1..=3 {
        nodes.stop(number);
        nodes.start_one(number);
        eventually("a node that is ready", || nodes.is(number, "--ready"));
        assert!(nodes.is(number, "--settled"));
    }
    has_all(&nodes);
}

#[test]
fn restarts_that_wait_for_nothing_lose_nothing_in_time() {
    let mut nodes = filled(3, &["cluster.leave_wait=1m"]);
    for number in 1..=3 {
        nodes.stop(number);
        nodes.start_one(number);
    }
    has_all(&nodes);
}

#[test]
fn two_of_three_nodes_end_at_once_and_the_third_has_everything() {
    let mut nodes = filled(3, &["cluster.leave_wait=1m"]);
    [2, 3].into_iter().for_each(|number| nodes.signal(number, "TERM"));
    [2, 3].into_iter().for_each(|number| nodes.ended(number));
    // It may have to be told that it decides alone now.
    eventually("one node that has everything", || {
        let mut client = nodes.plain(1);
        client.send_command(&["DBSIZE"]);
        client.line() == format!(":{KEYS}")
    });
    nodes.start_one(2);
    nodes.start_one(3);
    has_all(&nodes);
}

#[test]
fn two_nodes_are_restarted_in_turn() {
    // One of them has the only vote, which it keeps in memory.
    let mut nodes = filled(2, &[]);
    for number in [1, 2, 1] {
        nodes.stop(number);
        nodes.start_one(number);
        eventually("a node that is ready", || nodes.is(number, "--ready"));
    }
    has_all(&nodes);
}

#[test]
fn a_whole_cluster_ends_without_waiting() {
    let mut nodes = filled(3, &["cluster.leave_wait=10m"]);
    (1..=3).for_each(|number| nodes.signal(number, "TERM"));
    (1..=3).for_each(|number| nodes.ended(number));
}

mod quiet {
    use super::{Nodes, eventually};

    #[test]
    fn a_voter_that_returns_with_a_shorter_log_restores_the_majority() {
        let mut nodes = Nodes::with_default_timeouts(3, &[]);
        let commits = |nodes: &Nodes, setting: &str| {
            eventually("a committed change", || {
                nodes.try_operate(3, &["config", "set", setting]).status.success()
            });
        };
        nodes.kill(2);
        commits(&nodes, "resync_rate=500000");
        nodes.kill(1);
        nodes.start_one(2);
        commits(&nodes, "resync_rate=600000");
    }
}
