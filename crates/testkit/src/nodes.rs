//! A few nodes as processes that are one real cluster, for tests that kill, damage and restart
//! them. Every node keeps its data in a folder of its own.

use crate::cgroup::Cgroup;
use crate::length::next_placement;
use crate::process::QUERY_TIMEOUT;
use crate::{Client, Running, Slots, binary, crabcache, eventually, ports, resp};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// Cluster settings under which a stall of a busy machine is not a failure.
pub const STEADY: &[&str] = &["config", "set", "heartbeat=1s", "lease=10s", "in_sync_timeout=4s"];
/// An environment in which a debug build forms its cluster with [`STEADY`] already applied.
pub const STEADY_AT_START: &[(&str, &str)] = &[
    ("CRABCACHE_TEST_HEARTBEAT_MS", "1000"),
    ("CRABCACHE_TEST_LEASE_MS", "10000"),
    ("CRABCACHE_TEST_IN_SYNC_TIMEOUT_MS", "4000"),
];
/// A cluster of this many nodes needs the whole machine.
const LARGE_CLUSTER: u16 = 8;
/// Cluster settings under which groups move as fast as possible.
pub const HURRY: &[&str] = &["config", "set", "resync_rate=0", "moves_max=256"];

/// Nodes 1 to so many.
pub struct Nodes {
    dir: tempfile::TempDir,
    base: u16,
    count: u16,
    sets: Vec<String>,
    /// Settings of one of them.
    special: (u16, String),
    has_defaults: bool,
    running: Vec<Option<Child>>,
    /// Where the nodes reach each other.
    host: &'static str,
    /// Where they listen for each other.
    bind: &'static str,
    /// The environment of the nodes.
    timeouts: &'static [(&'static str, &'static str)],
    /// Further variables of single nodes.
    environments: BTreeMap<u16, Vec<(&'static str, String)>>,
    _slots: Slots,
}

/// Sends a command until a node carries it out, and returns the first line of the answer. On a busy
/// machine a node may lose its lease for a moment, or another one take over. For commands that may
/// be carried out twice.
pub fn answered(client: &mut Client, words: &[&str]) -> String {
    let passing = ["-CLUSTERDOWN ", "-TRYAGAIN ", "-UNCERTAIN ", "-LOADING "];
    // A new connection would be in database 0 again.
    if matches!(words, ["SELECT", database] if *database != "0") {
        client.keep_open_in_outages();
    }
    let mut line = String::new();
    eventually(&format!("an answer to {}", words[..words.len().min(2)].join(" ")), || {
        client.send_command(words);
        let Some(said) = client.line_or_end() else {
            client.reconnect();
            return false;
        };
        line = said;
        !passing.iter().any(|code| line.starts_with(code))
    });
    line
}

/// The same, and expects exactly this answer.
#[track_caller]
pub fn check_answered(client: &mut Client, words: &[&str], answer: &str) {
    let (first, rest) = answer.split_once("\r\n").expect("a whole answer");
    assert_eq!(answered(client, words), first, "{words:?}");
    client.expect(rest);
}

/// Whether a command of operators failed for a reason that passes, such as a leader that changes.
pub fn may_try_again(done: &Output) -> bool {
    let error = String::from_utf8_lossy(&done.stderr);
    !done.status.success() && error.contains("you can safely try again")
}

/// A test's cluster has a log and synchronous databases only if it asks for them, or for
/// [`Nodes::use_defaults`].
pub const PLAIN: [&str; 2] = ["wal.policy=none", "cluster.sync_databases="];

/// Reserves the ports of `count` nodes, and those of [`Nodes::run_second`].
fn free_base(count: u16) -> u16 {
    let of_nodes = (1..=count).flat_map(|i| [0, 10, 20, 30, 40, 60, 90].map(|offset| offset + i));
    ports::reserve(&of_nodes.chain(81..=84).collect::<Vec<_>>())
}

impl Nodes {
    /// Starts them, with these settings each, and waits until they are one [`STEADY`] cluster.
    pub fn start(count: u16, sets: &[&str]) -> Nodes {
        Nodes::start_with(count, sets, (0, ""))
    }

