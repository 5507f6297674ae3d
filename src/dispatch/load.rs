//! Estimates the CPU time of each group from a sample of the batches, forwarded ones included.

use super::Dispatch;
use crate::limits::scale::{
    LOAD_BATCH_NANOS, LOAD_COSTLY_BATCH_NANOS, LOAD_COSTLY_FACTOR, LOAD_SAMPLE_EVERY,
    LOAD_SAMPLE_GAP_NANOS,
};
use cluster::slot::Group;
use crabcache_common::clock;
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    /// Whether the thread's last measured batch was costly.
    static WAS_COSTLY: Cell<bool> = const { Cell::new(false) };
    /// When this thread's previous batch began.
    static PREVIOUS_NANOS: Cell<u64> = const { Cell::new(0) };
}

/// Nanoseconds by group.
pub struct GroupLoads(Box<[AtomicU64]>);

impl Default for GroupLoads {
    fn default() -> GroupLoads {
        GroupLoads(Group::with_pinned().map(|_| AtomicU64::new(0)).collect())
    }
}

impl GroupLoads {
    /// The groups that were used since the last call, with their nanoseconds.
    pub fn take(&self) -> impl Iterator<Item = (Group, u64)> {
        let nanos = self.0.iter().map(|nanos| nanos.swap(0, Ordering::Relaxed));
        Group::with_pinned().zip(nanos).filter(|(_, nanos)| *nanos > 0)
    }
}

/// The measurement of one batch.
#[derive(Default)]
pub(super) struct Sample {
    /// CPU time of the thread, which unlike wall time leaves out preemption.
    began_nanos: u64,
    /// The probability of being chosen, in parts of `LOAD_SAMPLE_GAP_NANOS`.
    chance: u64,
    /// The group of each command.
    groups: Vec<Group>,
}

impl Sample {
    /// Decides by a hash of its start time whether a batch is measured. The rarer batches are, the
    /// more of them are chosen, so that light load yields a few samples a second. Each costs two
    /// system calls.
    #[inline]
    pub(super) fn begin(&mut self, began: u64) -> bool {
        let gap = began.saturating_sub(PREVIOUS_NANOS.replace(began));
        let gap = if WAS_COSTLY.get() { gap.saturating_mul(LOAD_COSTLY_FACTOR) } else { gap };
        let chance = gap.clamp(LOAD_SAMPLE_GAP_NANOS / LOAD_SAMPLE_EVERY, LOAD_SAMPLE_GAP_NANOS);
        let hash = began.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let is_chosen = hash <= u64::MAX / LOAD_SAMPLE_GAP_NANOS * chance;
        if is_chosen {
            self.chance = chance;
            self.groups.clear();
            self.began_nanos = clock::thread_nanos();
        }
        is_chosen
    }

    /// Ends the measurement, and extrapolates from this batch to those that were not chosen.
    fn end(&self, nanos: u64) -> u64 {
        WAS_COSTLY.set(nanos >= LOAD_COSTLY_BATCH_NANOS);
        nanos.saturating_mul(LOAD_SAMPLE_GAP_NANOS) / self.chance
    }
}

impl Dispatch<'_> {
    #[cold]
    pub(super) fn add_to_sample(&mut self, group: Group) {
        self.tally.sample.groups.push(group);
    }

    /// Divides the batch's time among its commands.
    #[cold]
    pub(super) fn end_sample(&self) {
        let (sample, Some(view)) = (&self.tally.sample, self.view) else { return };
        let nanos = clock::thread_nanos().saturating_sub(sample.began_nanos) + LOAD_BATCH_NANOS;
        let each = sample.end(nanos) / sample.groups.len().max(1) as u64;
        for group in sample.groups.iter().filter(|group| view.primary_of().contains(**group)) {
            self.node.loads.0[usize::from(group.number())].fetch_add(each, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Sample;

    #[test]
    fn rare_batches_are_all_measured_and_the_estimate_is_unbiased() {
        let (mut sample, mut now) = (Sample::default(), 1 << 40);
        let cheap = [(500_000_003, 1, 6400), (25_000_007, 1, 400), (1_009, 1, 100)];
        for (gap_nanos, cost, expected) in cheap.into_iter().chain([(25_000_007, 50_000, 1600)]) {
            let (mut chosen, mut estimate) = (0_u64, 0);
            for _ in 0..6400 {
                now += gap_nanos;
                if sample.begin(now) {
                    chosen += 1;
                    estimate += sample.end(100 * cost) / cost;
                }
            }
            assert!(chosen.abs_diff(expected) <= expected / 10, "{chosen} at {gap_nanos}");
            assert!(estimate.abs_diff(640_000) <= 64_000, "{estimate} at {gap_nanos}");
        }
    }
}
