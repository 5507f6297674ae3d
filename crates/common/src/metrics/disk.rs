//! Facts about data on disk: the log, snapshots, and what the last start loaded. Plain values,
//! except [`LoadMeter`], which is shared. Knows no file.

use super::Distribution;
use crate::limits::LOG_LATENCY_GROUPING;
use std::sync::atomic::{AtomicU64, Ordering};

/// State and counters of the log.
#[derive(Clone, Debug)]
pub struct LogFacts {
    /// `wal.policy`.
    pub policy: &'static str,
    /// `wal.on_error`.
    pub on_error: &'static str,
    /// State of the log.
    pub health: LogHealth,
    /// Bytes of frames written since the start.
    pub written_bytes: u64,
    /// Syncs since the start.
    pub syncs: u64,
    /// Syncs that took unusually long.
    pub slow_syncs: u64,
    /// Errors of writes and syncs since the start.
    pub errors: u64,
    /// Bytes taken from the shards but not synced yet.
    pub unsynced_bytes: u64,
    /// Bytes in the shards that wait to be written.
    pub waiting_bytes: u64,
    /// Number of segments, including the current one.
    pub segments: u64,
    /// Size of the log, counting the current segment up to its last byte.
    pub bytes: u64,
    /// Durations of syncs.
    pub sync_latency: Distribution,
    /// What the start loaded; `None` until it is complete, and without a data folder.
    pub recovery: Option<RecoveryFacts>,
    /// Progress of the start.
    pub load: LoadFacts,
}

impl Default for LogFacts {
    fn default() -> LogFacts {
        LogFacts {
            policy: "none",
            on_error: "read_only",
            health: LogHealth::Off,
            written_bytes: 0,
            syncs: 0,
            slow_syncs: 0,
            errors: 0,
            unsynced_bytes: 0,
            waiting_bytes: 0,
            segments: 0,
            bytes: 0,
            sync_latency: Distribution::new(LOG_LATENCY_GROUPING),
            recovery: None,
            load: LoadFacts::default(),
        }
    }
}

impl LogFacts {
    /// Whether there is a log.
    pub fn is_on(&self) -> bool {
        self.policy != "none"
    }
}

/// State of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LogHealth {
    /// There is no log.
    #[default]
    Off,
    /// Data is still being loaded.
    Loading,
    /// The log works.
    Well,
    /// The log cannot be written, for this reason; the node keeps trying.
    Failing(String),
    /// The log could not be written, and the node continues without it.
    GivenUp(String),
}

impl LogHealth {
    /// The state in one word.
    pub fn name(&self) -> &'static str {
        match self {
            LogHealth::Off => "off",
            LogHealth::Loading => "loading",
            LogHealth::Well => "ok",
            LogHealth::Failing(_) => "failing",
            LogHealth::GivenUp(_) => "given_up",
        }
    }

    /// Why the log does not work.
    pub fn reason(&self) -> Option<&str> {
        match self {
            LogHealth::Off | LogHealth::Loading | LogHealth::Well => None,
            LogHealth::Failing(reason) | LogHealth::GivenUp(reason) => Some(reason),
        }
    }
}

/// What a start loaded from disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryFacts {
    /// Duration in milliseconds.
    pub millis: u64,
    /// Records of the log that were applied.
    pub records: u64,
    /// Number of items at the end.
    pub items: u64,
}

/// State and counters of snapshots.
#[derive(Clone, Debug, Default)]
pub struct SaveFacts {
    /// Time of the last snapshot, or of the start if there is none, in seconds since the Unix
    /// epoch.
    pub last_unix: u64,
    /// Whether a snapshot exists.
    pub is_there: bool,
    /// Changes since then; 0 if they are not counted.
    pub changes: u64,
    /// Whether a snapshot is being written.
    pub in_progress: bool,
    /// Whether its purpose is to shorten the log.
    pub rewrite_in_progress: bool,
    /// Whether another such snapshot is scheduled.
    pub rewrite_scheduled: bool,
    /// Seconds since the current one began.
    pub current_seconds: Option<u64>,
    /// Duration of the last one in milliseconds.
    pub last_ms: Option<u64>,
    /// Why the last one failed.
    pub last_error: Option<String>,
    /// Snapshots written since the start.
    pub count: u64,
    /// Snapshots written to shorten the log.
    pub rewrites: u64,
    /// Size of the last one; 0 if there is none.
    pub last_bytes: u64,
}

impl SaveFacts {
    /// Whether a snapshot is being written that does not serve to shorten the log.
    pub fn is_plain(&self) -> bool {
        self.in_progress && !self.rewrite_in_progress
    }
}

/// Progress of loading data at the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadFacts {
    /// Whether records are being applied. Before that, files are checked.
    pub is_applying: bool,
    /// Bytes read in this stage.
    pub bytes: u64,
    /// Bytes to read in this stage; 0 while unknown.
    pub bytes_total: u64,
}

/// Shares the progress of loading.
#[derive(Debug, Default)]
pub struct LoadMeter {
    applying: AtomicU64,
    bytes: AtomicU64,
    bytes_total: AtomicU64,
}

impl LoadMeter {
    /// Sets the progress.
    pub fn set(&self, at: LoadFacts) {
        self.applying.store(u64::from(at.is_applying), Ordering::Relaxed);
        self.bytes.store(at.bytes, Ordering::Relaxed);
        self.bytes_total.store(at.bytes_total, Ordering::Relaxed);
    }

    /// Returns the progress.
    pub fn get(&self) -> LoadFacts {
        LoadFacts {
            is_applying: self.applying.load(Ordering::Relaxed) != 0,
            bytes: self.bytes.load(Ordering::Relaxed),
            bytes_total: self.bytes_total.load(Ordering::Relaxed),
        }
    }
}
