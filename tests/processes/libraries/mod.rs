//! What client libraries need of the replies when they look for a primary and its replicas. The
//! gate cannot install these libraries, so each function sends the commands that one of them sends
//! to Redis, and checks what its parser requires. The versions are in `docs/internals/testing.md`.

mod dotnet;
mod go;
mod java;
mod node;

use cluster::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use testkit::acl::ask;
use testkit::replicated::{NUMBERS, Replicated};
use testkit::replies::Reply;
use testkit::{Client, eventually};

/// The ports that clients are given or should find, on the nodes that run.
struct Ports {
    /// The `replicated` listener of the primary of database 16.
    master: u16,
    /// The same listener of the other nodes.
    replicas: BTreeSet<u16>,
    sentinels: Vec<u16>,
    standalone: Vec<u16>,
    forwarding: Vec<u16>,
    cluster: Vec<u16>,
}

/// A master of the spread database.
struct Shard {
    master: u16,
    replicas: Vec<u16>,
    /// A key in one of its slots.
    key: String,
}

type Fields = BTreeMap<String, String>;

impl Ports {
    /// Waits until these nodes agree that they are the only ones that run.
    fn settled(cluster: &Replicated, numbers: &[u16]) -> Ports {
        let primary = cluster.primary(numbers);
        let others = numbers.iter().filter(|number| **number != primary);
        let all = |port: &dyn Fn(u16) -> u16| numbers.iter().map(|number| port(*number)).collect();
        let ports = Ports {
            master: cluster.database_port(primary),
            replicas: others.map(|number| cluster.database_port(*number)).collect(),
            sentinels: all(&|number| cluster.nodes.sentinel_port(number)),
            standalone: all(&|number| cluster.nodes.standalone_port(number)),
            forwarding: all(&|number| cluster.nodes.forward_port(number)),
            cluster: all(&|number| cluster.nodes.port(number)),
        };
        eventually("Sentinels that agree", || {
            ports.sentinels.iter().all(|port| {
                let sentinel = &mut Client::connect(*port);
                master_address(sentinel) == ports.master
                    && ports_of(&available(sentinel, "REPLICAS")) == ports.replicas
            })
        });
        eventually("slot maps that agree", || {
            ports.cluster.iter().all(|port| {
                let masters = shards(*port).into_iter().map(|shard| shard.master);
                masters.collect::<BTreeSet<_>>() == ports.cluster.iter().copied().collect()
                    && ask(&mut Client::connect(*port), "CLUSTER INFO").contains("cluster_state:ok")
            })
        });
        ports
    }

    fn all(&self) -> impl Iterator<Item = u16> {
        [self.master].into_iter().chain(self.replicas.clone())
    }
}

fn run(client: &mut Client, line: &str) -> Reply {
    client.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn text(reply: Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Verbatim(text) => text,
        Reply::Integer(number) => number.to_string(),
        other => String::from_utf8(other.bytes()).expect("text"),
    }
}

/// The entries of a RESP3 map, or of the array that RESP2 sends instead.
#[track_caller]
fn entries(reply: Reply) -> BTreeMap<String, Reply> {
    match reply {
        Reply::Map(pairs) => pairs.into_iter().map(|(name, value)| (text(name), value)).collect(),
        other => other.array().chunks(2).map(|it| (text(it[0].clone()), it[1].clone())).collect(),
    }
}

/// The entries whose values are strings or numbers.
#[track_caller]
fn fields(reply: Reply) -> Fields {
    let scalars = entries(reply).into_iter().filter(|(_, value)| !matches!(value, Reply::Array(_)));
    scalars.map(|(name, value)| (name, text(value))).collect()
}

