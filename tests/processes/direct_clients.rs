//! How clients and operators learn that a pinned database's commands could skip a hop.

use testkit::nodes::{Nodes, check_answered};
use testkit::{Client, eventually};

/// The nodes that pass `/ready` as the primary of a database.
fn passing(nodes: &Nodes, database: u8) -> Vec<u16> {
    let path = format!("/ready?primary={database}");
    (1..=3).filter(|node| nodes.page(*node, &path).starts_with("HTTP/1.1 200")).collect()
}

#[test]
fn only_the_leased_primary_of_a_database_is_ready_for_it() {
    let mut nodes = Nodes::steady();
    nodes.hurry();
    for (database, to) in [("16", "1"), ("3", "2")] {
        nodes.operate(1, &["move", "--db", database, "--to", to]);
    }
    eventually("one primary for each database", || {
        [16, 3, 4].map(|database| passing(&nodes, database)) == [[1], [2], [1]]
    });
    assert!(nodes.page(1, "/ready?primary=0").starts_with("HTTP/1.1 400"));
    for (query, reason) in [
        ("primary=16&primary=3", "this node is not the primary of database 3"),
        ("primary=16&role=standby", "this cluster is not a standby"),
    ] {
        let field = format!(r#""reason":"{reason}""#);
        eventually(reason, || nodes.page(1, &format!("/ready?{query}")).contains(&field));
    }

    nodes.operate(1, &["config", "set", "heartbeat=250ms", "lease=3s"]);
    (2..=3).for_each(|node| nodes.kill(node));
    eventually("the end of the lease", || {
        let page = nodes.page(1, "/ready?primary=16");
        page.starts_with("HTTP/1.1 503") && page.contains("cannot serve its cluster")
    });
}

#[test]
fn status_suggests_moving_a_database_to_the_node_of_its_clients() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    for node in 1..=3 {
        nodes.set_environment(node, vec![("CRABCACHE_TEST_MISPLACED_MS", "4000".into())]);
        nodes.start_one(node);
    }
    nodes.until_well();
    nodes.steady_from_now();
    nodes.hurry();
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    let mut client = Client::connect(nodes.standalone_port(2));
    check_answered(&mut client, &["SET", "key", "value"], "+OK\r\n");
    let notice = |client: &mut Client| {
        client.run_all(&[["GET", "key"]; 1000]);
        let status = String::from_utf8(nodes.try_operate(3, &["status"]).stdout).expect("text");
        status.lines().find(|line| line.starts_with("notice: most commands")).map(str::to_owned)
    };

    let mut line = None;
    eventually("the notice", || {
        line = notice(&mut client);
        line.is_some()
    });
    let line = line.expect("a notice");
    let command = line.split('`').nth(1).expect("a command");
    assert_eq!(command, "crabcache cluster move --db 16 --to 2", "{line}");
    eventually("an unchanged primary", || passing(&nodes, 16) == [1]);
    nodes.operate(1, &command.split(' ').skip(2).collect::<Vec<_>>());
    eventually("the end of the notice", || notice(&mut client).is_none());

    // The other repair is a client that asks Sentinel for the primary.
    let mut client = Client::connect(nodes.standalone_port(1));
    eventually("another notice", || notice(&mut client).is_some());
    let mut sentinel = Client::connect(nodes.sentinel_port(1));
    sentinel.send_command(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
    sentinel.skip(4);
    let mut client = Client::connect(sentinel.line().parse().expect("a port"));
    eventually("the end of that notice", || notice(&mut client).is_none());
}
