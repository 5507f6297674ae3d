//! Asks every kind of listener for all addresses that it announces, connects to them, and checks
//! their role, their data and WAIT.

use cluster::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::RangeInclusive;
use testkit::certificates::Pki;
use testkit::nodes::{Nodes, check_answered};
use testkit::ports::free_port;
use testkit::replies::{Reply, read_reply};
use testkit::{Client, eventually, within_patience};

/// A kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Main,
    Tls,
    Forward,
    Standalone,
    Sentinel,
    /// `database 4`.
    Database,
    /// `database 16 replicated`.
    Replicated,
    /// `database 3 replicated`, which is synchronous.
    Synchronous,
    /// A `local` cluster listener.
    Local,
    /// A `replicated` cluster listener.
    ClusterReplica,
    /// `database 4 memcached`, which nothing may announce.
    Memcached,
}

/// The kinds in `server.listeners`, with their options.
const LISTENERS: [(Kind, &str); 6] = [
    (Kind::Database, "database 4"),
    (Kind::Replicated, "database 16 replicated"),
    (Kind::Synchronous, "database 3 replicated"),
    (Kind::Local, "local"),
    (Kind::ClusterReplica, "replicated"),
    (Kind::Memcached, "database 4 memcached"),
];
/// The masters of the Sentinel port, and the listeners that they stand for.
const MASTERS: [(&str, Kind); 3] =
    [("mymaster", Kind::Replicated), ("safe", Kind::Synchronous), ("plain", Kind::Database)];
/// Enough keys for every node to have some.
const KEYS: u32 = 24;
/// Long enough for an overloaded machine. Only a wait for too many replicas lasts that long.
pub(crate) const WAIT_MS: u32 = 30_000;

type Outcome<T = ()> = Result<T, String>;

macro_rules! ensure {
    ($holds:expr, $($text:tt)+) => {
        if !$holds {
            return Err(format!($($text)+));
        }
    };
}

impl Kind {
    /// The database that it shows as 0.
    fn database(self) -> u8 {
        match self {
            Kind::Standalone | Kind::Replicated => 16,
            Kind::Database | Kind::Memcached => 4,
            Kind::Synchronous => 3,
            _ => 0,
        }
    }

    fn has_slots(self) -> bool {
        matches!(self, Kind::Main | Kind::Tls | Kind::Local | Kind::ClusterReplica)
    }

    fn is_replicated(self) -> bool {
        matches!(self, Kind::Replicated | Kind::Synchronous | Kind::ClusterReplica)
    }

    /// Whether its replies may name a listener of another kind.
    fn may_announce(self, other: Kind) -> bool {
        let is_pair = |kind| matches!(kind, Kind::Main | Kind::ClusterReplica);
        self == other || is_pair(self) && is_pair(other)
    }
}

/// An address in a reply.
#[derive(Clone, Debug)]
struct Claim {
    source: &'static str,
    port: u16,
    is_master: bool,
    /// The slots that it is said to serve.
    slots: Option<RangeInclusive<u16>>,
}

struct Deployment {
    nodes: Nodes,
    pki: Pki,
    /// The node and kind of each port.
    ports: BTreeMap<u16, (u16, Kind)>,
    down: Option<u16>,
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Simple(text) | Reply::Error(text) | Reply::Verbatim(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

/// A field of a map in RESP2.
fn entry<'r>(map: &'r Reply, name: &str) -> &'r Reply {
    let found = items(map).as_chunks::<2>().0.iter().find(|pair| text(&pair[0]) == name);
    found.map_or(&Reply::Null, |pair| &pair[1])
}

fn field<'t>(info: &'t str, name: &str) -> &'t str {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default()
}

fn number(text: &str) -> Outcome<u16> {
    text.parse().map_err(|_| format!("not a number: {text:?}"))
}

fn claim(source: &'static str, port: &str, is_master: bool) -> Outcome<Claim> {
    Ok(Claim { source, port: number(port)?, is_master, slots: None })
}

/// The ports of the replicas in INFO, which must list as many as it counts.
#[track_caller]
pub(crate) fn replicas_in_info(info: &str) -> Vec<u16> {
    let port = |line: &str| line.split_once(",port=")?.1.split(',').next()?.parse().ok();
    let lines = (0..).map_while(|index| port(field(info, &format!("slave{index}"))));
    let ports: Vec<u16> = lines.collect();
    assert_eq!(field(info, "connected_slaves"), ports.len().to_string(), "{info}");
    ports
}

