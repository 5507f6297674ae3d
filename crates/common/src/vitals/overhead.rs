//! Measures the lasting memory beside the data, such as allocator slack, script runtimes,
//! connections and their buffers. Pure. The engine's budget decides how much of it counts.

use crate::limits::{OVERHEAD_ALLOWANCE_BYTES_MIN, OVERHEAD_ALLOWANCE_PART, OVERHEAD_SAMPLES};
use crabcache_engine::limits::OVERHEAD_UNKNOWN_LIMIT_MIN;

/// Slack counts up to this part of the large collections. Other data has almost none.
const SLACK_PART: u64 = 2;
/// Resident memory has fallen when it is this part of the limit below its peak.
const FALLEN_PART: u64 = 64;

/// The memory of a node at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemorySample {
    /// The memory limit.
    pub limit: u64,
    /// Anonymous resident memory beyond that of the idle process.
    pub resident: u64,
    /// What the engine counts, including gaps between heap data.
    pub data: u64,
    /// What the engine counts for requests in flight. They may not have allocated all of it.
    pub requests: u64,
    /// What running commands may have allocated in addition.
    pub unreserved: u64,
    /// The part of the data in large collections, which live in the general allocator.
    pub large_collections: u64,
    /// Script runtimes, connection buffers and unread messages.
    pub known: u64,
}

/// The estimate and the samples that it needs.
#[derive(Debug, Default)]
pub struct Overhead {
    /// The latest measurements. The smallest one counts, so that a short peak evicts nothing.
    recent: [u64; OVERHEAD_SAMPLES],
    peak: ResidentPeak,
}

impl Overhead {
    /// Adds a sample and returns the overhead.
    pub fn update(&mut self, sample: &MemorySample) -> u64 {
        let MemorySample { limit, resident, data, requests, large_collections, known, .. } =
            *sample;
        let previous = self.recent[OVERHEAD_SAMPLES - 1];
        // Requests explain anything from none of this memory to all that they count for.
        let most = resident.saturating_sub(data).saturating_sub(allowance(limit));
        let excess = previous.clamp(most.saturating_sub(requests + sample.unreserved), most);
        let is_growing = self.peak.growth(resident, limit) > 0;
        self.recent.rotate_left(1);
        self.recent[OVERHEAD_SAMPLES - 1] = if is_growing { excess } else { excess.min(previous) };

        let sustained = self.recent.iter().copied().min().unwrap_or(0);
        match counts_measured_memory(limit) {
            true => sustained,
            false => sustained.min(known.saturating_sub(requests) + large_collections / SLACK_PART),
        }
    }
}

/// Tells whether the process grows. Evicted collections leave holes that later ones fill. Counting
/// those would evict more and more, so an estimate may rise only during growth.
#[derive(Debug, Default)]
pub(super) struct ResidentPeak(u64);

impl ResidentPeak {
    /// Adds a sample of resident memory, and returns how far it is above the recent peak.
    pub(super) fn growth(&mut self, resident: u64, limit: u64) -> u64 {
        let growth = resident.saturating_sub(self.0);
        self.0 = self.0.clamp(resident, resident + limit / FALLEN_PART);
        growth
    }
}

/// The memory beside the data that does not count against this limit.
pub(super) fn allowance(limit: u64) -> u64 {
    (limit / OVERHEAD_ALLOWANCE_PART).max(OVERHEAD_ALLOWANCE_BYTES_MIN)
}

/// Whether memory counts against this limit merely because it is resident. Under a smaller one, the
/// fixed costs of a busy node would displace most of its data.
pub(super) fn counts_measured_memory(limit: u64) -> bool {
    limit >= OVERHEAD_UNKNOWN_LIMIT_MIN
}

#[cfg(test)]
mod tests {
    use super::{MemorySample, OVERHEAD_SAMPLES, Overhead, allowance};

    const MIB: u64 = 1 << 20;

    /// A node of 1,200 MiB, of which 75 are not counted, with only large collections.
    fn sample(resident_mib: u64, data_mib: u64) -> MemorySample {
        let (limit, resident, data) = (1200 * MIB, resident_mib * MIB, data_mib * MIB);
        MemorySample { limit, resident, data, large_collections: data, ..Default::default() }
    }

    /// A node of 96 MiB, which is too small to count all resident memory.
    fn small(excess_mib: u64, data_mib: u64) -> MemorySample {
        let limit = 96 * MIB;
        let resident = (data_mib + excess_mib) * MIB + allowance(limit);
        MemorySample { limit, resident, ..sample(0, data_mib) }
    }

    fn settle(overhead: &mut Overhead, sample: MemorySample) -> u64 {
        (0..OVERHEAD_SAMPLES).for_each(|_| _ = overhead.update(&sample));
        overhead.update(&sample) / MIB
    }

    #[test]
    fn slack_counts_and_the_holes_left_by_its_evictions_do_not() {
        let mut overhead = Overhead::default();
        assert_eq!(settle(&mut overhead, sample(1260, 1200)), 0);
        assert_eq!(settle(&mut overhead, sample(1425, 1200)), 150);
        assert_eq!(settle(&mut overhead, sample(1425, 1050)), 150);
        assert_eq!(settle(&mut overhead, sample(1175, 1050)), 50);
    }

    #[test]
    fn a_short_peak_does_not_count_and_does_not_hide_later_growth() {
        let mut overhead = Overhead::default();
        assert_eq!(overhead.update(&sample(1800, 1200)), 0);
        assert_eq!(settle(&mut overhead, sample(1250, 1200)), 0);
        assert_eq!(settle(&mut overhead, sample(1325, 1200)), 50);
    }

    #[test]
    fn requests_that_the_engine_counts_neither_add_to_the_overhead_nor_hide_it() {
        let mut overhead = Overhead::default();
        assert_eq!(settle(&mut overhead, sample(1325, 1200)), 50);
        let beside = |resident| MemorySample { requests: 300 * MIB, ..sample(resident, 1200) };
        assert_eq!(settle(&mut overhead, beside(1325)), 50, "they are only reserved");
        assert_eq!(settle(&mut overhead, beside(1625)), 50, "they are resident");
    }

    #[test]
    fn the_copies_of_a_slow_command_are_no_overhead() {
        let copying = MemorySample { unreserved: 300 * MIB, ..sample(1575, 1200) };
        assert_eq!(settle(&mut Overhead::default(), copying), 0);
    }

    #[test]
    fn on_a_small_node_without_large_collections_only_scripts_and_buffers_count() {
        let strings = MemorySample { large_collections: 0, ..small(20, 96) };
        assert_eq!(settle(&mut Overhead::default(), strings), 0);
        let scripts = MemorySample { known: 8 * MIB, ..strings };
        assert_eq!(settle(&mut Overhead::default(), scripts), 8);
    }

    #[test]
    fn memory_of_any_kind_counts_on_a_large_node() {
        let strings = MemorySample { large_collections: 0, ..sample(1400, 1200) };
        assert_eq!(settle(&mut Overhead::default(), strings), 125);
    }
}
