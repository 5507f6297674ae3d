//! Repairs that the playbooks advise, each under the fault that it is for. Those of links and full
//! disks are in `partial_faults`, those of lost nodes in `lost_nodes`, and those of a standby in
//! `standby`.

mod added_nodes;
mod backups;
mod disks;
mod hosts;
mod load;
mod memory;
mod nodes;
mod traffic;

use serde_json::Value;
use std::process::Command;
use testkit::dashboard::Browser;
use testkit::nodes::Nodes;
use testkit::replies::Reply;
use testkit::samples::incompressible;
use testkit::{Client, Node, binary, eventually, ports};

/// The finding with this code, if a node has it; `None` while the node has no status.
fn finding(nodes: &Nodes, asked: u16, code: &str) -> Option<Option<Value>> {
    let status = nodes.status(asked)?;
    Some(status["findings"].as_array()?.iter().find(|it| it["code"] == code).cloned())
}

/// Waits until a node's status has a finding, or no longer has it.
fn until_finding(nodes: &Nodes, asked: u16, code: &str, is_present: bool) {
    eventually(&format!("{code} is {is_present}"), || {
        finding(nodes, asked, code).is_some_and(|it| it.is_some() == is_present)
    });
}

/// Makes a node update its findings twenty times as often, so that a minute of history takes 3 s.
const FAST_PULSE: (&str, &str) = ("CRABCACHE_TEST_PULSE_MS", "100");

/// Starts a cluster whose nodes have [`FAST_PULSE`].
fn start_with_fast_pulse(count: u16, settings: &[&str]) -> Nodes {
    let mut nodes = Nodes::prepare(count, settings, (0, ""));
    for number in 1..=count {
        nodes.set_environment(number, vec![(FAST_PULSE.0, FAST_PULSE.1.into())]);
        nodes.start_one(number);
    }
    nodes.until_well();
    nodes.hurry();
    nodes
}

/// Writes these keys with values of 1,000 bytes that do not shrink.
fn fill(client: &mut Client, keys: std::ops::Range<usize>) {
    for first in keys.step_by(100) {
        let set = |i| [b"SET".to_vec(), format!("key:{i}").into_bytes(), incompressible(1000)];
        client.send_all(&Vec::from_iter((first..first + 100).map(set)));
        client.expect("+OK\r\n".repeat(100));
    }
}

/// Whether the node at this HTTP port reports a finding.
fn reports(http_port: u16, code: &str) -> bool {
    let findings = Browser::new(http_port).get("/v1/findings").json();
    findings.as_array().expect("findings").iter().any(|it| it["code"] == code)
}

/// A node without a cluster.
struct Single {
    node: Node,
    http_port: u16,
}

impl Single {
    /// Starts it with [`FAST_PULSE`].
    fn start(settings: &[&str]) -> Single {
        Single::start_through(Command::new("env"), FAST_PULSE.1, settings)
    }

    /// `env` is a command that takes variables and then the program to run.
    fn start_through(mut env: Command, pulse_ms: &str, settings: &[&str]) -> Single {
        env.arg(format!("{}={pulse_ms}", FAST_PULSE.0)).arg(binary());
        let http_port = ports::free_port();
        let http = format!("http.port={http_port}");
        let node = Node::run(env, None, &[&["server.workers=1", &http], settings].concat());
        node.until("loaded", |client| !matches!(client.run(&["DBSIZE"]), Reply::Error(_)));
        Single { node, http_port }
    }

    fn reports(&self, code: &str) -> bool {
        reports(self.http_port, code)
    }

    #[track_caller]
    fn until_finding(&self, code: &str, is_present: bool) {
        eventually(&format!("{code} is {is_present}"), || self.reports(code) == is_present);
    }
}
