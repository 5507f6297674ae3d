//! Estimates the CPU time of each group from a sample of the batches, forwarded ones included.

use super::Dispatch;
use crate::clock;
use crate::limits::scale::{LOAD_BATCH_NANOS, LOAD_SAMPLE_EVERY};
use cluster::slot::Group;
use std::sync::atomic::{AtomicU64, Ordering};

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
    /// The group of each command.
    groups: Vec<Group>,
}

impl Sample {
    /// Decides by a hash of its start time whether a batch is measured.
    #[inline]
    pub(super) fn begin(&mut self, began: u64) -> bool {
        let is_chosen = began.wrapping_mul(0x9E37_79B9_7F4A_7C15) < u64::MAX / LOAD_SAMPLE_EVERY;
        if is_chosen {
            self.groups.clear();
            self.began_nanos = clock::thread_nanos();
        }
        is_chosen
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
        let (Sample { began_nanos, groups }, Some(view)) = (&self.tally.sample, self.view) else {
            return;
        };
        let nanos = clock::thread_nanos().saturating_sub(*began_nanos) + LOAD_BATCH_NANOS;
        let each = nanos * LOAD_SAMPLE_EVERY / groups.len().max(1) as u64;
        for group in groups.iter().filter(|group| view.primary_of().contains(**group)) {
            self.node.loads.0[usize::from(group.number())].fetch_add(each, Ordering::Relaxed);
        }
    }
}
