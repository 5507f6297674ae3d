//! The connection to one other node, established when it is needed and closed when it is idle.
//! Knows no message.

use super::dial::{LastSeen, dial};
use super::endpoint::Core;
use super::redial::Redial;
use super::transport::{Address, Farewell};
use super::{Handler, PeerError};
use crate::limits;
use cluster::topology::NodeId;
use crabcache_common::clock;
use crabcache_common::logging;
use crabcache_common::security::{NodeName, Peer, any_node};
use futures_util::FutureExt;
use parking_lot::Mutex;
use quinn::rustls::pki_types::CertificateDer;
use quinn::{Connection, ConnectionError};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout;

/// The connection to another node, whether it exists or not.
#[derive(Debug)]
pub(super) struct Link {
    node: NodeId,
    address: Mutex<Address>,
    last_seen: LastSeen,
    /// How many probes the node has answered.
    pub(super) probe_replies: AtomicU64,
    state: watch::Sender<State>,
    /// Signals that the connection is needed.
    wanted: Notify,
    /// Signals that the node was removed from the list.
    dropped: Notify,
    /// Limits concurrent calls.
    pub(super) calls: Semaphore,
    heard: Mutex<Heard>,
    /// Whether the connection was handed out since the last check for idleness.
    was_used: AtomicBool,
    /// Each open stream holds a clone.
    pub(super) streams: Arc<()>,
}

/// The last observed traffic from the node.
#[derive(Debug, Default)]
struct Heard {
    /// Number of the connection, and packets that had come on it.
    packets: (usize, u64),
    /// When these numbers were new.
    since_nanos: u64,
}

/// State of the connection.
#[derive(Clone, Debug)]
pub(super) enum State {
    /// Not needed, or failed for this reason.
    Down(Option<String>),
    Up(Connection),
    /// Permanently closed.
    Gone,
}

impl Link {
    pub(super) fn new(node: NodeId, address: Address) -> Link {
        Link {
            node,
            address: Mutex::new(address),
            last_seen: LastSeen::new(None),
            probe_replies: AtomicU64::new(0),
            state: watch::Sender::new(State::Down(None)),
            wanted: Notify::new(),
            dropped: Notify::new(),
            calls: Semaphore::new(limits::PEER_CALLS_MAX as usize),
            heard: Mutex::default(),
            was_used: AtomicBool::new(false),
            streams: Arc::default(),
        }
    }

    /// How long this connection has received nothing, not even keep-alives or acknowledgements, as
    /// far as sampling shows.
    pub(super) fn silence(&self, connection: &Connection) -> Duration {
        let packets = (connection.stable_id(), connection.stats().udp_rx.datagrams);
        let (mut heard, now) = (self.heard.lock(), clock::monotonic_nanos());
        if heard.packets != packets {
            *heard = Heard { packets, since_nanos: now };
        }
        Duration::from_nanos(now - heard.since_nanos)
    }

    /// Changes the address for the next attempt. An existing connection stays.
    pub(super) fn set_address(&self, address: Address) {
        *self.address.lock() = address;
    }

    /// Notes an address at which the node has proved its identity.
    pub(super) fn seen_at(&self, address: SocketAddr) {
        self.last_seen.send_if_modified(|known| known.replace(address) != Some(address));
    }

    /// Closes the link permanently.
    pub(super) fn drop_peer(&self) {
        self.dropped.notify_one();
    }

    /// The current state.
    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// The connection, if it exists. Otherwise one is started for the next call.
    pub(super) fn now(&self) -> Result<Connection, PeerError> {
        match &*self.state.borrow() {
            State::Up(connection) if is_open(connection) => return Ok(self.hand_out(connection)),
            State::Gone => return Err(PeerError::Unknown(self.node)),
            State::Up(_) | State::Down(_) => {}
        }
        self.wanted.notify_one();
        Err(self.unreachable())
    }

    /// Waits for the connection, without a time limit.
    pub(super) async fn connection(&self) -> Result<Connection, PeerError> {
        let mut state = self.state.subscribe();
        loop {
            match &*state.borrow_and_update() {
                State::Up(connection) if is_open(connection) => {
                    return Ok(self.hand_out(connection));
                }
                State::Gone => return Err(PeerError::Unknown(self.node)),
                State::Up(_) | State::Down(_) => self.wanted.notify_one(),
            }
            if state.changed().await.is_err() {
                return Err(PeerError::Unknown(self.node));
            }
        }
    }

    /// Call this while the state is borrowed, so that the connection cannot be closed as idle.
    fn hand_out(&self, connection: &Connection) -> Connection {
        self.was_used.store(true, Ordering::Relaxed);
        connection.clone()
    }

    /// Takes the link down if nothing has used it since the last call, and returns whether it did.
    fn release_if_idle(&self) -> bool {
        self.state.send_if_modified(|state| {
            let is_idle = !self.was_used.swap(false, Ordering::Relaxed)
                && Arc::strong_count(&self.streams) == 1
                && self.calls.available_permits() == limits::PEER_CALLS_MAX as usize;
            if is_idle {
                // Discard a request that was made during the last dial.
                self.wanted.notified().now_or_never();
                *state = State::Down(None);
            }
            is_idle
        })
    }

