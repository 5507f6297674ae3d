//! Decides when large collections and search indexes are compacted, how fast, and how much of their
//! fragmented memory counts against the limit meanwhile. Pure.

use super::overhead::{ResidentPeak, allowance, counts_measured_memory};
use crate::limits::{COMPACTION_PAUSE_TIMES, FRAGMENTED_STEP_BYTES_MIN, FRAGMENTED_STEP_PART};

/// For presumed gaps, a node evicts at most this many times the growth of its process.
const EVICTED_GROWTH_TIMES: u64 = 8;

/// The memory of a node at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeapSample {
    /// The memory limit, if there is one.
    pub limit: Option<u64>,
    /// Anonymous resident memory beyond that of the idle process.
    pub resident: u64,
    /// What the node knows to be in use.
    pub accounted: u64,
    /// The part of it in the general allocator: large collections, indexes and tables of clients.
    pub heap_data: u64,
    /// The part of the limit that is reserved, or taken by requests or by overhead other than gaps.
    pub unavailable: u64,
    /// By how much the large collections and search indexes have grown and shrunk so far.
    pub turnover: u64,
}

impl HeapSample {
    fn slack(&self) -> u64 {
        self.resident.saturating_sub(self.accounted)
    }

    fn slack_beyond_allowance(&self) -> u64 {
        self.slack().saturating_sub(allowance(self.limit.unwrap_or(0)))
    }

    /// The slack that may count against the limit. None does under a small limit, since other
    /// memory is easily mistaken for gaps.
    pub fn excess(&self) -> u64 {
        match self.limit.is_some_and(counts_measured_memory) {
            true => self.slack_beyond_allowance(),
            false => 0,
        }
    }

    /// The smallest amount of memory that is worth a pass.
    pub fn step(&self) -> u64 {
        let size = self.limit.map_or(self.resident, |limit| limit.min(self.resident));
        (size / FRAGMENTED_STEP_PART).max(FRAGMENTED_STEP_BYTES_MIN)
    }
}

/// What a pass has found, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gaps {
    /// All gaps between collections.
    pub all: u64,
    /// The part of them that compaction can return.
    pub returnable: u64,
}

/// What is known about fragmented memory.
#[derive(Debug, Default)]
pub struct Fragmentation {
    /// What the last pass has found.
    found: Gaps,
    /// The lowest slack since then.
    slack_min: u64,
    /// The turnover when that pass ended.
    turnover: u64,
    presumed: PresumedGaps,
}

/// Gaps that need no pass to be found: the heap data has shrunk, and the process still grows. A
/// fast writer would far exceed the limit before a pass ends, and a pass does not visit the tables
/// of clients.
#[derive(Debug, Default)]
struct PresumedGaps {
    /// Its size in the last sample.
    heap_data: u64,
    /// What it has freed and not taken again, capped by the lowest excess slack since then.
    freed: u64,
    peak: ResidentPeak,
    /// The part of it that counts against the limit.
    counted: u64,
}

impl Fragmentation {
    /// Updates the presumed gaps from the next sample.
    pub fn observe(&mut self, sample: &HeapSample) {
        let PresumedGaps { heap_data, freed, peak, counted } = &mut self.presumed;
        let not_reused = (*freed + *heap_data).saturating_sub(sample.heap_data);
        (*freed, *heap_data) = (not_reused.min(sample.slack_beyond_allowance()), sample.heap_data);

        let limit = sample.limit.unwrap_or(0);
        let growth = peak.growth(sample.resident, limit);
        if growth > 0 {
            let without_eviction =
                limit.saturating_sub(sample.accounted + sample.unavailable).max(*counted);
            *counted = without_eviction + EVICTED_GROWTH_TIMES * growth;
        }
        *counted = sample.excess().min(*freed).min(*counted);
    }

    /// Whether there are presumed gaps that do not count yet, and may once the process grows.
    pub fn has_uncounted_gaps(&self) -> bool {
        self.presumed.freed > self.presumed.counted
    }

    /// Whether compaction should begin: collections have changed, and the slack has grown.
    pub fn is_due(&mut self, sample: &HeapSample) -> bool {
        let (slack, step) = (sample.slack(), sample.step());
        self.slack_min = self.slack_min.min(slack);
        let Gaps { all, returnable } = self.found;
        self.found = Gaps { all: all.min(slack), returnable: returnable.min(slack) };
        sample.turnover != self.turnover && slack >= (self.slack_min + step).max(2 * step)
    }

