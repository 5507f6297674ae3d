//! A node's end of all connections of one plane, through which it sends to other nodes. Knows no
//! message.

use super::dial::{LastSeen, Lookups, dial};
use super::incoming::{Outsiders, Refusals};
use super::link::{Link, State, say};
use super::probe::probe;
use super::receiver::Receiver;
use super::sender::Sender;
use super::transport::{self, Address, Farewell, Plane};
use super::{Handler, Lanes, PeerError, incoming, recheck};
use crate::limits;
use bytes::Bytes;
use cluster::topology::NodeId;
use crabcache_common::security::{Identity, NodeName, any_node};
use crabcache_engine::engine::Charges;
use parking_lot::Mutex;
use quinn::{Connection, Runtime, SendDatagramError, TokioRuntime};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

/// Settings of an endpoint.
#[derive(Debug)]
pub struct EndpointOptions {
    /// Address to listen on and to dial from; port 0: any free one.
    pub address: SocketAddr,
    /// The purpose of its connections.
    pub plane: Plane,
    /// Whether to use UDP segmentation offload where the system supports it.
    pub gso: bool,
    /// Longest message in either direction.
    pub message_bytes_max: usize,
    /// The number of [`Lanes`] on the same port, for the data plane.
    pub lanes: usize,
    /// Whether to let the system deliver packets to their lanes, where it supports that.
    pub steering: bool,
    /// Most unread data of a channel. A stream may have [`limits::PEER_STREAM_WINDOWS`] times that.
    pub window_bytes: u32,
    /// Where long messages count that arrive on channels, as calls, or as their replies.
    pub charges: Arc<Charges>,
}

impl EndpointOptions {
    /// The usual settings of a plane on this address.
    pub fn new(address: SocketAddr, plane: Plane) -> EndpointOptions {
        EndpointOptions {
            address,
            plane,
            gso: true,
            message_bytes_max: plane.message_bytes_max(),
            lanes: 0,
            steering: true,
            window_bytes: limits::lanes::CHANNEL_WINDOW_BYTES,
            charges: Arc::default(),
        }
    }
}

/// A node's end of all connections of one plane. The runtime in which it was created drives it, on
/// a single thread; any thread may use it. Clones share the same endpoint.
#[derive(Clone)]
pub struct Endpoint {
    core: Arc<Core>,
}

/// State shared by the tasks of an endpoint.
pub(super) struct Core {
    pub(super) plane: Plane,
    pub(super) name: NodeName,
    pub(super) local: SocketAddr,
    pub(super) message_bytes_max: usize,
    pub(super) charges: Arc<Charges>,
    pub(super) quic: quinn::Endpoint,
    pub(super) client: quinn::ClientConfig,
    pub(super) handler: Arc<dyn Handler>,
    /// Connections to other nodes.
    pub(super) links: Mutex<BTreeMap<NodeId, Arc<Link>>>,
    /// The latest connection from each node.
    pub(super) from: Mutex<BTreeMap<NodeId, Connection>>,
    /// All incoming connections, by their IDs.
    pub(super) accepted: Mutex<BTreeMap<usize, Connection>>,
    /// Number of incoming handshakes in progress.
    pub(super) handshakes: AtomicUsize,
    /// Number of incoming connections for single calls.
    pub(super) visits: AtomicUsize,
    pub(super) refusals: Refusals,
    pub(super) outsiders: Outsiders,
    pub(super) lookups: Lookups,
    pub(super) lanes: Option<Lanes>,
    closing: watch::Sender<bool>,
    runtime: Handle,
}

/// State of the connection to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkReport {
    /// The other node.
    pub node: NodeId,
    /// Whether the connection is established.
    pub up: bool,
    /// Measured round-trip time; zero if there is no connection.
    pub rtt: Duration,
    /// Why there is no connection, if known.
    pub why: Option<String>,
}

impl Core {
    pub(super) fn link(&self, node: NodeId) -> Result<Arc<Link>, PeerError> {
        self.links.lock().get(&node).cloned().ok_or(PeerError::Unknown(node))
    }

    /// Waits until the endpoint is closed.
    pub(super) async fn closed(&self) {
        // The sender lives as long as `self`, so this returns only when the endpoint closes.
        let _ = self.closing.subscribe().wait_for(|closing| *closing).await;
    }
}

