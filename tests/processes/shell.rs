//! `crabcache cli` follows the redirects of a real cluster.

use std::fs::{self, File};
use testkit::crabcache;
use testkit::nodes::Nodes;

#[test]
fn commands_reach_the_nodes_of_their_keys() {
    let nodes = Nodes::start(3, &[]);
    let mut input = String::from("hello 3\n");
    for number in 0..20 {
        input += &format!("hset key:{number} field {number}\nhgetall key:{number}\n");
    }
    let file = nodes.folder(1).join("commands");
    fs::write(&file, input).expect("a writable file");
    let mut command = crabcache(&["cli", "-p", &nodes.port(1).to_string(), "--no-raw"]);
    let done = command.stdin(File::open(&file).expect("a file")).output().expect("it runs");
    let (out, err) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    assert!(done.status.success(), "{out}{err}");
    for number in 0..20 {
        assert!(out.contains(&format!("1# \"field\" => \"{number}\"\n")), "{out}");
    }
    for node in 1..=3 {
        assert!(err.contains(&format!("located at 127.0.0.1:{}", nodes.port(node))), "{err}");
    }
}
