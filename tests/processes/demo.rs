//! `crabcache demo` as people run it: three processes that form a cluster and lose a member.

use std::io::{BufRead, BufReader, Lines};
use std::net::TcpStream;
use std::process::{Child, ChildStdout, Command, Stdio};

use testkit::demo::{Demo, free_base};
use testkit::nodes::{HURRY, STEADY_AT_START, answered};
use testkit::{Slots, crabcache, eventually, within_patience};

/// Writes where it belongs, following redirections.
fn set(demo: &Demo, key: &str, value: &str) -> u16 {
    let mut node = 1;
    for _ in 0..4 {
        let mut client = demo.client(node);
        let line = answered(&mut client, &["SET", key, value]);
        if line == "+OK" {
            return node;
        }
        let port: u16 =
            line.rsplit(':').next().expect("a part").parse().unwrap_or_else(|_| panic!("{line}"));
        assert!(line.starts_with("-MOVED "), "{line}");
        node = port - demo.base;
    }
    panic!("nobody takes {key}");
}

#[test]
fn three_processes_are_one_cache() {
    let dir = tempfile::tempdir().expect("a folder");
    let demo = Demo::start(dir.path());
    let (banner, url) = (demo.output.join("\n"), format!("redis://127.0.0.1:{}", demo.base + 201));
    assert!(banner.contains(&format!("cache      {url} ")), "{banner}");
    assert!(banner.contains(&format!("job queue  {url}/1 ")), "{banner}");
    let owner = set(&demo, "hello", "world");
    // Read on another node: on its copy, or by way of the owner.
    demo.well(3);
    let json = demo.cluster(&["status", "--json"]).stdout;
    let status: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
    assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3));
    assert_eq!(status["groups"]["without_primary"], 0);
    let other = owner % 3 + 1;
    let mut client = demo.client(other);
    assert!(answered(&mut client, &["GET", "hello"]).starts_with("-MOVED "));
    // A node that is removed waits for its clients.
    drop(client);
    eventually("a copy of it", || {
        (1..=3).filter(|node| *node != owner).any(|node| {
            let mut client = demo.client(node);
            client.check(&["READONLY"], "+OK\r\n");
            client.send_command(&["GET", "hello"]);
            client.line() == "$5"
        })
    });
    // Whichever node is asked shows the numbers of all.
    let seen = || -> serde_json::Value {
        serde_json::from_str(&demo.page(other, "/v1/vitals")).expect("JSON")
    };
    let knows = |node: &serde_json::Value| node["known"] == true && node["state"] == "up";
    eventually("the numbers of all nodes", || {
        let seen = seen();
        let nodes = seen["nodes"].as_array().expect("nodes");
        nodes.len() == 3 && nodes.iter().all(knows) && seen["state"] == "well"
    });
    assert!(within_patience(|| {
        let found = serde_json::from_str(&demo.page(other, "/v1/key?name=hello"));
        found.is_ok_and(|key: serde_json::Value| key["node"] == owner && key["exists"] == true)
    }));
    // The same ports again: refused, and the demo goes on.
    let port = demo.base.to_string();
    let again = crabcache(&["demo", "--port-base", &port]).output().expect("the binary runs");
    let error = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(
        !again.status.success() && error.contains("choose other ports with --port-base PORT"),
        "{error}"
    );
    demo.text(HURRY);
    let removed = demo.text(&["remove", "3", "--timeout", "300"]);
    assert!(removed.ends_with("node 3 was removed; you can stop its process\n"), "{removed}");
    assert!(set(&demo, "hello", "again") < 3);
    demo.stop();
    assert!(dir.path().join("node-1/log").exists());
}

/// A process whose output is read, and which is stopped on drop.
struct Watched(Child, Lines<BufReader<ChildStdout>>);

impl Watched {
    fn start(command: &mut Command) -> Watched {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the program runs");
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        Watched(child, lines)
    }

    /// Reads up to a line with these words.
    #[track_caller]
    fn expect(&mut self, words: &str) {
        let found = self.1.by_ref().map_while(Result::ok).any(|line| line.contains(words));
        assert!(found, "the output ended without {words:?}");
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = Command::new("kill").arg(self.0.id().to_string()).status();
            let _ = self.0.wait();
        }
    }
}

fn connect(port: u16) -> testkit::Client {
    testkit::Client::new(TcpStream::connect(("127.0.0.1", port)).expect("a node"))
}

#[test]
fn demo_without_the_default_user_starts_and_takes_a_login() {
    let (_slot, dir, base) = (Slots::one(), tempfile::tempdir().unwrap(), free_base());
    let (name, port) = (dir.path().to_str().unwrap(), base.to_string());
    let demo = |words: &[&str]| {
        crabcache(&[&["demo"], words, &["--dir", name, "--port-base", &port]].concat())
    };
    let error_of_add = || String::from_utf8(demo(&["add"]).output().unwrap().stderr).unwrap();
    let mut first = Watched::start(demo(&["--nodes", "1"]).envs(STEADY_AT_START.iter().copied()));
    first.expect("Ctrl-C");
    let mut client = connect(base + 1);
    for rules in [&["ops", "on", ">pw", "~*", "+@all"][..], &["default", "off"]] {
        assert_eq!(answered(&mut client, &[&["ACL", "SETUSER"], rules].concat()), "+OK");
    }
    drop((client, first));
    let error = error_of_add();
    assert!(error.contains("the demo is running") && !error.contains("--address"), "{error}");

    let mut second = Watched::start(&mut demo(&["--nodes", "1"]));
    for words in ["a node is ready", "cannot log in", "NOAUTH", "ACL SETUSER default on"] {
        second.expect(words);
    }
    let error = error_of_add();
    assert!(error.contains("--token-file FILE") && error.contains("--user NAME"), "{error}");
    let password = format!("{name}/password");
    std::fs::write(&password, "pw\n").unwrap();
    let mut added = Watched::start(&mut demo(&["add", "--user", "ops", "--token-file", &password]));
    added.expect("node 2 joined");
    connect(base + 2).check(&["AUTH", "ops", "pw"], "+OK\r\n");
}

#[test]
fn demo_stops_with_its_shell_unless_it_runs_under_nohup() {
    let _slot = Slots::one();
    for prefix in ["", "nohup"] {
        let (dir, base) = (tempfile::tempdir().unwrap(), free_base());
        let line =
            format!("{prefix} \"$0\" demo --nodes 1 --dir \"$1\" --port-base {base} & read x");
        // The tests themselves may run under nohup.
        let mut shell = Command::new("env");
        shell.args(["--default-signal=HUP", "sh"]);
        shell.args(["-c", &line, env!("CARGO_BIN_EXE_crabcache")]).arg(dir.path());
        let mut demo = Watched::start(shell.stdin(Stdio::piped()));
        demo.expect("Ctrl-C");
        // This closes the shell's input, which ends it.
        demo.0.wait().unwrap();
        if prefix == "nohup" {
            let info = connect(base + 1).text(&["INFO", "server"]);
            let node = info.lines().find_map(|line| line.strip_prefix("process_id:")).unwrap();
            assert!(Command::new("kill").args(["-9", node.trim()]).status().unwrap().success());
            demo.expect("node 1 exited");
        } else {
            demo.expect("ends with its parent process");
        }
        demo.expect("stopping");
        assert_eq!(demo.1.by_ref().count(), 0);
        assert!(TcpStream::connect(("127.0.0.1", base + 1)).is_err());
    }
}
