//! Findings whose repair is another node.

use super::{fill, until_finding};
use crate::growing::Growing;
use crate::stalls::{DATABASES, KEYS};
use crate::synchronous::select;
use testkit::nodes::{answered, check_answered};
use testkit::{dataset, eventually};

#[test]
fn a_second_node_holds_the_replicas_of_a_single_one() {
    let mut cluster = Growing::start(&[""], &["cluster.replication_factor=2"]);
    dataset::write(&mut cluster.nodes.plain(1), DATABASES, KEYS);
    until_finding(&cluster.nodes, 1, "one_copy", true);

    cluster.add(2, &[]);
    until_finding(&cluster.nodes, 1, "one_copy", false);
    cluster.nodes.until_well();
    dataset::verify(&mut cluster.nodes.plain(2), DATABASES, KEYS);
}

#[test]
fn a_new_node_restores_the_copies_and_the_vote_of_a_dead_one() {
    let mut cluster = Growing::start(&[""; 3], &["cluster.sync_databases=16"]);
    cluster.nodes.operate(1, &["config", "set", "min_isr=3"]);
    dataset::write_replicated(&mut cluster.nodes.plain(1), DATABASES, KEYS);
    cluster.nodes.kill(3);
    let codes = ["below_min_isr", "few_copies", "quorum_risk"];
    codes.iter().for_each(|code| until_finding(&cluster.nodes, 1, code, true));

    cluster.add(4, &[]);
    until_finding(&cluster.nodes, 1, "below_min_isr", false);
    let mut client = select(&cluster.nodes, 4, "16");
    eventually("a write", || answered(&mut client, &["DEL", "absent"]) == ":0");
    // The dead node keeps its vote and its other groups until it is forgotten or counts as lost.
    cluster.nodes.operate(1, &["forget", "3"]);
    codes.iter().for_each(|code| until_finding(&cluster.nodes, 1, code, false));
    dataset::verify(&mut cluster.nodes.plain(4), DATABASES, KEYS);
}

#[test]
fn a_node_in_a_third_zone_lets_the_cluster_survive_any_zone() {
    let mut cluster = Growing::start(&["cluster.zone=a", "cluster.zone=b", "cluster.zone=b"], &[]);
    dataset::write(&mut cluster.nodes.plain(1), DATABASES, KEYS);
    until_finding(&cluster.nodes, 1, "zone_risk", true);

    cluster.add(4, &["cluster.zone=c"]);
    let Growing { mut nodes, .. } = cluster;
    nodes.operate(1, &["rebalance"]);
    until_finding(&nodes, 1, "zone_risk", false);
    nodes.until_well();
    (2..=3).for_each(|number| nodes.kill(number));
    until_finding(&nodes, 1, "node_down", true);
    eventually("a failover", || {
        nodes
            .status(1)
            .is_some_and(|it| it["groups"]["without_primary"] == 0 && it["lease"] == true)
    });
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
}

#[test]
fn a_second_node_makes_space_in_database_0() {
    let settings =
        ["cluster.replication_factor=1", "memory.policy=noeviction", "memory.max_items=1000"];
    let mut cluster = Growing::start(&[""], &settings);
    fill(&mut cluster.nodes.plain(1), 0..900);
    until_finding(&cluster.nodes, 1, "memory_nearly_full", true);

    cluster.add(2, &[]);
    cluster.nodes.operate(1, &["rebalance"]);
    until_finding(&cluster.nodes, 1, "memory_nearly_full", false);
    fill(&mut cluster.nodes.plain(1), 900..1300);
    check_answered(&mut cluster.nodes.plain(2), &["DBSIZE"], ":1300\r\n");
}

#[test]
fn a_new_node_takes_the_replicas_that_stopped_a_drain() {
    let own = ["", "memory.max_memory=16MiB", ""];
    let mut cluster = Growing::start(&own, &["memory.policy=noeviction"]);
    fill(&mut cluster.nodes.plain(1), 0..17_000);
    cluster.nodes.operate(1, &["drain", "3", "--no-wait"]);
    until_finding(&cluster.nodes, 1, "replicas_do_not_fit", true);

    cluster.add(4, &[]);
    until_finding(&cluster.nodes, 1, "replicas_do_not_fit", false);
    cluster.nodes.operate(1, &["drain", "3"]);
    check_answered(&mut cluster.nodes.plain(4), &["DBSIZE"], ":17000\r\n");
}

#[test]
fn a_removed_node_joins_again_with_a_new_token() {
    let mut cluster = Growing::start(&[""; 3], &[]);
    dataset::write(&mut cluster.nodes.plain(1), DATABASES, KEYS);
    cluster.add(4, &[]);
    cluster.nodes.operate(1, &["remove", "4"]);
    eventually("the node is not ready", || !cluster.nodes.is(4, "--ready"));

    cluster.nodes.stop(4);
    cluster.add(4, &[]);
    eventually("the node is ready", || cluster.nodes.is(4, "--ready"));
    dataset::verify(&mut cluster.nodes.plain(4), DATABASES, KEYS);
}
