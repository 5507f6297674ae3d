//! `crabcache demo` as people run it: nodes as processes on loopback that are one cache and end
//! with the test. Kills, brings back, adds; asks as clients and as operators do.

use crate::length::next_placement;
use crate::nodes::{STEADY, STEADY_AT_START, may_try_again};
use crate::{Client, Slots, crabcache, eventually, ports, within_patience};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread;

/// A demo that runs.
pub struct Demo {
    child: Child,
    /// Node `n` has the client port `base + n`.
    pub base: u16,
    /// The directory of all nodes.
    pub dir: PathBuf,
    /// What it printed when it was ready.
    pub output: Vec<String>,
    /// Nodes that were started beside it.
    others: BTreeMap<u16, Child>,
    _slots: Slots,
}

/// Reserves the ports of a demo with up to four nodes.
pub fn free_base() -> u16 {
    reserve(&[1, 2, 3, 4])
}

/// Reserves the ports of the nodes with these numbers, and returns the base port.
pub fn reserve(nodes: &[u16]) -> u16 {
    let offsets = nodes
        .iter()
        .flat_map(|i| [0, 100, 200, 300, 400, 500, 600, 700, 800, 2089].map(|offset| offset + i));
    ports::reserve(&offsets.collect::<Vec<_>>())
}

/// Starts it and waits for a line with these words; all up to there. All that it said where it
/// ended without them.
fn told(mut command: Command, words: &str) -> Result<(Child, Vec<String>), Vec<String>> {
    let mut child = command.stdout(Stdio::piped()).spawn().expect("the binary runs");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let mut told: Vec<String> = Vec::new();
    for line in lines.by_ref().map_while(Result::ok) {
        told.push(line);
        if told.last().is_some_and(|line| line.contains(words)) {
            // What comes later goes nowhere, but the pipe stays open.
            thread::spawn(move || lines.for_each(drop));
            return Ok((child, told));
        }
    }
    let _ = child.wait();
    Err(told)
}

impl Demo {
    /// Three [`STEADY`] nodes that keep their data in `dir`.
    pub fn start(dir: &Path) -> Demo {
        let demo = Demo::start_at(dir, free_base());
        demo.text(STEADY);
        demo
    }

    /// The same with the default timeouts, which need [`Slots::all`].
    pub fn with_default_timeouts(dir: &Path) -> Demo {
        let _slots = Slots::all();
        Demo::start_with(dir, free_base(), &[], &[])
    }

    /// The same with these ports: the nodes that were there before.
    pub fn start_at(dir: &Path, base: u16) -> Demo {
        Demo::start_with(dir, base, &[], STEADY_AT_START)
    }

    /// Three [`STEADY`] nodes with TLS ports.
    pub fn with_tls(dir: &Path) -> Demo {
        let demo = Demo::start_with(dir, free_base(), &["--tls"], STEADY_AT_START);
        demo.text(STEADY);
        demo
    }

    /// One node, and a standby of one node whose ports are 50 higher.
    pub fn with_standby(dir: &Path, base: u16) -> Demo {
        Demo::start_with(dir, base, &["--standby", "--nodes", "1"], STEADY_AT_START)
    }

    fn start_with(dir: &Path, base: u16, options: &[&str], timeouts: &[(&str, &str)]) -> Demo {
        let (name, port) = (dir.to_str().expect("a name"), base.to_string());
        let words = ["demo", "--dir", name, "--port-base", &port, "--memory", "32MiB"];
        let slots = Slots::for_this_test();
        let mut command = crabcache(&[&words, options].concat());
        command.envs(timeouts.iter().copied()).envs([next_placement()]);
        let (child, told) = told(command, "Ctrl-C").expect("a demo that starts");
        assert!(told.iter().any(|line| line.contains(" is ready after ")), "{told:#?}");
        Demo {
            child,
            base,
            dir: dir.to_owned(),
            output: told,
            others: BTreeMap::new(),
            _slots: slots,
        }
    }

    /// A connection to a node, as of a client that knows clusters.
    pub fn client(&self, node: u16) -> Client {
        Client::new(TcpStream::connect(("127.0.0.1", self.base + node)).expect("a node"))
    }

    /// A connection to a node's forwarding port.
    pub fn plain(&self, node: u16) -> Client {
        Client::new(TcpStream::connect(("127.0.0.1", self.base + 200 + node)).expect("a node"))
    }

