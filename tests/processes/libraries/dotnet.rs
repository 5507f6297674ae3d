//! StackExchange.Redis.

use super::{
    Ports, check_replicates, fields, info, instances, master_address, ports_of, role, run, shards,
};
use testkit::Client;
use testkit::acl::{ask, ok};
use testkit::replies::Reply;

/// Sends the handshake, which is the same for every kind of server, and checks the type that the
/// library derives from it. Returns the connection and whether the server is a replica.
fn connect(port: u16, mode: &str) -> (Client, bool) {
    let mut client = Client::connect(port);
    ok(&mut client, "CLIENT SETNAME host(SE.Redis)");
    ok(&mut client, "CLIENT SETINFO lib-name SE.Redis");
    client.number(&["CLIENT", "ID"]);
    let read_only = ask(&mut client, "CONFIG GET replica-read-only");
    let databases = run(&mut client, "CONFIG GET databases");
    // Any reply but an error makes the server a Sentinel.
    let is_sentinel = !matches!(run(&mut client, "SENTINEL MASTERS"), Reply::Error(_));
    assert_eq!(is_sentinel, mode == "sentinel");
    let is_replica = info(&mut client, "replication").get("role").is_some_and(|it| it == "slave");
    assert_eq!(info(&mut client, "server")["redis_mode"], mode);
    let nodes = run(&mut client, "CLUSTER NODES");
    assert_eq!(matches!(nodes, Reply::Bulk(_)), mode == "cluster");
    if mode == "standalone" {
        assert_eq!(run(&mut client, "GET __Booksleeve_TieBreak"), Reply::Null);
        assert!(fields(databases)["databases"].parse::<u32>().expect("a number") >= 16);
    }
    if mode != "sentinel" {
        assert_ne!(read_only, "[replica-read-only no]", "the library would write to replicas");
        // With RESP3 the library also takes the role from HELLO.
        let hello = fields(run(&mut Client::connect(port), "HELLO 3"));
        assert_eq!(hello["role"], if is_replica { "replica" } else { "master" });
        assert_eq!(hello["mode"], mode);
    }
    let subscribed = ask(&mut Client::connect(port), "SUBSCRIBE __Booksleeve_MasterChanged");
    assert_eq!(subscribed, "[subscribe __Booksleeve_MasterChanged :1]");
    (client, is_replica)
}

/// Outside a cluster, the library reads from replicas without sending READONLY.
pub(super) fn stackexchange_with_all_addresses(ports: &Ports) {
    let (mut master, is_replica) = connect(ports.master, "standalone");
    assert!(!is_replica);
    for port in &ports.replicas {
        let (mut replica, is_replica) = connect(*port, "standalone");
        assert!(is_replica);
        check_replicates(&mut master, &mut replica, "k");
        assert!(ask(&mut replica, "INCR k").starts_with("-READONLY "));
    }
}

pub(super) fn stackexchange_with_sentinel(ports: &Ports) {
    let (mut sentinel, _) = connect(ports.sentinels[0], "sentinel");
    assert_eq!(role(&mut Client::connect(master_address(&mut sentinel))), "master");
    // The library ignores the flags, and tries to connect to every replica.
    assert!(ports_of(&instances(&mut sentinel, "REPLICAS")).is_superset(&ports.replicas));
}

pub(super) fn stackexchange_as_cluster_client(ports: &Ports) {
    for shard in shards(ports.cluster[0]) {
        let (mut master, is_replica) = connect(shard.master, "cluster");
        assert!(!is_replica);
        let (mut replica, is_replica) = connect(shard.replicas[0], "cluster");
        assert!(is_replica);
        ok(&mut replica, "READONLY");
        check_replicates(&mut master, &mut replica, &shard.key);
    }
}

/// The library would refuse SELECT and commands on several slots if it detected a cluster.
pub(super) fn stackexchange_on_the_forwarding_port(ports: &Ports) {
    let (_, is_replica) = connect(ports.forwarding[0], "standalone");
    assert!(!is_replica);
    // Old versions, such as 2.6.70, send no library name.
    let old = &mut Client::connect(ports.forwarding[0]);
    assert_eq!(info(old, "server")["redis_mode"], "standalone");
    assert!(matches!(run(old, "CLUSTER NODES"), Reply::Error(_)));
}
