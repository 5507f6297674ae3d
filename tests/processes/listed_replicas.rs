//! The replicas in INFO and ROLE when the nodes do not all have the same listeners.

use crate::announced_addresses::{WAIT_MS, replicas_in_info, replicas_in_role};
use std::collections::BTreeSet;
use testkit::Client;
use testkit::nodes::Nodes;
use testkit::ports::free_port;

#[test]
fn all_counted_replicas_are_listed_although_nodes_have_different_listeners() {
    let mut nodes = Nodes::prepare(3, &["cluster.replication_factor=3"], (0, ""));
    let [alone, first, second, third] = [(); 4].map(|()| free_port());
    let socket = nodes.folder(1).join("queue.sock");
    let listeners = [
        format!(
            "alone 127.0.0.1:{alone} database 5,first 127.0.0.1:{first} database 4,\
             queue unix:{} database 16",
            socket.display()
        ),
        format!("second 127.0.0.1:{second} database 4"),
        format!("third 127.0.0.1:{third} replicated"),
    ];
    for (node, listeners) in (1..).zip(listeners) {
        nodes.start_with_more(node, &[format!("server.listeners={listeners}")]);
    }
    nodes.until_well();
    nodes.steady_from_now();
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    nodes.until_well();

    let check = |client: &mut Client, expected: [u16; 2]| {
        let listed = replicas_in_info(&client.text(&["INFO", "replication"]));
        assert_eq!(listed, replicas_in_role(&client.run(&["ROLE"])));
        assert_eq!(listed.len(), 2);
        assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from(expected));
        assert_eq!(client.number(&["WAIT", "2", &WAIT_MS.to_string()]), 2);
    };
    check(&mut Client::connect(alone), [alone, alone]);
    check(&mut Client::connect(first), [second, first]);
    check(&mut Client::connect_unix(&socket), [2, 3].map(|node| nodes.standalone_port(node)));
    check(&mut nodes.plain(2), [1, 3].map(|node| nodes.forward_port(node)));
    check(&mut nodes.client(3), [1, 2].map(|node| nodes.port(node)));
    // Node 3's `replicated` address belongs to one master, which lists it before a cluster port.
    let listed = [1, 2].map(|node| replicas_in_info(&nodes.client(node).text(&["INFO"])));
    assert!(
        listed[0] == [third, nodes.port(2)] || listed[1] == [third, nodes.port(1)],
        "{listed:?}"
    );
    #[cfg(feature = "scripts")]
    {
        // The script runs on node 1, which does not know the client's listener.
        let script = ["EVAL", "return redis.call('INFO', 'replication')", "0"];
        let info = Client::connect(nodes.standalone_port(2)).text(&script);
        assert_eq!(replicas_in_info(&info), [2, 3].map(|node| nodes.standalone_port(node)));
    }
}
