//! The nodes under test, with connections to them and their current slot assignment.

use super::LIMIT;
use super::data::{Depth, Key, Observed};
use super::report::Report;
use crate::connection::{USAGE_REQUEST, Words, is_retryable};
use cluster::slot::{SLOTS_PER_GROUP, Slot};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;
use testkit::nodes::Nodes;
use testkit::replies::Reply;
use testkit::{Client, eventually};

/// Keys that are read in one pipeline.
const READ_BATCH: usize = 200;

/// A command for each group, in their order, that reads a key which does not exist.
static PROBES: LazyLock<Vec<Words>> = LazyLock::new(|| {
    let names = (0..100_000).map(|number| format!("probe:{number}"));
    let by_group: BTreeMap<_, _> =
        names.map(|name| (Slot::of(name.as_bytes()).group().number(), name)).collect();
    assert_eq!(by_group.len(), 1024);
    by_group.into_values().map(|name| vec!["EXISTS".to_owned(), name]).collect()
});

/// Where a client connects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Port {
    /// The regular port of a node. The connection may read from replicas.
    Direct(u16),
    Forwarding(u16),
}

impl Port {
    pub(super) fn node(self) -> u16 {
        let (Port::Direct(node) | Port::Forwarding(node)) = self;
        node
    }
}

pub(super) struct Servers {
    pub(super) nodes: Nodes,
    /// Number of nodes that store each key.
    pub(super) factor: usize,
    /// The direct and the forwarding connection to each node that is up.
    connections: BTreeMap<u16, [Client; 2]>,
    /// The nodes of each slot, beginning with its primary. Replicas are known only from
    /// [`Servers::refresh_holders`] until the next refresh.
    holders: Vec<Vec<u16>>,
}

impl Servers {
    pub(super) fn start(count: u16) -> Servers {
        let factor = usize::from(count.min(2));
        let limit = format!("memory.max_memory={LIMIT}");
        let copies = format!("cluster.replication_factor={factor}");
        // The model counts on the sizes of its values.
        let policy = ["memory.policy=allkeys-tinylfu", "memory.compression=false"];
        let settings = [&limit, &copies, "wal.policy=async", policy[0], policy[1]];
        let nodes = Nodes::start(count, &settings);
        nodes.hurry();
        nodes.operate(1, &["config", "set", "linger=0s"]);
        let holders = vec![Vec::new(); 16384];
        let mut servers = Servers { nodes, factor, connections: BTreeMap::new(), holders };
        (1..=count).for_each(|node| servers.connect(node));
        eventually("a replica of every slot", || {
            servers.refresh_holders();
            servers.holders.iter().all(|holders| holders.len() == factor)
        });
        servers
    }

    pub(super) fn connect(&mut self, node: u16) {
        let mut direct = self.nodes.client(node);
        assert_eq!(direct.run(&["READONLY"]), Reply::Simple("OK".into()));
        self.connections.insert(node, [direct, self.nodes.plain(node)]);
    }

    pub(super) fn disconnect(&mut self, node: u16) {
        self.connections.remove(&node);
    }

    /// The nodes that are up.
    pub(super) fn connected(&self) -> Vec<u16> {
        self.connections.keys().copied().collect()
    }

    pub(super) fn at(&mut self, port: Port) -> &mut Client {
        let pair = self.connections.get_mut(&port.node()).expect("a node that is up");
        &mut pair[usize::from(matches!(port, Port::Forwarding(_)))]
    }

    pub(super) fn any_port(&self) -> Port {
        Port::Forwarding(self.connected()[0])
    }

    /// The report of a node that is up.
    pub(super) fn report(&mut self, node: u16) -> Report {
        Report::parse(&self.at(Port::Direct(node)).text(&USAGE_REQUEST))
    }

    /// The report of a node that is starting or stopping, if it replies.
    pub(super) fn try_report(&self, node: u16) -> Option<Report> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.nodes.port(node))).ok()?;
        stream.set_read_timeout(Some(testkit::PATIENCE)).ok()?;
        stream.write_all(format!("{}\r\nQUIT\r\n", USAGE_REQUEST.join(" ")).as_bytes()).ok()?;
        let mut replies = String::new();
        stream.read_to_string(&mut replies).ok()?;
        (replies.starts_with('$') && replies.ends_with("+OK\r\n")).then(|| Report::parse(&replies))
    }

    pub(super) fn holders(&self, key: Key) -> &[u16] {
        &self.holders[key.slot()]
    }

    /// The primary of each slot.
    pub(super) fn primaries(&self) -> impl Iterator<Item = u16> {
        self.holders.iter().map(|holders| holders[0])
    }

    /// The number of slots that a node stores, as their primary or as a replica.
    pub(super) fn stored_slots(&self, node: u16) -> usize {
        self.holders.iter().filter(|holders| holders.contains(&node)).count()
    }

    /// Reads the primary of each slot.
    pub(super) fn refresh_slots(&mut self) {
        let port = Port::Direct(self.connected()[0]);
        let base = usize::from(self.nodes.port(0));
        for range in items(&self.at(port).run(&["CLUSTER", "SLOTS"])) {
            let range = items(range);
            let primary = (number(&items(&range[2])[1]) - base) as u16;
            self.holders[number(&range[0])..=number(&range[1])].fill(vec![primary]);
        }
    }

    /// Also finds the replicas, which no slot map lists in full: after READONLY, a node redirects
    /// a read unless it stores the key. A replica that stays far behind is not found.
    pub(super) fn refresh_holders(&mut self) {
        self.refresh_slots();
        for node in self.connected() {
            let replies = self.at(Port::Direct(node)).run_all(PROBES.as_slice());
            for (group, reply) in self.holders.chunks_mut(SLOTS_PER_GROUP.into()).zip(replies) {
                // A group without a primary has no holders yet.
                let is_new = !group[0].is_empty() && !group[0].contains(&node);
                if is_new && reply == Reply::Integer(0) {
                    group.iter_mut().for_each(|holders| holders.push(node));
                }
            }
        }
    }

    /// Waits until other nodes lead all slots of a node that is down.
    pub(super) fn await_failover(&mut self, node: u16) {
        eventually("a failover", || {
            self.refresh_slots();
            self.holders.iter().all(|holders| holders[0] != node)
        });
    }

    /// Runs commands that may be repeated, until their slots are served.
    pub(super) fn run_reads(&mut self, port: Port, commands: &[Words]) -> Vec<Reply> {
        let mut replies = Vec::new();
        eventually("slots that are served", || {
            replies = self.at(port).run_all(commands);
            !replies.iter().any(is_retryable)
        });
        replies
    }

    pub(super) fn read(&mut self, port: Port, keys: &[Key], depth: Depth) -> Vec<Option<Observed>> {
        let mut observed = Vec::new();
        for batch in keys.chunks(READ_BATCH) {
            let commands: Vec<Words> = batch.iter().flat_map(|key| key.reads(depth)).collect();
            let replies = self.run_reads(port, &commands);
            observed.extend(batch.iter().zip(replies.chunks(2)).map(|(key, r)| key.observe(r)));
        }
        observed
    }
}

fn items(reply: &Reply) -> &[Reply] {
    let Reply::Array(items) = reply else { panic!("not an array: {reply:?}") };
    items
}

fn number(reply: &Reply) -> usize {
    let Reply::Integer(number) = reply else { panic!("not a number: {reply:?}") };
    *number as usize
}
