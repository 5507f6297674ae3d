//! The state that the workers and the data thread share: the state machine and the links to other
//! nodes, behind one mutex.
//!
//! Locks are taken in this order: the collector's, this mutex, a lane's. No thread waits for a
//! shard while it holds this mutex.

use super::batching::Batching;
use super::failures::ResyncFailures;
use super::source::Source;
use super::streams::AllStreams;
use super::{Followers, StandbyBacklog};
use crate::clock;
use crate::engine::{Engine, LogPiece};
use crate::peer::{Batch, Lanes};
use crate::wal::commits::Commits;
use cluster::group_set::GroupSet;
use cluster::replication::{Flows, Output, Replication};
use cluster::time::Millis;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};

pub(super) type Core = Replication<LogPiece>;

pub(super) fn now() -> Millis {
    Millis(clock::boot_millis())
}

pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// Notified when a claim or an [`super::apply::Exclusion`] ends.
    pub(super) released: Condvar,
    pub(super) engine: Arc<Engine>,
    pub(super) source: Source,
    pub(super) batching: Batching,
    pub(super) lanes: Option<Lanes>,
    pub(super) followers: Arc<Followers>,
    pub(super) commits: Arc<Commits>,
    pub(super) standby: Arc<StandbyBacklog>,
    /// The data thread's runtime, whose blocking pool serves [`Shared::run_in_pool`].
    pub(super) pool: Handle,
    /// The runtime of the thread `data-wire`.
    pub(super) wire: Handle,
    pub(super) events: mpsc::Sender<super::Event>,
    /// Notified when the state has work for the data thread.
    pub(super) has_work: Notify,
    /// Notified on any activity, so that a resting data thread ticks at its normal rate again.
    pub(super) is_active: Notify,
    /// When that last happened.
    pub(super) active_ms: AtomicU64,
}

#[derive(Default)]
pub(super) struct State {
    /// `None` before this node is registered, and after replication has stopped.
    pub(super) core: Option<Core>,
    pub(super) streams: AllStreams,
    pub(super) failures: ResyncFailures,
    pub(super) sync_flows: Flows,
    /// The groups that are replicas in the engine, which learns its roles after the state machine.
    pub(super) replicas: GroupSet,
    /// The groups that the data thread is changing. Their records wait.
    pub(super) excluded: GroupSet,
    /// The groups with a record that could not be applied, until the data thread has handled that.
    pub(super) rejected: GroupSet,
    /// The shards whose incoming records are skipped, because a long command holds them.
    pub(super) held_shards: BTreeSet<usize>,
    /// The shards whose own records could not be collected, and since when.
    pub(super) uncollected: BTreeMap<usize, Millis>,
    /// Whether a round of the log was requested in order to acknowledge records.
    pub(super) awaits_log: bool,
    /// Whether a synchronous group has begun to serve, which the data thread has yet to announce.
    pub(super) has_opened: bool,
    /// The delay of writers that outgoing resyncs need.
    pub(super) resync_delay_ms: u64,
    /// The value last passed to `on_delay`.
    pub(super) delay_ms: u64,
    pub(super) on_delay: Option<Box<dyn Fn(u64) + Send>>,
}

/// The locked state. Waiting clients are woken and packets leave only after it is unlocked.
pub(super) struct Locked<'a> {
    state: MutexGuard<'a, State>,
    round: Round<'a>,
    _batch: Option<Batch<'a>>,
}

struct Round<'a> {
    commits: &'a Commits,
    ends: bool,
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        if self.ends {
            self.commits.end_round();
        }
    }
}

impl Locked<'_> {
    /// Wakes the clients that wait for replicas.
    pub(super) fn end_round(&mut self) {
        self.round.ends = true;
    }

    pub(super) fn unlocked<T>(&mut self, work: impl FnOnce() -> T) -> T {
        MutexGuard::unlocked(&mut self.state, work)
    }
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Shared {
    pub(super) fn lock(&self) -> Locked<'_> {
        let round = Round { commits: &self.commits, ends: false };
        Locked { state: self.state.lock(), round, _batch: self.lanes.as_ref().map(Lanes::batch) }
    }

    /// Locks the state for a call of the state machine, if there is one.
    pub(super) fn with_core<T>(&self, call: impl FnOnce(&mut Core) -> T) -> Option<T> {
        self.state.lock().core.as_mut().map(call)
    }

    /// Publishes and sends what follows from a change of the state machine, and leaves all other
    /// actions to the data thread.
    pub(super) fn settle(&self, state: &mut Locked<'_>) {
        self.advance_commits(state);
        while let Some((to, message)) = state.core.as_mut().and_then(Core::poll_message) {
            state.send(to, &message);
        }
        let has_actions = state.core.as_ref().is_some_and(Core::has_actions);
        if has_actions || state.has_opened || state.streams.broken().is_some() {
            self.has_work.notify_one();
        }
    }

    /// The next action for the data thread. Sends all messages before it, also delayed ones.
    pub(super) fn poll(&self) -> Option<Output> {
        let mut state = self.lock();
        self.advance_commits(&mut state);
        loop {
            match state.core.as_mut()?.poll()? {
                Output::Send(to, message) => state.send(to, &message),
                action => return Some(action),
            }
        }
    }

    /// Runs a job that would hold up a worker.
    pub(super) fn run_in_pool(&self, job: impl FnOnce() + Send + 'static) {
        if self.lanes.as_ref().is_some_and(|lanes| lanes.current().is_some()) {
            self.pool.spawn_blocking(job);
        } else {
            // A new thread inherits its creator's priority, and the data thread has a low one.
            let pool = self.pool.clone();
            self.wire.spawn(async move { drop(pool.spawn_blocking(job)) });
        }
    }

    pub(super) fn note_activity(&self, now: Millis) {
        if self.active_ms.load(Ordering::Relaxed) != now.0 {
            self.active_ms.store(now.0, Ordering::Relaxed);
            self.is_active.notify_one();
        }
    }
}

impl State {
    /// Publishes the delay of writers, if it has changed.
    pub(super) fn publish_delay(&mut self) {
        let delay_ms = self.core.as_ref().map_or(0, Core::delay_ms).max(self.resync_delay_ms);
        if std::mem::replace(&mut self.delay_ms, delay_ms) != delay_ms {
            self.on_delay.iter().for_each(|on_delay| on_delay(delay_ms));
        }
    }
}
