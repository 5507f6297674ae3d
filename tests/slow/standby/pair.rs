//! Two clusters with their own CAs and users, which run the commands of docs/operate/standby.md.

use super::link::Link;
use crate::rollback::{Contents, assert_equal, contents};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use testkit::certificates::Pki;
use testkit::import::{Connection, Run};
use testkit::nodes::{Nodes, answered};
use testkit::{Client, binary, eventually, ports, within_patience};

pub(crate) const PAGE: &str = include_str!("../../../docs/operate/standby.md");
pub(crate) const EAST: usize = 0;
pub(crate) const WEST: usize = 1;
pub(crate) const NAMES: [&str; 2] = ["east", "west"];
pub(crate) const STATUS_EAST: &str = "crabcache standby status -a east:7001";
pub(crate) const STATUS_WEST: &str = "crabcache standby status -a west:7001";
const DATABASES: [u8; 3] = [0, 1, 16];

pub(crate) struct Region {
    pub(crate) nodes: Nodes,
    pub(crate) pki: Pki,
    /// For each node, the port at which the other region reaches it, and its TLS port.
    pub(crate) ports: Vec<(u16, u16)>,
    /// The binary with which nodes start.
    pub(crate) program: PathBuf,
    /// The number of nodes that form the cluster. The others are added later.
    seeds: u16,
}

pub(crate) struct Pair {
    pub(crate) regions: [Region; 2],
    pub(crate) link: Link,
    dir: TempDir,
}

/// A cluster of one node.
pub(crate) fn single(settings: &[&str]) -> Region {
    Region::new(1, 1, &[&["cluster.replication_factor=1"], settings].concat())
}

/// Waits until a client's cluster has begun a switchover. STANDBY STATUS would take too long for
/// that, since it contacts the other cluster.
pub(crate) fn until_switchover(client: &mut Client) {
    eventually("the switchover", || {
        let has_state = answered(client, &["STANDBY", "STATE", "1", ""]).starts_with('$');
        has_state && client.line().contains("\"draining\"")
    });
}

impl Region {
    /// `seeds` of `count` nodes form the cluster.
    pub(crate) fn new(seeds: u16, count: u16, settings: &[&str]) -> Region {
        let settings = [&["cluster.join=certificate", "wal.policy=async"], settings].concat();
        let ports = (0..count).map(|_| (ports::free_port(), ports::free_port())).collect();
        let nodes = Nodes::prepare(count, &settings, (0, ""));
        Region { nodes, pki: Pki::new(), ports, program: binary(), seeds }
    }

    /// A connection that reaches all keys.
    pub(crate) fn connect(&self) -> Connection {
        Connection::to(&format!("127.0.0.1:{}", self.nodes.forward_port(1)))
    }

    /// Sends CONFIG SET to the first node alone, since its arguments override the cluster's limit.
    pub(crate) fn configure(&self, pairs: &str) {
        testkit::acl::ok(&mut self.nodes.client(1), &format!("CONFIG SET {pairs}"));
    }

    pub(crate) fn contents(&self) -> Contents {
        contents(&mut self.connect(), &DATABASES)
    }

    /// The reply to STANDBY STATUS; null while there is none.
    pub(crate) fn status(&self) -> Value {
        let address = format!("127.0.0.1:{}", self.nodes.port(1));
        let output = Run::of(&["standby", "status", "--json", "-a", &address]).output;
        serde_json::from_str(&output).unwrap_or_default()
    }

    pub(crate) fn metric(&self, name: &str) -> u64 {
        self.nodes.metric(1, name) as u64
    }

    pub(crate) fn is_ready_as(&self, role: &str) -> bool {
        self.nodes.page(1, &format!("/ready?role={role}")).starts_with("HTTP/1.1 200")
    }

    pub(crate) fn until_finding(&self, code: &str) {
        eventually(code, || self.nodes.page(1, "/v1/findings").contains(code));
    }
}

impl Pair {
    /// Starts both clusters, and creates their users.
    pub(crate) fn start(east: Region, west: Region) -> Pair {
        let link = Link::start(&[&east.ports[..], &west.ports].concat());
        let dir = tempfile::tempdir().expect("a directory");
        let mut pair = Pair { regions: [east, west], link, dir };
        for region in [EAST, WEST] {
            pair.regions[region].pki.write("password", NAMES[region]);
        }
        for region in [EAST, WEST] {
            (1..=pair.regions[region].seeds).for_each(|node| pair.start_node(region, node, &[]));
        }
        [EAST, WEST].into_iter().for_each(|region| pair.set_up(region));
        pair
    }

