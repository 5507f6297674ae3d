//! QUIC connections that the workers drive themselves, so that a forwarded command or a record
//! passes between no threads (`docs/internals/forwarding.md`).
//!
//! A lane is a UDP socket, a timer and some connections behind a mutex. There is one for each
//! worker. A connection carries [`Channel`]s. In a turn, the driver of a lane receives packets,
//! unlocks the lane and calls the handlers of the channels. All that it sends in a [`Batch`] leaves
//! together at the end.

mod channel;
mod lane;
mod link;
mod links;
mod setup;
mod standby;
mod steering;
mod stream;
mod times;

pub use channel::{Channel, ChannelHandler};

use super::endpoint::Core;
use super::link::Chain;
use super::transport::Farewell;
use super::{EndpointOptions, Handler, PeerError};
use crate::limits::lanes::{LANES_MAX, TIMEOUT_LATE, TURN_BYTES};
use arc_swap::ArcSwapOption;
use cluster::bits::set_bits;
use cluster::topology::NodeId;
use crabcache_common::clock;
use crabcache_common::security::{Identity, NodeName};
use lane::Lane;
use link::{ChannelId, Link, Recipient};
use parking_lot::Mutex;
use quinn::AsyncUdpSocket;
use standby::{Presence, Standby};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::net::UdpSocket;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use steering::{EndpointSocket, Port};

/// Accepts an incoming channel.
pub type Listener = Box<dyn Fn(&Channel) -> Arc<dyn ChannelHandler> + Send + Sync>;

/// See [`Lanes::set_hook`].
pub type Hook = Box<dyn Fn() + Send + Sync>;

/// The thread that drives a lane.
#[derive(Clone, Copy)]
pub enum Driver {
    /// The worker to which the lane is assigned.
    Worker,
    /// The standby thread. It serves all lanes, so it must not block.
    Standby,
}

thread_local! {
    /// During a batch, a bit for each lane that has to be flushed at its end.
    static UNFLUSHED: Cell<Option<u64>> = const { Cell::new(None) };
    /// During a worker's round, its lane.
    static CURRENT: Cell<Option<usize>> = const { Cell::new(None) };
    /// During a worker's round and its flush, a bit for each lane that it drives.
    static DRIVEN: Cell<u64> = const { Cell::new(0) };
    /// The number of workers that drove lanes when that round began.
    static DRIVEN_AMONG: Cell<usize> = const { Cell::new(0) };
}

/// Whether this thread is the lane's worker, which asks for its timeout before it waits.
fn is_driven_here(lane: usize) -> bool {
    DRIVEN.get() & 1 << lane != 0
}

const _: () = assert!(LANES_MAX <= u64::BITS as usize);

/// The lanes of a node. Clones share them.
#[derive(Clone)]
pub struct Lanes(Arc<Inner>);

struct Inner {
    port: Arc<Port>,
    endpoint: OnceLock<Weak<Core>>,
    workers: Box<[WorkerState]>,
    /// The number of workers that drive lanes.
    active: AtomicUsize,
    listeners: Mutex<BTreeMap<u8, Arc<Listener>>>,
    hook: ArcSwapOption<Hook>,
    standby: Standby,
    standby_thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
#[repr(align(128))]
struct WorkerState {
    rounds: AtomicU64,
    presence: Presence,
    waker: OnceLock<Waker>,
}

/// Defers what this thread sends until it is dropped. Do not hold it across an await.
#[must_use]
pub struct Batch<'a> {
    /// `None` within another batch.
    lanes: Option<&'a Lanes>,
    _not_send: PhantomData<*const ()>,
}

impl Drop for Batch<'_> {
    #[inline]
    fn drop(&mut self) {
        let Some(lanes) = self.lanes else { return };
        CURRENT.set(None);
        set_bits(UNFLUSHED.take().unwrap_or(0)).for_each(|lane| lanes.flush(lane));
        let driven = DRIVEN.take();
        if driven != 0 && lanes.active() != DRIVEN_AMONG.get() {
            // A lane's new worker may have begun to wait without knowing of its latest timeouts.
            set_bits(driven).for_each(|lane| lanes.lane(lane).arm_watched());
        }
    }
}

