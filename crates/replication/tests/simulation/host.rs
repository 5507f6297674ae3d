//! What the driver gets instead of threads, sockets and a log.

use super::disk::WALL_TIME;
use super::network::Stream;
use bytes::Bytes;
use cluster::message::Message;
use cluster::record::{Header, Seq};
use cluster::replication::Commit;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_engine::engine::{ApplyError, Collect, Engine, FollowError, Followed};
use crabcache_protocol::command::Time;
use crabcache_replication::replication::{
    DiscardReply, Host, Link, Shared, StandbyBacklog, State, collected,
};
use parking_lot::MutexGuard;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Bytes that may wait on a stream before no more records are added.
const AHEAD_BYTES: usize = 8192;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskState {
    #[default]
    Working,
    /// The log is full for most of every half second.
    Slow,
    /// The log cannot be written.
    LogFull,
    /// The Raft store cannot be written either.
    Full,
}

#[derive(Default)]
pub(crate) struct SimLink {
    pub(crate) stream: Option<Stream>,
    has_records: bool,
    was_full: bool,
}

impl SimLink {
    pub(crate) fn on(stream: Stream) -> SimLink {
        SimLink { stream: Some(stream), has_records: false, was_full: false }
    }
}

impl Link for SimLink {
    fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    fn send(&mut self, message: &Message<'_>) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.send(message.to_bytes().into()))
    }

    fn start_records(&mut self) {
        self.has_records = true;
    }

    fn accepts(&self, _: u64) -> bool {
        false
    }

    fn attach(&mut self, _: u64) -> bool {
        false
    }
}

pub(crate) struct SimHost {
    shared: Shared<SimLink>,
    pub(crate) now: Cell<Millis>,
    pub(crate) has_work: Cell<bool>,
    pub(crate) replies: RefCell<Vec<DiscardReply>>,
    pub(crate) disk: Cell<DiskState>,
    /// The shards that a long script holds.
    pub(crate) held: RefCell<BTreeSet<usize>>,
    /// The delay that writers must obey.
    pub(crate) delay_ms: Arc<AtomicU64>,
    commits: RefCell<BTreeMap<Group, Commit>>,
    rng: RefCell<fastrand::Rng>,
    /// Until when internal errors are injected, and whether one was since the world last looked.
    pub(crate) errors_until: Cell<Millis>,
    pub(crate) has_failed: Cell<bool>,
    /// The groups whose records an injected error has kept from the replicas, and when.
    pub(crate) missed: RefCell<BTreeMap<Group, Millis>>,
}

impl SimHost {
    pub(crate) fn new(engine: Engine, seed: u64, now: Millis) -> SimHost {
        let (delay_ms, standby) = (Arc::<AtomicU64>::default(), Arc::new(StandbyBacklog::new(0)));
        let delay = delay_ms.clone();
        let on_delay = Box::new(move |ms| delay.store(ms, Ordering::Relaxed));
        SimHost {
            shared: Shared::new(Arc::new(engine), Arc::default(), standby, on_delay),
            now: now.into(),
            has_work: Cell::default(),
            replies: RefCell::default(),
            disk: Cell::default(),
            held: RefCell::default(),
            delay_ms,
            commits: RefCell::default(),
            rng: fastrand::Rng::with_seed(seed).into(),
            errors_until: Cell::default(),
            has_failed: Cell::default(),
            missed: RefCell::default(),
        }
    }

    pub(crate) fn below(&self, end: u64) -> u64 {
        self.rng.borrow_mut().u64(..end)
    }

    /// Whether to inject an error, which happens so many times in a thousand.
    pub(crate) fn fails(&self, per_mille: u64) -> bool {
        let fails = self.now() < self.errors_until.get() && self.below(1000) < per_mille;
        self.has_failed.set(self.has_failed.get() || fails);
        fails
    }