    /// Notes what a pass has found, and returns whether another one should follow. `has_moved` is
    /// whether it has tried to empty pages.
    pub fn end_pass(&mut self, sample: &HeapSample, found: Gaps, has_moved: bool) -> bool {
        let (slack, step) = (sample.slack(), sample.step());
        // Other allocations can pin pages, which then look sparse however often they are emptied.
        let is_futile = has_moved
            && found.returnable + step / 2 > self.found.returnable
            && sample.turnover < self.turnover + step;
        (self.found, self.slack_min, self.turnover) = (found, slack, sample.turnover);
        found.returnable >= step && slack >= 2 * step && !is_futile
    }

    /// The fragmented memory.
    pub fn bytes(&self, sample: &HeapSample) -> u64 {
        self.found.all.min(sample.slack())
    }

    /// The gaps that count against the limit, so that the node evicts or refuses and does not grow.
    pub fn counted_bytes(&self, sample: &HeapSample) -> u64 {
        sample.excess().min(self.found.all.max(self.presumed.counted))
    }

    /// Whether a nearly full node loses memory to gaps that compaction cannot return.
    pub fn has_lasting_gaps(&self, sample: &HeapSample) -> bool {
        let lasting = self.found.all.saturating_sub(self.found.returnable);
        lasting >= sample.step()
            && sample.limit.is_some_and(|limit| sample.resident + allowance(limit) >= limit)
    }

