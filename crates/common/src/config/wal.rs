//! Settings for data on disk: location, durability and age. Knows no file.

use super::ConfigError;
use super::value::Words;
use crate::limits::{WAL_BUFFER_BYTES_LEAST, WAL_BUFFER_PART};
use std::path::PathBuf;
use std::time::Duration;

/// The default data directory, in the working directory.
const DEFAULT_DIR: &str = "crabcache-data";

/// The node's data on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Data {
    /// The data folder; empty: data is kept in memory only.
    pub dir: PathBuf,
    /// The number of snapshots that are kept, including the newest.
    pub keep_snapshots: usize,
}

impl Default for Data {
    fn default() -> Data {
        Data { dir: DEFAULT_DIR.into(), keep_snapshots: 3 }
    }
}

/// The write-ahead log and the snapshots.
#[derive(Clone, Debug, PartialEq)]
pub struct Wal {
    /// When a write is acknowledged.
    pub policy: WalPolicy,
    /// Longest time between two syncs under [`WalPolicy::Async`]; above zero.
    pub interval: Duration,
    /// What happens when the log cannot be written.
    pub on_error: OnError,
    /// How long one write or sync may take before the disk counts as stalled; zero: no limit.
    pub stall_timeout: Duration,
    /// Bytes of a log file, header included.
    pub segment_bytes: u64,
    /// Most bytes that wait to be written; writers wait if there are more.
    pub buffer_bytes: u64,
    /// Age of the oldest record at which a snapshot is written to shorten the log; zero: never.
    pub wal_ttl: Duration,
    /// Age at which a snapshot is replaced if anything changed; zero: never.
    pub snapshot_ttl: Duration,
    /// Most bytes per second that snapshots write; 0: no limit.
    pub snapshot_rate: u64,
}

impl Default for Wal {
    fn default() -> Wal {
        Wal {
            policy: WalPolicy::default(),
            interval: Duration::from_secs(1),
            on_error: OnError::ReadOnly,
            stall_timeout: Duration::from_secs(5),
            segment_bytes: 64 << 20,
            buffer_bytes: 64 << 20,
            wal_ttl: Duration::from_secs(7 * 24 * 3600),
            snapshot_ttl: Duration::from_secs(24 * 3600),
            snapshot_rate: 64 << 20,
        }
    }
}

impl Wal {
    /// These settings on a node with a memory limit, on which the default buffer is smaller.
    pub fn for_memory_limit(&self, max_bytes: Option<u64>) -> Wal {
        let default = Wal::default().buffer_bytes;
        let scaled = max_bytes.filter(|_| self.buffer_bytes == default);
        let scaled =
            scaled.map(|max| (max / WAL_BUFFER_PART).clamp(WAL_BUFFER_BYTES_LEAST, default));
        Wal { buffer_bytes: scaled.unwrap_or(self.buffer_bytes), ..self.clone() }
    }

    /// Checks that these settings are consistent.
    ///
    /// # Errors
    /// A log without a place for it, or one that would never be synced.
    pub(super) fn check(&self, data: &Data) -> Result<(), ConfigError> {
        if self.policy != WalPolicy::None && data.dir.as_os_str().is_empty() {
            let reason = "wal.policy other than \"none\" needs data.dir, the folder for the log";
            return Err(ConfigError::Together { reason: reason.into() });
        }
        if self.interval.is_zero() {
            let reason = "wal.interval is 0s, expected a longer time; to sync before every reply, \
                          use wal.policy = \"sync\"";
            return Err(ConfigError::Together { reason: reason.into() });
        }
        Ok(())
    }
}

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WalPolicy {
    /// When it is in memory. There is no log.
    None,
    /// When the system has its log record, or in an asynchronous database of a cluster when it is
    /// in memory. The log is synced within the interval.
    #[default]
    Async,
    /// When its log record is on disk.
    Sync,
}

/// What happens when the log cannot be written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnError {
    /// Writes are refused until it can be written again.
    #[default]
    ReadOnly,
    /// The node stops.
    Stop,
    /// The node continues without a log.
    ContinueWithoutWal,
}

impl WalPolicy {
    /// The policy's name in settings.
    pub fn name(self) -> &'static str {
        WalPolicy::WORDS.iter().find(|(_, policy)| *policy == self).map_or("", |(name, _)| name)
    }
}

impl OnError {
    /// The name in settings.
    pub fn name(self) -> &'static str {
        OnError::WORDS.iter().find(|(_, what)| *what == self).map_or("", |(name, _)| name)
    }
}

impl Words for WalPolicy {
    const WORDS: &'static [(&'static str, WalPolicy)] =
        &[("none", WalPolicy::None), ("async", WalPolicy::Async), ("sync", WalPolicy::Sync)];
}

impl Words for OnError {
    const WORDS: &'static [(&'static str, OnError)] = &[
        ("read_only", OnError::ReadOnly),
        ("stop", OnError::Stop),
        ("continue_without_wal", OnError::ContinueWithoutWal),
    ];
}
