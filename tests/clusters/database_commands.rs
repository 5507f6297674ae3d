//! Commands in pinned databases on a real cluster, through their primary and through other nodes.

use crate::cluster_nodes::Nodes;
use crate::database_scenarios::{check, run_all};

#[test]
fn pinned_databases_behave_the_same_on_every_node() {
    let nodes = Nodes::steady();
    for number in 1..=3 {
        run_all(&|| nodes.plain(number));
    }

    // A connection that redirects forwards while it has a pinned database selected.
    let mut moved = 0;
    for number in 1..=3 {
        let client = &mut nodes.client(number);
        check(client, "SELECT 5|MSET a 1 b 2|SUNION c d|SELECT 0", "+OK|+OK|*0|+OK");
        client.send("GET a\r\n");
        moved += usize::from(client.line().starts_with("-MOVED "));
    }
    assert_eq!(moved, 2);

    let apart = "-ERR source and destination databases must be pinned to the same node";
    check(&mut nodes.plain(1), "MOVE a 5|SELECT 5|MOVE a 0", &format!("{apart}|+OK|{apart}"));
}
