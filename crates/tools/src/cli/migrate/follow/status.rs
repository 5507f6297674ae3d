//! The status line of `migrate --follow`, and the events printed above it.

use crate::cli::cluster::wait::Line;
use crate::cli::migrate::report::{ACCEPT_UNCHECKED, is_unchecked};
use crabcache_common::clock;
use crabcache_wal::limits::IMPORT_REASONS_MAX;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Connecting,
    Loading,
    Following,
}

/// How far the copy of one primary, or of all, has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) phase: Phase,
    /// Keys of the full copy, and writes since.
    pub(super) keys: u64,
    pub(super) writes: u64,
    pub(super) lag_bytes: u64,
    /// Since when the source is known to have a write that the target lacks.
    pub(super) behind_since_ms: Option<u64>,
    pub(super) stale_keys: u64,
    /// Whether some keys could not be copied.
    pub(super) is_incomplete: bool,
    /// Whether the source had a write within the last moment.
    pub(super) is_written: bool,
    /// Whether keys are being read from the source, which a signal does not cut short.
    pub(super) is_reading: bool,
    /// Whether all writes from before the signal are applied.
    pub(super) has_drained: bool,
}

impl Progress {
    pub(super) fn total(all: &[Mutex<Progress>]) -> Progress {
        let sum = all.iter().map(|one| *one.lock()).reduce(|a, b| Progress {
            phase: a.phase.min(b.phase),
            keys: a.keys + b.keys,
            writes: a.writes + b.writes,
            lag_bytes: a.lag_bytes + b.lag_bytes,
            behind_since_ms: a.behind_since_ms.into_iter().chain(b.behind_since_ms).min(),
            stale_keys: a.stale_keys + b.stale_keys,
            is_incomplete: a.is_incomplete || b.is_incomplete,
            is_written: a.is_written || b.is_written,
            is_reading: a.is_reading || b.is_reading,
            has_drained: a.has_drained && b.has_drained,
        });
        sum.unwrap_or_default()
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.phase == Phase::Following && self.lag_bytes == 0 && self.stale_keys == 0
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Progress { keys, writes, lag_bytes, behind_since_ms, stale_keys, .. } = self;
        let lag_ms = behind_since_ms.map_or(0, |since_ms| clock::boot_millis() - since_ms);
        let state = match self.phase {
            Phase::Connecting => return f.write_str("waiting for the replication stream"),
            Phase::Loading => return write!(f, "loading: {keys} keys"),
            Phase::Following if self.is_incomplete => "incomplete",
            Phase::Following if self.has_caught_up() => "in sync",
            Phase::Following => "following",
        };
        write!(f, "{state}: {writes} writes, lag {lag_ms} ms ({lag_bytes} bytes)")?;
        if *stale_keys > 0 { write!(f, ", {stale_keys} keys to reread") } else { Ok(()) }
    }
}

/// Standard error, shared by the threads.
pub(super) struct Console {
    pub(super) line: Mutex<Line>,
    warned: Mutex<BTreeSet<String>>,
    allow_unchecked: bool,
    /// Whether a check could not be made, and the user has not allowed that.
    pub(super) has_unchecked: AtomicBool,
}

impl Console {
    pub(super) fn new(quiet: bool, allow_unchecked: bool) -> Console {
        let (warned, has_unchecked) = Default::default();
        Console { line: Line::new(quiet).into(), warned, allow_unchecked, has_unchecked }
    }

    pub(super) fn event(&self, text: &str) {
        let mut line = self.line.lock();
        line.end();
        eprintln!("crabcache: {text}");
    }

    pub(super) fn warn_once(&self, lines: impl Iterator<Item = String>) {
        let mut warned = self.warned.lock();
        for line in lines {
            if warned.len() < 2 * IMPORT_REASONS_MAX && warned.insert(line.clone()) {
                self.event(&line);
            }
            // The user learns this at once, rather than at the cutover.
            if is_unchecked(&line)
                && !self.allow_unchecked
                && !self.has_unchecked.swap(true, Ordering::Relaxed)
            {
                self.event(ACCEPT_UNCHECKED);
            }
        }
    }
}
