//! A worker: one thread with a runtime, listeners, connections and maintenance of its home shards.
//! It passes commands on data to `dispatch`, and those about connections or the node to
//! [`Sessions`].

mod admin;
pub(crate) mod allocator;
pub(crate) mod arguments;
mod audited;
mod cache_queue;
mod client_ids;
mod clients;
mod connection;
mod hot;
mod latency;
mod login;
mod meter;
mod pipeline;
mod roles;
mod scheduler;
mod services;
mod session;
mod shedding;
mod slowlog;
mod stream_clients;
mod survivors;
mod timing;
mod traced;

pub use crate::forward::Later;
pub use admin::{ClusterAdmin, Document, Librarian, LibraryChange, Ordered, Recovery, Undecided};
pub use allocator::Allocator;
pub(crate) use audited::Audited;
pub use cache_queue::CacheQueue;
pub use client_ids::ClientIds;
pub use clients::{Client, Clients, Names, Pulse};
pub use connection::accept::{check_free, listen};
pub use connection::arrival::Transport;
pub use connection::handshakes::Handshakes;
pub use connection::listener::ListeningSocket;
pub use connection::local::RemoteClient;
pub use connection::mail::Mail;
pub use connection::mailboxes::Mailboxes;
pub use hot::HotKeys;
pub(crate) use hot::recording;
pub use latency::{Latency, Source, Spikes};
pub use login::LoginError;
pub use meter::Meter;
pub use pipeline::pause::Pause;
pub use pipeline::transaction::Transaction;
pub(crate) use pipeline::transaction::delays_exec;
pub use roles::{acts_as_primary, follow_roles, replicated_database, writable_node};
pub use scheduler::demand::DemandMeter;
pub use scheduler::handover::Inboxes;
pub use scheduler::load::{Elastic, Load};
pub use scheduler::steering::Steering;
pub use services::{ClusterServices, Copies, Messenger};
pub use session::{Call, Denied, LaterRefusal, Replies, Session, Sessions};
pub use slowlog::{SlowEntry, SlowRoute, Slowlog};
pub(crate) use stream_clients::StreamClient;
pub use survivors::Survivors;

use crate::dispatch::{Entrance, NodeContext, WorkerParts};
use crate::guard::{Guard, LogLimiter};
use crate::limits;
use crate::messages::streams::Streams;
use crate::messages::{Kind, Receivers};
use crate::script::{Lateness, Runner};
use crate::spare::Spare;
use bytes::Bytes;
use connection::accept;
use connection::gate::Gate;
use connection::listener::Acceptor;
use connection::socket::is_delivered;
use crabcache_common::clock;
use crabcache_common::insight::{Insight, OtherMemory};
use crabcache_common::metrics::WorkerMetrics;
use crabcache_common::security::Certificates;
use crabcache_engine::engine::MemoryClass;
use crabcache_protocol::command::Value;
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use crabcache_protocol::resp::Output;
use pipeline::batch::Tools;
use pipeline::request::SpareRequests;
use scheduler::connections::Connections;
use scheduler::event_loop::EventLoop;
use scheduler::forward_window::ForwardWindow;
use scheduler::handover::Newcomer;
use scheduler::relief::Listeners;
use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Deref;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::{Rc, Weak};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, watch};

/// State shared by all workers of a node.
pub struct Shared {
    /// The state that commands depend on.
    pub node: NodeContext,
    /// The connected clients.
    pub clients: Arc<Clients>,
    /// Those to which clients of other nodes redirect their invalidations.
    pub receivers: Receivers,
    /// The messages that clients have not been sent yet.
    pub mailboxes: Mailboxes,
    /// Slow commands.
    pub slowlog: Slowlog,
    /// Statistics by key prefix, and the miss-ratio curves.
    pub insight: Insight,
    /// Events that took long.
    pub latency: Latency,
    /// The keys that are used most.
    pub hot: HotKeys,
    /// A client that uses database 0 of a cluster as a job queue.
    pub cache_queue: CacheQueue,
    /// The workers that serve connections.
    pub load: Load,
    /// Directs new connections to those workers.
    pub steering: Steering,
    /// Connections in transfer between workers.
    pub inboxes: Inboxes,
    /// The listeners for clients, in order.
    pub entrances: Arc<[Entrance]>,
    /// The thread for PROXY headers and TLS handshakes.
    pub handshakes: Handshakes,
    /// The certificates of this node.
    pub certificates: Arc<Certificates>,
    /// Limits on clients by their address.
    pub guard: Arc<Guard>,
    /// Event streams, and the channels that this node numbers for them.
    pub streams: Arc<Streams>,
    /// Set when a node of a cluster has started its parts.
    pub(crate) services: OnceLock<ClusterServices>,
}

impl Deref for Shared {
    type Target = NodeContext;

    #[inline]
    fn deref(&self) -> &NodeContext {
        &self.node
    }
}

