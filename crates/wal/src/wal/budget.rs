//! Divides the disk between the log and the next snapshot, which must always fit beside the last
//! one, because only a snapshot frees the log. Pure.

use crate::limits::{WAL_BLOCK_BYTES, WAL_SHORT_SEGMENT_BYTES};

/// The state of the disk, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Budget {
    /// Free space, including the log's spare files.
    pub(super) free: u64,
    /// The part of the next snapshot that is written already.
    pub(super) saved: u64,
    /// The space of all segments.
    pub(super) log: u64,
    /// The memory of the data.
    pub(super) data: u64,
    /// `wal.buffer_bytes`.
    pub(super) buffer: u64,
}

impl Budget {
    /// How long the log may become. If the next snapshot seems not to fit at all, the log still
    /// gets a part, since the estimate may be too high.
    fn log_limit(self) -> u64 {
        let total = self.free + self.saved + self.log;
        // Records that wait when writers are stopped must be written too.
        let reserve = self.data + self.data / 8 + (2 * self.buffer).min(total / 4);
        total.saturating_sub(reserve).max(total / 8)
    }

    /// Whether a snapshot must begin now, given the size of the segments that it would free.
    pub(super) fn needs_snapshot(self, closed: u64) -> bool {
        closed > 0 && self.log >= self.log_limit() / 2
    }

    /// Whether writers must wait for the current snapshot.
    pub(super) fn is_exhausted(self) -> bool {
        self.log >= self.log_limit()
    }

    /// How much may wait for the disk, so that all of it fits once writers are stopped.
    pub(super) fn buffer_bytes(self) -> u64 {
        let fitting = ((self.free + self.log) / 8).min(self.free / 4);
        self.buffer.min(fitting.max(WAL_SHORT_SEGMENT_BYTES / 2))
    }

    /// The size of new segments, which is less than the `configured` one on a small disk.
    pub(super) fn segment_bytes(self, configured: u64) -> u64 {
        let bytes = (self.log_limit() / 8).max(WAL_SHORT_SEGMENT_BYTES).min(self.free / 4);
        bytes.max(4 * WAL_BLOCK_BYTES as u64).min(configured)
    }
}

#[cfg(test)]
mod tests {
    use super::Budget;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_large_disk_changes_nothing() {
        let budget = Budget {
            free: 50_000 * MIB,
            log: 4000 * MIB,
            data: 4000 * MIB,
            buffer: 64 * MIB,
            saved: 0,
        };
        assert!(!budget.needs_snapshot(budget.log) && !budget.is_exhausted());
        assert_eq!((budget.segment_bytes(100 * MIB), budget.buffer_bytes()), (100 * MIB, 64 * MIB));
    }

    #[test]
    fn the_snapshot_fits_however_fast_the_log_grows() {
        for disk in [40, 160, 400, 3000].map(|mib| mib * MIB) {
            for data in [disk / 100, disk / 10, disk / 3] {
                // The last snapshot takes its space too.
                let mut budget =
                    Budget { free: disk - data, log: 0, data, buffer: 64 * MIB, saved: 0 };
                let mut has_begun = false;
                while !budget.is_exhausted() {
                    has_begun |= budget.needs_snapshot(budget.log);
                    let bytes = budget.segment_bytes(64 * MIB);
                    (budget.free, budget.log) = (budget.free - bytes, budget.log + bytes);
                }
                assert!(has_begun && budget.free > data + budget.buffer_bytes(), "{budget:?}");
            }
        }
    }

    #[test]
    fn a_nearly_full_disk_gets_short_segments() {
        let budget =
            Budget { free: MIB, log: 400 * MIB, data: MIB / 2, buffer: 64 * MIB, saved: 0 };
        assert!(budget.needs_snapshot(budget.log));
        assert_eq!(Budget { saved: 200 * MIB, ..budget }.segment_bytes(64 * MIB), MIB / 4);
    }
}
