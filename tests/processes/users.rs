//! Users in a real cluster: they reach every node, survive restarts, and are revoked everywhere.

use std::net::{Ipv4Addr, TcpStream};
use testkit::acl::{as_user, ask, next, ok};
use testkit::nodes::{Nodes, answered};
use testkit::{Client, eventually};

fn connect(port: u16) -> Client {
    let mut stream = None;
    eventually("a listening node", || {
        stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok();
        stream.is_some()
    });
    Client::new(stream.expect("a connection"))
}

/// Repeats a command while the cluster is unavailable.
fn retried(client: &mut Client, line: &str) -> String {
    answered(client, &line.split(' ').collect::<Vec<_>>())
}

#[test]
fn users_reach_all_nodes_and_survive_restarts() {
    let mut nodes = Nodes::prepare(3, &["cluster.join=certificate"], (0, ""));
    let seeds = nodes.control_addresses()[..2].to_vec();
    (1..=2).for_each(|number| nodes.start_with_seeds(number, &seeds));
    let mut admin = connect(nodes.forward_port(1));
    assert_eq!(retried(&mut admin, "SET app:a 1"), "+OK");
    assert_eq!(retried(&mut admin, "ACL SETUSER app on >pw ~app:* +@all"), "+OK");
    assert_eq!(retried(&mut admin, "CONFIG SET requirepass pw"), "+OK");
    // A joining node closes the connections that it has accepted before it knew the users.
    let knows_app = |port| {
        let mut client = connect(port);
        client.send_command(&["AUTH", "app", "pw"]);
        client.line_or_end().is_some_and(|line| line == "+OK")
    };
    eventually("the user on the other node", || knows_app(nodes.port(2)));

    // The new node's configuration has no password.
    nodes.start_with_seeds(3, &seeds);
    eventually("the user on the new node", || knows_app(nodes.port(3)));
    assert!(ask(&mut nodes.client(3), "PING").starts_with("-NOAUTH"));

    let has_copy = |number| {
        let copy = std::fs::read_to_string(nodes.folder(number).join("data/control/users.acl"));
        copy.is_ok_and(|text| !text.contains("nopass"))
    };
    eventually("copies on disk", || (1..=3).all(has_copy));
    (1..=3).for_each(|number| nodes.kill(number));
    // Alone, it cannot learn anything from Raft.
    nodes.start_with_seeds(2, &seeds);
    assert!(ask(&mut connect(nodes.port(2)), "CONFIG GET port").starts_with("-NOAUTH"));
    // Clients retry after LOADING, but give up after WRONGPASS.
    assert!(ask(&mut connect(nodes.port(2)), "AUTH newer pw").starts_with("-LOADING"));
    assert!(ask(&mut connect(nodes.port(2)), "AUTH app wrong").starts_with("-WRONGPASS"));
    [1, 3].into_iter().for_each(|number| nodes.start_with_seeds(number, &seeds));
    for number in 1..=3 {
        let mut app = as_user(connect(nodes.forward_port(number)), "app");
        assert_eq!(retried(&mut app, "SET app:b 1"), "+OK");
        assert!(ask(&mut app, "GET other").starts_with("-NOPERM"));
    }
}

#[test]
fn revocation_reaches_all_nodes() {
    let nodes = Nodes::start_with(3, &[], (2, "server.users=app on >pw ~* +blpop +acl +ping"));
    let knows_app = |number| ask(&mut nodes.client(number), "AUTH app pw") == "+OK";
    eventually("the configured user on all nodes", || (1..=3).all(knows_app));
    // At least two of these wait on another node than their own.
    let mut blocked = [1, 2, 3].map(|number| as_user(nodes.plain(number), "app"));
    let mut admins = [1, 2, 3].map(|number| nodes.plain(number));
    for (client, admin) in blocked.iter_mut().zip(&mut admins) {
        client.send_command(&["BLPOP", "jobs", "0"]);
        eventually("a blocked client", || ask(admin, "CLIENT LIST USER app").contains("flags=b"));
    }
    ok(&mut admins[0], "ACL SETUSER app resetkeys");
    for client in &mut blocked {
        assert_eq!(next(client), "-NOPERM No permissions to access a key");
    }
    assert_eq!([ask(&mut admins[1], "RPUSH jobs a"), ask(&mut admins[1], "LLEN jobs")], [":1"; 2]);

    assert_eq!(ask(&mut blocked[2], "ACL DELUSER app"), ":1");
    blocked.iter_mut().for_each(Client::expect_end);
    assert!(!(1..=3).any(knows_app));
}

#[cfg(feature = "scripts")]
#[test]
fn forwarding_needs_no_rights_beyond_the_command() {
    let nodes = Nodes::start(2, &[]);
    let mut admin = nodes.plain(1);
    ok(&mut admin, "ACL SETUSER app on >pw ~app:* +keys|* +evalsha +xread +get +script|load");
    ok(&mut admin, "MSET app:a 1 other 2");
    for number in 1..=2 {
        let mut app = as_user(nodes.plain(number), "app");
        assert_eq!(ask(&mut app, "KEYS *"), "[app:a]");
        assert!(ask(&mut app, "SCAN 0").starts_with("-NOPERM"));
        let hash = ask(&mut app, "SCRIPT LOAD return(redis.call('get',KEYS[1]))");
        assert_eq!(ask(&mut app, &format!("EVALSHA {hash} 1 app:a")), "1");
        assert_eq!(ask(&mut app, "XREAD BLOCK 20 STREAMS app:s $"), "*-1");
    }
}

#[test]
fn a_configured_password_that_is_not_in_force_is_a_finding() {
    let mut nodes = Nodes::start(1, &["cluster.replication_factor=1"]);
    assert_eq!(retried(&mut nodes.plain(1), "ACL SETUSER app on >pw"), "+OK");
    nodes.stop(1);
    nodes.start_with_more(1, &["server.requirepass=late".into()]);
    nodes.until_well();
    let mut admin = nodes.plain(1);
    let is_reported =
        |admin: &mut Client| admin.text(&["CRABCACHE", "STATUS"]).contains("password_ignored");
    eventually("the finding", || is_reported(&mut admin));
    assert_eq!(retried(&mut admin, "CONFIG SET requirepass late"), "+OK");
    eventually("the end of the finding", || !is_reported(&mut admin));

    // The stored password now outlasts a setting that is outdated, until that is updated.
    for (configured, is_ignored) in [("outdated", true), ("late", false)] {
        nodes.stop(1);
        nodes.start_with_more(1, &[format!("server.requirepass={configured}")]);
        eventually("a ready node", || nodes.is(1, "--ready"));
        let mut admin = nodes.plain(1);
        assert_eq!(retried(&mut admin, "AUTH late"), "+OK");
        eventually("the finding follows", || is_reported(&mut admin) == is_ignored);
    }
}
