//! A few real nodes in the process of the test, with a cluster made by hand: what clients see of
//! it, without a control plane. And replies as values.
#![allow(dead_code, unreachable_pub, reason = "each test program uses a part of it")]

use cluster::control::{ControlCommand, ControlState, Settings};
use cluster::features::PROTOCOLS;
use cluster::group_set::GroupSet;
use cluster::node::{Addresses, ClusterId, Incarnation, Node, NodeId, Phase, Registration};
use cluster::published::Published;
use cluster::record::Epoch;
use cluster::slot::{GROUPS, Group};
use cluster::topology::{Holders, Topology};
use crabcache::dispatch::{ClusterView, Lease, ViewParts};
use crabcache::node::{self, Environment};
use crabcache::worker::Shared;
use crabcache_common::config::Config;
use crabcache_wal::wal::files::{Files, SystemFiles};
use std::cell::Cell;
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use testkit::Client;
use testkit::replies::{Reply, read_reply};

/// Settings of every node: small, and on ports that are free.
const SETS: &[&str] = &[
    "server.port=0",
    "server.forward_port=0",
    "server.standalone_port=0",
    "http.port=0",
    "server.workers=1",
    "memory.max_memory=64MiB",
    "memory.shards=4",
    "data.dir=",
];

/// Nodes, and the cluster they believe in.
pub struct World {
    pub nodes: Vec<Local>,
    version: Cell<u64>,
}

/// A node in a thread of its own.
pub struct Local {
    pub id: NodeId,
    pub shared: Arc<Shared>,
    pub addresses: Vec<SocketAddr>,
    pub lease: Lease,
    config: Config,
    thread: Option<JoinHandle<()>>,
}

/// The nodes that hold a slot group, as indexes, with the primary first. The pinned databases are
/// placed like the first group.
pub type Placement = dyn Fn(Group) -> Vec<usize>;

impl World {
    /// So many nodes that share the groups evenly, in runs. `{node}` in a setting stands for the
    /// index of each.
    pub fn start(count: usize, sets: &[&str]) -> World {
        World::start_on(count, sets, &(Arc::new(SystemFiles) as Arc<dyn Files>))
    }

    /// The same, with their logs on these files.
    pub fn start_on(count: usize, sets: &[&str], files: &Arc<dyn Files>) -> World {
        let nodes = (0..count).map(|i| Local::start(i, sets, files.clone())).collect();
        let world = World { nodes, version: Cell::new(0) };
        world
            .publish(&move |group| vec![usize::from(group.number()) * count / usize::from(GROUPS)]);
        world
    }

    /// Makes all nodes believe that the groups are kept so.
    pub fn publish(&self, placement: &Placement) {
        self.publish_with(placement, |_| {});
    }

    /// The same, with a change to what each node knows.
    pub fn publish_with(&self, placement: &Placement, change: impl Fn(&mut ViewParts)) {
        self.version.set(self.version.get() + 1);
        let version = self.version.get();
        let id = |i: usize| self.nodes[i].id;
        let holders = |group| {
            let mut nodes = placement(group).into_iter().map(id);
            let primary = nodes.next();
            Holders { epoch: Epoch(version), primary, replicas: nodes.collect() }
        };
        let first = Group::all().next().expect("a group");
        let placed_like = |group: Group| if group.is_pinned() { first } else { group };
        let holders = Group::with_pinned().map(placed_like).map(holders).collect();
        let mut state = self.blank_state_with_databases();
        state.version = version;
        state.nodes.extend(self.nodes.iter().map(|node| (node.id, node.member())));
        let published = Arc::new(Published {
            topology: Arc::new(Topology::new(version, holders).expect("a topology")),
            ..Published::of(state)
        });
        for node in &self.nodes {
            let mut parts = ViewParts {
                me: node.id,
                published: published.clone(),
                handovers: GroupSet::default(),
                lease: node.lease.clone(),
                entrances: node.shared.entrances.clone(),
            };
            change(&mut parts);
            node.shared.views.publish(Some(Arc::new(ClusterView::new(parts))));
        }
    }

    /// A state at the newest message version, in which the pinned databases exist.
    fn blank_state_with_databases(&self) -> ControlState {
        let first = Registration::current(self.nodes[0].id, 1);
        let (mut formed, mut state) = (ControlState::blank(), ControlState::blank());
        let (cluster, settings) = (ClusterId(1), Settings::default());
        formed.apply(&ControlCommand::Form { cluster, settings, nodes: vec![first] });
        state.restore_pinned(formed.pinned_state().expect("pinned databases"));
        state.protocol = PROTOCOLS.max;
        state
    }

    /// A connection to a node by its first listener.
    pub fn connect(&self, node: usize) -> Client {
        self.nodes[node].connect(0)
    }

    /// The port of a node's first listener.
    pub fn port(&self, node: usize) -> u16 {
        self.nodes[node].addresses[0].port()
    }
}

impl Local {
    fn start(i: usize, sets: &[&str], files: Arc<dyn Files>) -> Local {
        let sets: Vec<String> =
            SETS.iter().chain(sets).map(|set| set.replace("{node}", &i.to_string())).collect();
        let config = Config::load(None, std::iter::empty(), &sets).expect("settings");
        let (prepared, is_prepared) = mpsc::channel();
        let given = config.clone();
        let thread = thread::spawn(move || {
            let tell = |shared: &Arc<Shared>, addresses: &[SocketAddr]| {
                prepared.send((shared.clone(), addresses.to_vec())).expect("somebody waits");
            };
            let environment = Environment { files, clustered: true, ..Environment::new(&given) };
            node::run_with(given, None, environment, tell).expect("a node that ends well");
        });
        let (shared, addresses) = is_prepared.recv().expect("a node");
        let id = NodeId::new(0xC0FFEE + i as u64).expect("not 0");
        let lease = Lease::expired();
        lease.set(0, u64::MAX);
        Local { id, shared, addresses, lease, config, thread: Some(thread) }
    }

