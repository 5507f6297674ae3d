//! The state of a node's streams, behind locks, and its replies to other nodes.

use super::losses::{Inbound, Outbound};
use super::mirror::Mirror;
use super::sequencer::Sequencer;
use super::stream::Readers;
use super::tickets::Tickets;
use super::wire::Poll;
use super::{Cluster, Grant, Loss, Reply, Request};
use crate::limits::streams::{CLAIM_MS_MAX, POLL_WAIT_MS};
use crabcache_common::acl::Acl;
use parking_lot::Mutex;
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The sources of time and randomness.
#[derive(Clone, Copy, Debug)]
pub struct System {
    /// Monotonic milliseconds.
    pub now: fn() -> u64,
    /// Random numbers, which need not be secret.
    pub random: fn() -> u64,
}

/// The event streams of a node, and the channels that it numbers for all nodes. No two of its locks
/// are held together.
pub struct Streams {
    pub(super) system: System,
    pub(super) cluster: OnceLock<Box<dyn Cluster>>,
    /// Whether the sequencer has a channel. It is all that PUBLISH reads while there is none.
    is_numbering: AtomicBool,
    sequencer: Mutex<Sequencer>,
    /// Wakes the calls that wait for the sequencer.
    numbered: Notify,
    pub(super) mirror: Mutex<Mirror>,
    /// Wakes the tasks that poll when the mirror needs further channels.
    pub(super) requested: Notify,
    pub(super) readers: Mutex<Readers>,
    pub(super) tickets: Mutex<Tickets>,
    outbound: Mutex<Outbound>,
    inbound: Mutex<Inbound>,
}

impl Streams {
    /// Creates the state of a node without streams.
    pub fn new(system: System) -> Streams {
        Streams {
            system,
            cluster: OnceLock::new(),
            is_numbering: AtomicBool::new(false),
            sequencer: Mutex::new(Sequencer::new((system.random)())),
            numbered: Notify::new(),
            mirror: Mutex::default(),
            requested: Notify::new(),
            readers: Mutex::default(),
            tickets: Mutex::default(),
            outbound: Mutex::new(Outbound::new((system.random)())),
            inbound: Mutex::default(),
        }
    }

    pub(super) fn now(&self) -> u64 {
        (self.system.now)()
    }

    /// Whether this node numbers any channel.
    #[inline]
    pub fn is_numbering(&self) -> bool {
        self.is_numbering.load(Ordering::Acquire)
    }

    /// Takes a message that was published on any node.
    #[inline]
    pub fn record(&self, channel: &[u8], payload: &[u8]) {
        if self.is_numbering() {
            self.number(channel, payload);
        }
    }

    #[inline(never)]
    fn number(&self, channel: &[u8], payload: &[u8]) {
        let is_numbered = self.sequencer.lock().record(channel, payload, self.now());
        if is_numbered {
            self.numbered.notify_waiters();
        }
    }

    /// Runs a step that may add or remove channels.
    fn with_sequencer<R>(&self, step: impl FnOnce(&mut Sequencer, u64) -> R) -> R {
        let mut sequencer = self.sequencer.lock();
        let result = step(&mut sequencer, self.now());
        self.is_numbering.store(!sequencer.table.is_empty(), Ordering::Release);
        result
    }

    /// Sets the nodes to which this one sends published messages. Call it after that has changed.
    pub fn set_receivers(&self, nodes: &[u64]) {
        self.outbound.lock().set_receivers(nodes, self.now());
    }

    /// Notes that published messages for a node may have been dropped.
    pub fn note_dropped(&self, node: u64) {
        self.outbound.lock().record(node, self.now());
    }

    /// Sets the other members of the cluster.
    pub fn set_members(&self, nodes: &[u64]) {
        let lost_at = self.inbound.lock().set_members(nodes, self.now());
        self.record_loss(lost_at);
    }

    /// Takes a node's reply to [`Request::LastLoss`], or `None` if it has none.
    pub(super) fn note_report(&self, node: u64, loss: Option<Loss>) {
        let lost_at = self.inbound.lock().report(node, loss, self.now());
        self.record_loss(lost_at);
    }

    fn record_loss(&self, lost_at: Option<u64>) {
        if let Some(lost_at) = lost_at {
            self.sequencer.lock().record_loss(lost_at, self.now());
            self.numbered.notify_waiters();
        }
    }

    /// Drops what has expired, and follows channels to their new primaries. Call it regularly.
    pub fn tick(&self) {
        self.with_sequencer(Sequencer::tick);
        self.tickets.lock().tick(self.now());
        let unavailable = self.mirror.lock().tick(|channel| self.primary(channel), self.now());
        self.readers.lock().wake(&unavailable);
        self.requested.notify_waiters();
    }

    /// Replies to a node, which may be this one, within a limited time.
    pub async fn answer(&self, from: u64, request: Request, acl: &Acl) -> Reply {
        let reply = match request {
            Request::Poll(poll) => self.answer_poll(poll).await,
            Request::Interrupt(session) => {
                self.sequencer.lock().interrupt(session);
                self.numbered.notify_waiters();
                None
            }
            Request::Prepare(channel) => {
                self.with_sequencer(|it, now| it.prepare(&channel, now)).map(Reply::Position)
            }
            Request::Claim(channel, after, digest) => {
                let claim = |sequencer: &mut Sequencer| sequencer.claim(&channel, after, digest);
                self.wait_for(CLAIM_MS_MAX, claim).await.map(Reply::Position)
            }
            Request::LastLoss => self.outbound.lock().last(from, self.now()).map(Reply::Loss),
            Request::Redeem(secret) => self.grant(secret, acl).map(Reply::Grant),
        };
        reply.unwrap_or(Reply::Nothing)
    }

    async fn answer_poll(&self, poll: Poll) -> Option<Reply> {
        self.with_sequencer(|sequencer, now| sequencer.begin_poll(&poll, now)).then_some(())?;
        let batches = self.wait_for(POLL_WAIT_MS, |it| it.collect(poll.session)).await;
        Some(Reply::Batches(batches.unwrap_or_default()))
    }

    async fn wait_for<R>(&self, ms: u64, find: impl Fn(&mut Sequencer) -> Option<R>) -> Option<R> {
        let found = async {
            loop {
                let changed = self.numbered.notified();
                if let Some(found) = find(&mut self.sequencer.lock()) {
                    return found;
                }
                changed.await;
            }
        };
        timeout(Duration::from_millis(ms), found).await.ok()
    }

    fn grant(&self, secret: u128, acl: &Acl) -> Option<Grant> {
        let (user, channels) = self.tickets.lock().redeem(secret, self.now())?;
        // By its ID: a new user with the name of a deleted one does not inherit its tickets.
        let user = acl.user(user).filter(|user| user.is_on())?;
        Some(Grant { user: user.name().to_owned().into(), channels })
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("is_numbering", &self.is_numbering).finish_non_exhaustive()
    }
}
