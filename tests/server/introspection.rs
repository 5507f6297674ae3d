//! Options and subcommands of the commands that report on a node and its clients.

use crate::common::Node;

#[test]
fn waitaof_checks_its_arguments_and_needs_a_log() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["WAITAOF", "0", "0", "0"], "*2\r\n:0\r\n:0\r\n");
    for (args, error) in [
        (["1", "0", "0"], "appendonly is disabled"),
        (["2", "0", "0"], "between 0 and 1"),
        (["0", "-1", "0"], "must be positive"),
        (["0", "0", "-1"], "timeout is negative"),
    ] {
        client.send_command(&[&["WAITAOF"][..], &args].concat());
        assert!(client.line().contains(error), "{args:?}");
    }
}