impl Shared {
    /// Publishes a message in the whole cluster, and returns the number of subscribers: those of
    /// all nodes with `counts_all`, and otherwise those of this one.
    pub fn publish(&self, kind: Kind, channel: &[u8], value: Value<'_>, counts_all: bool) -> usize {
        let elsewhere = self.messenger().map_or(0, |messenger| {
            // Count first, to leave out clients that subscribe after the message has arrived.
            let count = if counts_all { messenger.subscribers(kind, channel) } else { 0 };
            messenger.publish(kind, channel, value.bytes());
            count
        });
        elsewhere + self.deliver(kind, channel, value)
    }

    /// Passes a message of any node to the streams and subscribers of this one, and returns the
    /// number of subscribers.
    #[inline]
    pub fn deliver(&self, kind: Kind, channel: &[u8], value: Value<'_>) -> usize {
        if kind == Kind::Channel {
            self.streams.record(channel, value.bytes());
        }
        let is_large = matches!(value, Value::Slice(bytes) if bytes.len() > SHARED_VALUE_BYTES_MIN);
        let large = is_large.then(|| self.counted_copy(value.bytes())).flatten();
        self.channels.publish(kind, channel, large.as_ref().map_or(value, Value::Shared))
    }

    /// Copies a large message into a buffer that counts like a value from a client. It evicts
    /// nothing, since a script may hold shards.
    #[cold]
    fn counted_copy(&self, bytes: &[u8]) -> Option<Bytes> {
        let loose = self.engine.loose_bytes() + bytes.len() as u64;
        let fits = self.engine.max_memory().is_none_or(|limit| loose <= limit / 2);
        let mut buffer = fits.then(|| self.engine.buffer(bytes.len()))??;
        buffer.copy_from_slice(bytes);
        Some(buffer.freeze())
    }

    /// The memory that holds no keys.
    pub fn other_memory(&self) -> OtherMemory {
        let clients = self.engine.charges();
        OtherMemory {
            subscriptions_bytes: clients.bytes(MemoryClass::Subscriptions),
            tracking_bytes: clients.bytes(MemoryClass::Tracking),
            watches_bytes: clients.bytes(MemoryClass::Watches),
            waiters_bytes: clients.bytes(MemoryClass::Blocked),
            messages_bytes: self.mailboxes.bytes(),
            buffers_bytes: self.buffers.used(),
            search_bytes: self.engine.search_bytes(),
            dictionary_bytes: clients.bytes(MemoryClass::Dictionaries)
                + clients.bytes(MemoryClass::Codecs),
            fragmented_bytes: self.metrics.compaction.fragmented_bytes.get(),
            counted_overhead_bytes: self.engine.overhead_bytes(),
        }
    }

    /// Connections of a worker, with those on their way to it: many may move before it wakes up.
    fn connections(&self, worker: usize) -> u64 {
        let waiting = self.inboxes.waiting(worker) as u64;
        self.metrics.worker(worker).connections_open.get() + waiting
    }

    fn all_connections(&self) -> Vec<u64> {
        (0..self.load.workers()).map(|worker| self.connections(worker)).collect()
    }

    /// Sets the number of serving workers according to the load. Connections move with their next
    /// commands. Returns false if an administrator has fixed the number.
    pub fn follow_load(&self, active: usize) -> bool {
        let follows = self.load.follow(active, &self.all_connections());
        self.steering.follow(&self.load);
        follows
    }

    /// Fixes the number of serving workers for an administrator.
    pub fn hold_workers(&self, active: usize) {
        self.load.hold(active, &self.all_connections());
        self.steering.follow(&self.load);
    }

    /// Lets the load decide again.
    pub fn release_workers(&self) {
        self.load.release(&self.all_connections());
        self.steering.follow(&self.load);
    }
}

/// What a worker needs to run.
pub struct WorkerOptions {
    /// Index of the worker, from 0.
    pub index: usize,
    /// State shared with the other workers.
    pub shared: Arc<Shared>,
    /// Executes commands about connections and the node.
    pub sessions: Arc<dyn Sessions>,
    /// One listener for each entrance, in the same order. Unix sockets come last, and only the
    /// first worker has them.
    pub listeners: Vec<ListeningSocket>,
    /// Receives the ID of the worker's thread.
    pub thread: std::sync::mpsc::Sender<(usize, libc::pid_t)>,
    /// Becomes true when the node must end.
    pub ending: watch::Receiver<bool>,
}

/// A worker as seen by its connections.
pub(crate) struct Worker {
    index: usize,
    shared: Arc<Shared>,
    sessions: Arc<dyn Sessions>,
    desk: RefCell<Desk>,
    log_limiter: LogLimiter,
    gate: Gate,
    scripts: Runner,
    connections: Connections,
    listeners: Listeners,
    /// Connections from other workers.
    inbox: RefCell<mpsc::Receiver<Newcomer>>,
    /// Closed when a client is to be answered and the process has no other file left.
    spare: Spare,
    /// Number of clients that were turned away and may still read why.
    parting: Cell<usize>,
    /// Number of connections that wait for the reply to a forwarded command.
    forwarding: Cell<usize>,
    /// The size of a read from a client, which shrinks while the node's buffers are full.
    read_bytes: Cell<usize>,
    /// Its queue has the index and the client of each connection that waits.
    window: ForwardWindow<(usize, Arc<Client>)>,
    spare_requests: SpareRequests,
    /// Commands until the next one that [`HotKeys`] counts.
    until_hot: Cell<usize>,
    /// The ticket number of the client that blocked last on this worker.
    last_ticket: Cell<u64>,
    /// Whether its script has exceeded its time.
    is_busy: Cell<bool>,
}

