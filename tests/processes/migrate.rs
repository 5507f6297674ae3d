//! MIGRATE out of a real cluster, through each kind of port.

use std::net::TcpListener;
use testkit::database_scenarios::check;
use testkit::nodes::Nodes;
use testkit::{Client, Node};

/// Keys whose slots are spread over all nodes.
const KEYS: &str = "a b c d e f g h i j k l";

#[test]
fn migrate_moves_keys_of_any_node_and_keeps_changed_ones() {
    let (nodes, target) = (Nodes::steady(), Node::start(&[]));
    let mock = TcpListener::bind("127.0.0.1:0").expect("a port");
    let addresses = [target.address(), mock.local_addr().expect("an address")];
    let [to, to_mock] = addresses.map(|at| format!("MIGRATE {} {}", at.ip(), at.port()));
    let permit = format!("CONFIG SET server.migrate_targets {},{}", addresses[0], addresses[1]);
    let (target, writer) = (&mut target.connect(), &mut nodes.plain(1));
    let mut redirected = 0;
    for number in 1..=3 {
        let client = &mut nodes.plain(number);
        check(client, &permit, "+OK");
        for database in [5, 0] {
            let select = format!("SELECT {database}");
            check(client, &select, "+OK");
            check(writer, &select, "+OK");
            KEYS.split(' ').for_each(|key| check(client, &format!("SET {key} 1 EX 999"), "+OK"));
            check(client, &format!("{to} \"\" 0 60000 KEYS {KEYS} none"), "+OK");
            check(client, &format!("EXISTS {KEYS}|{to} a 0 60000"), ":0|+NOKEY");
            check(target, &format!("PERSIST a|DEL {KEYS}"), ":1|:12");

            client.send(format!("SET a 1\r\n{to_mock} a 0 60000\r\n"));
            let mut slow = Client::new(mock.accept().expect("a connection").0);
            slow.expect("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n");
            slow.send("+OK\r\n");
            slow.expect("*4\r\n$7\r\nRESTORE\r\n");
            check(writer, "SET a 2", "+OK");
            slow.send("+OK\r\n");
            client.expect("+OK\r\n");
            assert!(client.line().starts_with("-ERR key 'a' changed"));
            check(client, "GET a", "$1|2");
        }

        let client = &mut nodes.client(number);
        client.send(format!("{to} \"\" 0 60000 KEYS a b\r\n{to} a 0 60000\r\n"));
        assert!(client.line().starts_with("-CROSSSLOT"));
        match client.line().as_str() {
            "+OK" => check(target, "GETDEL a", "$1|2"),
            reply => redirected += usize::from(reply.starts_with("-MOVED 15495 ")),
        }
    }
    assert_eq!(redirected, 2);
}
