//! The state that all threads share: the state machine and the links to other nodes, behind one
//! mutex.
//!
//! Locks are taken in this order: the collector's, this mutex, a lane's. No thread waits for a
//! shard while it holds this mutex.

use super::commits::advance_commits;
use super::failures::ResyncFailures;
use super::peers::Peers;
use super::{Followers, Host, Link, StandbyBacklog};
use cluster::group_set::GroupSet;
use cluster::replication::{Flows, Output, Replication};
use cluster::time::Millis;
use crabcache_engine::engine::{Engine, LogPiece};
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The state machine.
pub type Core = Replication<LogPiece>;

/// What all threads of a node share.
pub struct Shared<L> {
    /// See [`Host::lock`].
    pub state: Mutex<State<L>>,
    /// Notified when a claim or an [`super::apply::Exclusion`] ends.
    pub(super) released: Condvar,
    /// The data.
    pub engine: Arc<Engine>,
    /// How far the replicas of this node's groups are.
    pub followers: Arc<Followers>,
    pub(super) standby: Arc<StandbyBacklog>,
}

/// The part of [`Shared`] behind its mutex.
#[derive(Default)]
pub struct State<L> {
    /// `None` before this node is registered, and after replication has stopped.
    pub core: Option<Core>,
    /// The connections with other nodes.
    pub peers: Peers<L>,
    pub(super) failures: ResyncFailures,
    /// The flows of synchronous databases.
    pub sync_flows: Flows,
    /// The groups that are replicas in the engine, which learns its roles after the state machine.
    pub(super) replicas: GroupSet,
    /// The groups that the driver is changing. Their records wait.
    pub(super) excluded: GroupSet,
    /// The groups with a record that could not be applied, until the driver has handled that.
    pub(super) rejected: GroupSet,
    /// The shards whose incoming records are skipped, because a long command holds them.
    pub(super) held_shards: BTreeSet<usize>,
    /// The shards whose own records could not be collected, and since when.
    pub uncollected: BTreeMap<usize, Millis>,
    /// Whether a sync of the log was requested in order to acknowledge records.
    pub awaits_log: bool,
    /// Whether the clients that wait for replicas must look again.
    pub wakes_clients: bool,
    /// Whether a synchronous group has begun to serve, which the driver has yet to announce.
    pub(super) has_opened: bool,
    /// The delay of writers that outgoing resyncs need.
    pub(super) resync_delay_ms: u64,
    /// The value last passed to `on_delay`.
    delay_ms: u64,
    on_delay: Option<Box<dyn Fn(u64) + Send>>,
}

impl<L: Link> Shared<L> {
    /// Creates the state of a node that is not registered yet. `on_delay` receives the delay of
    /// each write in milliseconds, whenever it changes.
    pub fn new(
        engine: Arc<Engine>,
        followers: Arc<Followers>,
        standby: Arc<StandbyBacklog>,
        on_delay: Box<dyn Fn(u64) + Send>,
    ) -> Shared<L> {
        let state = Mutex::new(State { on_delay: Some(on_delay), ..State::default() });
        Shared { state, released: Condvar::new(), engine, followers, standby }
    }

    /// Locks the state for a call of the state machine, if there is one.
    pub fn with_core<T>(&self, call: impl FnOnce(&mut Core) -> T) -> Option<T> {
        self.state.lock().core.as_mut().map(call)
    }
}

impl<L> State<L> {
    /// Publishes the delay of writers, if it has changed.
    pub(super) fn publish_delay(&mut self) {
        let delay_ms = self.core.as_ref().map_or(0, Core::delay_ms).max(self.resync_delay_ms);
        if std::mem::replace(&mut self.delay_ms, delay_ms) != delay_ms {
            self.on_delay.iter().for_each(|on_delay| on_delay(delay_ms));
        }
    }
}

/// Publishes and sends what follows from a change of the state machine, and leaves all other
/// actions to the driver.
pub fn settle<H: Host>(host: &H, state: &mut State<H::Link>) {
    advance_commits(host, state);
    while let Some((to, message)) = state.core.as_mut().and_then(Core::poll_message) {
        state.send(to, &message, host.now());
    }
    let has_actions = state.core.as_ref().is_some_and(Core::has_actions);
    if has_actions || state.has_opened || state.peers.broken().is_some() {
        host.wake();
    }
}

/// The next action for the driver. Sends all messages before it, also delayed ones.
pub(super) fn poll(host: &impl Host) -> Option<Output> {
    let mut state = host.lock();
    advance_commits(host, &mut state);
    loop {
        match state.core.as_mut()?.poll()? {
            Output::Send(to, message) => state.send(to, &message, host.now()),
            action => return Some(action),
        }
    }
}

/// Adds new pieces of the log to the backlogs. The records of the `held` shards are still missing.
pub fn collected(host: &impl Host, pieces: Vec<LogPiece>, held: &[usize]) {
    let shared = host.shared();
    shared.standby.add(&pieces, || host.now());
    let mut state = shared.state.lock();
    let now = host.now();
    let since = shared.followers.take_oldest_record().unwrap_or(now);
    let late = state.uncollected.extract_if(.., |shard, _| !held.contains(shard));
    let executed = late.map(|(_, since)| since).fold(since, Millis::min);
    for shard in held {
        state.uncollected.entry(*shard).or_insert(since);
    }
    if let Some(core) = &mut state.core {
        pieces.into_iter().for_each(|piece| core.logged_since(piece, executed, now));
    }
    state.publish_delay();
}
