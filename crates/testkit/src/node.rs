//! A single node in a process of its own.

use crate::process::QUERY_TIMEOUT;
use crate::resident::status_bytes;
use crate::wait::Stopwatch;
use crate::{Client, PATIENCE, binary, eventually};
use std::io::{BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

/// A running node; ends with the test.
pub struct Node {
    child: Child,
    address: SocketAddr,
    log: Arc<Log>,
}

/// What a node said.
#[derive(Default)]
struct Log {
    lines: Mutex<Vec<String>>,
    more: Condvar,
}

impl Log {
    /// Waits for the first line that `pick` takes something from.
    fn wait<T>(&self, what: &str, pick: impl Fn(&str) -> Option<T>) -> T {
        let waited = Stopwatch::start();
        let mut lines = self.lines.lock().expect("the log");
        loop {
            if let Some(found) = lines.iter().find_map(|line| pick(line)) {
                return found;
            }
            let left = PATIENCE.saturating_sub(waited.elapsed());
            assert!(!left.is_zero(), "no log line with {what} in: {lines:#?}");
            lines = self.more.wait_timeout(lines, left).expect("the log").0;
        }
    }
}

impl Node {
    /// Starts a node on any free port, with these settings.
    pub fn start(sets: &[&str]) -> Node {
        Node::start_from(None, sets)
    }

    /// The same, from a file with settings.
    pub fn start_from(file: Option<&Path>, sets: &[&str]) -> Node {
        Node::run(Command::new(binary()), file, sets)
    }

    /// The same, where this command runs the program.
    pub fn run(mut command: Command, file: Option<&Path>, sets: &[&str]) -> Node {
        command.args(["server", "--set", "server.port=0", "--set", "http.port=0"]);
        // A test has a directory and a log only if it asks for them.
        let names = |name: &str| {
            let text = file.and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
            let (section, key) = name.split_once('.').expect("a setting");
            sets.iter().any(|set| set.starts_with(name))
                || text.split_once(&format!("[{section}]")).is_some_and(|it| it.1.contains(key))
        };
        if !names("data.dir") {
            command.args(["--set", "data.dir="]);
        } else if !names("wal.policy") {
            command.args(["--set", "wal.policy=none"]);
        }
        sets.iter().for_each(|set| {
            command.args(["--set", set]);
        });
        file.iter().for_each(|file| {
            command.arg("--config").arg(file);
        });
        Node::start_as(command)
    }

    /// A node from a command line that has all its settings.
    pub fn start_as(mut command: Command) -> Node {
        command.env_clear().stdout(Stdio::piped()).stderr(Stdio::piped()).stdin(Stdio::null());
        let mut child = command.envs([QUERY_TIMEOUT]).spawn().expect("the binary runs");
        let log = Arc::new(Log::default());
        collect(child.stdout.take().expect("a pipe"), log.clone());
        collect(child.stderr.take().expect("a pipe"), log.clone());
        let address = log.wait("an address", |line| {
            let (_, rest) = line.split_once(" address=")?;
            rest.split_whitespace().next()?.parse().ok()
        });
        Node { child, address, log }
    }

    /// Its number.
    pub fn process(&self) -> u32 {
        self.child.id()
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A new connection.
    pub fn connect(&self) -> Client {
        Client::new(TcpStream::connect(self.address).expect("the node listens"))
    }

    /// Waits for a log line with these words.
    pub fn logged(&self, words: &str) {
        self.log.wait(words, |line| line.contains(words).then_some(()));
    }

    /// Bytes of memory it holds.
    pub fn resident_bytes(&self) -> u64 {
        status_bytes(self.process(), "VmRSS:")
    }

    /// The most that it has held.
    pub fn resident_bytes_max(&self) -> u64 {
        status_bytes(self.process(), "VmHWM:")
    }

    /// Sends a signal: SIGTERM, SIGINT.
    pub fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        let sent = Command::new("kill").args(["-s", name, &pid]).status().expect("kill runs");
        assert!(sent.success());
    }

    /// Stops the process until it gets SIGCONT.
    pub fn pause(&self) {
        self.signal("STOP");
        until_stopped(self.child.id());
    }

    /// Waits for its end.
    pub fn ended(&mut self) -> ExitStatus {
        eventually("the end of the node", || self.child.try_wait().expect("a child").is_some());
        self.child.wait().expect("a child")
    }

    /// Asks until the answer is as it should be.
    pub fn until(&self, what: &str, mut ask: impl FnMut(&mut Client) -> bool) {
        let mut client = self.connect();
        eventually(what, || ask(&mut client));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn collect(pipe: impl Read + Send + 'static, log: Arc<Log>) {
    thread::spawn(move || {
        for line in BufReader::new(pipe).lines().map_while(Result::ok) {
            log.lines.lock().expect("the log").push(line);
            log.more.notify_all();
        }
    });
}

/// Waits until the signal STOP has reached all threads of a process.
pub(crate) fn until_stopped(process: u32) {
    eventually("a stopped process", || {
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("its threads");
        threads.flatten().all(|thread| {
            let state = std::fs::read_to_string(thread.path().join("stat"));
            state.is_ok_and(|state| state.contains(") T "))
        })
    });
}