    fn collect(&self, may_overflow: bool) -> Vec<usize> {
        let (engine, mut pieces) = (&self.shared.engine, Vec::new());
        let guards: Vec<_> = self.held.borrow().iter().map(|shard| engine.lock(*shard)).collect();
        let held = engine.collect_log(Collect::Waiting, &mut Vec::new(), &mut pieces);
        drop(guards);
        if may_overflow && !pieces.is_empty() && self.fails(2) {
            for mark in pieces.drain(..).flat_map(|piece| piece.marks().to_vec()) {
                self.missed.borrow_mut().insert(mark.group, self.now());
                self.shared.with_core(|core| core.missed(mark.group, mark.last, self.now()));
            }
        }
        collected(self, pieces, &held);
        held
    }
}

impl Host for SimHost {
    type Link = SimLink;
    type Guard<'a> = MutexGuard<'a, State<SimLink>>;

    fn shared(&self) -> &Shared<SimLink> {
        &self.shared
    }

    fn lock(&self) -> Self::Guard<'_> {
        self.shared.state.lock()
    }

    fn now(&self) -> Millis {
        self.now.get()
    }

    fn wall_time(&self) -> Time {
        WALL_TIME
    }

    /// Only a cluster with a standby uses this, and the simulated one has none.
    fn random(&self) -> u64 {
        0
    }

    fn coarse_nanos(&self) -> u64 {
        self.now().0 * 1_000_000
    }

    fn wake(&self) {
        self.has_work.set(true);
    }

    fn note_activity(&self, _: Millis) {}

    fn defer_reply(&self, reply: DiscardReply) {
        self.replies.borrow_mut().push(reply);
    }

    fn log_has_space(&self) -> bool {
        match self.disk.get() {
            DiskState::Working => true,
            DiskState::Slow => self.now().0 % 500 < 200,
            DiskState::LogFull | DiskState::Full => false,
        }
    }

    fn is_log_stuck(&self) -> bool {
        matches!(self.disk.get(), DiskState::LogFull | DiskState::Full)
    }

    fn stored(&self, _: Group) -> Seq {
        Seq(u64::MAX)
    }

    fn request_sync(&self) {}

    fn commit(&self, group: Group) -> Commit {
        self.commits.borrow().get(&group).copied().unwrap_or_default()
    }

    fn set_commit(&self, group: Group, commit: Commit) {
        self.commits.borrow_mut().insert(group, commit);
    }

    fn collect_all(&self) -> Vec<usize> {
        self.collect(false)
    }

    fn flush(self: &Arc<SimHost>, _: bool) {
        self.collect(true);
        self.transmit(&mut self.lock(), false);
    }

    fn transmit(self: &Arc<SimHost>, state: &mut Self::Guard<'_>, _: bool) {
        let State { core: Some(core), peers, .. } = &mut **state else { return };
        for (&node, peer) in peers.0.iter_mut().filter(|(_, peer)| peer.link.has_records) {
            let (Some(stream), mut out) = (&peer.link.stream, Default::default()) else { continue };
            if peer.link.was_full && stream.queued_bytes() < AHEAD_BYTES {
                core.transmitted(node, self.now());
            }
            while stream.queued_bytes() < AHEAD_BYTES && core.next_append(node, &mut out) {
                peer.is_broken |= !stream.send(out.parts().collect::<Vec<_>>().concat().into());
                out.clear();
            }
            peer.link.was_full = stream.queued_bytes() >= AHEAD_BYTES;
        }
    }

    fn await_shard(&self, shard: usize, _: Duration) -> bool {
        !self.is_locked(shard)
    }

    fn is_locked(&self, shard: usize) -> bool {
        self.held.borrow().contains(&shard)
    }

    fn follow(
        &self,
        header: &Header,
        payload: &Bytes,
        time: Time,
        _: Duration,
    ) -> Result<Option<Followed>, FollowError> {
        let engine = &self.shared.engine;
        if self.is_locked(engine.shard_of_group(header.group)) {
            return Ok(None);
        }
        match self.fails(1) {
            false => engine.follow_at(header, payload, time).map(Some),
            // The record may have changed the replica.
            true if header.seq.0.is_multiple_of(2) => {
                engine.follow_at(header, payload, time).and(Err(FollowError::Memory))
            }
            true => Err(FollowError::Payload(ApplyError::Group)),
        }
    }
}