impl Lanes {
    /// Opens lanes on the port of the endpoint's socket.
    pub(super) fn bind(
        socket: &UdpSocket,
        options: &EndpointOptions,
        identity: &Identity,
        admission: &Arc<dyn Handler>,
    ) -> io::Result<Lanes> {
        let port = Arc::new(setup::open(socket, options, identity, admission)?);
        Ok(Lanes(Arc::new(Inner {
            workers: port.lanes.iter().map(|_| WorkerState::default()).collect(),
            port,
            endpoint: OnceLock::new(),
            active: AtomicUsize::new(1),
            listeners: Mutex::default(),
            hook: ArcSwapOption::empty(),
            standby: Standby::new()?,
            standby_thread: Mutex::default(),
        })))
    }

    /// Makes the endpoint's socket pass on the packets that belong to the lanes.
    pub(super) fn wrap(&self, socket: Arc<dyn AsyncUdpSocket>) -> Arc<dyn AsyncUdpSocket> {
        Arc::new(EndpointSocket { socket, port: self.0.port.clone() })
    }

    /// Starts the standby thread, which runs until [`Lanes::close`].
    pub(super) fn start(&self, endpoint: &Arc<Core>) -> io::Result<()> {
        let _ = self.0.endpoint.set(Arc::downgrade(endpoint));
        let (lanes, thread) = (self.clone(), thread::Builder::new().name("standby".into()));
        *self.0.standby_thread.lock() = Some(thread.spawn(move || standby::run(&lanes))?);
        Ok(())
    }

    #[inline]
    fn lane(&self, index: usize) -> &Lane {
        &self.0.port.lanes[index]
    }

    /// The number of lanes.
    #[inline]
    pub fn count(&self) -> usize {
        self.0.workers.len()
    }

    /// The number of workers that drive lanes.
    #[inline]
    pub fn active(&self) -> usize {
        self.0.active.load(Ordering::Relaxed)
    }

    /// The worker that drives a lane.
    pub fn worker_of(&self, lane: usize) -> usize {
        lane % self.active()
    }

    /// The lane of this thread, if it is a worker within a round.
    #[inline]
    pub fn current(&self) -> Option<usize> {
        CURRENT.get()
    }

    /// Accepts incoming channels of a kind other than 0. Those without a listener are refused.
    pub fn listen(&self, kind: u8, listener: Listener) {
        self.0.listeners.lock().insert(kind, Arc::new(listener));
    }

    /// The listener that accepts channels of this kind.
    pub fn listener(&self, kind: u8) -> Option<Arc<Listener>> {
        self.0.listeners.lock().get(&kind).cloned()
    }

    /// Opens a channel to a node, which must have lanes too. Messages wait until it is connected.
    ///
    /// # Errors
    /// When the lane cannot dial now. It takes the address from the endpoint's connection to the
    /// node. If there is none, one is started for the next attempt.
    pub fn open(
        &self,
        lane: usize,
        node: NodeId,
        kind: u8,
        handler: Arc<dyn ChannelHandler>,
    ) -> Result<Channel, PeerError> {
        let dialled = self.lane(lane).links.lock().dialled(node);
        let link = dialled.map_or_else(|| self.dial(lane, node), Ok)?;
        let id = ChannelId { node, link, stream: 0 };
        Channel { lanes: self.clone(), lane, id }.open_sibling(kind, handler)
    }

    fn dial(&self, lane: usize, node: NodeId) -> Result<u64, PeerError> {
        let endpoint = self.0.endpoint.get().and_then(Weak::upgrade);
        let endpoint = endpoint.filter(|_| !self.0.standby.has_stopped());
        let endpoint = endpoint.ok_or(PeerError::Unknown(node))?;
        let address = endpoint.link(node)?.now()?.remote_address();
        let name = NodeName { node, ..endpoint.name };
        self.lane(lane).links.lock().dial(name, address, clock::instant())
    }

    /// Sets a function that is called before the flush at the end of every round of a worker, and
    /// of every turn of the standby thread.
    pub fn set_hook(&self, hook: Hook) {
        self.0.hook.store(Some(Arc::new(hook)));
    }

    /// Requests a turn of a lane, and so a call of the hook, after `delay`. Of several pending
    /// requests, the earliest and the latest are kept.
    pub fn schedule(&self, lane: usize, delay: Duration) {
        let now = clock::instant();
        self.lane(lane).schedule(now + delay, now);
        self.0.standby.note_use();
    }

    /// Makes sure that the hook is called within `STANDBY_MS`, even if this round takes longer.
    #[inline]
    pub fn expect_hook(&self) {
        self.0.standby.hurry();
    }