    /// What a node answers to GET over HTTP.
    pub fn page(&self, node: u16, path: &str) -> String {
        let mut stream =
            TcpStream::connect(("127.0.0.1", self.base + 2089 + node)).expect("a node");
        let head = "Host: localhost\r\nConnection: close";
        write!(stream, "GET {path} HTTP/1.1\r\n{head}\r\n\r\n").expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        answer.split_once("\r\n\r\n").expect("a body").1.to_owned()
    }

    /// `crabcache cluster` with these words, asking node 1.
    pub fn cluster(&self, words: &[&str]) -> Output {
        let address = format!("127.0.0.1:{}", self.base + 1);
        let words = [&["cluster"], words].concat();
        crabcache(&words).env("CRABCACHE_ADDRESS", address).output().expect("the binary runs")
    }

    /// What it prints when it goes well.
    #[track_caller]
    pub fn text(&self, words: &[&str]) -> String {
        let mut output = self.cluster(words);
        within_patience(|| {
            let is_over = !may_try_again(&output);
            if !is_over {
                output = self.cluster(words);
            }
            is_over
        });
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words:?}: {error}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until node 1 says that all is well with so many nodes.
    pub fn well(&self, nodes: usize) {
        let is_well = |text: &str| {
            let rows = text.matches("  127.0.0.1:").count();
            text.contains("\nhealthy: every group has") && rows == nodes
        };
        self.status_until("all is well", is_well);
    }

    /// Waits until node 1 says so.
    pub fn status_until(&self, what: &str, says: impl Fn(&str) -> bool) {
        let mut last = String::new();
        let happened = within_patience(|| {
            last = String::from_utf8_lossy(&self.cluster(&["status"]).stdout).into_owned();
            says(&last)
        });
        assert!(happened, "never: {what}; {last}");
    }

    fn process_of(&self, node: u16) -> String {
        let info = self.client(node).text(&["INFO", "server"]);
        let line = info.lines().find_map(|line| line.strip_prefix("process_id:"));
        line.expect("a process").trim().to_owned()
    }

    /// Sends a signal to a node's process.
    pub fn signal(&self, node: u16, name: &str) {
        let pid = self.process_of(node);
        signal(&pid, name);
    }

    /// Kills a node's process, and waits until nobody listens there.
    pub fn kill(&self, node: u16) {
        self.signal(node, "KILL");
        eventually("the end of a node", || {
            TcpStream::connect(("127.0.0.1", self.base + node)).is_err()
        });
    }

    /// Starts a node of the demo again.
    pub fn bring_back(&mut self, node: u16) {
        let file = self.dir.join(format!("node-{node}")).join("crabcache.toml");
        let mut command = crabcache(&["server", "--config", file.to_str().expect("a name")]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        self.others.insert(node, child.expect("the binary runs"));
    }

    /// Adds a node, the fourth.
    pub fn add(&mut self) {
        let (dir, port) = (self.dir.to_str().expect("a name"), self.base.to_string());
        let command = crabcache(&["demo", "add", "--dir", dir, "--port-base", &port]);
        let (child, _) = told(command, " joined after ").expect("a node that joins");
        self.others.insert(4, child);
    }

    /// Ends a node that was started beside the demo.
    pub fn stop_other(&mut self, node: u16) {
        if let Some(mut child) = self.others.remove(&node) {
            signal(&child.id().to_string(), "TERM");
            assert!(child.wait().expect("a child").success());
        }
    }

    /// Ends all as people do: Ctrl-C.
    pub fn stop(mut self) -> PathBuf {
        let others: Vec<u16> = self.others.keys().copied().collect();
        others.into_iter().for_each(|node| self.stop_other(node));
        signal(&self.child.id().to_string(), "INT");
        assert!(self.child.wait().expect("a child").success());
        for node in 1..=4 {
            let left = TcpStream::connect(("127.0.0.1", self.base + node)).is_ok();
            assert!(!left, "node {node} is left");
        }
        self.dir.clone()
    }
}

fn signal(pid: &str, name: &str) {
    let sent = Command::new("kill").args(["-s", name, pid]).status().expect("kill runs");
    assert!(sent.success());
}

impl Drop for Demo {
    fn drop(&mut self) {
        // They may have ended already. The nodes of a demo end with it.
        for child in self.others.values_mut().chain([&mut self.child]) {
            if !matches!(child.try_wait(), Ok(None)) {
                continue;
            }
            let _ = Command::new("kill").arg(child.id().to_string()).output();
            if !within_patience(|| !matches!(child.try_wait(), Ok(None))) {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}