/// The ports of the replicas in a reply to ROLE.
pub(crate) fn replicas_in_role(role: &Reply) -> Vec<u16> {
    let listed = items(role).get(2).map_or(&[][..], items).iter();
    listed.map(|replica| text(&items(replica)[1]).parse().expect("a port")).collect()
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|key| format!("key{key}"))
}

impl Deployment {
    fn start(count: u16, sets: &[&str]) -> Deployment {
        let sets = [sets, &["sentinel.masters=mymaster,safe=3,plain=4"]].concat();
        let (mut nodes, pki) = (Nodes::prepare(count, &sets, (0, "")), Pki::new());
        let mut ports = BTreeMap::new();
        for node in 1..=count {
            let mut open = |kind, port| {
                ports.insert(port, (node, kind));
                port
            };
            open(Kind::Main, nodes.port(node));
            open(Kind::Forward, nodes.forward_port(node));
            open(Kind::Standalone, nodes.standalone_port(node));
            open(Kind::Sentinel, nodes.sentinel_port(node));
            let listeners = LISTENERS.map(|(kind, options)| {
                format!("{kind:?} 127.0.0.1:{} {options}", open(kind, free_port()))
            });
            let mut more = pki.settings();
            more.push(format!("tls.port={}", open(Kind::Tls, free_port())));
            more.push(format!("server.listeners={}", listeners.join(",")));
            more.push(format!("cluster.zone=zone{}", node % 3));
            nodes.start_with_more(node, &more);
        }
        nodes.until_well();
        nodes.hurry();
        Deployment { nodes, pki, ports, down: None }
    }

    fn port(&self, node: u16, kind: Kind) -> u16 {
        *self.ports.iter().find(|(_, it)| **it == (node, kind)).expect("a listener").0
    }

    /// The listeners of the nodes that run.
    fn live(&self) -> impl Iterator<Item = (u16, Kind)> {
        let live = self.ports.iter().filter(|(_, (node, _))| self.down != Some(*node));
        live.map(|(port, (_, kind))| (*port, *kind))
    }

    /// Sends inline commands over a new connection.
    fn ask_all(&self, port: u16, commands: &[impl AsRef<str>]) -> Outcome<Vec<Reply>> {
        let request: String = commands.iter().flat_map(|it| [it.as_ref(), "\r\n"]).collect();
        let request = request + "QUIT\r\n";
        let plain = || {
            let (mut stream, mut text) = (TcpStream::connect(("127.0.0.1", port))?, String::new());
            stream.write_all(request.as_bytes())?;
            stream.read_to_string(&mut text).map(|_| text)
        };
        let replies = match self.ports[&port].1 {
            Kind::Tls => self.pki.connect(port, None).exchange(&request),
            _ => plain(),
        };
        let replies = replies.map_err(|error| error.to_string())?;
        let (mut rest, mut all) = (replies.as_bytes(), Vec::new());
        while !rest.is_empty() {
            all.push(read_reply(&mut rest));
        }
        ensure!(all.len() == commands.len() + 1, "closed after {all:?}");
        all.pop();
        Ok(all)
    }

    fn ask(&self, port: u16, command: &str) -> Outcome<Reply> {
        Ok(self.ask_all(port, &[command])?.remove(0))
    }

    /// Gives the same keys a different value in each database.
    fn fill(&self) {
        let client = &mut self.nodes.plain(1);
        for database in ["0", "3", "4", "16"] {
            client.check(&["SELECT", database], "+OK\r\n");
            keys().for_each(|key| check_answered(client, &["SET", &key, database], "+OK\r\n"));
        }
    }

    /// The node of a database's primary, once a `replicated` listener says so.
    fn primary(&self, kind: Kind) -> u16 {
        let mut found = None;
        eventually("a primary", || {
            let mut ports = self.live().filter(|it| it.1 == kind);
            found = ports.find(|(port, _)| self.is_master(*port) == Ok(true));
            found.is_some()
        });
        self.ports[&found.expect("a primary").0].0
    }