    /// A connection by one of its listeners.
    pub fn connect(&self, entrance: usize) -> Client {
        Client::new(TcpStream::connect(self.addresses[entrance]).expect("the node listens"))
    }

    /// Waits until the node has stopped, and returns whether it did so without an error.
    pub fn stops_cleanly(&mut self) -> bool {
        self.thread.take().is_none_or(|thread| thread.join().is_ok())
    }

    /// As the cluster knows it.
    fn member(&self) -> Node {
        let listeners = self.config.listeners(true);
        let address = |(listener, bound): (&crabcache_common::config::Listener, &SocketAddr)| {
            listener.registered(bound.port())
        };
        Node {
            incarnation: Incarnation(1),
            start: 1,
            addresses: Addresses {
                control: "127.0.0.1:7101".into(),
                data: "127.0.0.1:7301".into(),
                clients: listeners.iter().zip(&self.addresses).map(address).collect(),
            },
            zone: String::new(),
            phase: Phase::Active,
            protocol: PROTOCOLS,
            fingerprint: None,
            voter: true,
        }
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        // The port of a node that has stopped may belong to the node of another test.
        if self.thread.is_some()
            && let Ok(stream) = TcpStream::connect(self.addresses[0])
        {
            let mut client = Client::new(stream);
            if let Some(token) = self.config.server.tokens.first() {
                client.send_command(&["AUTH", token.expose()]);
            }
            client.send_command(&["SHUTDOWN", "NOSAVE"]);
            client.rest();
        }
        assert!(self.stops_cleanly() || thread::panicking(), "a node ended otherwise");
    }
}

/// A reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(String),
    Verbatim(String),
    Array(Vec<Value>),
    Map(Vec<(Value, Value)>),
    Set(Vec<Value>),
    Null,
}

impl Value {
    /// The elements of an array.
    pub fn list(&self) -> &[Value] {
        match self {
            Value::Array(list) | Value::Set(list) => list,
            other => panic!("no array: {other:?}"),
        }
    }

    /// The text of a string.
    pub fn text(&self) -> &str {
        match self {
            Value::Simple(text) | Value::Bulk(text) | Value::Verbatim(text) => text,
            other => panic!("no text: {other:?}"),
        }
    }

    /// The value of a field; maps of the older protocol are arrays.
    pub fn field(&self, name: &str) -> &Value {
        let found = match self {
            Value::Map(pairs) => pairs.iter().find(|(k, _)| k.text() == name).map(|(_, v)| v),
            Value::Array(list) => list
                .as_chunks::<2>()
                .0
                .iter()
                .find(|pair| pair[0].text() == name)
                .map(|pair| &pair[1]),
            _ => None,
        };
        found.unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }

    /// What it is, with names and numbers of a run left out: to compare shapes.
    pub fn shape(&self) -> String {
        match self {
            Value::Simple(text) => format!("+{text}"),
            Value::Error(text) => format!("-{text}"),
            Value::Integer(_) => ":".into(),
            Value::Bulk(text) if text.len() == 40 => "$(id)".into(),
            Value::Bulk(text) => format!("${text}"),
            Value::Verbatim(text) => format!("={text}"),
            Value::Null => "_".into(),
            Value::Array(list) => shapes("*", list),
            Value::Set(list) => shapes("~", list),
            Value::Map(pairs) => {
                let show = |(k, v): &(Value, Value)| format!("{} {}", k.shape(), v.shape());
                format!("%[{}]", pairs.iter().map(show).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

fn shapes(kind: &str, list: &[Value]) -> String {
    format!("{kind}[{}]", list.iter().map(Value::shape).collect::<Vec<_>>().join(", "))
}

/// Sends a command and reads its reply.
pub fn ask(client: &mut Client, words: &[&str]) -> Value {
    client.send_command(words);
    reply(client)
}

/// Some time, in which nothing is to happen.
pub fn a_while(ms: u64) {
    let (_keep, never) = mpsc::channel::<()>();
    assert!(never.recv_timeout(Duration::from_millis(ms)).is_err());
}

/// Replaces `FORWARD_WAIT_MS_MAX` in [`with_short_wait`].
pub const SHORT_WAIT_MS: u64 = 800;

/// Runs a test whose commands wait for a primary in vain.
pub fn with_short_wait(test: impl FnOnce()) {
    testkit::with_timeout("FORWARD_WAIT_MS_MAX", SHORT_WAIT_MS, test);
}

/// Reads a reply.
pub fn reply(client: &mut Client) -> Value {
    read_reply(client.stream()).into()
}

impl From<Reply> for Value {
    fn from(reply: Reply) -> Value {
        let all = |list: Vec<Reply>| list.into_iter().map(Value::from).collect();
        match reply {
            Reply::Simple(text) => Value::Simple(text),
            Reply::Error(text) => Value::Error(text),
            Reply::Integer(number) => Value::Integer(number),
            Reply::Bulk(bytes) => Value::Bulk(String::from_utf8_lossy(&bytes).into_owned()),
            Reply::Verbatim(text) => Value::Verbatim(text),
            Reply::Null => Value::Null,
            Reply::Array(list) => Value::Array(all(list)),
            Reply::Set(list) => Value::Set(all(list)),
            Reply::Map(pairs) => {
                Value::Map(pairs.into_iter().map(|(k, v)| (k.into(), v.into())).collect())
            }
            Reply::Double(_) | Reply::Boolean(_) => panic!("unexpected reply: {reply:?}"),
        }
    }
}
