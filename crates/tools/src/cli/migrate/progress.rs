//! Counts what a source has delivered, keeps it to `--rate`, and shows the progress.

use crate::cli::backup::pace;
use crate::cli::cluster::wait::Line;
use crate::limits::operators::{LOAD_BATCH_COMMANDS_MAX, MIGRATE_BUDGET_BYTES_MIN};
use crabcache_common::clock;

const BAR_CHARS: u64 = 20;

pub(super) struct Meter {
    line: Line,
    started_nanos: u64,
    /// Bytes per second; 0 means no limit.
    pub(super) rate: u64,
    pub(super) bytes: u64,
    pub(super) keys: u64,
    total_keys: u64,
    /// The bytes and keys at which the line is next updated.
    due: (u64, u64),
}

impl Meter {
    pub(super) fn new(quiet: bool, rate_mib: u64, total_keys: u64) -> Meter {
        let (line, rate) = (Line::new(quiet), rate_mib.saturating_mul(1 << 20));
        let due = (MIGRATE_BUDGET_BYTES_MIN, LOAD_BATCH_COMMANDS_MAX as u64);
        let started_nanos = clock::monotonic_nanos();
        Meter { line, started_nanos, rate, bytes: 0, keys: 0, total_keys, due }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        let Meter { keys, bytes, .. } = *self;
        if bytes < self.due.0 && keys < self.due.1 {
            return;
        }
        self.due = (bytes + MIGRATE_BUDGET_BYTES_MIN, keys + LOAD_BATCH_COMMANDS_MAX as u64);
        self.show();
        pace(self.started_nanos, bytes, self.rate);
    }

    fn show(&mut self) {
        let (done, total) = (self.keys, self.total_keys.max(self.keys).max(1));
        let (filled, width) = ("#".repeat((done * BAR_CHARS / total) as usize), BAR_CHARS as usize);
        let (percent, mib) = (done * 100 / total, self.bytes >> 20);
        self.line
            .show(&format!("[{filled:-<width$}] {percent:3} %  {done} of {total} keys, {mib} MiB"));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if self.bytes >= MIGRATE_BUDGET_BYTES_MIN || self.keys >= LOAD_BATCH_COMMANDS_MAX as u64 {
            self.show();
        }
        self.line.end();
    }
}