    /// The role of a listener, on which all commands must agree.
    fn is_master(&self, port: u16) -> Outcome<bool> {
        let replies = self.ask_all(port, &["HELLO", "ROLE", "INFO", "CONFIG GET port"])?;
        let [hello, role, info, config] = &replies[..] else { unreachable!() };
        let info = text(info);
        let role = items(role).first().map(text).unwrap_or_default();
        let said = [text(entry(hello, "role")), role, field(&info, "role").to_owned()];
        let own = [field(&info, "tcp_port").to_owned(), text(entry(config, "port"))];
        ensure!(own.iter().all(|it| *it == port.to_string()), "calls its port {own:?}");
        ensure!(said == ["master"; 3] || said == ["replica", "slave", "slave"], "roles {said:?}");
        Ok(said[0] == "master")
    }

    /// The addresses in INFO and ROLE, which must be the same.
    fn replication_claims(&self, port: u16) -> Outcome<Vec<Claim>> {
        let replies = self.ask_all(port, &["INFO replication", "ROLE", "CONFIG GET slaveof"])?;
        let (info, role) = (text(&replies[0]), items(&replies[1]));
        if field(&info, "role") == "slave" {
            let master = field(&info, "master_port");
            ensure!(field(&info, "master_link_status") == "up", "{info}");
            ensure!(role.get(2).is_some_and(|it| text(it) == master), "{role:?} and {info}");
            ensure!(text(entry(&replies[2], "slaveof")).ends_with(master), "{:?}", replies[2]);
            return Ok(vec![claim("master_port", master, true)?]);
        }
        let listed = replicas_in_info(&info);
        ensure!(listed == replicas_in_role(&replies[1]), "{role:?} and {info}");
        let (own_node, own_kind) = self.ports[&port];
        let claim = |port: u16| {
            let (node, kind) = *self.ports.get(&port).ok_or_else(|| info.clone())?;
            match own_kind {
                Kind::Local => ensure!(node % 3 == own_node % 3, "another zone: {info}"),
                _ => ensure!(node != own_node, "its own node: {info}"),
            }
            // An ordinary listener calls itself a master on every node.
            Ok(Claim { source: "INFO", port, is_master: !kind.is_replicated(), slots: None })
        };
        listed.into_iter().map(claim).collect()
    }

    /// The addresses in the replies of CLUSTER, and in redirections.
    fn cluster_claims(&self, port: u16) -> Outcome<Vec<Claim>> {
        let mut commands = ["SLOTS", "SHARDS", "NODES"].map(|it| format!("CLUSTER {it}")).to_vec();
        commands.extend(keys().map(|key| format!("GET {key}")));
        let (replies, mut claims) = (self.ask_all(port, &commands)?, Vec::new());
        let mut covered = 0;
        for range in items(&replies[0]).iter().map(items) {
            let slots = number(&text(&range[0]))?..=number(&text(&range[1]))?;
            covered += slots.len();
            for (i, node) in range[2..].iter().enumerate() {
                let found = claim("CLUSTER SLOTS", &text(&items(node)[1]), i == 0)?;
                claims.push(Claim { slots: Some(slots.clone()), ..found });
            }
        }
        ensure!(covered == 16384, "CLUSTER SLOTS covers {covered} slots");
        let nodes = items(&replies[1]).iter().flat_map(|shard| items(entry(shard, "nodes")));
        for node in nodes.filter(|node| text(entry(node, "health")) == "online") {
            let name = if self.ports[&port].1 == Kind::Tls { "tls-port" } else { "port" };
            let is_master = text(entry(node, "role")) == "master";
            claims.push(claim("CLUSTER SHARDS", &text(entry(node, name)), is_master)?);
        }
        for line in text(&replies[2]).lines().filter(|line| !line.contains("fail")) {
            let port = line.split([':', '@']).nth(1).unwrap_or_default();
            claims.push(claim("CLUSTER NODES", port, line.contains("master"))?);
        }
        for moved in replies[3..].iter().map(text).filter(|it| it.starts_with("MOVED ")) {
            let slot = number(moved.split(' ').nth(1).unwrap_or_default())?;
            let found = claim("MOVED", moved.rsplit(':').next().unwrap_or_default(), true)?;
            claims.push(Claim { slots: Some(slot..=slot), ..found });
        }
        Ok(claims)
    }