impl Endpoint {
    /// Starts to listen. Call it within the runtime that drives the endpoint.
    ///
    /// # Errors
    /// What the system says, or what is wrong with the identity.
    pub fn bind(
        options: &EndpointOptions,
        identity: &Identity,
        handler: Arc<dyn Handler>,
    ) -> io::Result<Endpoint> {
        let socket = transport::socket(options.address, options.plane)?;
        let bind_lanes = || Lanes::bind(&socket, options, identity, &handler);
        let lanes = (options.lanes > 0).then(bind_lanes).transpose()?;
        let mut socket = TokioRuntime.wrap_udp_socket(socket)?;
        if let Some(lanes) = &lanes {
            socket = lanes.wrap(socket);
        }
        let quic = transport::endpoint(socket, identity, options)?;
        let core = Arc::new(Core {
            plane: options.plane,
            name: identity.name(),
            local: quic.local_addr()?,
            message_bytes_max: options.message_bytes_max,
            charges: options.charges.clone(),
            client: transport::client(identity, options)?,
            quic,
            handler,
            links: Mutex::default(),
            from: Mutex::default(),
            accepted: Mutex::default(),
            handshakes: AtomicUsize::new(0),
            visits: AtomicUsize::new(0),
            refusals: Refusals::default(),
            outsiders: Outsiders::default(),
            lookups: Lookups::default(),
            lanes,
            closing: watch::Sender::new(false),
            runtime: Handle::current(),
        });
        core.lanes.iter().try_for_each(|lanes| lanes.start(&core))?;
        core.runtime.spawn(incoming::accept(core.clone()));
        core.runtime.spawn(recheck::run(core.clone(), identity.trust()));
        Ok(Endpoint { core })
    }

    /// Its lanes, if it has any.
    pub fn lanes(&self) -> Option<&Lanes> {
        self.core.lanes.as_ref()
    }

    /// Address on which it listens.
    pub fn local_address(&self) -> SocketAddr {
        self.core.local
    }

    /// Sets the known nodes and their addresses, without connecting. Connections with nodes that
    /// are no longer listed are closed, in both directions. Others stay, and use a new address the
    /// next time they connect.
    pub fn set_peers(&self, peers: Vec<(NodeId, Address)>) {
        let mut links = self.core.links.lock();
        let mut before = std::mem::take(&mut *links);
        for (node, address) in peers.into_iter().filter(|(node, _)| *node != self.core.name.node) {
            let link = match before.remove(&node) {
                Some(link) => {
                    link.set_address(address);
                    link
                }
                None => self.add(node, address),
            };
            links.insert(node, link);
        }
        drop(links);
        for (node, link) in before {
            link.drop_peer();
            self.lanes().inspect(|lanes| lanes.disconnect(node, true, Farewell::Closing));
            if let Some(connection) = self.core.from.lock().remove(&node) {
                say(&connection, Farewell::Closing);
            }
        }
    }

    fn add(&self, node: NodeId, address: Address) -> Arc<Link> {
        let link = Arc::new(Link::new(node, address));
        self.core.runtime.spawn(link.clone().run(self.core.clone()));
        link
    }

    /// Sends a datagram, which arrives at most once, in any order, or never. Without a connection
    /// it is dropped, and a connection is started.
    ///
    /// # Errors
    /// When it was dropped here; that it was not says little.
    pub fn send_datagram(&self, node: NodeId, body: Bytes) -> Result<(), PeerError> {
        let (connection, bytes) = (self.core.link(node)?.now()?, body.len());
        connection.send_datagram(body).map_err(|error| match error {
            SendDatagramError::TooLarge => {
                PeerError::TooLong { bytes, max: connection.max_datagram_size().unwrap_or(0) }
            }
            SendDatagramError::UnsupportedByPeer
            | SendDatagramError::Disabled
            | SendDatagramError::ConnectionLost(_) => PeerError::Unreachable(error.to_string()),
        })
    }

    /// Sends a probe, to which the node replies if the connections in both directions work.
    pub fn probe(&self, node: NodeId) {
        // A probe that cannot be sent is one without a reply.
        let _ = self.send_datagram(node, probe());
    }

    /// How many probes a node has answered.
    pub fn probe_replies(&self, node: NodeId) -> u64 {
        self.core.link(node).map_or(0, |link| link.probe_replies.load(Ordering::Relaxed))
    }

    /// Whether there is a connection to a node. If not, one is started.
    ///
    /// # Errors
    /// Why there is none.
    pub fn ready(&self, node: NodeId) -> Result<(), PeerError> {
        self.core.link(node)?.now().map(|_| ())
    }

    /// Like [`Endpoint::ready`], but waits briefly for a connection that was only not needed.
    ///
    /// # Errors
    /// Why there is no connection.
    pub async fn connect(&self, node: NodeId) -> Result<(), PeerError> {
        let link = self.core.link(node)?;
        let ready = link.now().map(drop);
        if ready.is_ok() || !matches!(link.state(), State::Down(None)) {
            return ready;
        }
        let time = Duration::from_millis(limits::scale::ON_DEMAND_DIAL_MS_MAX);
        timeout(time, link.connection()).await.map_or(ready, |connection| connection.map(drop))
    }

    /// Calls a node and waits for the reply, connecting first if necessary, for at most `time` in
    /// total. Without a reply, and without any packet for longer than usual, the connection counts
    /// as dead. A busy node is only late.
    ///
    /// # Errors
    /// Use [`PeerError::is_unsent`] to check whether the node may have received the request.
    pub async fn call(
        &self,
        node: NodeId,
        kind: u8,
        body: Bytes,
        time: Duration,
    ) -> Result<Bytes, PeerError> {
        let link = self.core.link(node)?;
        let Ok(_permit) = link.calls.try_acquire() else { return Err(PeerError::Full) };
        let mut asked_on = None;
        let asked = async {
            let connection = link.connection().await?;
            link.silence(&connection);
            asked_on = Some(connection.clone());
            ask(&connection, kind, body, &self.core).await
        };
        let answer = timeout(time, asked).await;
        match (answer, asked_on) {
            (Ok(answer), _) => answer,
            (Err(_), None) => Err(link.unreachable()),
            (Err(_), Some(connection)) => {
                if link.silence(&connection) >= self.core.plane.silence() {
                    say(&connection, Farewell::Silent);
                }
                Err(PeerError::TimedOut)
            }
        }
    }