/// Buffers that all connections of a worker use in turn: never held across an await.
pub(crate) struct Desk {
    read: Box<[u8]>,
    out: Output,
    tools: Tools,
}

impl Worker {
    #[inline]
    fn metrics(&self) -> &WorkerMetrics {
        self.shared.metrics.worker(self.index)
    }

    /// What `dispatch` needs from this worker.
    #[inline]
    fn parts(&self) -> WorkerParts<'_> {
        WorkerParts { metrics: self.metrics(), scripts: &self.scripts }
    }
}

/// Runs a worker on this thread until the node ends, and its connections have received their
/// replies or had enough time for it.
///
/// # Errors
/// The system's, at the start, or that all of its listeners have failed.
pub fn run(options: WorkerOptions) -> io::Result<()> {
    allocator::configure();
    let runtime = Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .event_interval(limits::EVENT_INTERVAL)
        .build_local(LocalOptions::default())?;
    clock::ticks::Origin::now().align_ticks();
    runtime.block_on(async {
        let WorkerOptions { index, shared, sessions, listeners, thread, mut ending } = options;
        // SAFETY: this only asks for an ID. The receiver is gone if the node failed to start.
        let _ = thread.send((index, unsafe { libc::gettid() }));
        // Do not let anyone wait for an ID that will not come.
        drop(thread);
        let listeners = listeners.into_iter().map(Acceptor::new).collect::<io::Result<Vec<_>>>()?;
        let poll = mio::Poll::new()?;
        let desk = RefCell::new(Desk {
            read: vec![0; limits::READ_BYTES].into(),
            out: Output::new(),
            tools: Tools::default(),
        });
        let connections = Connections::new(&poll)?;
        let worker = Rc::new_cyclic(|worker: &Weak<Worker>| Worker {
            index,
            scripts: Runner::new(&shared.scripting, late(worker.clone())),
            inbox: RefCell::new(shared.inboxes.open(index)),
            shared,
            sessions,
            desk,
            log_limiter: LogLimiter::default(),
            gate: Gate::default(),
            connections,
            listeners: Listeners::default(),
            spare: Spare::new(),
            parting: Cell::new(0),
            forwarding: Cell::new(0),
            read_bytes: Cell::new(limits::READ_BYTES),
            window: ForwardWindow::default(),
            spare_requests: SpareRequests::default(),
            until_hot: Cell::new(0),
            last_ticket: Cell::new(0),
            is_busy: Cell::new(false),
        });
        worker.metrics().beat(clock::monotonic_nanos());
        pipeline::forwarded_script::attach(&worker);
        let descriptors = listeners.iter().map(|listener| listener.as_fd().as_raw_fd());
        let event_loop = EventLoop::new(&worker, poll, descriptors, ending.clone())?;
        tokio::task::spawn_local(event_loop.run(worker.clone()));
        let result = tokio::select! {
            () = accept::accept_all(worker.clone(), listeners) => {
                Err(io::Error::other("all listeners have failed"))
            }
            // An error means that nobody is left who could end the node.
            _ = ending.wait_for(|ending| *ending) => Ok(()),
        };
        worker.shared.handshakes.stop();
        drain(&worker).await;
        worker.connections.clear();
        result
    })
}

/// What happens when a script of a worker takes long.
fn late(worker: Weak<Worker>) -> impl Fn(Lateness) {
    move |lateness| {
        if let Some(worker) = worker.upgrade() {
            worker.is_late(lateness);
        }
    }
}

/// Waits for a limited time until the clients' systems have received all replies, since closing a
/// socket with unread input discards the rest. That includes the replies of other nodes, which may
/// carry a job that was popped.
async fn drain(worker: &Worker) {
    let until = clock::monotonic_nanos() + limits::DRAIN_MS_MAX * 1_000_000;
    let step = Duration::from_millis(limits::DRAIN_STEP_MS);
    // Messages may arrive without end, so subscribers are not waited for.
    let is_behind = |client: &Client| {
        client.output_bytes.get() > 0 || !client.is_subscriber() && !is_delivered(client.fd)
    };
    let mut was_idle = false;
    while clock::monotonic_nanos() < until {
        let is_idle =
            worker.forwarding.get() == 0 && !worker.shared.clients.any(worker.index, is_behind);
        // Twice, because a connection whose wait has just ended replies in its next turn.
        if std::mem::replace(&mut was_idle, is_idle) && is_idle {
            return;
        }
        tokio::time::sleep(step).await;
    }
}