    /// The addresses that a Sentinel port reports for a master, apart from those that are down.
    fn sentinel_claims(&self, port: u16, name: &str, kind: Kind) -> Outcome<Vec<Claim>> {
        let commands = ["GET-MASTER-ADDR-BY-NAME", "MASTER", "REPLICAS", "SENTINELS"];
        let replies = self.ask_all(port, &commands.map(|it| format!("SENTINEL {it} {name}")))?;
        let [address, master, replicas, sentinels] = &replies[..] else { unreachable!() };
        let master_port = text(entry(master, "port"));
        ensure!(items(address).get(1).is_some_and(|it| text(it) == master_port), "{replies:?}");
        ensure!(text(entry(master, "num-slaves")) == items(replicas).len().to_string(), "count");
        let is_up = |it: &&Reply| !text(entry(it, "flags")).contains("s_down");
        let mut claims = vec![claim("SENTINEL MASTER", &master_port, true)?];
        for replica in items(replicas).iter().filter(is_up) {
            ensure!(text(entry(replica, "master-port")) == master_port, "{replica:?}");
            claims.push(claim("SENTINEL REPLICAS", &text(entry(replica, "port")), false)?);
        }
        let others = self.live().filter(|it| it.1 == Kind::Sentinel && it.0 != port);
        let others: BTreeSet<_> = others.map(|(port, _)| port.to_string()).collect();
        let listed = items(sentinels).iter().filter(is_up).map(|it| text(entry(it, "port")));
        ensure!(listed.collect::<BTreeSet<_>>() == others, "{sentinels:?}");
        let expected = if kind == Kind::Database { 1 } else { 1 + others.len() };
        ensure!(claims.len() == expected, "{name} has {claims:?}");
        Ok(claims)
    }

    /// Checks that announced addresses are of the right kind, have their role and serve the data.
    fn check_claims(&self, from: Kind, claims: &[Claim], roles: &BTreeMap<u16, bool>) -> Outcome {
        let mut reads: BTreeMap<u16, BTreeSet<String>> = BTreeMap::new();
        let slots: BTreeMap<u16, String> =
            keys().map(|key| (Slot::of(key.as_bytes()).number(), key)).collect();
        for claim in claims {
            let (kind, source) = (self.ports.get(&claim.port).map(|it| it.1), claim.source);
            ensure!(kind.is_some_and(|kind| from.may_announce(kind)), "{source} names {kind:?}");
            let role = roles.get(&claim.port);
            ensure!(role == Some(&claim.is_master), "{claim:?} has the role {role:?}");
            // The address of a database serves all keys.
            let served = claim.slots.clone().or((!from.has_slots()).then_some(0..=u16::MAX));
            let served = served.into_iter().flat_map(|served| slots.range(served));
            reads.entry(claim.port).or_default().extend(served.map(|(_, key)| key.clone()));
        }
        reads.into_iter().try_for_each(|(port, keys)| self.check_data(port, keys.into_iter()))
    }

    fn check_data(&self, port: u16, keys: impl Iterator<Item = String>) -> Outcome {
        let reads: Vec<_> = keys.map(|key| format!("GET {key}")).collect();
        let expected = Reply::bulk(self.ports[&port].1.database().to_string());
        let wrong = self.ask_all(port, &reads)?.into_iter().find(|reply| *reply != expected);
        ensure!(wrong.is_none(), "port {port} replies {wrong:?} instead of {expected:?}");
        Ok(())
    }

    /// Checks that a replica refuses writes, and that WAIT reaches the number of replicas in INFO
    /// with and without writes. Returns that number.
    fn check_writes(&self, port: u16, kind: Kind, is_master: bool) -> Outcome<u16> {
        let info = text(&self.ask(port, "INFO")?);
        let count = number(field(&info, "connected_slaves"))?;
        let wait = format!("WAIT {count} {WAIT_MS}");
        let mut commands = vec![wait.clone()];
        commands.extend(keys().map(|key| format!("SET {key} {}", kind.database())));
        commands.push(wait);
        // WAITAOF is the same on all listeners of a database, and syncs the log of every node.
        if field(&info, "aof_enabled") == "1" && matches!(kind, Kind::Main | Kind::Standalone) {
            commands.push(format!("WAITAOF 1 {count} {WAIT_MS}"));
        }
        let replies = self.ask_all(port, &commands)?;
        let (writes, waits) = replies[1..].split_at(KEYS as usize);
        for reply in writes.iter().map(text) {
            let is_right = match is_master {
                true => reply == "OK",
                false => reply.starts_with("READONLY "),
            };
            ensure!(is_right || kind.has_slots() && reply.starts_with("MOVED "), "SET: {reply}");
        }
        for reply in waits.iter().chain(&replies[..1]) {
            let reached = number(&text(items(reply).last().unwrap_or(reply)))?;
            ensure!(reached >= count, "INFO counts {count} replicas, but a wait gets {reply:?}");
        }
        Ok(count)
    }

