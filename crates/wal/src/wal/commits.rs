//! How far the logs of synchronous groups are committed. Replication publishes that here without
//! locks, and replies wait for it as they wait for the disk.

use super::bell::{Listener, Rounds};
use cluster::record::{Epoch, Seq};
use cluster::replication::Commit;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_common::clock;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

/// The commit positions of a node. A round ends whenever replicas have made progress, and at every
/// tick of replication.
pub struct Commits {
    groups: Box<[Entry]>,
    rounds: Rounds,
    on_hurry: OnceLock<Box<dyn Fn() + Send + Sync>>,
    lag_ms: AtomicU64,
}

#[derive(Default)]
struct Entry {
    /// 0 while the other fields change to a new epoch.
    epoch: AtomicU64,
    seq: AtomicU64,
    lease: AtomicU64,
    has_ended: AtomicBool,
}

impl Default for Commits {
    fn default() -> Commits {
        let (rounds, on_hurry, lag_ms) = Default::default();
        let groups = Group::with_pinned().map(|_| Entry::default()).collect();
        Commits { groups, rounds, on_hurry, lag_ms }
    }
}

impl Commits {
    /// The progress of the last epoch in which this node led the group.
    #[inline]
    pub fn get(&self, group: Group) -> Commit {
        let entry = &self.groups[usize::from(group.number())];
        let (epoch, has_ended) = (entry.epoch.load(Acquire), entry.has_ended.load(Acquire));
        let (seq, lease) = (Seq(entry.seq.load(Acquire)), Millis(entry.lease.load(Acquire)));
        match epoch == entry.epoch.load(Acquire) {
            true => Commit { epoch: Epoch(epoch), seq, lease, has_ended },
            false => Commit::default(),
        }
    }

    /// Publishes a group's progress. Only one thread at a time may call this.
    pub fn set(&self, group: Group, commit: Commit) {
        let entry = &self.groups[usize::from(group.number())];
        if entry.epoch.load(Relaxed) != commit.epoch.0 {
            entry.epoch.store(0, Release);
        }
        entry.seq.store(commit.seq.0, Release);
        entry.lease.store(commit.lease.0, Release);
        entry.has_ended.store(commit.has_ended, Release);
        entry.epoch.store(commit.epoch.0, Release);
    }

    /// Has the waiting records sent and acknowledged at once, instead of with the next batch.
    pub fn hurry(&self) {
        self.on_hurry.get().inspect(|hurry| hurry());
    }

    /// Sets what [`Commits::hurry`] calls. Only the first function counts.
    pub fn on_hurry(&self, hurry: Box<dyn Fn() + Send + Sync>) {
        let _ = self.on_hurry.set(hurry);
    }

    /// Wakes everyone who waits for replicas.
    pub fn end_round(&self) {
        self.rounds.end();
    }

    /// Number of completed rounds.
    pub fn rounds(&self) -> u64 {
        self.rounds.done()
    }

    /// Waits for a round after this one.
    pub async fn round_behind(&self, round: u64) {
        self.rounds.behind(round).await;
    }

    /// Like [`Commits::round_behind`], but at most until a time of [`clock::monotonic_nanos`].
    pub async fn round_until(&self, round: u64, until_nanos: u64) {
        let left = until_nanos.saturating_sub(clock::monotonic_nanos());
        let left = std::time::Duration::from_nanos(left);
        let _ = tokio::time::timeout(left, self.round_behind(round)).await;
    }

    /// Subscribes a worker to the end of rounds.
    pub fn listen(&self) -> Arc<Listener> {
        self.rounds.listen()
    }

    /// The age of the oldest uncommitted record.
    pub fn lag_ms(&self) -> u64 {
        self.lag_ms.load(Relaxed)
    }

    /// Sets [`Commits::lag_ms`].
    pub fn set_lag_ms(&self, ms: u64) {
        self.lag_ms.store(ms, Relaxed);
    }
}
