//! Collects the records of the shards into the backlog, through the log's queue if there is a log
//! on disk. Waits neither for the disk nor for a shard that a long command holds.

use super::shared::{Shared, now};
use crate::limits;
use cluster::record::Seq;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_engine::engine::{Collect, LogPiece};
use crabcache_replication::replication::{Host, collected, settle};
use crabcache_wal::wal::bell::Listener;
use crabcache_wal::wal::log::Log;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Wake;

/// The log as replication sees it.
pub(super) struct Source {
    log: Option<Arc<Log>>,
    rounds: Option<Arc<Listener>>,
    /// Without a log, the empty pieces into which the shards record next. The lock also keeps the
    /// pieces of several collectors in order.
    spare: Mutex<Vec<LogPiece>>,
    /// Since when the log has had no space for records of other nodes, or 0.
    full_since_ms: AtomicU64,
}

impl Source {
    pub(super) fn new(log: Option<Arc<Log>>, shared: Weak<Shared>) -> Source {
        let rounds = log.as_ref().map(|log| {
            let rounds = log.listen();
            rounds.register(&Arc::new(AfterSync(shared.clone())).into());
            log.set_tap(Box::new(move |pieces, held| {
                let Some(shared) = shared.upgrade() else { return };
                collected(&*shared, pieces.to_vec(), held);
                shared.watch_pending_batch();
            }));
            rounds
        });
        Source { log, rounds, spare: Mutex::default(), full_since_ms: AtomicU64::new(0) }
    }

    /// See [`Log::is_asleep`].
    pub(super) fn is_log_asleep(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.is_asleep())
    }

    /// See [`Log::is_stuck`].
    pub(super) fn is_stuck(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.is_stuck())
    }

    /// Whether the log has space for records of other nodes.
    pub(super) fn has_space(&self) -> bool {
        self.log.as_ref().is_none_or(|log| log.accepts_replicated())
    }

    /// Whether the log has only just run out of space. A short wait is then cheaper than skipping
    /// records and requesting them again.
    pub(super) fn expects_space(&self) -> bool {
        let since_ms = self.full_since_ms.load(Ordering::Relaxed);
        match (self.has_space(), since_ms) {
            (true, 0) => false,
            (false, 1..) => now().since(Millis(since_ms)) < limits::REPLICATION_LOG_WAIT_MS_MAX,
            (has_space, _) => {
                self.full_since_ms.store(if has_space { 0 } else { now().0 }, Ordering::Relaxed);
                !has_space
            }
        }
    }

    /// How far a group's records count as stored: all of them, unless `wal.policy` is `sync`.
    pub(super) fn stored(&self, group: Group) -> Seq {
        let log = self.log.as_ref().filter(|log| log.is_gating());
        log.map_or(Seq(u64::MAX), |log| log.last_durable(group))
    }

    /// Starts a round of the log. [`AfterSync`] runs after the next one that ends.
    pub(super) fn request_round(&self) {
        if let (Some(log), Some(rounds)) = (&self.log, &self.rounds) {
            rounds.wait();
            log.ring();
        }
    }
}

impl Shared {
    /// Collects new records, and returns the shards that were left out. `None`: another thread is
    /// collecting, and `mode` does not allow waiting for it.
    pub(super) fn collect(&self, mode: Collect) -> Option<Vec<usize>> {
        if let Some(log) = &self.source.log {
            return log.collect(mode);
        }
        let (mut spare, mut pieces) = (mode.lock(&self.source.spare)?, Vec::new());
        let held = self.driver.engine.collect_log(mode, &mut spare, &mut pieces);
        collected(self, pieces, &held);
        Some(held)
    }
}

/// Acknowledges records on the log's thread, as soon as it has synced them.
struct AfterSync(Weak<Shared>);

impl Wake for AfterSync {
    fn wake(self: Arc<AfterSync>) {
        let Some(shared) = self.0.upgrade() else { return };
        let mut state = shared.lock();
        state.awaits_log = false;
        settle(&*shared, &mut state);
    }
}