    fn check_listener(&self, port: u16, kind: Kind, roles: &BTreeMap<u16, bool>) -> Outcome {
        if kind == Kind::Sentinel {
            return MASTERS.into_iter().try_for_each(|(name, kind)| {
                self.check_claims(kind, &self.sentinel_claims(port, name, kind)?, roles)
            });
        }
        let mut claims = self.replication_claims(port)?;
        match kind.has_slots() {
            true => claims.extend(self.cluster_claims(port)?),
            false => self.check_data(port, keys())?,
        }
        self.check_claims(kind, &claims, roles)?;
        let count = self.check_writes(port, kind, roles[&port])?;
        ensure!(self.down.is_some() || (count > 0) == roles[&port], "it counts {count} replicas");
        Ok(())
    }

    fn check_once(&self) -> Outcome {
        let at =
            |port: u16| move |error| format!("{:?} on port {port}: {error}", self.ports[&port]);
        let listeners = || self.live().filter(|it| it.1 != Kind::Memcached);
        let mut roles = BTreeMap::new();
        for (port, _) in listeners().filter(|it| it.1 != Kind::Sentinel) {
            roles.insert(port, self.is_master(port).map_err(at(port))?);
        }
        for kind in [Kind::Replicated, Kind::Synchronous] {
            let masters = self.live().filter(|it| it.1 == kind && roles[&it.0]).count();
            ensure!(masters == 1, "{masters} listeners of kind {kind:?} are masters");
        }
        listeners()
            .try_for_each(|(port, kind)| self.check_listener(port, kind, &roles).map_err(at(port)))
    }

    /// Waits until all listeners pass in one round, since nodes learn of a change one by one.
    #[track_caller]
    fn check(&self, situation: &str) {
        let mut last = Ok(());
        let has_passed = within_patience(|| {
            last = self.check_once();
            println!("{situation}: {last:?}");
            last.is_ok()
        });
        assert!(has_passed, "{situation}: {last:?}");
    }

    /// Checks what must hold in every reply to INFO and ROLE, also while nodes disagree. Returns
    /// whether a listener still names the node that is down.
    fn check_listed_replicas(&self) -> bool {
        let mut names_lost_node = false;
        for (port, kind) in
            self.live().filter(|it| ![Kind::Sentinel, Kind::Memcached].contains(&it.1))
        {
            // A change of role or an outage closes the connections of some listeners.
            let Ok(replies) = self.ask_all(port, &["INFO replication", "ROLE"]) else { continue };
            if matches!(replies[0], Reply::Error(_)) {
                continue;
            }
            for listed in
                [replicas_in_info(&text(&replies[0])), replicas_in_role(&replies[1])].concat()
            {
                let (node, other) = self.ports[&listed];
                assert!(kind.may_announce(other), "{kind:?} names {other:?}");
                names_lost_node |= self.down == Some(node);
            }
        }
        names_lost_node
    }

    fn connect(&self, node: u16, kind: Kind) -> Client {
        Client::connect(self.port(node, kind))
    }

    fn move_database(&self, database: &str, to: u16) {
        self.nodes.operate(1, &["move", "--db", database, "--to", &to.to_string()]);
        self.nodes.until_well();
    }
}

fn start(count: u16, sets: &[&str]) -> Deployment {
    let deployment = Deployment::start(count, sets);
    deployment.nodes.operate(1, &["config", "set", "sync_databases=3"]);
    deployment.nodes.until_well();
    deployment.fill();
    deployment
}

#[test]
fn announced_addresses_hold_on_five_nodes_and_after_moves() {
    let deployment = start(5, &[]);
    deployment.check("a healthy cluster");
    let primary = deployment.primary(Kind::Replicated);
    deployment.move_database("16", primary % 5 + 1);
    deployment.move_database("4", (primary + 1) % 5 + 1);
    deployment.check("after moves");
}

