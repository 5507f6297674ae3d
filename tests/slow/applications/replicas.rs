//! Libraries that are given all addresses or read from replicas, and a lock that ends the
//! connection of a frozen holder. `tests/processes/libraries` covers the libraries that neither
//! PyPI nor Debian has.

use super::{Process, SCRIPTS};
use crate::examples::works;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use testkit::replicated::{NUMBERS, Replicated};
use testkit::{python, require};

/// Debian's node-redis 4.5 has no Sentinel client. Its cluster client waits for every node that
/// CLUSTER NODES lists, even a failed one, so it runs only on the healthy cluster.
fn check_node_redis(port: u16) {
    if require("node-redis", works(&["node", "-e", "require('redis')"])) {
        let mut command = Command::new("node");
        command.arg(format!("{SCRIPTS}/replicas_app.js")).arg(port.to_string());
        let status = command.env("NODE_PATH", "/usr/share/nodejs").status().expect("node runs");
        assert!(status.success(), "node-redis failed");
    }
}

#[test]
fn libraries_read_from_replicas_before_and_after_the_primary_is_killed() {
    let Some(python) = python("glide, portalocker, redis") else { return };
    let mut cluster = Replicated::start();
    let list = |port: &dyn Fn(u16) -> u16| NUMBERS.map(|number| port(number).to_string()).join(" ");
    let mut command = Command::new(python);
    command.arg(format!("{SCRIPTS}/replicas_app.py")).env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("REPLICATED_PORTS", list(&|number| cluster.database_port(number)));
    command.env("CLUSTER_PORTS", list(&|number| cluster.nodes.port(number)));
    command.env("STANDALONE_PORTS", list(&|number| cluster.nodes.standalone_port(number)));
    command.env("SENTINEL_PORTS", list(&|number| cluster.nodes.sentinel_port(number)));
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = Process(command.spawn().expect("Python runs"));
    check_node_redis(cluster.nodes.port(1));
    let mut lines = BufReader::new(script.0.stdout.take().expect("a pipe")).lines();
    assert!(lines.any(|line| line.is_ok_and(|line| line == "ready")), "the script failed");

    let killed = cluster.primary(&NUMBERS);
    cluster.nodes.kill(killed);
    // This closes the standard input, for which the script waits.
    assert!(script.0.wait().expect("a child").success(), "the script failed after the kill");
}
