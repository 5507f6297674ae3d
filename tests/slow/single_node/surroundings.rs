//! A node on the machines that people have: where other programs have its ports, and where a
//! control group counts its memory.

use std::net::TcpListener;
use std::process::Command;
use testkit::cgroup::Cgroup;
use testkit::{Node, eventually, resp};

const MIB: u64 = 1 << 20;

#[test]
fn a_default_port_that_is_taken_costs_the_metrics_and_not_the_node() {
    // An address of this test's own, where no other program has the port.
    let other = TcpListener::bind("127.90.90.1:9090").expect("a free port");
    let run = |more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
        command.args([
            "server",
            "--set",
            "data.dir=",
            "--set",
            "server.port=0",
            "--set",
            "http.bind=127.90.90.1",
        ]);
        command.args(more);
        command
    };
    let node = Node::start_as(run(&[]));
    node.connect().check(&["PING"], "+PONG\r\n");
    node.logged("127.90.90.1:9090 is in use");
    let output = run(&["--set", "http.port=9090"]).output().expect("the binary runs");
    assert_eq!(output.status.code(), Some(1));
    let told = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(told.contains("set http.port to a free port"), "{told}");
    drop(other);
}

fn start_in(cgroup: &Cgroup, settings: &[&str]) -> Node {
    let mut command = cgroup.command();
    command.arg(env!("CARGO_BIN_EXE_crabcache"));
    Node::run(command, None, settings)
}

#[test]
fn a_control_group_is_not_charged_for_what_was_deleted() {
    let Some(group) = Cgroup::new("deleted") else { return };
    let node = start_in(&group, &["server.workers=1", "memory.max_memory=256MiB"]);
    let mut client = node.connect();
    let value = "v".repeat(1000);
    let keys: Vec<String> = (0..100_000).map(|i| format!("key:{i}")).collect();
    for some in keys.chunks(1000) {
        client.send(some.iter().flat_map(|key| resp(&["SET", key, &value])).collect::<Vec<u8>>());
        client.expect("+OK\r\n".repeat(some.len()));
    }
    let charged = || group.charged_bytes();
    let full = charged();
    assert!(full > 100 * MIB, "{full}");
    // Of each huge page something stays.
    let gone: Vec<&String> =
        keys.iter().enumerate().filter(|(i, _)| i % 4 > 0).map(|(_, k)| k).collect();
    for some in gone.chunks(1000) {
        client.send(some.iter().flat_map(|key| resp(&["DEL", key])).collect::<Vec<u8>>());
        client.expect(":1\r\n".repeat(some.len()));
    }
    eventually("the charge sinks", || charged() < full - 50 * MIB);
    drop(node);
}

#[test]
fn a_queue_that_fills_three_quarters_of_a_small_container_loads_with_the_default_limit() {
    let Some(group) = Cgroup::new("loading") else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let directory = format!("data.dir={}", directory.path().display());
    let (value, settings) = ("v".repeat(10_000), [directory.as_str(), "wal.policy=async"]);
    let start = || {
        let node = start_in(&group, &settings);
        node.until("the data is loaded", |client| client.info("loading") == 0);
        node
    };
    let mut node = start();
    let push = [&["RPUSH", "jobs"][..], &[value.as_str(); 100]].concat();
    let mut client = node.connect();
    assert!((1..=90).all(|round| client.number(&push) == round * 100));
    node.signal("TERM");
    assert!(node.ended().success());

    group.set_limit(128 * MIB);
    let node = start();
    assert_eq!(node.connect().number(&["LLEN", "jobs"]), 9000);
    assert!(node.connect().info("maxmemory") < 90_000_000);
}

#[test]
#[cfg(feature = "scripts")]
fn a_transaction_in_a_small_container_returns_all_that_its_scripts_pop() {
    let Some(group) = Cgroup::new("pop") else { return };
    group.set_limit(384 * MIB);
    let node = start_in(&group, &["server.workers=1", "memory.max_memory=288MiB"]);
    let (mut client, value) = (node.connect(), "v".repeat(10_000));
    let push = [&["RPUSH", "jobs"][..], &[value.as_str(); 100]].concat();
    assert!((1..=220).all(|round| client.number(&push) == round * 100));
    let pop = &["EVAL", "return redis.call('LPOP', KEYS[1], 200)", "1", "jobs"][..];
    let commands = [&[&["MULTI"][..]][..], &[pop; 100], &[&["EXEC"]]].concat();
    let replies = client.run_all(&commands).pop().expect("a reply").array();
    assert_eq!(replies.into_iter().map(|it| it.array().len()).sum::<usize>(), 20_000);
}
