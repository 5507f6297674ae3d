//! The procedures for permanently lost nodes, with the commands that `docs/operate/failures.md`
//! prints.

use crate::connection::{Info, is_oom};
use std::process::Output;
use testkit::nodes::{Nodes, answered, may_try_again};
use testkit::{crabcache, dataset, eventually};

const PAGE: &str = include_str!("../../docs/operate/failures.md");
const KEYS: usize = 400;
const DATABASES: &[u8] = &[0, 16];
const FENCED: &str = "recovered from a lost majority without this node";

/// The commands in a section of the page.
fn procedure<const N: usize>(heading: &str) -> [&'static str; N] {
    let section = PAGE.split("\n## ").find(|it| it.starts_with(heading)).expect("the section");
    let commands = section.lines().filter_map(|line| line.trim().strip_prefix("crabcache "));
    commands.collect::<Vec<_>>().try_into().expect("the number of commands")
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Runs a command of the page against a node, and returns what it printed.
fn run(nodes: &Nodes, asked: u16, line: &str) -> String {
    let mut command = crabcache(&line.split(' ').collect::<Vec<_>>());
    command.args(["--address", &format!("127.0.0.1:{}", nodes.port(asked))]);
    command.current_dir(nodes.folder(asked));
    let mut output = None;
    eventually(line, || !may_try_again(output.insert(command.output().expect("it runs"))));
    let output = output.expect("it ran");
    println!("$ crabcache {line}\n{}", text(&output));
    assert!(output.status.success(), "{line}");
    text(&output)
}

/// Three nodes with the dataset on all its replicas, and a changed setting.
fn cluster(sets: &[&str]) -> Nodes {
    let nodes = Nodes::start(3, sets);
    nodes.hurry();
    let mut client = nodes.plain(3);
    dataset::write(&mut client, DATABASES, KEYS);
    assert!(client.number(&["WAIT", "1", "60000"]) >= 1);
    nodes
}

fn verify(nodes: &Nodes, asked: u16, databases: &[u8]) {
    dataset::verify(&mut nodes.plain(asked), databases, KEYS);
    assert!(run(nodes, asked, "cluster config get moves_max").contains("256"));
}

fn until_status_reports(nodes: &Nodes, asked: u16, part: &str) {
    eventually(part, || text(&nodes.try_operate(asked, &["status"])).contains(part));
}

fn start_empty(nodes: &mut Nodes, number: u16) {
    let folder = nodes.folder(number);
    std::fs::rename(folder.join("data"), folder.join("old-data")).expect("a data directory");
    nodes.start_one(number);
}

#[test]
fn a_dead_node_is_replaced() {
    let [forget, rebalance] = procedure("Replacing a dead node");
    let mut nodes = cluster(&["wal.policy=async"]);
    nodes.kill(3);
    until_status_reports(&nodes, 1, "down: node 3");
    run(&nodes, 1, forget);
    start_empty(&mut nodes, 3);
    nodes.until_well();
    run(&nodes, 1, rebalance);
    verify(&nodes, 3, DATABASES);
}

#[test]
fn a_restarted_survivor_keeps_its_data_and_fences_the_old_majority() {
    let [backup, preview, recover, rebalance] = procedure("Losing the majority");
    let mut nodes = cluster(&["wal.policy=sync", "cluster.sync_databases=16"]);
    let stored =
        nodes.status(3).expect("a status")["nodes"][2]["copies"].as_u64().expect("a count");
    (1..=3).for_each(|number| nodes.kill(number));
    nodes.start_one(3);
    until_status_reports(&nodes, 3, "nodes 1, 2 cannot be reached");
    let report = run(&nodes, 3, backup);
    assert!(report.contains(&format!("{stored} of the 1024 groups")), "{report}");
    assert!(report.contains(" of 1040 groups") && report.contains("2 users"), "{report}");
    let report = run(&nodes, 3, preview);
    let lost = format!("no survivor has a replica: {} groups of database 0", 1024 - stored);
    assert!(report.contains(&lost) && report.contains("in-sync replica: database 16"), "{report}");
    assert_eq!(nodes.status(3).expect("a status")["lease"], false);
    run(&nodes, 3, recover);
    let kept = dataset::intact_keys(&mut nodes.plain(3), 0, KEYS);
    assert!((KEYS / 2..KEYS).contains(&kept), "{kept} keys");

    nodes.kill(3);
    nodes.start_one(3);
    nodes.until_well();
    assert!(run(&nodes, 3, recover).contains("already runs without nodes 1, 2"));
    std::fs::remove_dir_all(nodes.folder(2).join("data/control")).expect("a directory");
    (1..=2).for_each(|number| nodes.start_one(number));
    for number in 1..=2 {
        nodes.ended(number);
        assert!(nodes.said(number).contains(FENCED));
        assert!(nodes.folder(number).join("data/FENCED").exists(), "node {number}");
    }
    nodes.start_one(2);
    nodes.ended(2);
    run(&nodes, 3, "cluster config set min_isr=1");
    verify(&nodes, 3, &[16]);

    let single = ["cluster.enabled=false", "cluster.sync_databases=", "server.sentinel_port=0"];
    nodes.start_with_more(1, &single.map(String::from));
    eventually("a single node", || nodes.is(1, "--ready"));
    run(&nodes, 1, "backup --to fenced.crab");
    nodes.kill(1);

    (1..=2).for_each(|number| start_empty(&mut nodes, number));
    nodes.until_well();
    run(&nodes, 3, rebalance);
    verify(&nodes, 1, &[16]);
    assert_eq!(dataset::intact_keys(&mut nodes.plain(1), 0, KEYS), kept);

    // The fenced node still had the keys that the survivor lacked.
    run(&nodes, 1, "import fenced.crab --allow-partial");
    verify(&nodes, 2, DATABASES);
}

#[test]
fn a_full_survivor_without_a_disk_keeps_everything() {
    let [backup, preview, recover, rebalance] = procedure("Losing the majority");
    let mut nodes = cluster(&["data.dir=", "cluster.replication=sync", "memory.max_memory=32MiB"]);
    let (mut client, value) = (nodes.plain(3), "v".repeat(16_000));
    let is_full = (0..200).any(|batch| {
        let keys: Vec<String> = (0..20).map(|i| format!("filler:{batch}:{i}")).collect();
        let sets: Vec<[&str; 3]> = keys.iter().map(|key| ["SET", key, &value]).collect();
        client.run_all(&sets).iter().any(is_oom)
    });
    assert!(is_full, "{} bytes", client.usage().bytes);
    let size = answered(&mut client, &["DBSIZE"]);
    let operator = ["ACL", "SETUSER", "operator", "on", ">secret", "+@operate"];
    assert_eq!(answered(&mut client, &operator), "+OK");
    client.check(&["AUTH", "operator", "secret"], "+OK\r\n");
    assert!(answered(&mut client, &["CRABCACHE", "RECOVER-MAJORITY", "1"]).starts_with("-NOPERM"));

    (1..=2).for_each(|number| nodes.kill(number));
    (1..=2).for_each(|number| nodes.start_one(number));
    until_status_reports(&nodes, 3, "nodes 1, 2 came back without Raft state");
    for words in [&["status"][..], &["forget", "1", "--force"], &["recover"]] {
        let output = nodes.try_operate(3, words);
        assert!(!output.status.success() && text(&output).contains(preview), "{output:?}");
    }
    run(&nodes, 3, backup);
    assert!(run(&nodes, 3, preview).contains("in-sync replica: 1024 groups of database 0 and"));
    run(&nodes, 3, recover);
    eventually("an audit entry", || nodes.said(3).contains("MAJORITY 1 2 ACCEPT-DATA-LOSS"));
    nodes.until_well();
    run(&nodes, 3, rebalance);
    assert_eq!(answered(&mut nodes.plain(1), &["DBSIZE"]), size);
    // A function may write, so a full node would refuse it.
    let fillers = (0..20).flat_map(|batch| (0..20).map(move |i| format!("filler:{batch}:{i}")));
    nodes.plain(1).run_all(&fillers.map(|key| ["DEL".into(), key]).collect::<Vec<[String; 2]>>());
    verify(&nodes, 1, DATABASES);
}
