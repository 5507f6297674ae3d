//! Weights, balancing by load and memory, and a cluster that is too large for a full mesh.

use cluster::database::Database;
use serde_json::Value;
use std::collections::BTreeSet;
use testkit::eventually;
use testkit::nodes::{Nodes, answered};

fn of_node(nodes: &Nodes, node: usize, field: &str) -> Value {
    nodes.status(1).map(|status| status["nodes"][node - 1][field].clone()).unwrap_or_default()
}

/// Those of the keys whose primary is this node.
fn led_by(nodes: &Nodes, node: usize, keys: &[String]) -> Vec<String> {
    let ranges: Vec<[u16; 2]> =
        serde_json::from_value(of_node(nodes, node, "slots")).expect("slots");
    let is_led = |key: &&String| {
        let slot = Database::SPREAD.slot_of(key.as_bytes()).number();
        ranges.iter().any(|[first, last]| (*first..=*last).contains(&slot))
    };
    keys.iter().filter(is_led).cloned().collect()
}

/// Keys in different groups of node 1.
fn skewed_keys(nodes: &Nodes, count: usize) -> Vec<String> {
    let (mut groups, all) = (BTreeSet::new(), (0..500).map(|n| format!("key{n}")));
    let keys: Vec<_> =
        all.filter(|it| groups.insert(Database::SPREAD.group_of(it.as_bytes()))).collect();
    led_by(nodes, 1, &keys)[..count].to_vec()
}

fn output(nodes: &Nodes, words: &[&str]) -> String {
    String::from_utf8_lossy(&nodes.try_operate(2, words).stdout).into()
}

#[test]
fn weight_two_gets_twice_the_share() {
    let nodes = Nodes::start_with(4, &[], (2, "cluster.weight=2"));
    let has = |field, share: u64| {
        of_node(&nodes, 2, field).as_u64().is_some_and(|n| n.abs_diff(share) <= 1)
    };
    eventually("two fifths", || has("primaries", 410) && has("copies", 819));
    assert!(output(&nodes, &["status"]).contains("up, weight 2"));
}

#[test]
fn nearly_full_node_gives_away_large_groups() {
    let nodes = Nodes::start(3, &["cluster.replication_factor=1", "memory.policy=noeviction"]);
    let (mut keys, mut client, value) =
        (skewed_keys(&nodes, 20), nodes.plain(2), "v".repeat(3 << 20));
    keys.retain(|key| answered(&mut client, &["SET", key, &value]) == "+OK");
    nodes.operate(1, &["config", "set", "balance_interval=1s"]);
    eventually("swaps", || led_by(&nodes, 1, &keys).len() <= keys.len() / 2);
    assert!(output(&nodes, &["rebalance", "--plan"]).contains("node 1's memory use"));
    for key in &keys {
        assert_eq!(answered(&mut client, &["STRLEN", key]), format!(":{}", value.len()));
    }
}

mod quiet {
    use super::{Nodes, Value, answered, eventually, led_by, output, skewed_keys};

    #[test]
    fn skewed_load_is_advised_on_then_swapped_without_errors() {
        let nodes = Nodes::steady();
        nodes.operate(
            1,
            &["config", "set", "balance=advise", "balance_interval=1s", "balance_min_cpu=0"],
        );
        let (keys, mut client, mut count) = (skewed_keys(&nodes, 12), nodes.plain(3), 0);
        let mut load = |keys: &[String]| {
            let batch: String = keys.iter().map(|key| format!("INCR {key}\r\n")).collect();
            for _ in 0..200 {
                count += 1;
                client.send(&batch);
                client.expect(format!(":{count}\r\n").repeat(keys.len()));
            }
        };
        eventually("advice", || {
            load(&keys);
            let plan = output(&nodes, &["rebalance", "--plan"]);
            plan.contains("is uneven") && plan.contains("lowers node 1's load from 3.00 to")
        });
        eventually("a hint at the advice", || {
            load(&keys);
            output(&nodes, &["rebalance"]).contains("shows the advised swaps")
        });
        assert_eq!(led_by(&nodes, 1, &keys), keys);
        nodes.operate(1, &["config", "set", "balance=on"]);
        eventually("balance", || {
            load(&keys);
            led_by(&nodes, 1, &keys).len() <= 8
        });
        eventually("the hot key", || {
            load(&keys[..1]);
            output(&nodes, &["status"]).contains(&format!("their hottest key is {:?}", keys[0]))
        });
        let is_imbalance_shown = || {
            let commands = [&["status"][..], &["rebalance"], &["rebalance", "--plan"]];
            commands
                .iter()
                .all(|it| output(&nodes, it).contains("mean load: no swap of groups can"))
        };
        eventually("the imbalance, after swaps", || {
            load(&keys[..1]);
            is_imbalance_shown()
        });
        nodes.operate(1, &["config", "set", "balance=off"]);
        eventually("neither findings nor swaps", || {
            load(&keys[..1]);
            let (status, plan) =
                (output(&nodes, &["status"]), output(&nodes, &["rebalance", "--plan"]));
            !status.contains("hottest key") && plan.contains("nothing would move")
        });
        nodes.operate(1, &["config", "set", "balance=advise"]);
        eventually("the imbalance, without swaps", || {
            load(&keys[..1]);
            is_imbalance_shown()
        });
    }

    #[test]
    fn large_cluster_delivers_shard_messages_and_survives_failures() {
        let mut nodes = Nodes::start(9, &["wal.policy=async"]);
        nodes.hurry();
        let (mut client, mut subscriber) = (nodes.plain(9), nodes.plain(7));
        for number in 10..60 {
            let name = number.to_string();
            client.check(&["SPUBLISH", "unheard", "x"], ":0\r\n");
            subscriber.send_command(&["SSUBSCRIBE", &name]);
            subscriber.skip(6);
            client.check(&["SPUBLISH", &name, "x"], ":1\r\n");
            subscriber.expect(format!("*3\r\n$8\r\nsmessage\r\n$2\r\n{name}\r\n$1\r\nx\r\n"));
            client.check(&["SET", &name, "1"], "+OK\r\n");
        }
        client.check(&["WAIT", "1", "0"], ":1\r\n");
        // A non-voter, of which node 9 hears only through the voters, and then a voter.
        for victim in [8, 1] {
            nodes.kill(victim);
            let is_down = |status: Value| status["nodes"][usize::from(victim) - 1]["up"] == false;
            eventually("the report", || nodes.status(9).is_some_and(is_down));
            (10..60).for_each(|key| {
                assert_eq!(answered(&mut client, &["EXISTS", &key.to_string()]), ":1")
            });
            nodes.start_one(victim);
            nodes.until_well();
        }
    }
}
