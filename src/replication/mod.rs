//! Runs the replication driver of `crates/replication` on threads and QUIC. Knows neither Raft nor
//! clients. See `docs/internals/replication.md`.
//!
//! Workers collect, send, apply and acknowledge records: follow `batching`, `source`, `outlets`
//! and `inlet`. The thread `data` (`drive`) connects nodes, ticks, copies groups and gives the
//! engine its roles. The thread `data-wire` drives the data plane's endpoint and answers calls.

mod batching;
mod channels;
mod drive;
mod inlet;
mod outlets;
mod resync;
mod shared;
mod source;
mod streams;

use crate::limits;
use bytes::Bytes;
use cluster::control::{GroupChange, Position, Replicas};
use cluster::database::DatabaseSet;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::free_memory;
use crabcache_common::security::{Identity, Peer};
use crabcache_control::peer::{self, Answer, Endpoint, Handler, Receiver};
use crabcache_engine::engine::Engine;
use crabcache_engine::nonblocking::NonBlocking;
use crabcache_replication::replication::{self as driver, DiscardReply, Driver};
use crabcache_replication::replication::{Followers, StandbyBacklog, Traffic, World};
use crabcache_wal::wal::commits::Commits;
use crabcache_wal::wal::log::Log;
use drive::Drive;
use parking_lot::Mutex;
use shared::Shared;
use source::Source;
use std::io;
use std::sync::mpsc as std_mpsc;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::LocalSet;

/// Answers calls of other nodes on the data plane.
pub type Calls = Arc<dyn Fn(NodeId, u8, Bytes) -> Answer + Send + Sync>;

/// Saves a received copy; see [`ReplicatorOptions::save_copy`].
pub type SaveCopy = Box<dyn Fn(Group) -> Option<oneshot::Receiver<bool>> + Send>;

/// Settings of replication.
pub struct ReplicatorOptions {
    /// Settings of the data plane's endpoint.
    pub endpoint: peer::EndpointOptions,
    /// Identity of this node.
    pub identity: Arc<Identity>,
    /// The data.
    pub engine: Arc<Engine>,
    /// The log on disk, if there is one. It must not have started yet.
    pub log: Option<Arc<Log>>,
    /// Replicas that were loaded from disk, with their log positions.
    pub restored: Vec<(Group, Position)>,
    /// Values published by the control plane; `None` before this node is registered.
    pub worlds: watch::Receiver<Option<World>>,
    /// Proposes changes without waiting.
    pub propose: Box<dyn Fn(Vec<GroupChange>) + Send>,
    /// Called when this node starts or stops serving groups.
    pub on_roles: Box<dyn Fn() + Send>,
    /// Starts to write a received copy to disk, if there is a log, and reports when it is there.
    pub save_copy: SaveCopy,
    /// Called when copies were received that the log on disk does not contain.
    pub on_copied: Box<dyn Fn() + Send>,
    /// Answers calls of other nodes.
    pub calls: Calls,
    /// Most memory for records that replicas may still ask for.
    pub backlog_bytes: u64,
    /// Receives the records for a standby cluster.
    pub standby: Arc<StandbyBacklog>,
    /// Groups of which the disk held damaged data that was given up.
    pub damaged: GroupSet,
    /// Receives how far replicas are.
    pub followers: Arc<Followers>,
    /// Is connected to the replicas once replication runs.
    pub replicas: Arc<LocalReplicas>,
    /// Receives the progress of synchronous groups.
    pub commits: Arc<Commits>,
    /// Receives the synchronous databases when they change, before any of them is served.
    pub on_modes: Box<dyn Fn(DatabaseSet) + Send>,
    /// Receives the delay for each write in milliseconds, whenever it changes.
    pub on_delay: Box<dyn Fn(u64) + Send>,
    /// Returns the node's recent client traffic. Full syncs slow down while it is high.
    pub traffic: Box<dyn Fn() -> Traffic + Send>,
}

/// Describes this node's replicas to the control plane, which starts before replication does.
#[derive(Default)]
pub struct LocalReplicas(OnceLock<Weak<Shared>>);

impl LocalReplicas {
    /// The state of these groups. All of them are busy unless replication runs.
    pub fn describe(&self, groups: &[Group]) -> Replicas {
        match self.0.get().and_then(Weak::upgrade) {
            Some(host) => driver::replicas(&*host, groups),
            None => Replicas { busy: groups.to_vec(), ..Replicas::default() },
        }
    }
}

/// Asks the thread to hand over this node's groups.
#[derive(Clone)]
pub struct Leave {
    wanted: watch::Sender<Wanted>,
    /// The last request that was carried out or called off.
    handed_over: watch::Receiver<u64>,
}

/// The latest request to leave or stay.
#[derive(Clone, Copy, Debug, Default)]
struct Wanted {
    /// Whether the node ends soon.
    leaves: bool,
    /// Number of requests so far.
    number: u64,
}

