//! No replica is placed on a node that has no memory for it and may not evict.

use cluster::slot::Slot;
use testkit::nodes::{Nodes, check_answered};
use testkit::{eventually, resp};

const MIB: u64 = 1 << 20;
const NO_EVICTION: &str = "memory.policy=noeviction";
const SMALL: &str = "memory.max_memory=16MiB";
const LOG: &str = "wal.policy=async";

/// Writes keys of 4,000 bytes with these options of SET, and waits until replicas have them.
fn fill(nodes: &Nodes, prefix: &str, keys: usize, options: &[&str]) {
    let (mut client, value) = (nodes.plain(1), "v".repeat(4000));
    for from in (0..keys).step_by(50) {
        let set = |i| resp(&[&["SET", &format!("{prefix}{i}"), &value], options].concat());
        client.send((from..from + 50).flat_map(set).collect::<Vec<u8>>());
        client.expect("+OK\r\n".repeat(50));
    }
    client.check(&["WAIT", "1", "0"], ":1\r\n");
}

fn check_keys(nodes: &Nodes, keys: usize) {
    check_answered(&mut nodes.plain(1), &["DBSIZE"], &format!(":{keys}\r\n"));
}

pub(crate) fn used_bytes(nodes: &Nodes, number: u16) -> u64 {
    let info = nodes.client(number).text(&["INFO", "memory"]);
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
    used.and_then(|bytes| bytes.parse().ok()).expect("used_memory")
}

fn set_limit(nodes: &Nodes, number: u16, mib: u64) {
    nodes.client(number).check(&["CONFIG", "SET", "maxmemory", &format!("{mib}mb")], "+OK\r\n");
}

fn lacks_memory(nodes: &Nodes, number: u16) -> bool {
    let Some(status) = nodes.status(1) else { return false };
    let findings = status["findings"].as_array().expect("findings");
    findings.iter().any(|one| one["code"] == "replicas_do_not_fit" && one["node"] == number)
}

/// Runs an operator's command that must fail, and returns its error output.
fn failure(nodes: &Nodes, words: &[&str]) -> String {
    let done = nodes.try_operate(1, words);
    assert_eq!(done.status.code(), Some(1), "{done:?}");
    String::from_utf8_lossy(&done.stderr).into_owned()
}

#[test]
fn drain_and_remove_are_refused_if_the_data_cannot_fit() {
    let nodes = Nodes::start(3, &[NO_EVICTION, SMALL]);
    fill(&nodes, "key", 4500, &[]);
    for policy in ["noeviction", "volatile-lru"] {
        for number in 1..=3 {
            nodes.client(number).check(&["CONFIG", "SET", "maxmemory-policy", policy], "+OK\r\n");
        }
        for verb in ["drain", "remove"] {
            let error = failure(&nodes, &[verb, "3"]);
            assert!(error.contains("not enough memory: node 3 holds"), "{error}");
        }
    }
    assert_eq!(nodes.status(1).expect("a status")["nodes"][2]["phase"], "active");
}

#[test]
fn drain_evicts_keys_with_a_ttl_under_a_volatile_policy() {
    let nodes = Nodes::start(3, &["memory.policy=volatile-lru", SMALL]);
    nodes.hurry();
    fill(&nodes, "kept", 500, &[]);
    fill(&nodes, "volatile", 4000, &["EX", "10000"]);
    nodes.operate(1, &["drain", "3"]);
    let kept: Vec<String> = (0..500).map(|i| format!("kept{i}")).collect();
    let exists: Vec<&str> = ["EXISTS"].into_iter().chain(kept.iter().map(String::as_str)).collect();
    check_answered(&mut nodes.plain(1), &exists, ":500\r\n");
    eventually("nodes within their limits", || (1..=2).all(|n| used_bytes(&nodes, n) <= 16 * MIB));
}

