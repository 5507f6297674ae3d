//! The node as the replication driver's host. The workers and the data thread share it.

use super::Event;
use super::batching::Batching;
use super::source::Source;
use super::streams::Session;
use crate::limits::flows::INLINE_BYTES_MAX;
use cluster::record::Seq;
use cluster::replication::Commit;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_control::peer::{Batch, Lanes};
use crabcache_engine::engine::{Collect, MemoryClass};
use crabcache_protocol::command::Time;
use crabcache_replication::replication::{self as driver, DiscardReply, Host};
use crabcache_wal::wal::commits::Commits;
use parking_lot::MutexGuard;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};

pub(super) type State = driver::State<Session>;

pub(super) fn now() -> Millis {
    Millis(clock::boot_millis())
}

pub(super) struct Shared {
    pub(super) driver: driver::Shared<Session>,
    pub(super) source: Source,
    pub(super) batching: Batching,
    pub(super) lanes: Option<Lanes>,
    pub(super) commits: Arc<Commits>,
    /// The data thread's runtime, whose blocking pool serves [`Shared::run_in_pool`].
    pub(super) pool: Handle,
    /// The runtime of the thread `data-wire`.
    pub(super) wire: Handle,
    pub(super) events: mpsc::Sender<Event>,
    /// Notified when the state has work for the data thread.
    pub(super) has_work: Notify,
    /// Notified by [`Host::note_activity`], so that a resting data thread ticks often again.
    pub(super) is_active: Notify,
    /// When that last happened.
    pub(super) active_ms: AtomicU64,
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

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        self.round.ends = std::mem::take(&mut self.state.wakes_clients);
    }
}

impl Locked<'_> {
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
    /// A long message cannot be refused, so it displaces data while it arrives.
    pub(super) fn make_room_for_arrivals(&self) {
        let engine = &self.driver.engine;
        if engine.charges().bytes(MemoryClass::Transfers) > INLINE_BYTES_MAX as u64 {
            engine.make_room_for_transfer(0, clock::now());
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
}

impl Host for Shared {
    type Link = Session;
    type Guard<'a> = Locked<'a>;

    fn shared(&self) -> &driver::Shared<Session> {
        &self.driver
    }

    fn lock(&self) -> Locked<'_> {
        let round = Round { commits: &self.commits, ends: false };
        let state = self.driver.state.lock();
        Locked { state, round, _batch: self.lanes.as_ref().map(Lanes::batch) }
    }

    fn now(&self) -> Millis {
        now()
    }

    fn wall_time(&self) -> Time {
        clock::now()
    }

    fn random(&self) -> u64 {
        clock::random_u64()
    }

    fn coarse_nanos(&self) -> u64 {
        clock::tick()
    }

    fn wake(&self) {
        self.has_work.notify_one();
    }

    fn note_activity(&self, now: Millis) {
        if self.active_ms.load(Ordering::Relaxed) != now.0 {
            self.active_ms.store(now.0, Ordering::Relaxed);
            self.is_active.notify_one();
        }
    }

    fn defer_reply(&self, reply: DiscardReply) {
        let _ = self.events.try_send(Event::Discard(reply));
    }

    fn log_has_space(&self) -> bool {
        self.source.has_space()
    }

    fn is_log_stuck(&self) -> bool {
        self.source.is_stuck()
    }

    fn stored(&self, group: Group) -> Seq {
        self.source.stored(group)
    }

    fn request_sync(&self) {
        self.source.request_round();
    }

    fn commit(&self, group: Group) -> Commit {
        self.commits.get(group)
    }

    fn set_commit(&self, group: Group, commit: Commit) {
        self.commits.set(group, commit);
    }

    fn collect_all(&self) -> Vec<usize> {
        self.collect(Collect::Waiting).unwrap_or_default()
    }

    fn flush(self: &Arc<Shared>, may_wait: bool) {
        if may_wait { self.send_batch_from_pool() } else { self.send_batch() }
    }

    fn transmit(self: &Arc<Shared>, state: &mut Locked<'_>, awaited: bool) {
        self.send_records(state, awaited);
    }
}