impl Leave {
    /// Returns once other nodes lead every group that they can fully replicate, or after `longest`.
    /// The node should then shut down: it no longer follows any primary.
    pub async fn leave(&self, longest: Duration) {
        self.hand_over(longest).await;
    }

    /// Like [`Leave::leave`], and returns whether it has finished in time.
    pub(crate) async fn hand_over(&self, longest: Duration) -> bool {
        let number = self.want(true);
        let mut handed_over = self.handed_over.clone();
        // An error: the thread has ended.
        let done = handed_over.wait_for(|done| *done >= number);
        let is_done = tokio::time::timeout(longest, done).await.is_ok();
        if !is_done {
            tracing::warn!(
                waited_ms = longest.as_millis(),
                "could not hand over all groups of this node within cluster.leave_wait"
            );
        }
        is_done
    }

    /// The node continues to run after all.
    pub fn stay(&self) {
        self.want(false);
    }

    fn want(&self, leaves: bool) -> u64 {
        let mut number = 0;
        self.wanted.send_modify(|wanted| {
            number = wanted.number + 1;
            *wanted = Wanted { leaves, number };
        });
        number
    }
}

/// Running replication.
pub struct Replicator {
    endpoint: Endpoint,
    leave: Leave,
    stop: watch::Sender<bool>,
    /// In the order in which they end.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// Events for the data thread.
enum Event {
    /// The connection to a node was lost.
    Down(NodeId),
    /// A node has opened a stream of this kind.
    Stream(NodeId, u8, Receiver),
    /// A primary has decided whether this node may drop a replica.
    Discard(DiscardReply),
}

struct Incoming {
    events: mpsc::Sender<Event>,
    calls: Calls,
    worlds: watch::Receiver<Option<World>>,
}

impl Handler for Incoming {
    /// Accepts only members with their registered certificates. A node that was registered a moment
    /// ago will try again.
    fn admit(&self, peer: &Peer) -> Result<(), String> {
        let worlds = self.worlds.borrow();
        let Some(world) = &*worlds else { return Ok(()) };
        let node = world.state.nodes.get(&peer.name.node).filter(|node| node.is_member());
        match node.map(|node| node.fingerprint) {
            None => Err(peer::NOT_A_MEMBER.into()),
            Some(Some(known)) if known != peer.fingerprint => {
                Err("registered with a different certificate".into())
            }
            Some(_) => Ok(()),
        }
    }

    fn on_down(&self, node: NodeId, why: &str) {
        tracing::debug!(node = node.number(), why, "the data connection is down");
        // If the queue is full, the regular check notices that streams have ended.
        let _ = self.events.try_send(Event::Down(node));
    }

    fn on_datagram(&self, _: &Peer, _: Bytes) {}

    fn on_call(&self, from: &Peer, kind: u8, body: Bytes) -> Answer {
        (self.calls)(from.name.node, kind, body)
    }

    fn on_stream(&self, from: NodeId, kind: u8, receiver: Receiver) {
        // If the queue is full, dropping the stream informs the other node, which tries again.
        let _ = self.events.try_send(Event::Stream(from, kind, receiver));
    }
}

impl Replicator {
    /// Starts replication on threads of its own. From now on, the engine serves only groups that
    /// the cluster assigns.
    /// Also returns the result of `open`, which gets the endpoint within its runtime.
    ///
    /// # Errors
    /// When the system refuses a thread or the address.
    pub fn start<T>(
        mut options: ReplicatorOptions,
        open: impl FnOnce(Endpoint) -> T,
    ) -> io::Result<(Replicator, T)> {
        let (events, inbox) = mpsc::channel(limits::REPLICATION_EVENTS_MAX);
        let (calls, worlds) = (options.calls.clone(), options.worlds.clone());
        let handler = Arc::new(Incoming { events: events.clone(), calls, worlds });
        let (wire, wire_origin) = peer::runtime_with_origin()?;
        let (opened, endpoint) = {
            let _driven_by = wire.enter();
            let endpoint = Endpoint::bind(&options.endpoint, &options.identity, handler)?;
            (open(endpoint.clone()), endpoint)
        };
        let (stop, stopped) = watch::channel(false);
        let (wanted, leaving) = watch::channel(Wanted::default());
        let (hands_over, handed_over) = watch::channel(0);
        let (started, begun) = std_mpsc::sync_channel(1);
        let (ends, ended) = oneshot::channel::<()>();
        let (data, origin, of_thread) = (runtime()?, clock::ticks::Origin::now(), endpoint.clone());
        let on_delay = std::mem::replace(&mut options.on_delay, Box::new(drop));
        let (engine, followers) = (options.engine.clone(), options.followers.clone());
        let shared = Arc::new_cyclic(|shared| Shared {
            driver: driver::Shared::new(engine, followers, options.standby.clone(), on_delay),
            source: Source::new(options.log.clone(), shared.clone()),
            batching: Default::default(),
            lanes: endpoint.lanes().cloned(),
            commits: options.commits.clone(),
            pool: data.handle().clone(),
            wire: wire.handle().clone(),
            events,
            has_work: Notify::new(),
            is_active: Notify::new(),
            active_ms: clock::boot_millis().into(),
        });
        let _ = options.replicas.0.set(Arc::downgrade(&shared));
        let run = move || {
            // Dropped last: until then the endpoint is driven.
            let _ends = ends;
            origin.align_ticks();
            let inputs = Inputs { inbox, stopped, leaving, hands_over };
            LocalSet::new().block_on(&data, run(options, of_thread, shared, inputs, &started));
        };
        let data = thread::Builder::new().name("data".into()).spawn(run)?;
        // Handle no incoming traffic until the engine knows which groups it serves.
        begun.recv().map_err(|_| io::Error::other("the data thread exited during startup"))?;
        let drive = move || {
            let _nonblocking = NonBlocking::enter();
            wire_origin.align_ticks();
            let _ = wire.block_on(ended);
        };
        let wire = thread::Builder::new().name("data-wire".into()).spawn(drive)?;
        let threads = Mutex::new(vec![data, wire]);
        Ok((Replicator { endpoint, leave: Leave { wanted, handed_over }, stop, threads }, opened))
    }