    /// Begins a batch.
    #[inline]
    pub fn batch(&self) -> Batch<'_> {
        let outer = UNFLUSHED.get();
        UNFLUSHED.set(outer.or(Some(0)));
        Batch { lanes: outer.is_none().then_some(self), _not_send: PhantomData }
    }

    /// Sends what a lane has queued, without waiting for the end of the batch.
    fn flush(&self, lane: usize) {
        self.lane(lane).flush();
    }

    fn flush_soon(&self, lane: usize) {
        self.0.standby.note_use();
        match UNFLUSHED.get() {
            Some(unflushed) => UNFLUSHED.set(Some(unflushed | 1 << lane)),
            None => self.flush(lane),
        }
    }

    /// Whether no input waits for a driver.
    pub fn is_idle(&self) -> bool {
        standby::readable(self, 0..self.count(), Some(0)).is_empty()
            && !self.0.port.lanes.iter().any(Lane::is_delivering)
    }

    /// Closes the connections to a node, and with `incoming` also those from it.
    pub(super) fn disconnect(&self, node: NodeId, incoming: bool, farewell: Farewell) {
        let is_selected = |link: &Link| incoming || link.quic.side().is_client();
        self.close_links(&|link| link.node == Some(node) && is_selected(link), farewell);
    }

    /// The certificates of the other side of each open connection.
    pub(super) fn chains(&self) -> Vec<Chain> {
        let mut chains = Vec::new();
        for lane in &self.0.port.lanes {
            chains.extend(lane.links.lock().by_number.values().filter_map(|link| link.chain()));
        }
        chains
    }

    /// Closes the connections that were authenticated with these certificates.
    pub(super) fn distrust(&self, chain: &Chain) {
        self.close_links(&|link| link.chain().as_ref() == Some(chain), Farewell::Untrusted);
    }

    fn close_links(&self, selects: &dyn Fn(&Link) -> bool, farewell: Farewell) {
        for lane in &self.0.port.lanes {
            lane.flush();
            lane.links.lock().close(selects, farewell, clock::instant());
            lane.flush();
        }
    }

    /// Closes all connections, ends the standby thread and drops all handlers.
    pub(super) fn close(&self) {
        self.0.standby.stop();
        self.0.hook.store(None);
        let listeners = std::mem::take(&mut *self.0.listeners.lock());
        drop(listeners);
        self.close_links(&|_| true, Farewell::Closing);
        if let Some(thread) = self.0.standby_thread.lock().take() {
            // A panic has been reported already.
            let _ = thread.join();
        }
        (0..self.count()).for_each(|lane| self.deliver(lane, usize::MAX, Driver::Standby));
    }
}

/// What the workers call.
impl Lanes {
    /// Registers the waker that makes a worker run a round.
    pub fn attach(&self, worker: usize, waker: Waker) {
        self.0.workers.get(worker).map(|state| state.waker.set(waker));
    }

    /// Distributes the lanes over the first `active` workers, and wakes all workers so that they
    /// watch the right ones.
    pub fn set_active(&self, active: usize) {
        self.0.active.store(active.clamp(1, self.count()), Ordering::Relaxed);
        self.0.workers.iter().filter_map(|state| state.waker.get()).for_each(Waker::wake_by_ref);
    }

    /// The descriptors that become readable when a lane needs a turn. Edge triggering is enough.
    pub fn descriptors(&self, lane: usize) -> impl Iterator<Item = RawFd> {
        self.lane(lane).descriptors()
    }

    fn driven_by(&self, worker: usize) -> impl Iterator<Item = usize> {
        let active = self.active();
        (worker..if worker < active { self.count() } else { 0 }).step_by(active)
    }

    /// How long a worker may wait before its next round. Its lanes' descriptors do not announce
    /// that time.
    pub fn timeout_nanos(&self, worker: usize) -> Option<u64> {
        let now = clock::instant();
        let first =
            self.driven_by(worker).filter_map(|it| self.lane(it).next_timeout(now)).min()?;
        Some(first.saturating_duration_since(now).as_nanos() as u64)
    }

    /// Notes that a worker does nothing but wait for its descriptors until its next round.
    #[inline]
    pub fn begin_wait(&self, worker: usize) {
        self.0.workers.get(worker).inspect(|state| state.presence.set_waiting());
    }

