//! Redisson and Lettuce.

use super::{
    Ports, available, check_replicates, info, master_address, node_port, port, ports_of, run,
    shards, text,
};
use std::collections::BTreeSet;
use testkit::Client;
use testkit::acl::ok;
use testkit::replies::Reply;

/// Takes a free lock, or returns its TTL without writing.
const LOCK: &str = "if redis.call('exists', KEYS[1]) == 1 then return redis.call('pttl', KEYS[1]) \
    end redis.call('hincrby', KEYS[1], 'holder', 1) redis.call('pexpire', KEYS[1], 600000)";
const UNLOCK: &str = "redis.call('del', KEYS[1]) redis.call('publish', KEYS[1], 0) return 1";
const READ: &str = "return redis.call('get', KEYS[1])";
/// Redisson waits for 1 s, which a busy machine may exceed.
const WAIT_MS: &str = "20000";

/// Redisson follows each script of a lock with a WAIT for as many replicas as INFO reports. It
/// fails on any error, and uses whichever connection of its pool is free.
fn check_lock(master: u16, key: &str) {
    let mut pool = [master; 2].map(Client::connect);
    let probes = pool[0].run_all(&[&["WAIT", "0", "0"][..], &["WAITAOF", "0", "0", "0"]]);
    assert!(matches!(probes[..], [Reply::Integer(_), Reply::Array(_)]), "{probes:?}");
    let info = info(&mut pool[0], "ALL");
    assert_eq!(info["aof_enabled"], "0", "Redisson would send WAITAOF");
    let count = &info["connected_slaves"];
    let expected: i64 = count.parse().expect("a number");
    let lock = format!("{{{key}}}:lock");
    let mut evaluate = |connection: usize, script: &str| {
        let client = &mut pool[connection];
        let sha = client.text(&["SCRIPT", "LOAD", script]);
        let pipeline = [&["EVALSHA", &sha, "1", &lock][..], &["WAIT", count, WAIT_MS]];
        let mut replies = client.run_all(&pipeline);
        let is_reached = matches!(replies[1], Reply::Integer(reached) if reached >= expected);
        assert!(is_reached, "port {master} reports {count} replicas: {replies:?}");
        replies.remove(0)
    };
    assert_eq!(evaluate(0, LOCK), Reply::Null);
    assert!(matches!(evaluate(1, LOCK), Reply::Integer(1..)));
    assert_eq!(evaluate(1, UNLOCK), Reply::Integer(1));
}

/// By default Redisson sends all reads to replicas, including scripts, and not as EVAL_RO.
fn check_reads(master: u16, replica: &mut Client, key: &str) {
    check_replicates(&mut Client::connect(master), replica, key);
    let sha = replica.text(&["SCRIPT", "LOAD", READ]);
    assert_eq!(replica.run(&["EVALSHA", &sha, "1", key]), replica.run(&["GET", key]));
}

pub(super) fn redisson_with_sentinel(ports: &Ports) {
    let sentinel = &mut Client::connect(ports.sentinels[0]);
    let master = master_address(sentinel);
    let others = ports_of(&available(sentinel, "SENTINELS"));
    assert_eq!(others, ports.sentinels[1..].iter().copied().collect());
    for replica in available(sentinel, "SLAVES") {
        assert_eq!(port(&replica["master-host"], &replica["master-port"]), master);
        assert_eq!(replica["master-link-status"], "ok");
        check_reads(master, &mut Client::connect(port(&replica["ip"], &replica["port"])), "k");
    }
    check_lock(master, "k");
    // Without a `replicated` listener, Sentinel names a standalone port.
    ports.standalone.iter().for_each(|port| check_lock(*port, "k"));
}

pub(super) fn redisson_with_all_addresses(ports: &Ports) {
    for port in ports.all() {
        let role = if port == ports.master { "master" } else { "slave" };
        assert_eq!(info(&mut Client::connect(port), "REPLICATION")["role"], role);
    }
}