#[test]
fn announced_addresses_hold_with_a_node_down() {
    let mut deployment = start(3, &["wal.policy=async"]);
    deployment.check("a healthy cluster");
    let primary = deployment.primary(Kind::Replicated);
    let [one, other] = [primary % 3 + 1, (primary + 1) % 3 + 1];
    let mut events = deployment.connect(one, Kind::Sentinel);
    events.check(&["SUBSCRIBE", "+sdown"], "*3\r\n$9\r\nsubscribe\r\n$6\r\n+sdown\r\n:1\r\n");
    // These connections have unconfirmed writes, but none to a group of the lost node.
    let write_own_keys = |client: &mut Client| {
        client.run_all(&keys().map(|key| ["SET".into(), key, "0".into()]).collect::<Vec<_>>());
    };
    let mut survivors = [one, other].map(|node| deployment.connect(node, Kind::Main));
    survivors.iter_mut().for_each(write_own_keys);

    deployment.nodes.kill(primary);
    deployment.down = Some(primary);
    eventually("a failover", || {
        let has_primaries = |node| {
            let status = deployment.nodes.status(node);
            status.is_some_and(|status| status["groups"]["without_primary"] == 0)
        };
        !deployment.check_listed_replicas() && has_primaries(one) && has_primaries(other)
    });
    deployment.check("with a node down");
    let address = format!("slave 127.0.0.1:{} ", deployment.port(primary, Kind::Replicated));
    while !text(&read_reply(events.stream()).array()[2]).starts_with(&address) {}
    for client in &mut survivors {
        write_own_keys(client);
        assert!(matches!(client.run(&["WAIT", "0", "0"]), Reply::Integer(_)));
    }
}

#[test]
fn replicated_listeners_behave_like_redis_replicas_and_follow_a_move() {
    let deployment = Deployment::start(3, &[]);
    deployment.fill();
    let primary = deployment.primary(Kind::Replicated);
    let others = [primary % 3 + 1, (primary + 1) % 3 + 1];
    // One of them has a copy, and the other forwards.
    for node in others {
        let client = &mut deployment.connect(node, Kind::Replicated);
        let mut expect = |command: &[&str], reply: &str| {
            let said = text(&client.run(command));
            assert!(said.contains(reply), "{command:?} on node {node}: {said}");
        };
        for write in [&["DEL", "key1"][..], &["BLPOP", "list", "0"], &["FLUSHALL"]] {
            expect(write, "READONLY You can't write against a read only replica.");
        }
        #[cfg(feature = "scripts")]
        {
            let script = "return redis.call(ARGV[1], 'key1')";
            expect(&["EVAL", script, "0", "GET"], "16");
            expect(&["EVAL", script, "0", "DEL"], "READONLY ");
            expect(&["EVAL", "return redis.call('PUBLISH', 'news', 'text')", "0"], "0");
            expect(&["MULTI"], "OK");
            expect(&["EVAL", script, "0", "DEL"], "QUEUED");
            expect(&["EXEC"], "READONLY ");
        }
        expect(&["MULTI"], "OK");
        expect(&["DEL", "key1"], "READONLY ");
        expect(&["EXEC"], "EXECABORT");
        expect(&["MULTI"], "OK");
        expect(&["EXISTS", "key1"], "QUEUED");
        expect(&["EXEC"], "Array([Integer(1)])");
        expect(&["DBSIZE"], &KEYS.to_string());
        expect(&["PUBLISH", "news", "text"], "0");
        expect(&["SELECT", "4"], "OK");
        expect(&["DEL", "key1"], "READONLY ");
        expect(&["SUBSCRIBE", "other"], "Integer(1)");
    }

    let [mut idle, mut blocked] = [primary; 2].map(|it| deployment.connect(it, Kind::Replicated));
    let [mut promoted, mut unchanged] = others.map(|it| deployment.connect(it, Kind::Replicated));
    for client in [&mut idle, &mut promoted, &mut unchanged] {
        client.check(&["PING"], "+PONG\r\n");
    }
    blocked.send_command(&["BLPOP", "list", "0"]);
    eventually("a blocked client", || {
        field(&idle.text(&["INFO", "clients"]), "blocked_clients") == "1"
    });
    deployment.move_database("16", others[0]);
    assert!(blocked.line().starts_with("-UNBLOCKED "));
    [idle, blocked, promoted].iter_mut().for_each(Client::expect_end);
    unchanged.check(&["PING"], "+PONG\r\n");
    assert_eq!(deployment.primary(Kind::Replicated), others[0]);
    let client = &mut deployment.connect(others[0], Kind::Replicated);
    check_answered(client, &["SET", "key1", "new"], "+OK\r\n");
}
