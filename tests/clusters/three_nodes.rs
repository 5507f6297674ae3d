//! A smoke test of three real processes.

use testkit::eventually;
use testkit::nodes::{Nodes, check_answered};

#[test]
fn any_node_serves_all_keys_also_after_a_failover() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.hurry();
    let keys: Vec<String> = (0..60).map(|i| format!("key:{i:02}")).collect();
    for (number, keys) in (1..=3).zip(keys.chunks(20)) {
        let mut client = nodes.plain(number);
        keys.iter().for_each(|key| check_answered(&mut client, &["SET", key, key], "+OK\r\n"));
        client.check(&["WAIT", "1", "0"], ":1\r\n");
    }
    nodes.kill(1);
    eventually("a failover", || {
        nodes.status(2).is_some_and(|status| status["nodes"][0]["primaries"] == 0)
    });
    for mut client in [2, 3].map(|number| nodes.plain(number)) {
        for key in &keys {
            check_answered(&mut client, &["GET", key], &format!("$6\r\n{key}\r\n"));
        }
    }
}
