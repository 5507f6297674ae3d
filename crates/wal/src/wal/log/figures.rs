//! Counters of the log for metrics.

use crate::limits::WAL_SYNC_SLOW_MS;
use crabcache_common::limits::LOG_LATENCY_GROUPING;
use crabcache_common::metrics::Recorder;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counters for metrics and INFO.
#[derive(Debug, Default)]
pub struct Figures {
    /// Durations of syncs.
    pub sync_latency: Recorder<LOG_LATENCY_GROUPING>,
    /// Syncs that took unusually long.
    pub slow_syncs: AtomicU64,
    /// Number of segments, including the current one.
    pub segments: AtomicU64,
    /// Bytes of the log.
    pub log_bytes: AtomicU64,
    /// Bytes of frames written.
    pub written_bytes: AtomicU64,
    /// Syncs.
    pub syncs: AtomicU64,
    /// Errors of writes and syncs.
    pub errors: AtomicU64,
    /// Bytes collected from the shards but not synced.
    pub unsynced_bytes: AtomicU64,
}

impl Figures {
    /// Records a sync of this duration.
    pub(super) fn synced(&self, nanos: u64) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.sync_latency.record(nanos, 1);
        if nanos > WAL_SYNC_SLOW_MS * 1_000_000 {
            self.slow_syncs.fetch_add(1, Ordering::Relaxed);
        }
    }
}