#[test]
fn drain_stops_at_a_full_node_and_continues_when_it_has_memory() {
    // Together the other nodes have enough memory, but node 2 alone needs a replica of every group.
    let mut nodes = Nodes::start_with(3, &[NO_EVICTION, LOG], (2, SMALL));
    nodes.hurry();
    fill(&nodes, "key", 4500, &[]);
    let error = failure(&nodes, &["drain", "3"]);
    assert!(error.contains("stopped: node 2 has no memory for"), "{error}");
    assert!(lacks_memory(&nodes, 2));
    assert!(used_bytes(&nodes, 2) <= 16 * MIB);
    assert_eq!(nodes.status(1).expect("a status")["groups"]["under_replicated"], 0);
    check_keys(&nodes, 4500);

    nodes.stop(2);
    nodes.start_one(2);
    eventually("a ready node", || nodes.is(2, "--ready"));
    eventually("the finding after the restart", || lacks_memory(&nodes, 2));
    assert!(used_bytes(&nodes, 2) <= 16 * MIB);

    set_limit(&nodes, 2, 64);
    eventually("the end of the finding", || !lacks_memory(&nodes, 2));
    nodes.operate(1, &["drain", "3"]);
    check_keys(&nodes, 4500);
}

#[test]
fn stopped_drain_can_be_cancelled() {
    let nodes = Nodes::start_with(3, &[NO_EVICTION], (2, SMALL));
    nodes.hurry();
    fill(&nodes, "key", 4500, &[]);
    nodes.operate(1, &["drain", "3", "--no-wait"]);
    eventually("the finding", || lacks_memory(&nodes, 2));
    nodes.operate(1, &["undrain", "3"]);
    eventually("the end of the finding", || !lacks_memory(&nodes, 2));
    check_keys(&nodes, 4500);
}

#[test]
fn group_that_is_too_large_for_a_node_stays_where_it_is() {
    let nodes = Nodes::start_with(3, &[NO_EVICTION, "memory.shards=1"], (3, SMALL));
    nodes.hurry();
    let is_elsewhere = |tag: &String| {
        let mut client = nodes.client(3);
        client.check(&["READONLY"], "+OK\r\n");
        client.send_command(&["EXISTS", tag]);
        client.line().starts_with("-MOVED")
    };
    let tag = (0..100).map(|i| format!("{{{i}}}")).find(is_elsewhere).expect("such a group");
    fill(&nodes, &tag, 5000, &[]);
    let slot = Slot::of(tag.as_bytes()).number().to_string();
    let error = failure(&nodes, &["move", &slot, "--to", "3"]);
    assert!(error.contains("stopped: node 3 has no memory for"), "{error}");
    eventually("the end of the partial replica", || used_bytes(&nodes, 3) < 4 * MIB);
    check_keys(&nodes, 5000);

    // Moving the slots to the node that was to give them up cancels the move, also where the full
    // node is only to be a replica.
    let status = nodes.status(1).expect("a status");
    let holders = &status["moves"][0]["holders"];
    let source = usize::from(status["moves"][0]["target"][1] == holders[0]);
    for to in [&holders[1 - source], &holders[source]] {
        nodes.operate(1, &["move", &slot, "--to", &to.to_string(), "--no-wait"]);
    }
    eventually("the end of the move", || {
        let now = nodes.status(1).expect("a status");
        let moves = now["moves"].as_array().expect("moves");
        moves.iter().all(|one| one["group"] != status["moves"][0]["group"])
    });
    check_keys(&nodes, 5000);
}

#[test]
fn replicas_of_a_lost_node_are_rebuilt_only_as_far_as_they_fit() {
    let mut nodes = Nodes::start(3, &[NO_EVICTION, SMALL]);
    nodes.hurry();
    fill(&nodes, "key", 4500, &[]);
    nodes.kill(3);
    nodes.operate(1, &["remove", "3", "--force"]);
    eventually("the findings", || lacks_memory(&nodes, 1) && lacks_memory(&nodes, 2));
    (1..=2).for_each(|number| assert!(used_bytes(&nodes, number) <= 16 * MIB));
    check_keys(&nodes, 4500);
    (1..=2).for_each(|number| set_limit(&nodes, number, 64));
    nodes.until_well();
    check_keys(&nodes, 4500);
}

#[test]
fn nearly_full_node_without_a_disk_gets_all_its_replicas_back() {
    let mut nodes = Nodes::start(3, &[NO_EVICTION]);
    nodes.hurry();
    fill(&nodes, "key", 6000, &[]);
    // The next start has a limit of which the data leaves less free than new replicas must.
    let used = used_bytes(&nodes, 3);
    nodes.kill(3);
    nodes.start_with_more(3, &[format!("memory.max_memory={}KiB", used / 1024 * 101 / 100)]);
    nodes.until_well();
    check_keys(&nodes, 6000);
}