#[track_caller]
fn info(client: &mut Client, section: &str) -> Fields {
    let info = text(client.run(&["INFO", section]));
    let pairs = info.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn role(client: &mut Client) -> String {
    text(run(client, "ROLE").array().remove(0))
}

#[track_caller]
fn port(host: &str, port: &str) -> u16 {
    assert_eq!(host, "127.0.0.1");
    port.parse().expect("a port")
}

fn master_address(sentinel: &mut Client) -> u16 {
    let address = run(sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").array();
    port(&text(address[0].clone()), &text(address[1].clone()))
}

/// The instances that `SENTINEL <kind>` lists.
fn instances(sentinel: &mut Client, kind: &str) -> Vec<Fields> {
    sentinel.run(&["SENTINEL", kind, "mymaster"]).array().into_iter().map(fields).collect()
}

/// Those whose flags do not say that they are down.
fn available(sentinel: &mut Client, kind: &str) -> Vec<Fields> {
    let is_up = |it: &Fields| !["_down", "disconnected"].iter().any(|x| it["flags"].contains(x));
    instances(sentinel, kind).into_iter().filter(is_up).collect()
}

fn ports_of(instances: &[Fields]) -> BTreeSet<u16> {
    instances.iter().map(|instance| port(&instance["ip"], &instance["port"])).collect()
}

/// The port in a line of CLUSTER NODES.
fn node_port(line: &[&str]) -> u16 {
    let address = line[1].split('@').next().and_then(|address| address.rsplit_once(':'));
    address.map(|(host, number)| port(host, number)).expect("an address")
}

/// Reads CLUSTER NODES as Redisson, Lettuce and StackExchange.Redis do.
fn shards(seed: u16) -> Vec<Shard> {
    let nodes = Client::connect(seed).text(&["CLUSTER", "NODES"]);
    let lines: Vec<Vec<&str>> = nodes.lines().map(|line| line.split(' ').collect()).collect();
    let shard = |master: &Vec<&str>| {
        let bound = |slot: &str| slot.parse::<u16>().expect("a slot");
        let ranges = master[8..].iter().map(|it| it.split_once('-').unwrap_or((it, it)));
        let ranges: Vec<_> = ranges.map(|(first, last)| bound(first)..=bound(last)).collect();
        let is_own = |key: &String| {
            ranges.iter().any(|range| range.contains(&Slot::of(key.as_bytes()).number()))
        };
        let is_replica = |line: &&Vec<&str>| line[3] == master[0] && line[2].ends_with("slave");
        Shard {
            master: node_port(master),
            replicas: lines.iter().filter(is_replica).map(|line| node_port(line)).collect(),
            key: (0..).map(|number| format!("k{number}")).find(is_own).expect("a key"),
        }
    };
    lines.iter().filter(|line| line.len() > 8).map(shard).collect()
}

/// Writes a new value through `master`, and waits until `replica` returns it. Until then, the
/// replica may return an older value, but no error.
#[track_caller]
fn check_replicates(master: &mut Client, replica: &mut Client, key: &str) {
    let value = Reply::bulk(master.number(&["INCR", key]).to_string());
    eventually("a replicated value", || match replica.run(&["GET", key]) {
        Reply::Error(error) => panic!("{error}"),
        reply => reply == value,
    });
}

fn check_all(ports: &Ports) {
    java::redisson_with_sentinel(ports);
    java::redisson_with_all_addresses(ports);
    java::redisson_as_cluster_client(ports);
    java::lettuce_with_one_address(ports);
    java::lettuce_with_all_addresses(ports);
    java::lettuce_as_cluster_client(ports);
    java::cluster_clients_on_the_forwarding_port(ports);
    dotnet::stackexchange_on_the_forwarding_port(ports);
    dotnet::stackexchange_with_all_addresses(ports);
    dotnet::stackexchange_with_sentinel(ports);
    dotnet::stackexchange_as_cluster_client(ports);
    node::ioredis_with_sentinel(ports);
    node::node_redis_with_sentinel(ports);
    go::rueidis_on_the_forwarding_port(ports);
    go::rueidis_with_sentinel(ports);
    go::rueidis_as_cluster_client(ports);
}

#[test]
fn libraries_find_the_primary_and_its_replicas_before_and_after_it_is_killed() {
    let mut cluster = Replicated::start();
    check_all(&Ports::settled(&cluster, &NUMBERS));

    let killed = cluster.primary(&NUMBERS);
    let survivors: Vec<u16> = NUMBERS.into_iter().filter(|number| *number != killed).collect();
    let mut subscriber = go::subscribe_to_sentinel(cluster.nodes.sentinel_port(survivors[0]));
    cluster.nodes.kill(killed);
    let ports = Ports::settled(&cluster, &survivors);
    go::expect_switch(&mut subscriber, ports.master);
    check_all(&ports);
}
