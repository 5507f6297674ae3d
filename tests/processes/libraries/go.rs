//! rueidis, which uses client-side caching by default.

use super::{
    Ports, entries, fields, instances, master_address, port, ports_of, role, run, shards, text,
};
use testkit::acl::{ask, next, ok};
use testkit::replies::Reply;
use testkit::{Client, eventually};

const EVENTS: [&str; 6] = ["+sentinel", "+slave", "-sdown", "+sdown", "+switch-master", "+reboot"];

/// Sends the handshake, which is the same for Sentinels and data nodes.
fn connect(port: u16) -> Client {
    let mut client = Client::connect(port);
    assert_eq!(fields(run(&mut client, "HELLO 3"))["proto"], "3");
    ok(&mut client, "CLIENT TRACKING ON OPTIN");
    ok(&mut client, "CLIENT SETINFO LIB-NAME rueidis");
    client
}

/// Caches a key as `DoCache` does, and expects an invalidation when it changes.
fn check_cached_read(master: u16, reader: &mut Client, key: &str) {
    let writer = &mut Client::connect(master);
    let value = writer.number(&["INCR", key]).to_string();
    // Under OPTIN this read is not tracked.
    eventually("a replicated value", || reader.run(&["GET", key]) == Reply::bulk(&value));
    let caching = ["CLIENT", "CACHING", "YES"];
    reader.send_all(&[&caching[..], &["MULTI"], &["PTTL", key], &["GET", key], &["EXEC"]]);
    let replies = [(); 5].map(|()| next(reader));
    assert_eq!(replies, ["+OK", "+OK", "+QUEUED", "+QUEUED", &format!("[:-1 {value}]")]);
    writer.number(&["INCR", key]);
    assert_eq!(next(reader), format!("[invalidate [{key}]]"));
}

/// The library sends its SENTINEL commands on this connection too.
pub(super) fn subscribe_to_sentinel(port: u16) -> Client {
    let mut sentinel = connect(port);
    for verb in ["unsubscribe", "subscribe"] {
        sentinel.send_command(&[&[verb][..], &EVENTS].concat());
        for event in EVENTS {
            assert!(next(&mut sentinel).starts_with(&format!("[{verb} {event} ")));
        }
    }
    assert_eq!(ask(&mut sentinel, "PING"), "+PONG");
    sentinel
}

/// Reads events until one names the new master. The library indexes their words unchecked.
pub(super) fn expect_switch(subscriber: &mut Client, master: u16) {
    loop {
        let message = next(subscriber);
        let words: Vec<&str> = message.trim_matches(['[', ']']).split(' ').collect();
        match words[1..] {
            ["+switch-master", "mymaster", _, _, host, number] => {
                if port(host, number) == master {
                    return;
                }
            }
            [_, "slave" | "sentinel", _, _, _, "@", "mymaster", _, _]
            | [_, "master", "mymaster", _, _] => {}
            _ => panic!("an event in an unknown format: {message}"),
        }
    }
}

pub(super) fn rueidis_with_sentinel(ports: &Ports) {
    let sentinel = &mut connect(ports.sentinels[0]);
    let master = &mut connect(master_address(sentinel));
    assert_eq!(role(master), "master");
    check_cached_read(ports.master, master, "k");
    // The library ignores the flags, and skips only replicas that have this field.
    let mut replicas = instances(sentinel, "REPLICAS");
    replicas.retain(|replica| !replica.contains_key("s-down-time"));
    assert_eq!(ports_of(&replicas), ports.replicas);
    for mut replica in ports.replicas.iter().copied().map(connect) {
        assert_eq!(role(&mut replica), "slave");
        check_cached_read(ports.master, &mut replica, "k");
    }
}

pub(super) fn rueidis_as_cluster_client(ports: &Ports) {
    let listed = run(&mut connect(ports.cluster[0]), "CLUSTER SHARDS").array();
    let online = |shard: Reply| {
        let nodes = entries(shard).remove("nodes").expect("nodes").array();
        let nodes = nodes.into_iter().map(fields).filter(|node| node["health"] == "online");
        nodes.map(|node| (node["role"].clone(), port(&node["endpoint"], &node["port"]))).collect()
    };
    let listed: Vec<Vec<_>> = listed.into_iter().map(online).collect();
    for shard in shards(ports.cluster[0]) {
        let nodes = vec![("master".into(), shard.master), ("replica".into(), shard.replicas[0])];
        assert!(listed.contains(&nodes), "{listed:?} lacks {nodes:?}");
        let replica = &mut connect(shard.replicas[0]);
        assert_eq!(text(run(replica, "READONLY")), "OK");
        check_cached_read(shard.master, replica, &shard.key);
    }
}

/// The library stays a plain client only after an error that mentions the cluster.
pub(super) fn rueidis_on_the_forwarding_port(ports: &Ports) {
    let port = ports.forwarding[0];
    // Old versions, such as 1.0.4, send no library name.
    let mut old = Client::connect(port);
    run(&mut old, "HELLO 3");
    ok(&mut old, "CLIENT TRACKING ON OPTIN");
    for (mut client, command) in [(connect(port), "CLUSTER SHARDS"), (old, "CLUSTER SLOTS")] {
        let reply = ask(&mut client, command);
        assert!(reply.starts_with('-') && reply.to_uppercase().contains("CLUSTER"), "{reply}");
        // `DoCache` wraps an MGET of any keys in a transaction.
        let lines = ["CLIENT CACHING YES", "MULTI", "PTTL a", "PTTL b", "MGET a b", "EXEC"];
        let replies = lines.map(|line| run(&mut client, line));
        assert!(matches!(&replies[5], Reply::Array(all) if all.len() == 3), "{replies:?}");
    }
}