    /// Notes that a worker waits, or does other work, until its next round.
    pub fn leave_loop(&self, worker: usize) {
        self.0.workers.get(worker).inspect(|state| state.presence.set_unknown());
    }

    /// Begins a round of a worker, which is one batch.
    #[inline]
    pub fn begin_round(&self, worker: usize) -> Batch<'_> {
        if let Some(WorkerState { rounds, presence, .. }) = self.0.workers.get(worker) {
            presence.set_running(clock::monotonic_nanos());
            rounds.store(rounds.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        }
        DRIVEN_AMONG.set(self.active());
        DRIVEN.set(self.driven_by(worker).fold(0, |bits, lane| bits | 1 << lane));
        CURRENT.set(Some(worker % self.count()));
        self.batch()
    }

    /// Receives a lane's packets for its worker, and calls the handlers of its channels. The turn
    /// grows with the bytes that the worker's clients have just sent, so that a node keeps up with
    /// the records of equally busy ones.
    pub fn turn(&self, lane: usize, client_bytes: usize) {
        self.handle(
            lane,
            Driver::Worker,
            TURN_BYTES.saturating_add(client_bytes.saturating_mul(2)),
        );
    }

    /// Gives a turn to the lanes for which [`Lanes::timeout_nanos`] has passed.
    pub fn handle_timeouts(&self, worker: usize) {
        let now = clock::instant();
        for lane in self.driven_by(worker) {
            if let Some(at) = self.lane(lane).watched().filter(|at| *at <= now) {
                // A worker that is on time has just seen that no packet waits. One that is late
                // may not have read the packet that cancels the timeout.
                let bytes = if now - at > TIMEOUT_LATE { TURN_BYTES } else { 0 };
                self.handle(lane, Driver::Worker, bytes);
            }
        }
    }

    fn handle(&self, lane: usize, driver: Driver, bytes: usize) {
        let _batch = self.batch();
        let events = self.lane(lane).receive(&self.0.port, bytes);
        self.flush_soon(lane);
        self.deliver(lane, events, driver);
    }

    /// Sends what would otherwise leave at the end of the round. The other nodes can then work
    /// while this worker does something that takes long.
    pub fn send_early(&self) {
        self.call_hook();
        if let Some(unflushed) = UNFLUSHED.get() {
            UNFLUSHED.set(Some(0));
            set_bits(unflushed).for_each(|lane| self.flush(lane));
        }
    }

    /// Delivers the events that a worker has caused on its own lanes, and calls the hook.
    #[inline]
    pub fn end_round(&self, worker: usize) {
        let used = set_bits(UNFLUSHED.get().unwrap_or(0));
        for lane in used.filter(|lane| self.worker_of(*lane) == worker) {
            let events = self.lane(lane).links.lock().events.len();
            self.deliver(lane, events, Driver::Worker);
        }
        self.call_hook();
    }

    #[inline]
    fn call_hook(&self) {
        if let Some(hook) = &*self.0.hook.load() {
            hook();
        }
    }

    /// Takes events one at a time, so that the rest stays with the lane if a handler blocks.
    fn deliver(&self, lane: usize, count: usize, driver: Driver) {
        self.lane(lane).delivering.fetch_add(1, Ordering::Relaxed);
        for (id, recipient) in std::iter::from_fn(|| self.lane(lane).next_event()).take(count) {
            let channel = Channel { lanes: self.clone(), lane, id };
            let handler = match recipient {
                Recipient::Handler(handler) => Some(handler),
                Recipient::Listener(kind) => {
                    let listener = self.listener(kind);
                    listener.map(|accept| accept(&channel)).inspect(|it| channel.set_handler(it))
                }
            };
            match handler {
                Some(handler) => handler.on_event(&channel, driver),
                None => channel.close(),
            }
        }
        self.lane(lane).delivering.fetch_sub(1, Ordering::Relaxed);
    }

    /// The number of rounds that the lane's worker has begun.
    pub fn rounds(&self, lane: usize) -> u64 {
        self.0.workers[self.worker_of(lane)].rounds.load(Ordering::Relaxed)
    }

    fn presence(&self, lane: usize) -> &Presence {
        &self.0.workers[self.worker_of(lane)].presence
    }

    fn wake_worker(&self, lane: usize) {
        self.0.workers[self.worker_of(lane)].waker.get().inspect(|waker| waker.wake_by_ref());
    }
}
