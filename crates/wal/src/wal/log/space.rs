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
}

impl Space {
    /// Measures the disk, and returns whether a snapshot must begin. `closed` is the size of the
    /// full segments.
    pub(super) fn check(&mut self, log: &Log, lane: &mut Lane, closed: u64) -> bool {
        let snapshots = log.snapshots.get().and_then(Weak::upgrade);
        let (saved, has_failed) = snapshots.as_ref().map(|it| it.progress()).unwrap_or_default();
        let Some((free, _)) = machine::disk_bytes(lane.folder()) else { return false };
        let budget = Budget {
            free: free + lane.spare_bytes(),
            saved: saved.unwrap_or(0),
            log: closed + lane.segment_bytes(),
            data: log.engine.data_bytes(),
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