    /// The same, one of them with a setting of its own.
    pub fn start_with(count: u16, sets: &[&str], special: (u16, &str)) -> Nodes {
        let mut nodes = Nodes::prepare(count, sets, special);
        (1..=count).for_each(|number| nodes.start_one(number));
        nodes.until_well();
        nodes.steady_from_now();
        nodes
    }

    /// Like [`Nodes::start`] with the default timeouts, for tests of failure detection.
    pub fn with_default_timeouts(count: u16, sets: &[&str]) -> Nodes {
        let mut nodes = Nodes::prepare_with_default_timeouts(count, sets);
        (1..=count).for_each(|number| nodes.start_one(number));
        nodes.until_well();
        nodes
    }

    /// Like [`Nodes::prepare`] with the default timeouts, which need [`Slots::all`].
    pub fn prepare_with_default_timeouts(count: u16, sets: &[&str]) -> Nodes {
        let _slots = Slots::all();
        let mut nodes = Nodes::prepare(count, sets, (0, ""));
        nodes.timeouts = &[];
        nodes
    }

    /// Certificates, folders and ports: all that they need to start.
    pub fn prepare(count: u16, sets: &[&str], special: (u16, &str)) -> Nodes {
        let slots = if count < LARGE_CLUSTER { Slots::for_this_test() } else { Slots::all() };
        let dir = tempfile::tempdir().expect("a folder");
        let ca = dir.path().join("ca").display().to_string();
        let mut init = crabcache(&["cluster", "ca", "init", "--dir", &ca]);
        let done = init.envs([next_placement()]).output().expect("it runs");
        assert!(done.status.success(), "{done:?}");
        let base = free_base(count);
        let sets = sets.iter().map(|set| (*set).to_owned()).collect();
        let special = (special.0, special.1.to_owned());
        let mut nodes = Nodes {
            dir,
            base,
            count,
            sets,
            special,
            has_defaults: false,
            running: Vec::new(),
            host: "127.0.0.1",
            bind: "127.0.0.1",
            timeouts: STEADY_AT_START,
            environments: BTreeMap::new(),
            _slots: slots,
        };
        for number in 1..=count {
            let (name, out) = (number.to_string(), nodes.folder(number).display().to_string());
            let words = ["cluster", "ca", "issue", "--dir", &ca, "--node", &name, "--out", &out];
            let done = crabcache(&words).output().expect("it runs");
            assert!(done.status.success(), "{done:?}");
            nodes.running.push(None);
        }
        nodes
    }

    /// From their start on the nodes reach each other by another address, at the same ports: these.
    pub fn reach_by(&mut self, host: &'static str) -> Vec<u16> {
        self.host = host;
        (1..=self.count).flat_map(|i| [self.base + 40 + i, self.base + 60 + i]).collect()
    }

    /// From their start on the nodes listen at another address.
    pub fn listen_at(&mut self, host: &'static str) {
        (self.host, self.bind) = (host, host);
    }

    /// Where the nodes reach each other on the control plane.
    pub fn control_addresses(&self) -> Vec<String> {
        (1..=self.count).map(|i| format!("{}:{}", self.host, self.base + 40 + i)).collect()
    }

    /// Starts a node that goes by these seeds.
    pub fn start_with_seeds(&mut self, number: u16, seeds: &[String]) {
        self.start_with_more(number, &[format!("cluster.seeds={}", seeds.join(","))]);
    }

    /// The folder of the certificate authority.
    pub fn authority(&self) -> PathBuf {
        self.dir.path().join("ca")
    }

    /// Where others reach a node on the data plane.
    pub fn data_address(&self, number: u16) -> String {
        format!("127.0.0.1:{}", self.base + 60 + number)
    }

    /// Where a node keeps everything.
    pub fn folder(&self, number: u16) -> PathBuf {
        self.dir.path().join(format!("node-{number}"))
    }

    /// Leaves out [`PLAIN`] at the next starts.
    pub fn use_defaults(&mut self) {
        self.has_defaults = true;
    }

    /// Adds a setting for the next starts of all nodes.
    pub fn set_for_all(&mut self, set: &str) {
        self.sets.push(set.to_owned());
    }

