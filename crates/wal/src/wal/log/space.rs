//! Keeps the log within its [`Budget`]: chooses the size of segments, asks for a snapshot in time,
//! and stops writers while the log would take the space of that snapshot.

use super::Log;
use crate::limits::{SNAPSHOT_RETRY_DOUBLINGS_MAX, SNAPSHOT_RETRY_MS};
use crate::wal::budget::Budget;
use crate::wal::lane::Lane;
use crabcache_common::config::machine;
use crabcache_common::{clock, logging};
use std::sync::Weak;
use std::sync::atomic::Ordering;

/// The part of the log's thread that watches the disk.
#[derive(Default)]
pub(super) struct Space {
    /// When a snapshot was last seen in progress, by [`clock::boot_millis`].
    saving_ms: u64,
    /// How many snapshots in a row it has begun after a failed one.
    retries: u32,
    has_warned: bool,
    /// Whether the log has run out of space since the last check.
    has_run_out: bool,
    /// The space for the log and the next snapshot, once the log has run out of it on a disk that
    /// reports enough. Quotas are often invisible until they are exceeded.
    quota: Option<u64>,
}

impl Space {
    /// Records that a call of the log has failed for lack of space.
    pub(super) fn note_shortage(&mut self) {
        self.has_run_out = true;
    }

    /// Records that a snapshot has freed the log. If other files had used up the quota, the log
    /// was short, and would be too short for good without this minimum.
    pub(super) fn note_snapshot(&mut self, log: &Log) {
        let least = || log.engine.plain_data_bytes() + 2 * log.options.segment_bytes;
        self.quota = self.quota.map(|quota| quota.max(least()));
    }

    /// The free space, of which the log and the next snapshot have taken `used` bytes already;
    /// `None` if no limit is known.
    fn free_bytes(&mut self, log: &Log, lane: &Lane, used: u64) -> Option<u64> {
        let reported = machine::disk_bytes(lane.folder()).map(|(free, _)| free);
        if std::mem::take(&mut self.has_run_out)
            && reported.is_none_or(|free| free >= 2 * log.options.segment_bytes)
            && self.quota.replace(used).is_none()
        {
            logging::warn!(
                log_mib = used >> 20,
                "the disk has less space than it reports, as under a quota: the WAL stays shorter \
                 until the node restarts"
            );
        }
        reported.into_iter().chain(self.quota.map(|quota| quota.saturating_sub(used))).min()
    }

    /// Measures the disk, and returns whether a snapshot must begin. `closed` is the size of the
    /// full segments.
    pub(super) fn check(&mut self, log: &Log, lane: &mut Lane, closed: u64) -> bool {
        let snapshots = log.snapshots.get().and_then(Weak::upgrade);
        let (saved, has_failed) = snapshots.as_ref().map(|it| it.progress()).unwrap_or_default();
        let (log_bytes, spare_bytes) = (closed + lane.segment_bytes(), lane.spare_bytes());
        let used = log_bytes + spare_bytes + saved.unwrap_or(0);
        let Some(free) = self.free_bytes(log, lane, used) else { return false };
        let budget = Budget {
            free: free + spare_bytes,
            saved: saved.unwrap_or(0),
            log: log_bytes,
            data: log.engine.plain_data_bytes(),
            buffer: log.options.buffer_bytes,
        };
        lane.resize(budget.segment_bytes(log.options.segment_bytes));
        log.buffer_bytes.store(budget.buffer_bytes(), Ordering::Relaxed);
        let now_ms = clock::boot_millis();
        let rests = has_failed && now_ms - self.saving_ms < SNAPSHOT_RETRY_MS << self.retries;
        let begins = saved.is_none() && !rests && budget.needs_snapshot(closed);
        self.retries = if has_failed {
            SNAPSHOT_RETRY_DOUBLINGS_MAX.min(self.retries + u32::from(begins))
        } else {
            0
        };
        if begins || saved.is_some() {
            self.saving_ms = now_ms;
        }
        if begins && !std::mem::replace(&mut self.has_warned, true) {
            logging::warn!(free_mib = free >> 20, "the disk is small: snapshots begin early");
        }
        // Writers do not wait for a snapshot that may never fit.
        let will_free = closed > 0 && !has_failed && (begins || saved.is_some());
        let lacks_space = budget.is_exhausted() && will_free;
        log.lacks_space.store(lacks_space, Ordering::Relaxed);
        snapshots.iter().filter(|_| lacks_space).for_each(|snapshots| snapshots.hurry());
        begins
    }
}
