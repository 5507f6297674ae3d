//! `crabcache cli` follows the redirects of a real cluster, or covers all of its nodes.

use std::fs::{self, File};
use testkit::crabcache;
use testkit::nodes::Nodes;

#[test]
fn commands_reach_the_nodes_of_their_keys() {
    // Placement is random, and with few keys a node may lead none of them.
    const KEYS: usize = 100;
    let nodes = Nodes::start(3, &[]);
    let mut input = String::from("hello 3\n");
    for number in 0..KEYS {
        input += &format!("hset key:{number} field {number}\nhgetall key:{number}\n");
    }
    let file = nodes.folder(1).join("commands");
    fs::write(&file, input).expect("a writable file");
    let mut command = crabcache(&["cli", "-p", &nodes.port(1).to_string(), "--no-raw"]);
    let done = command.stdin(File::open(&file).expect("a file")).output().expect("it runs");
    let (out, err) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    assert!(done.status.success(), "{out}{err}");
    for number in 0..KEYS {
        assert!(out.contains(&format!("1# \"field\" => \"{number}\"\n")), "{out}");
    }
    for node in 1..=3 {
        assert!(err.contains(&format!("located at 127.0.0.1:{}", nodes.port(node))), "{err}");
    }
}

#[test]
fn keyspace_commands_cover_the_cluster_unless_one_node_is_asked_for() {
    let nodes = Nodes::start(3, &[]);
    let file = nodes.folder(1).join("commands");
    fs::write(&file, (0..300).map(|key| format!("set key:{key} 1\n")).collect::<String>()).unwrap();
    let run = |port: u16, words: &[&str]| {
        let mut command = crabcache(&[&["cli", "-p", &port.to_string()], words].concat());
        let done = command.stdin(File::open(&file).unwrap()).output().expect("it runs");
        let [out, err] = [done.stdout, done.stderr].map(|it| String::from_utf8(it).unwrap());
        (done.status.success(), out, err)
    };
    let port = nodes.port(1);
    assert!(run(port, &["--pipe"]).1.ends_with("errors: 0, replies: 300\n"));
    assert_eq!(run(port, &["--scan"]).1.lines().count(), 300);
    assert_eq!(run(port, &["--whole-cluster", "keys", "*"]).1.lines().count(), 300);
    let whole = (true, "300\n".to_owned(), String::new());
    assert_eq!(run(port, &["--whole-cluster", "dbsize"]), whole);
    assert_eq!(run(nodes.forward_port(1), &["dbsize"]), whole);
    assert_eq!(run(port, &["-n", "3", "dbsize"]).2, "");
    assert_eq!(run(port, &["-r", "2", "dbsize"]).1, "300\n300\n");
    assert_eq!(run(port, &["keys", "*"]).1.lines().count(), 300);
    let own = |node| run(nodes.port(node), &["--one-node", "dbsize"]).1.trim().parse::<u32>();
    let own = [1, 2, 3].map(|node| own(node).expect("a number"));
    assert!(own.iter().sum::<u32>() == 300 && own[0] < 300, "{own:?}");

    let rules = ["acl", "setuser", "reader", "on", "nopass", "~*", "+@read"];
    testkit::eventually("the user", || run(port, &rules).0);
    let (is_success, out, err) = run(port, &["--user", "reader", "--scan"]);
    assert!(!is_success && out.is_empty() && err.contains("forwarding port"), "{err}");
    let (_, out, _) = run(nodes.forward_port(1), &["--user", "reader", "--scan"]);
    assert_eq!(out.lines().count(), 300);
    let (is_success, _, err) = run(port, &["--user", "reader", "dbsize"]);
    assert!(!is_success && err.contains("--one-node"), "{err}");

    // Clearing the cache on any port leaves the other databases alone.
    assert!(run(port, &["-n", "1", "rpush", "jobs", "1"]).0);
    for port in [port, nodes.forward_port(2)] {
        assert!(run(port, &["--pipe"]).0 && run(port, &["flushall"]).0);
        assert_eq!(run(port, &["dbsize"]).1, "0\n");
        assert_eq!(run(port, &["-n", "1", "llen", "jobs"]).1, "1\n");
    }
    assert!(run(port, &["--pipe"]).0 && run(nodes.forward_port(3), &["-n", "2", "flushall"]).0);
    assert_eq!([&["dbsize"][..], &["-n", "1", "dbsize"]].map(|it| run(port, it).1), ["0\n"; 2]);
}