    /// The endpoint of the data plane.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns what a node uses to hand over its groups before it ends.
    pub fn leaver(&self) -> Leave {
        self.leave.clone()
    }

    /// Stops replication.
    pub fn shutdown(&self) {
        let _ = self.stop.send(true);
        for thread in self.threads.lock().drain(..) {
            let name = thread.thread().name().unwrap_or_default().to_owned();
            if thread.join().is_err() {
                tracing::error!(name, "a thread of the data plane panicked");
            }
        }
    }
}

impl Drop for Replicator {
    fn drop(&mut self) {
        self.shutdown();
    }
}

fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .thread_name("data-pool")
        .max_blocking_threads(limits::flows::POOL_THREADS_MAX)
        .on_thread_park(free_memory::return_if_requested)
        .enable_all()
        .build()
}

/// The inputs of the thread.
struct Inputs {
    inbox: mpsc::Receiver<Event>,
    stopped: watch::Receiver<bool>,
    leaving: watch::Receiver<Wanted>,
    hands_over: watch::Sender<u64>,
}

/// Runs the thread.
async fn run(
    options: ReplicatorOptions,
    endpoint: Endpoint,
    shared: Arc<Shared>,
    Inputs { mut inbox, mut stopped, mut leaving, hands_over }: Inputs,
    started: &std_mpsc::SyncSender<()>,
) {
    let mut worlds = options.worlds.clone();
    let drive = Drive::new(options, endpoint.clone(), shared.clone());
    shared.start_batching();
    shared.listen();
    clock::give_way();
    if started.send(()).is_err() {
        return;
    }
    let tick = Duration::from_millis(cluster::replication::TICK_MS);
    let mut ticks = tokio::time::interval(tick);
    let mut retry_at = tokio::time::Instant::now();
    let awaits_shard = || drive.call(|driver| driver.awaited_shard().is_some());
    let mut rests = false;
    let mut wanted = Wanted::default();
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stop| *stop) => break,
            Ok(()) = worlds.changed() => {
                let world = worlds.borrow_and_update().clone();
                if let Some(world) = world {
                    drive.applied(world);
                }
            }
            Some(event) = inbox.recv() => drive.event(event),
            // Check this before the inputs that are nearly always ready.
            Ok(()) = leaving.changed() => {
                wanted = *leaving.borrow_and_update();
                drive.call(|driver| driver.leave(wanted.leaves));
            }
            _ = ticks.tick() => {
                drive.tick();
                rests = drive.pause() > tick;
                if rests {
                    ticks.reset_at(clock::ticks::within(drive.pause()));
                }
                // Cancelling a handover also releases its waiters.
                let is_done = !(wanted.leaves && drive.call(|driver| driver.has_heirs()));
                if is_done && *hands_over.borrow() < wanted.number {
                    hands_over.send_replace(wanted.number);
                }
            }
            () = tokio::time::sleep_until(retry_at), if awaits_shard() => {
                drive.call(Driver::retry_shards);
                retry_at = tokio::time::Instant::now() + drive::RETRY;
            }
            () = shared.is_active.notified(), if rests => {
                rests = false;
                ticks.reset_after(tick);
            }
            () = shared.has_work.notified() => {
                drive.work();
                tokio::task::yield_now().await;
            }
        }
    }
    drive.call(Driver::end);
    endpoint.close().await;
}