    /// Sets variables for the next starts of a node, such as those of a [`crate::disk::Disk`].
    pub fn set_environment(&mut self, number: u16, variables: Vec<(&'static str, String)>) {
        self.environments.insert(number, variables);
    }

    /// Starts a node, anew or again.
    pub fn start_one(&mut self, number: u16) {
        self.start_with_more(number, &[]);
    }

    /// What a node is told when it starts.
    pub fn settings(&self, number: u16) -> Vec<String> {
        let folder = self.folder(number);
        let file = |name: &str| folder.join(name).display().to_string();
        let seeds = self.control_addresses();
        let mut sets = vec![
            format!("server.port={}", self.base + number),
            format!("server.forward_port={}", self.base + 20 + number),
            format!("server.standalone_port={}", self.standalone_port(number)),
            format!("server.sentinel_port={}", self.sentinel_port(number)),
            format!("http.port={}", self.base + 90 + number),
            "server.workers=1".into(),
            "memory.max_memory=64MiB".into(),
            "memory.shards=4".into(),
            format!("data.dir={}", file("data")),
            "cluster.enabled=true".into(),
            format!("cluster.bind={}", self.bind),
            format!("cluster.advertise={}", self.host),
            format!("cluster.port={}", self.base + 40 + number),
            format!("cluster.data_port={}", self.base + 60 + number),
            format!("cluster.seeds={}", seeds.join(",")),
            format!("cluster.ca={}", file("ca.crt")),
            format!("cluster.cert={}", file("node.crt")),
            format!("cluster.key={}", file("node.key")),
        ];
        sets.extend(PLAIN.iter().filter(|_| !self.has_defaults).map(|set| (*set).to_owned()));
        sets.extend(self.sets.iter().cloned());
        sets.extend(Some(&self.special).filter(|s| s.0 == number).map(|s| s.1.clone()));
        sets
    }

    /// Starts a node from another binary, without the settings that it does not know.
    pub fn start_program(&mut self, number: u16, program: &Path, unknown: &[&str]) {
        let mut sets = self.settings(number);
        sets.retain(|set| !unknown.iter().any(|name| set.starts_with(name)));
        self.spawn(number, Command::new(program), &sets);
    }

    /// Starts a node with settings that override the common ones.
    pub fn start_with_more(&mut self, number: u16, more: &[String]) {
        self.start_program_with_more(number, &binary(), more);
    }

    /// Like [`Nodes::start_with_more`], from another binary.
    pub fn start_program_with_more(&mut self, number: u16, program: &Path, more: &[String]) {
        self.spawn(number, Command::new(program), &[&self.settings(number), more].concat());
    }

    /// Starts a node in a cgroup.
    pub fn start_in(&mut self, number: u16, cgroup: &Cgroup) {
        let mut command = cgroup.command();
        command.arg(binary());
        self.spawn(number, command, &self.settings(number));
    }

    fn spawn(&mut self, number: u16, mut command: Command, sets: &[String]) {
        let log = File::options().create(true).append(true).open(self.log(number)).expect("a file");
        command.arg("server").env_clear().envs(self.timeouts.iter().copied()).stdin(Stdio::null());
        command.envs([QUERY_TIMEOUT]);
        command.envs(self.environments.get(&number).into_iter().flatten().cloned());
        sets.iter().for_each(|set| {
            command.args(["--set", set]);
        });
        command.stdout(log.try_clone().expect("a file")).stderr(log);
        self.running[usize::from(number) - 1] = Some(command.spawn().expect("the binary runs"));
    }

    /// Runs a second process with the certificate of a node and a folder of its own, until it
    /// ends by itself.
    pub fn run_second(&mut self, number: u16) -> String {
        let sets = [
            format!("server.port={}", self.base + 81),
            format!("server.forward_port={}", self.base + 82),
            "server.standalone_port=0".into(),
            "server.sentinel_port=0".into(),
            "http.port=0".into(),
            format!("cluster.port={}", self.base + 83),
            format!("cluster.data_port={}", self.base + 84),
            format!("data.dir={}", self.dir.path().join("second").display()),
        ];
        // It may have been done before.
        let _ = std::fs::remove_dir_all(self.dir.path().join("second"));
        let first = self.running[usize::from(number) - 1].take();
        self.start_with_more(number, &sets);
        let second = self.running[usize::from(number) - 1].take().expect("started");
        self.running[usize::from(number) - 1] = first;
        let mut second = Running(second);
        eventually("the end of the second", || second.0.try_wait().expect("a child").is_some());
        assert_eq!(second.0.wait().expect("ended").code(), Some(1));
        self.said(number)
    }

    fn log(&self, number: u16) -> PathBuf {
        self.dir.path().join(format!("log-{number}"))
    }

    /// What the processes of a node have said so far.
    pub fn said(&self, number: u16) -> String {
        std::fs::read_to_string(self.log(number)).unwrap_or_default()
    }

    /// Asks a node as a script does: `crabcache healthcheck` with this flag.
    pub fn is(&self, number: u16, flag: &str) -> bool {
        let port = format!("http.port={}", self.base + 90 + number);
        let asked = crabcache(&["healthcheck", flag, "--set", &port]).output();
        asked.expect("it runs").status.success()
    }

    /// Whether the process of a node was started and has not exited.
    pub fn is_running(&mut self, number: u16) -> bool {
        let child = self.running[usize::from(number) - 1].as_mut();
        child.is_some_and(|child| child.try_wait().expect("a child").is_none())
    }

    /// Ends a node without a word.
    pub fn kill(&mut self, number: u16) {
        if let Some(mut child) = self.running[usize::from(number) - 1].take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Ends a node as an operator does.
    pub fn stop(&mut self, number: u16) {
        self.stop_for_code(number);
    }

    /// Waits until a node has ended that was told to.
    pub fn ended(&mut self, number: u16) {
        self.exit_code(number);
    }

    /// Like [`Nodes::stop`], and returns the exit code.
    pub fn stop_for_code(&mut self, number: u16) -> Option<i32> {
        self.signal(number, "TERM");
        self.exit_code(number)
    }

    /// Waits for the end of a node's process, if it has one.
    fn exit_code(&mut self, number: u16) -> Option<i32> {
        let mut child = self.running[usize::from(number) - 1].take()?;
        eventually("the end of a node", || child.try_wait().expect("a child").is_some());
        child.wait().ok()?.code()
    }

    /// Lets a node do nothing from now on until it gets the signal CONT.
    pub fn pause(&self, number: u16) {
        self.signal(number, "STOP");
        crate::node::until_stopped(self.process(number));
    }

    /// The process ID of a running node.
    pub fn process(&self, number: u16) -> u32 {
        self.running[usize::from(number) - 1].as_ref().expect("it runs").id()
    }

    /// Sends a node a signal.
    pub fn signal(&self, number: u16, name: &str) {
        let pid = self.process(number).to_string();
        let sent = Command::new("kill").args(["-s", name, &pid]).status().expect("kill runs");
        assert!(sent.success());
    }

    /// The port of its metrics.
    pub fn http_port(&self, number: u16) -> u16 {
        self.base + 90 + number
    }

    /// A node's whole answer to a request for this path.
    pub fn page(&self, number: u16, path: &str) -> String {
        let mut client = self.try_connect(self.http_port(number)).expect("the node listens");
        client.send(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"));
        String::from_utf8(client.rest()).expect("text")
    }

    /// The value of a series in a node's `/metrics`, if the node shows it now.
    pub fn try_metric(&self, number: u16, series: &str) -> Option<f64> {
        let page = self.page(number, "/metrics");
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.map(|value| value.parse().expect("a number"))
    }

    /// Waits until a node shows a series, and returns its value. Nodes sample their view of the
    /// cluster at intervals, so those series appear some time after the cluster is ready.
    #[track_caller]
    pub fn metric(&self, number: u16, series: &str) -> f64 {
        let mut value = None;
        eventually(series, || {
            value = self.try_metric(number, series);
            value.is_some()
        });
        value.expect("a value")
    }

    /// Where clients reach a node.
    pub fn port(&self, number: u16) -> u16 {
        self.base + number
    }

    /// Where plain clients reach a node.
    pub fn forward_port(&self, number: u16) -> u16 {
        self.base + 20 + number
    }

    /// The port of a node that looks like a single Redis.
    pub fn standalone_port(&self, number: u16) -> u16 {
        self.base + 10 + number
    }

    /// Where Sentinel clients reach a node.
    pub fn sentinel_port(&self, number: u16) -> u16 {
        self.base + 30 + number
    }

    /// `crabcache cluster` with these words, asking a node.
    pub fn operate(&self, asked: u16, words: &[&str]) {
        let done = self.try_operate(asked, words);
        assert!(done.status.success(), "{words:?}: {done:?}");
    }

    /// The same for a command that may fail.
    pub fn try_operate(&self, asked: u16, words: &[&str]) -> Output {
        let address = format!("127.0.0.1:{}", self.port(asked));
        let words = [&["cluster"], words, &["--address", &address]].concat();
        let mut done = None;
        eventually("the cluster command has a final result", || {
            let output = crabcache(&words).output().expect("it runs");
            !may_try_again(done.insert(output))
        });
        done.expect("it ran")
    }

    /// Three nodes without further settings.
    pub fn steady() -> Nodes {
        Nodes::start(3, &[])
    }

    /// Applies [`STEADY`] to a cluster that was started node by node.
    pub fn steady_from_now(&self) {
        self.operate(1, STEADY);
        self.until_well();
    }

    /// Copies are made as fast as can be, and not so that clients notice nothing.
    pub fn hurry(&self) {
        self.operate(1, HURRY);
    }

    /// A connection that forwards.
    pub fn plain(&self, number: u16) -> Client {
        self.try_connect(self.forward_port(number)).expect("the node listens")
    }

    /// One that is sent on.
    pub fn client(&self, number: u16) -> Client {
        self.try_connect(self.base + number).expect("the node listens")
    }

    fn try_connect(&self, port: u16) -> Option<Client> {
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok().map(Client::new)
    }

    /// What a node tells operators of the cluster; nothing while it cannot.
    pub fn status(&self, number: u16) -> Option<Value> {
        let mut client = self.try_connect(self.base + number)?;
        // A node that starts or ends may close the connection.
        client.stream().write_all(&resp(&["CRABCACHE", "STATUS"])).ok()?;
        let mut reader = BufReader::new(client.stream());
        let mut head = String::new();
        reader.read_line(&mut head).ok()?;
        let len: usize = head.strip_prefix('$')?.trim_end().parse().ok()?;
        let mut bytes = vec![0; len];
        reader.read_exact(&mut bytes).ok()?;
        serde_json::from_slice(&bytes).ok()
    }

    /// Waits until a node knows the Raft leader, and returns its number. A cluster can be well
    /// during an election, because its leases last longer.
    pub fn leader(&self, asked: u16) -> u16 {
        let mut leader = None;
        eventually("a Raft leader", || {
            leader = self.status(asked).and_then(|status| status["leader"].as_u64());
            leader.is_some()
        });
        leader.and_then(|id| id.try_into().ok()).expect("a node's number")
    }

    /// What tells whether a node had to let items go.
    fn counts(&self, number: u16) -> Vec<String> {
        let of = ["used_memory:", "maxmemory:", "evicted_keys:", "expired_keys:", "db0:"];
        let Some(mut client) = self.try_connect(self.base + number) else { return Vec::new() };
        let info = client.text(&["INFO"]);
        let lines = info.lines().filter(|line| of.iter().any(|name| line.starts_with(name)));
        lines.map(str::to_owned).collect()
    }

    /// Waits until every running node says that all is well.
    pub fn until_well(&self) {
        let is_running = |number: &u16| self.running[usize::from(*number) - 1].is_some();
        let running: Vec<u16> = (1..=self.count).filter(is_running).collect();
        eventually("a cluster that is well", || running.iter().all(|number| self.is_well(*number)));
    }

    /// Whether a node says that every group has its primary and its copies, and nothing moves.
    pub fn is_well(&self, number: u16) -> bool {
        self.status(number).is_some_and(|status| {
            let is_zero =
                |name: &str| status["groups"][name] == 0 && status["pinned_groups"][name] == 0;
            status["cluster"].is_string()
                && status["lease"] == true
                && ["without_primary", "under_replicated", "moving"].into_iter().all(is_zero)
        })
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for number in 1..=self.count {
                let said = self.said(number);
                let lines: Vec<&str> = said.lines().rev().take(300).collect();
                eprintln!("node {number} said last, the newest first: {lines:#?}");
                let asked = std::panic::AssertUnwindSafe(|| self.counts(number));
                eprintln!("node {number} counts {:?}", std::panic::catch_unwind(asked).ok());
            }
        }
        (1..=self.count).for_each(|number| self.kill(number));
    }
}