pub(super) fn redisson_as_cluster_client(ports: &Ports) {
    for shard in shards(ports.cluster[0]) {
        check_lock(shard.master, &shard.key);
        for mut replica in shard.replicas.into_iter().map(Client::connect) {
            ok(&mut replica, "READONLY");
            assert_eq!(info(&mut replica, "REPLICATION")["master_link_status"], "up");
            check_reads(shard.master, &mut replica, &shard.key);
        }
    }
}

/// The replicas in INFO. Lettuce skips a line with other characters than these.
fn listed_replicas(master: &mut Client) -> BTreeSet<u16> {
    let info = info(master, "replication");
    assert_eq!(info["role"], "master");
    let replica = |line: &String| {
        assert!(line.chars().all(|c| c.is_ascii_alphanumeric() || ",=.:-".contains(c)), "{line}");
        let field = |name| line.split(',').find_map(|it| it.strip_prefix(name)).expect(name);
        port(field("ip="), field("port="))
    };
    let count: usize = info["connected_slaves"].parse().expect("a number");
    (0..count).map(|index| replica(&info[&format!("slave{index}")])).collect()
}

pub(super) fn lettuce_with_one_address(ports: &Ports) {
    for replica in &ports.replicas {
        let info = info(&mut Client::connect(*replica), "replication");
        assert_eq!(port(&info["master_host"], &info["master_port"]), ports.master);
    }
    for port in ports.standalone.iter().chain([&ports.master]) {
        let master = &mut Client::connect(*port);
        let replicas = listed_replicas(master);
        // INFO lists only replicas with a copy, of which a failover may leave none.
        let is_healthy = ports.replicas.len() == 2;
        assert!(!is_healthy || !replicas.is_empty(), "ReadFrom.REPLICA would fail");
        assert!(!replicas.contains(port), "port {port} is its own replica");
        for replica in replicas {
            check_replicates(master, &mut Client::connect(replica), "k");
        }
    }
}

pub(super) fn lettuce_with_all_addresses(ports: &Ports) {
    let role = run(&mut Client::connect(ports.master), "ROLE").array();
    assert!(matches!(role[..], [Reply::Bulk(_), Reply::Integer(_), Reply::Array(_)]), "{role:?}");
    for replica in &ports.replicas {
        let role = run(&mut Client::connect(*replica), "ROLE").array();
        let role: Vec<String> = role.into_iter().map(text).collect();
        assert_eq!(role[..4], ["slave", "127.0.0.1", &ports.master.to_string(), "connected"]);
    }
}

pub(super) fn lettuce_as_cluster_client(ports: &Ports) {
    let mut ids = BTreeSet::new();
    for shard in shards(ports.cluster[0]) {
        assert!(!shard.replicas.is_empty(), "ReadFrom.REPLICA would fail");
        for port in shard.replicas.iter().chain([&shard.master]) {
            let client = &mut Client::connect(*port);
            let nodes = client.text(&["CLUSTER", "NODES"]);
            let own = nodes.lines().find(|line| line.contains("myself")).expect("myself");
            let own: Vec<&str> = own.split(' ').collect();
            assert_eq!(node_port(&own), *port);
            assert!(ids.insert(own[0].to_owned()), "two addresses have one ID");
            // Lettuce takes a replica with offset 0 to be empty, and does not read from it.
            let offset = &info(client, "default")["master_repl_offset"];
            assert!(*port == shard.master || offset != "0");
        }
    }
}

/// Redisson probes for sharded channels first, and Lettuce reads INFO after the list of nodes.
pub(super) fn cluster_clients_on_the_forwarding_port(ports: &Ports) {
    let seed = &mut Client::connect(ports.forwarding[0]);
    assert_eq!(run(seed, "PUBSUB SHARDNUMSUB").array(), []);
    let nodes = seed.text(&["CLUSTER", "NODES"]);
    let lines = nodes.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let masters = lines.filter(|line| line.len() > 8).map(|line| node_port(&line));
    assert_eq!(BTreeSet::from_iter(masters), ports.cluster.iter().copied().collect());
    assert!(info(seed, "default").contains_key("connected_clients"));
}
