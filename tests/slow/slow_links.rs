//! Nodes that are far from each other, or reach each other badly. Real nodes as processes, and a
//! relay between them.

use crabcache_common::clock::monotonic_nanos;
use jepsen::relay::{Conditions, LOCALHOST_ALIAS, Relay};
use std::net::{Ipv4Addr, SocketAddr};
use testkit::eventually;
use testkit::nodes::{Nodes, check_answered};

/// Puts a relay between nodes that have not started yet. Returns it with the control port and the
/// data port of each node.
pub(crate) fn relay_between(nodes: &mut Nodes) -> (Relay, Vec<u16>) {
    let (relay, ports) = (Relay::start(), nodes.reach_by(LOCALHOST_ALIAS));
    relay.add(Ipv4Addr::LOCALHOST, &ports).expect("free ports");
    (relay, ports)
}

#[test]
fn a_cluster_forms_although_no_node_reaches_its_own_address() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    let (relay, ports) = relay_between(&mut nodes);
    let own = ports.into_iter().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    relay.conditions().losses.extend(own.map(|address| ((address, address), 100)));
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    check_answered(&mut nodes.plain(1), &["SET", "key", "value"], "+OK\r\n");
}

/// Three nodes with a relay between them that holds each packet back for so long, and how long they
/// took to become a cluster.
fn far_apart(hold_ms: u64, change: impl FnOnce(&mut Conditions)) -> (Nodes, Relay, u64) {
    let mut nodes = Nodes::prepare_with_default_timeouts(3, &[]);
    let (relay, _) = relay_between(&mut nodes);
    relay.conditions().delay_ms = hold_ms;
    change(&mut relay.conditions());
    let begun = monotonic_nanos();
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    (nodes, relay, since(begun))
}

fn since(begun: u64) -> u64 {
    (monotonic_nanos() - begun) / 1_000_000
}

/// Ends the leader; how long it took until another one leads and all groups have a primary.
fn fail_over(nodes: &mut Nodes) -> u64 {
    let leader = nodes.leader(1);
    let (asked, begun) = (leader % 3 + 1, monotonic_nanos());
    nodes.kill(leader);
    eventually("another leader", || {
        nodes.status(asked).is_some_and(|status| {
            let others = status["leader"].as_u64().is_some_and(|now| now != u64::from(leader));
            others && status["lease"] == true && status["groups"]["without_primary"] == 0
        })
    });
    let took = since(begun);
    nodes.start_one(leader);
    nodes.until_well();
    took
}

/// Lists that node 2 leads.
fn lists_of_node_2(nodes: &Nodes) -> impl Iterator<Item = String> {
    let mut owner = nodes.client(2);
    (0..).map(|i| format!("queue:{i}")).filter(move |key| {
        owner.send_command(&["LLEN", key]);
        owner.line() == ":0"
    })
}

#[test]
fn nodes_whose_addresses_have_all_changed_say_what_to_do() {
    let mut nodes = Nodes::start(3, &[]);
    let cluster = nodes.status(1).expect("a status")["cluster"].clone();
    (1..=3).for_each(|number| nodes.stop(number));
    let old = nodes.control_addresses();
    nodes.listen_at("127.0.0.3");
    (1..=3).for_each(|number| nodes.start_with_seeds(number, &old));
    let trouble = |nodes: &Nodes, number| {
        let status = nodes.status(number)?;
        status["trouble"].as_str().map(str::to_owned)
    };
    for number in 1..=3 {
        eventually("a node that says what to do", || {
            trouble(&nodes, number).is_some_and(|why| {
                why.contains("cluster.seeds") && old.iter().all(|address| why.contains(address))
            })
        });
    }
    // One node that knows of another one brings all of them together.
    nodes.stop(2);
    let now = nodes.control_addresses();
    nodes.start_with_seeds(2, &now);
    nodes.until_well();
    assert_eq!(nodes.status(1).expect("a status")["cluster"], cluster);
}

mod quiet {
    use super::{Conditions, check_answered, eventually, fail_over, far_apart, lists_of_node_2};
    use crate::synchronous::select;

    #[test]
    fn nodes_form_a_cluster_and_fail_over_at_any_distance() {
        // Within a region, and over a continent.
        for round_trip_ms in [2, 100] {
            let (mut nodes, _relay, formed_ms) = far_apart(round_trip_ms / 2, |_| {});
            let failed_ms = fail_over(&mut nodes);
            println!("{round_trip_ms} ms: formed in {formed_ms} ms, failed over in {failed_ms} ms");
        }
    }