    /// Calls whichever node is at this address, over a separate connection: for nodes that do not
    /// know the others yet. The returned peer has proved that it belongs to this cluster.
    ///
    /// # Errors
    /// As [`Endpoint::call`].
    pub async fn call_address(
        &self,
        address: &str,
        kind: u8,
        body: Bytes,
        time: Duration,
    ) -> Result<(NodeId, Bytes), PeerError> {
        let mut is_asked = false;
        let asked = async {
            let any = any_node(self.core.name.cluster);
            let unreachable = |error: io::Error| PeerError::Unreachable(error.to_string());
            let (connection, peer) =
                dial(&self.core, address, &LastSeen::new(None), &any).await.map_err(unreachable)?;
            is_asked = true;
            let answer = ask(&connection, kind, body, &self.core).await;
            say(&connection, Farewell::Closing);
            Ok((peer.name.node, answer?))
        };
        match timeout(time, asked).await {
            Ok(answer) => answer,
            Err(_) if is_asked => Err(PeerError::TimedOut),
            Err(_) => Err(PeerError::Unreachable(format!("timed out connecting to {address}"))),
        }
    }

    /// Opens an ordered stream of messages to a node, connecting first if necessary, for at most
    /// `time` in total.
    ///
    /// # Errors
    /// When there is no connection, or the node takes no more streams now.
    pub async fn open(&self, node: NodeId, kind: u8, time: Duration) -> Result<Sender, PeerError> {
        let link = self.core.link(node)?;
        let lost = |why: String| PeerError::Lost(why);
        let opened = async {
            let connection = link.connection().await?;
            let mut stream = connection.open_uni().await.map_err(|e| lost(e.to_string()))?;
            stream.write_all(&[kind]).await.map_err(|e| lost(e.to_string()))?;
            Ok(stream)
        };
        let stream = timeout(time, opened).await.unwrap_or_else(|_| Err(link.unreachable()))?;
        let (sender, writing) = Sender::new(stream, self.core.message_bytes_max);
        let in_use = link.streams.clone();
        self.core.runtime.spawn(async move {
            writing.await;
            drop(in_use);
        });
        Ok(sender)
    }

    /// Closes the connection to a node that is known to be dead. It is established again when
    /// needed.
    pub fn disconnect(&self, node: NodeId) {
        self.lanes().inspect(|lanes| lanes.disconnect(node, false, Farewell::Silent));
        if let Some(State::Up(connection)) = self.core.link(node).ok().map(|link| link.state()) {
            say(&connection, Farewell::Silent);
        }
    }

    /// State of the connections to all nodes, ordered by node.
    pub fn links(&self) -> Vec<LinkReport> {
        let report = |(node, link): (&NodeId, &Arc<Link>)| {
            let (up, rtt, why) = match link.state() {
                State::Up(connection) => (true, connection.rtt(), None),
                State::Down(why) => (false, Duration::ZERO, why),
                State::Gone => (false, Duration::ZERO, None),
            };
            LinkReport { node: *node, up, rtt, why }
        };
        self.core.links.lock().iter().map(report).collect()
    }

    /// Number of incoming handshakes in progress, at most
    /// [`PEER_HANDSHAKES_MAX`](limits::PEER_HANDSHAKES_MAX).
    pub fn handshakes(&self) -> usize {
        self.core.handshakes.load(Ordering::Relaxed)
    }

    /// Closes all connections and waits briefly until the other nodes know. An endpoint that is
    /// dropped without this keeps running as long as its runtime.
    pub async fn close(&self) {
        self.core.closing.send_replace(true);
        self.core.quic.close(Farewell::Closing.code(), Farewell::Closing.text());
        self.lanes().inspect(|lanes| lanes.close());
        let time = Duration::from_millis(limits::PEER_CLOSE_MS_MAX);
        let _ = timeout(time, self.core.quic.wait_idle()).await;
    }
}

async fn ask(
    connection: &Connection,
    kind: u8,
    body: Bytes,
    core: &Core,
) -> Result<Bytes, PeerError> {
    let bytes_max = core.message_bytes_max;
    super::frame::length(body.len(), bytes_max)?;
    let unsent = |error: quinn::ConnectionError| PeerError::Unreachable(error.to_string());
    let (mut question, answer) = connection.open_bi().await.map_err(unsent)?;
    incoming::hurry(&question);
    incoming::write(&mut question, Some(kind), body, bytes_max).await?;
    Receiver::new(answer, bytes_max)
        .counted_in(&core.charges)
        .next()
        .await?
        .ok_or(PeerError::Refused)
}