    /// The error that explains why there is no connection.
    pub(super) fn unreachable(&self) -> PeerError {
        let why = match &*self.state.borrow() {
            State::Down(Some(why)) => why.clone(),
            State::Down(None) | State::Gone | State::Up(_) => "still connecting".to_owned(),
        };
        PeerError::Unreachable(why)
    }

    /// Maintains the connection until the node is removed or the endpoint closed.
    pub(super) async fn run(self: Arc<Link>, core: Arc<Core>) {
        tokio::select! {
            () = self.keep(&core) => {}
            () = self.dropped.notified() => {}
            () = core.closed() => {}
        }
        if let State::Up(connection) = self.state.send_replace(State::Gone) {
            say(&connection, Farewell::Closing);
            core.handler.on_down(self.node, "closed by this node");
        }
    }

    async fn keep(&self, core: &Core) {
        let mut redial = Redial::default();
        loop {
            self.wanted.notified().await;
            let why = match self.dial(core).await {
                Ok(connection) => {
                    let since = clock::monotonic_nanos();
                    let Some(error) = self.hold(core, connection).await else { continue };
                    let why = error.to_string();
                    let lasted = clock::monotonic_nanos().saturating_sub(since);
                    redial.lasted(Duration::from_nanos(lasted));
                    self.state.send_replace(State::Down(Some(why.clone())));
                    logging::info!(
                        peer = self.node.number(),
                        plane = core.plane.name(),
                        why,
                        "connection lost"
                    );
                    core.handler.on_down(self.node, &why);
                    why
                }
                Err(error) => {
                    let why = error.to_string();
                    logging::debug!(
                        peer = self.node.number(),
                        plane = core.plane.name(),
                        why,
                        "cannot connect"
                    );
                    why
                }
            };
            let pause = redial.failed(clock::random_u64());
            self.state.send_replace(State::Down(Some(why)));
            // A node that shows up at a new address is dialled at once.
            let _ = timeout(pause, self.last_seen.subscribe().changed()).await;
        }
    }

    /// Returns why the connection was lost, or `None` if it was no longer needed.
    async fn hold(&self, core: &Core, connection: Connection) -> Option<ConnectionError> {
        self.state.send_replace(State::Up(connection.clone()));
        logging::debug!(peer = self.node.number(), plane = core.plane.name(), "connected");
        core.handler.on_up(self.node);
        let unused_ms = clock::timeout_ms("UNUSED_LINK_MS", limits::scale::UNUSED_LINK_MS);
        let interval = Duration::from_millis(unused_ms);
        loop {
            if let Ok(error) = timeout(interval, connection.closed()).await {
                return Some(error);
            }
            if self.release_if_idle() {
                say(&connection, Farewell::Closing);
                return None;
            }
        }
    }

    /// The certificates that the node presents now, from a separate, short connection.
    pub(super) async fn current_chain(&self, core: &Core) -> Option<Chain> {
        // With the node's own name, this connection would replace the existing one.
        let (address, name) = (self.address.lock().clone(), any_node(core.name.cluster));
        let (connection, peer) = dial(core, &address, &self.last_seen, &name).await.ok()?;
        let chain = chain_of(connection.peer_identity());
        say(&connection, Farewell::Closing);
        chain.filter(|_| peer.name.node == self.node)
    }

    async fn dial(&self, core: &Core) -> io::Result<Connection> {
        let address = self.address.lock().clone();
        let name = NodeName { node: self.node, cluster: core.name.cluster };
        let (connection, _) = dial(core, &address, &self.last_seen, &name.to_string()).await?;
        self.seen_at(connection.remote_address());
        Ok(connection)
    }
}

/// The verified peer, if the handler admits it.
pub(super) fn admitted(connection: &Connection, handler: &dyn Handler) -> Result<Peer, String> {
    admit_identity(connection.peer_identity(), handler)
}

/// Like [`admitted`], given the identity from the handshake.
pub(super) fn admit_identity(
    identity: Option<Box<dyn std::any::Any>>,
    handler: &dyn Handler,
) -> Result<Peer, String> {
    let chain = chain_of(identity).ok_or("no certificate")?;
    let peer = Peer::of(&chain).map_err(|error| error.to_string())?;
    handler.admit(&peer)?;
    Ok(peer)
}

/// A peer's certificate, followed by any intermediate ones.
pub(super) type Chain = Vec<CertificateDer<'static>>;

/// The certificates in the identity from a handshake.
pub(super) fn chain_of(identity: Option<Box<dyn std::any::Any>>) -> Option<Chain> {
    identity?.downcast().ok().map(|chain| *chain)
}

/// Whether the connection is still open. Its owner may not have noticed yet that it was closed.
fn is_open(connection: &Connection) -> bool {
    connection.close_reason().is_none()
}

/// Closes a connection with a reason.
pub(super) fn say(connection: &Connection, farewell: Farewell) {
    connection.close(farewell.code(), farewell.text());
}
