//! The `local` listener: the nodes of one zone serve all slots.

use super::{Zoned, check_keyspace, masters, moved, ports_of, run_clients, slot_map};
use testkit::replies::{Reply, read_reply};
use testkit::{Client, eventually};

#[test]
fn cluster_clients_read_in_their_zone_also_during_moves() {
    let zoned = Zoned::start(3);
    run_clients("local", &[zoned.local(1), zoned.local(1), zoned.local(2)], || {
        for to in ["1", "2"] {
            zoned.nodes.operate(1, &["move", "0-255", "--to", to]);
        }
    });
}

#[test]
fn two_nodes_share_the_slots_of_their_zone_until_one_is_down() {
    let mut zoned = Zoned::start(2);
    let (ports, keys) = ([zoned.local(1), zoned.local(2)], zoned.fill());
    eventually("one map", || slot_map(ports[0]) == slot_map(ports[1]));
    let map = slot_map(ports[0]);
    assert_eq!(masters(&map), ports);
    assert_eq!(masters(&slot_map(zoned.local(3))), [zoned.local(3)]);
    let [own, other] = ports.map(|port| {
        Vec::from_iter(keys.iter().filter(|key| ports_of(&map, key) == [port]).cloned())
    });
    check_keyspace(ports[0], &own);
    check_keyspace(ports[1], &other);
    check_keyspace(zoned.local(3), &keys);
    check_keyspace(zoned.forwarding(1), &keys);

    let mut client = Client::connect(ports[0]);
    eventually("a redirect", || client.run(&["GET", &other[0]]) == moved(&other[0], ports[1]));
    assert_eq!(client.run(&["SET", &other[0], "x"]), moved(&other[0], ports[1]));
    check_replies_about_the_zone(&mut client);
    let primaries = slot_map(zoned.nodes.port(1));
    let is_remote = |key: &&String| ports_of(&primaries, key)[0] != zoned.nodes.port(1);
    for key in own.iter().filter(is_remote).take(6) {
        check_forwarded_commands(&zoned, key, &other[0]);
    }
    check_messages(&zoned, own.iter().find(is_remote).unwrap(), &other[0]);

    eventually("the end of all reassignments", || {
        let mut second = Client::connect(ports[1]);
        own.iter().all(|key| second.run(&["GET", key]) == moved(key, ports[0]))
            && other.iter().all(|key| client.run(&["GET", key]) == moved(key, ports[1]))
    });
    assert_eq!(client.run(&["FLUSHALL"]), Reply::ok());
    assert_eq!(client.run(&["GET", &own[0]]), Reply::Null);
    check_keyspace(zoned.nodes.forward_port(3), &other);

    zoned.nodes.stop(2);
    eventually("one master", || masters(&slot_map(ports[0])) == [ports[0]]);
    assert_eq!(client.text(&["CLUSTER", "NODES"]).lines().count(), 1);
    check_keyspace(ports[0], &other);
    assert_eq!(client.run(&["SET", &other[0], "x"]), Reply::ok());
}

fn check_replies_about_the_zone(client: &mut Client) {
    let (nodes, id) = (client.text(&["CLUSTER", "NODES"]), client.text(&["CLUSTER", "MYID"]));
    assert!(
        nodes
            .lines()
            .map(|line| line.split(' ').nth(2).expect("flags"))
            .eq(["myself,master", "master"])
    );
    assert!(nodes.starts_with(&id));
    let info = client.text(&["CLUSTER", "INFO"]);
    assert!(info.contains("cluster_known_nodes:2\r\ncluster_size:2\r\n"), "{info}");
    assert!(client.text(&["INFO", "server"]).contains("\r\navailability_zone:a\r\n"));
    let has = |fields: Reply, name: &str| {
        fields.array().chunks(2).any(|pair| pair == [Reply::bulk(name), Reply::bulk("a")])
    };
    assert!(has(client.run(&["HELLO", "2"]), "availability_zone"));
    let master = client.run(&["CLUSTER", "SLOTS"]).array().remove(0).array().remove(2);
    assert!(has(master.array().remove(3), "availability-zone"));
    let shard = client.run(&["CLUSTER", "SHARDS"]).array().remove(0);
    assert!(has(shard.array().remove(3).array().remove(0), "availability-zone"));
}

/// Commands on a key that node 1 serves for its zone without being its primary.
fn check_forwarded_commands(zoned: &Zoned, key: &str, foreign: &str) {
    let (mut client, mut writer) = (Client::connect(zoned.local(1)), zoned.nodes.plain(3));
    let replies = client.run_all(&[&["SET", key, "new"][..], &["GET", key]]);
    assert_eq!(replies, [Reply::ok(), Reply::bulk("new")]);
    let cross_slot = "-CROSSSLOT Keys in request don't hash to the same slot\r\n";
    client.check(&["MGET", key, foreign], cross_slot);
    let script = "return redis.call('APPEND', KEYS[1], '!')";
    assert_eq!(client.number(&["EVAL", script, "1", key]), 4);
    let transaction = [&["MULTI"][..], &["GET", key], &["EXEC"]];
    for is_changed in [false, true] {
        client.check(&["WATCH", key], "+OK\r\n");
        if is_changed {
            writer.check(&["SET", key, key], "+OK\r\n");
        }
        let expected =
            if is_changed { Reply::Null } else { Reply::Array(vec![Reply::bulk("new!")]) };
        assert_eq!(client.run_all(&transaction)[2], expected);
    }
    let list = format!("{{{key}}}:list");
    client.send_command(&["BLPOP", &list, "0"]);
    writer.number(&["RPUSH", &list, "job"]);
    assert_eq!(read_reply(client.stream()).array()[1], Reply::bulk("job"));
}

/// Shard channels, client-side caching and keyspace notifications for a key of another primary.
fn check_messages(zoned: &Zoned, key: &str, foreign: &str) {
    let connect = || {
        let mut client = Client::connect(zoned.local(1));
        client.run(&["HELLO", "3"]);
        client
    };
    let next = |client: &mut Client| read_reply(client.stream()).array().pop().expect("a message");
    let mut writer = zoned.nodes.plain(3);
    let mut subscriber = connect();
    subscriber.run(&["SSUBSCRIBE", key]);
    Client::connect(zoned.local(4)).number(&["SPUBLISH", key, "hello"]);
    assert_eq!(next(&mut subscriber), Reply::bulk("hello"));

    for mode in [&["CLIENT", "TRACKING", "ON"][..], &["CLIENT", "TRACKING", "ON", "BCAST"]] {
        let mut reader = connect();
        reader.check(mode, "+OK\r\n");
        reader.send_command(&["GET", key]);
        // The replica may still report an earlier write.
        while !matches!(read_reply(reader.stream()), Reply::Bulk(_)) {}
        writer.check(&["SET", key, key], "+OK\r\n");
        if mode.len() == 4 {
            while next(&mut reader) != Reply::Array(vec![Reply::bulk(key)]) {}
        } else {
            assert_eq!(next(&mut reader), Reply::Array(vec![Reply::bulk(key)]));
        }
    }

    for number in 1..=4 {
        let words = ["CONFIG", "SET", "notify-keyspace-events", "E$"];
        zoned.nodes.client(number).check(&words, "+OK\r\n");
    }
    let mut subscriber = connect();
    subscriber.run(&["SUBSCRIBE", "__keyevent@0__:set"]);
    for key in [foreign, key] {
        writer.check(&["SET", key, key], "+OK\r\n");
    }
    assert_eq!(next(&mut subscriber), Reply::bulk(key));
}