    /// How many times as long as it has worked compaction pauses. It must outrun the writers only
    /// while the node exceeds its limit.
    pub fn pause_times(&self, sample: &HeapSample) -> u64 {
        let estimate = self.found.returnable + sample.slack().saturating_sub(self.slack_min);
        match sample.limit.filter(|limit| sample.resident > *limit) {
            Some(_) if estimate >= 2 * sample.step() => 0,
            Some(_) | None => COMPACTION_PAUSE_TIMES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Fragmentation, Gaps, HeapSample};

    const MIB: u64 = 1 << 20;

    /// A node of 640 MiB, of which 40 are not counted. A step is 10 MiB.
    fn sample(resident: u64, accounted: u64, turnover: u64) -> HeapSample {
        let [resident, accounted, turnover] = [resident, accounted, turnover].map(|it| it * MIB);
        HeapSample {
            limit: Some(640 * MIB),
            resident,
            accounted,
            turnover,
            ..HeapSample::default()
        }
    }

    fn returnable(mib: u64) -> Gaps {
        Gaps { all: mib * MIB, returnable: mib * MIB }
    }

    #[test]
    fn begins_when_collections_have_changed_and_the_slack_has_grown() {
        let mut state = Fragmentation::default();
        assert!(!state.is_due(&sample(700, 640, 0)) && !state.is_due(&sample(650, 640, 5)));
        assert!(state.is_due(&sample(670, 640, 5)));
        assert!(!state.end_pass(&sample(670, 640, 5), returnable(2), false));
        assert!(!state.is_due(&sample(675, 640, 900)) && state.is_due(&sample(685, 640, 900)));
    }

    #[test]
    fn ends_when_a_pass_gains_nothing() {
        let mut state = Fragmentation::default();
        let mut pass =
            |found, turnover| state.end_pass(&sample(700, 500, turnover), returnable(found), true);
        let passes = [pass(90, 50), pass(70, 50), pass(80, 100), pass(79, 100)];
        assert_eq!(passes, [true, true, true, false]);
    }

    #[test]
    fn what_a_pass_has_found_counts_only_beyond_the_allowance() {
        let mut state = Fragmentation::default();
        assert_eq!(state.counted_bytes(&sample(700, 500, 1)), 0);
        state.end_pass(&sample(700, 500, 1), returnable(100), false);
        let counted = |resident| state.counted_bytes(&sample(resident, 500, 1)) / MIB;
        assert_eq!([700, 600, 530].map(counted), [100, 60, 0]);
        assert!(state.pause_times(&sample(700, 500, 1)) < state.pause_times(&sample(600, 400, 1)));
    }

    /// What counts after each sample of resident memory, accounted memory and data in the heap.
    fn counted_without_a_pass<const N: usize>(samples: [(u64, u64, u64); N]) -> [u64; N] {
        let mut state = Fragmentation::default();
        samples.map(|(resident, accounted, heap_data)| {
            let next = HeapSample { heap_data: heap_data * MIB, ..sample(resident, accounted, 1) };
            state.observe(&next);
            state.counted_bytes(&next) / MIB
        })
    }

    #[test]
    fn freed_memory_counts_at_once_but_rises_only_while_the_process_grows() {
        let strings_replace_heap_data = [(680, 640, 600), (690, 640, 590), (690, 630, 580)];
        assert_eq!(counted_without_a_pass(strings_replace_heap_data), [0, 10, 10]);
        let pages_are_returned = [(680, 640, 600), (710, 640, 570), (660, 610, 540)];
        assert_eq!(counted_without_a_pass(pages_are_returned), [0, 30, 10]);
    }

    #[test]
    fn gaps_take_all_free_memory_at_once_but_a_small_peak_evicts_little() {
        let after_deletions = [(680, 640, 600), (680, 340, 300), (681, 341, 300)];
        assert_eq!(counted_without_a_pass(after_deletions), [0, 0, 300]);
        // The node has evicted for the first 40 MiB, which has left 40 more.
        let small_peak = [(680, 640, 600), (720, 640, 560), (720, 600, 520), (721, 600, 519)];
        assert_eq!(counted_without_a_pass(small_peak), [0, 40, 40, 48]);
    }

    #[test]
    fn memory_that_other_overhead_has_taken_is_not_free_for_gaps() {
        let mut state = Fragmentation::default();
        state.observe(&HeapSample { heap_data: 600 * MIB, ..sample(680, 640, 1) });
        let after_evictions =
            HeapSample { heap_data: 500 * MIB, unavailable: 100 * MIB, ..sample(681, 540, 1) };
        state.observe(&after_evictions);
        assert_eq!(state.counted_bytes(&after_evictions), 8 * MIB);
    }

    #[test]
    fn growth_matters_only_until_all_gaps_count() {
        let mut state = Fragmentation::default();
        let samples = [(680, 640, 600), (680, 340, 300), (681, 341, 300)];
        let has_uncounted = samples.map(|(resident, accounted, heap_data)| {
            let heap_data = heap_data * MIB;
            state.observe(&HeapSample { heap_data, ..sample(resident, accounted, 1) });
            state.has_uncounted_gaps()
        });
        assert_eq!(has_uncounted, [false, true, false]);
    }

    #[test]
    fn a_peak_of_buffers_is_not_mistaken_for_gaps() {
        assert_eq!(counted_without_a_pass([(680, 640, 600), (900, 640, 600)]), [0, 0]);
        let gaps_are_reused = [(680, 640, 600), (680, 540, 500), (680, 640, 600), (900, 640, 600)];
        assert_eq!(counted_without_a_pass(gaps_are_reused), [0; 4]);
        let gaps_are_returned = [(680, 640, 600), (580, 540, 500), (900, 640, 500)];
        assert_eq!(counted_without_a_pass(gaps_are_returned), [0; 3]);
    }

    #[test]
    fn gaps_that_cannot_be_returned_count_but_cause_no_further_pass() {
        let (mut state, full) = (Fragmentation::default(), sample(700, 600, 1));
        assert!(!state.end_pass(&full, Gaps { all: 50 * MIB, returnable: MIB }, false));
        assert_eq!(state.counted_bytes(&full), 50 * MIB);
        assert!(state.has_lasting_gaps(&full) && !state.has_lasting_gaps(&sample(500, 400, 1)));
        state.end_pass(&full, returnable(50), false);
        assert!(!state.has_lasting_gaps(&full));
    }

    #[test]
    fn a_small_node_keeps_its_memory_for_data() {
        let (mut state, small) = (Fragmentation::default(), sample(70, 30, 1));
        let small = HeapSample { limit: Some(32 * MIB), ..small };
        assert!(state.end_pass(&small, returnable(20), false));
        assert_eq!(state.counted_bytes(&small), 0);
    }
}