    /// Like [`Pair::start`], and waits until `west` follows `east`.
    pub(crate) fn following(east: Region, west: Region) -> Pair {
        let pair = Pair::start(east, west);
        pair.until("crabcache standby follow -a west:7001", "standby");
        pair.until_following(WEST);
        pair
    }

    /// Waits for a new cluster, and creates its user.
    pub(crate) fn set_up(&self, region: usize) {
        self.regions[region].nodes.until_well();
        self.regions[region].nodes.hurry();
        let start = format!("crabcache cli -u {}:7001 ACL SETUSER", NAMES[region]);
        let line = PAGE.lines().map(str::trim).find(|line| line.starts_with(&start));
        self.until(line.expect("a command that creates the user"), "OK");
    }

    pub(crate) fn start_node(&mut self, region: usize, node: u16, more: &[String]) {
        let (own, peer) = (&self.regions[region], &self.regions[1 - region]);
        let (outer, tls) = own.ports[usize::from(node) - 1];
        let addresses = peer.ports.iter().map(|(outer, _)| format!("127.0.0.1:{outer}"));
        let mut settings = vec![
            format!(
                "cluster.seeds={}",
                own.nodes.control_addresses()[..own.seeds.into()].join(",")
            ),
            format!("tls.port={tls}"),
            format!("tls.advertise=127.0.0.1:{outer}"),
            format!("standby.peer={}", Vec::from_iter(addresses).join(",")),
            "standby.user=standby".into(),
            format!("standby.token_file={}", peer.pki.path("password")),
            format!("standby.cacert={}", peer.pki.path("ca.crt")),
        ];
        settings.extend(own.pki.settings().into_iter().take(2).chain(more.iter().cloned()));
        let Region { nodes, program, .. } = &mut self.regions[region];
        nodes.start_program_with_more(node, program, &settings);
    }

    /// Runs a command of the page in a shell, and returns its exit code and output.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> (i32, String) {
        let is_line = |own: &str| own.split(" #").next().is_some_and(|own| own.trim() == line);
        assert!(PAGE.lines().any(is_line), "the page lacks `{line}`");
        let mut line = line.replacen("crabcache", "\"$0\"", 1);
        for (name, region) in NAMES.iter().zip(&self.regions) {
            let address = format!("127.0.0.1:{}", region.nodes.port(1));
            line = line.replace(&format!("{name}:7001"), &address);
        }
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &line]).arg(binary()).current_dir(&self.dir).env_clear();
        let done = shell.env("EAST_PASSWORD", "east").env("WEST_PASSWORD", "west").output();
        let done = done.expect("a shell");
        let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        (done.status.code().expect("an exit code"), output)
    }

    /// Repeats a command until it succeeds, and returns its output, which must contain `text`.
    #[track_caller]
    pub(crate) fn until(&self, line: &str, text: &str) -> String {
        let mut last = Default::default();
        within_patience(|| {
            last = self.run(line);
            last.0 == 0
        });
        assert!(last.0 == 0 && last.1.contains(text), "{line}: {last:?}");
        last.1
    }

    /// Asserts that a command fails with this text.
    #[track_caller]
    pub(crate) fn refuses(&self, line: &str, text: &str) {
        let (code, output) = self.run(line);
        assert!(code == 1 && output.contains(text), "{line}: {code}, {output}");
    }

    #[track_caller]
    pub(crate) fn until_following(&self, standby: usize) {
        self.until(&format!("crabcache standby status -a {}:7001", NAMES[standby]), "read-only");
    }

    #[track_caller]
    pub(crate) fn switch_to(&self, standby: usize) -> String {
        self.until(&format!("crabcache standby switchover -a {}:7001", NAMES[standby]), "active")
    }

    /// Waits until the standby has all writes so far, and asserts that the data is equal.
    #[track_caller]
    pub(crate) fn assert_equal(&self, standby: usize) {
        let began = crabcache_common::clock::boot_millis();
        self.regions.iter().for_each(|region| region.nodes.until_well());
        self.until_following(standby);
        eventually("the standby catches up", || {
            let passed = crabcache_common::clock::boot_millis() - began;
            let status = self.regions[standby].status();
            status["unreported_groups"] == 0
                && status["groups"]["copying"] == 0
                && status["lag_ms"].as_u64().is_some_and(|lag| lag < passed)
        });
        assert_equal(&self.regions[EAST].contents(), &self.regions[WEST].contents());
    }
}