    #[test]
    fn a_client_that_hangs_up_loses_no_element_of_a_distant_list() {
        // Requests of node 1 are on their way for most of the time.
        let (nodes, _relay, _) = far_apart(40, |_| {});
        nodes.steady_from_now();
        let (mut near, mut far) = (nodes.plain(1), nodes.plain(2));
        let mut until_blocked = |clients: u8| {
            let line = format!("blocked_clients:{clients}\r\n");
            eventually(&line, || near.text(&["INFO", "clients"]).contains(&line));
        };
        for (round_trips, key) in lists_of_node_2(&nodes).take(6).enumerate() {
            let mut gone = nodes.plain(1);
            gone.send(format!("BLPOP {key} 0\r\nRPUSH {key} behind\r\n"));
            until_blocked(1);
            let mut other = nodes.plain(1);
            (0..round_trips).for_each(|_| check_answered(&mut other, &["LLEN", &key], ":0\r\n"));
            gone.finish();
            // What was on its way when the command began may still take an element.
            if round_trips < 2 {
                until_blocked(0);
            }
            check_answered(&mut far, &["RPUSH", &key, "job"], ":1\r\n");
            assert_eq!(gone.rest(), b"-UNBLOCKED The client closed the connection\r\n");
            check_answered(&mut other, &["LLEN", &key], ":1\r\n");

            // A client that closes only its sending side, as `nc` does, gets what it has taken.
            other.send_command(&["BLPOP", &key, "0"]);
            other.finish();
            other.expect(format!("*2\r\n${}\r\n{key}\r\n$3\r\njob\r\n", key.len()));
        }

        // A command that the other node has refused is not sent again.
        let (key, mut gone) = (lists_of_node_2(&nodes).next().expect("a key"), nodes.plain(1));
        let mut owner = nodes.client(2);
        owner.check(&["CLIENT", "PAUSE", "600000", "WRITE"], "+OK\r\n");
        gone.send_command(&["BLPOP", &key, "0"]);
        until_blocked(1);
        gone.finish();
        (0..3).for_each(|_| nodes.plain(1).check(&["LLEN", &key], ":0\r\n"));
        owner.send(format!("CLIENT UNPAUSE\r\nRPUSH {key} job\r\n"));
        owner.expect("+OK\r\n:1\r\n");
        assert!(gone.rest().starts_with(b"-"));
        owner.check(&["LLEN", &key], ":1\r\n");
    }

    #[test]
    fn a_flood_in_one_database_does_not_hold_up_the_records_of_others() {
        let (nodes, relay, _) = far_apart(1, |_| {});
        nodes.hurry();
        let words = ["config", "set", "sync_databases=16"];
        eventually("synchronous mode", || nodes.try_operate(1, &words).status.success());
        nodes.until_well();
        nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
        nodes.until_well();
        let [mut flooded, mut cache, mut queue] = ["1", "2", "16"].map(|it| select(&nodes, 1, it));
        check_answered(&mut queue, &["SET", "a", "0"], "+OK\r\n");
        relay.conditions().bytes_per_ms = 500;
        // The link needs 14 s for these.
        let value = "v".repeat(10_000);
        (0..700).for_each(|_| flooded.check(&["SET", "a", &value], "+OK\r\n"));
        for _ in 0..10 {
            queue.check(&["SET", "a", "1"], "+OK\r\n");
            cache.check(&["SET", "a", "1"], "+OK\r\n");
            assert!(cache.number(&["WAIT", "1", "0"]) > 0);
            // Together, these waits last longer than a lease.
            flooded.check(&["WAIT", "1", "100"], ":0\r\n");
        }
        relay.conditions().bytes_per_ms = 0;
        assert!(flooded.number(&["WAIT", "1", "0"]) > 0);
    }

    #[test]
    fn a_bad_network_is_enough() {
        let bad = |network: &mut Conditions| {
            network.loss_percent = 5;
            network.jitter_ms = 40;
            // The least that IPv6 promises, less its headers.
            network.datagram_bytes_max = Some(1280 - 48);
        };
        let (mut nodes, _relay, formed_ms) = far_apart(10, bad);
        let failed_ms = fail_over(&mut nodes);
        println!("formed in {formed_ms} ms, failed over in {failed_ms} ms");
    }
}
