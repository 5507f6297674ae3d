//! Decides how many bytes the data of a node may use, with a named term for each deduction and each
//! extra. Pure: `pool` supplies the figures, and enforces the result.

use super::pool::{NO_LIMIT, signed};
use crate::limits::{
    DATA_PART_MIN, FULL_FREE_PART, HEADROOM_KEPT_PART, LOOSE_PART, OVERHEAD_BUSY_BYTES,
    OVERHEAD_EARLY_PART, OVERHEAD_PART, OVERHEAD_TOLERATED_PART, OVERHEAD_UNKNOWN_LIMIT_MIN,
    STANDBY_EXTRA_PART, TRANSIENT_BYTES_MIN, TRANSIENT_PART, WORKING_BYTES_MIN,
    WORKING_BYTES_UNLIMITED,
};

/// The memory of a node at one moment, in bytes. A field with the name of a term of [`Budget`] is
/// that term before its bounds apply.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) limit: u64,
    pub(super) lowered: u64,
    pub(super) is_standby: bool,
    pub(super) borrowed: u64,
    pub(super) tolerated_debt: u64,
    pub(super) loose: u64,
    /// The values of the largest command that is being received.
    pub(super) largest_request: u64,
    pub(super) client_state: u64,
    pub(super) fragmentation: u64,
    /// The result of [`counted_overhead`].
    pub(super) overhead: u64,
    /// All memory of requests in flight, …
    pub(super) transient: u64,
    /// … and the part of it in the buffers of clients.
    pub(super) buffers: u64,
}

/// The terms that decide how many bytes the data of a node may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    /// The memory limit in force.
    pub limit: u64,
    /// How far that is below the configured limit, because the control group is nearly full.
    pub lowered: u64,
    /// Extra: lets a standby keep all keys that the active cluster keeps.
    pub standby_extra: u64,
    /// Extra: lent to writes until the primaries of huge replicas have evicted them.
    pub borrowed: u64,
    /// Extra: debt that is no reason to evict or refuse while a log is loaded. It is not free
    /// memory, so it is no part of [`Budget::data`].
    pub tolerated_debt: u64,
    /// Deduction: large values that are being received, or that only replies and records still use.
    pub loose: u64,
    /// Deduction: subscriptions, the keys that clients track, watch or wait for, and dictionaries.
    pub client_state: u64,
    /// Deduction: gaps in the general allocator.
    pub fragmentation: u64,
    /// Deduction: other resident memory that was measured.
    pub overhead: u64,
    /// Deduction: the buffers of clients beyond the allowance of requests in flight.
    pub buffers: u64,
    /// Deduction: the other memory of requests beyond that allowance, such as working memory.
    pub working: u64,
}

/// Divides the memory limit.
///
/// Memory for which nothing has made space leaves a part of the limit to data, so that clients
/// cannot empty a node. Loose values and working memory were granted, so they count in any case.
#[inline(always)]
pub(super) fn budget(sample: &Sample) -> Budget {
    let Sample { limit, lowered, borrowed, tolerated_debt, .. } = *sample;
    let deductible = limit - limit / DATA_PART_MIN;
    let Sample { mut client_state, mut fragmentation, mut overhead, .. } = *sample;
    if client_state + fragmentation + overhead > deductible {
        client_state = client_state.min(deductible);
        fragmentation = fragmentation.min(deductible - client_state);
        overhead = deductible - client_state - fragmentation;
    }
    // Unsent replies can keep any amount of deleted values alive.
    let loose = match sample.loose {
        0 => 0,
        loose => loose.min(loose_max(limit, sample.largest_request)),
    };
    let (mut buffers, mut working) = (0, 0);
    if sample.transient > TRANSIENT_BYTES_MIN {
        let (allowance, most) = (transient_allowance(limit), limit / LOOSE_PART);
        let of_buffers = sample.buffers.saturating_sub(allowance);
        working = sample.transient.saturating_sub(allowance + of_buffers).min(most);
        let others = client_state + fragmentation + overhead + loose + working;
        buffers = of_buffers.min(most - working).min(deductible.saturating_sub(others));
    }
    let standby_extra = if sample.is_standby { limit / STANDBY_EXTRA_PART } else { 0 };
    Budget {
        limit,
        lowered,
        standby_extra,
        borrowed,
        tolerated_debt,
        loose,
        client_state,
        fragmentation,
        overhead,
        buffers,
        working,
    }
}

impl Budget {
    /// The bytes that the shards may use; negative if the deductions exceed the limit.
    #[inline]
    pub fn data(&self) -> i64 {
        let extras = self.standby_extra + self.borrowed;
        signed(self.limit.saturating_add(extras)) - signed(self.loose + self.used_beside_data())
    }

    /// The deductions that remain when no request is in flight.
    #[inline]
    pub fn lasting(&self) -> u64 {
        self.client_state + self.fragmentation + self.overhead
    }

    /// The deductions for requests in flight.
    #[inline]
    pub fn requests(&self) -> u64 {
        self.buffers + self.working
    }

    /// The deductions that a node reports as used memory. Loose values are reported separately.
    #[inline]
    pub(super) fn used_beside_data(&self) -> u64 {
        self.lasting() + self.requests()
    }
}

/// Most bytes of values outside of shards, while one command receives `own` bytes. One command may
/// use the whole limit; all others share a part of the rest.
pub(super) fn loose_max(limit: u64, own: u64) -> u64 {
    let own = if own > limit / LOOSE_PART { own.min(limit) } else { 0 };
    own + (limit - own) / LOOSE_PART
}

/// The bytes that requests in flight may take beside this memory limit.
#[inline]
pub(super) fn transient_allowance(limit: u64) -> u64 {
    (limit / TRANSIENT_PART).max(TRANSIENT_BYTES_MIN)
}

/// How full a node is when its overhead is measured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Occupancy {
    pub(super) limit: u64,
    /// The part of the limit that only overhead takes, or nothing.
    pub(super) unused: u64,
    /// The overhead that has counted so far.
    pub(super) counted: u64,
    /// Whether eviction can make up for overhead.
    pub(super) evicts: bool,
    pub(super) holds_only_caches: bool,
}

/// The part of the `measured` overhead that counts against the limit. It depends on its previous
/// result, so it is computed for each measurement and not in [`budget`].
pub(super) fn counted_overhead(measured: u64, node: Occupancy) -> u64 {
    let Occupancy { limit, unused, counted, evicts, holds_only_caches } = node;
    // A node that has evicted nothing yet, or cannot, keeps most of its limit for data.
    let mut early = counted.max(limit / OVERHEAD_EARLY_PART);
    if limit >= OVERHEAD_UNKNOWN_LIMIT_MIN {
        // Otherwise the process would far exceed the limit before the node is full.
        early = early.max(measured.saturating_sub(limit / OVERHEAD_TOLERATED_PART));
    }
    let most = match evicts {
        true if unused <= counted + limit / FULL_FREE_PART => limit,
        true => early,
        // A larger debt would use up the overdraft that the consumers of a queue need.
        false => early.min(unused.max(limit / OVERHEAD_EARLY_PART)),
    };
    measured.min(most).min(overhead_max(limit, holds_only_caches))
}

/// The most overhead that counts against this limit, however full the node is.
pub(super) fn overhead_max(limit: u64, holds_only_caches: bool) -> u64 {
    let busy = if holds_only_caches { OVERHEAD_BUSY_BYTES } else { 0 };
    limit.saturating_sub(busy).min(busy).max(limit / OVERHEAD_PART)
}

/// The data that admitted units may add beyond the overdraft: as much as the limit, as far as the
/// process can use that much memory.
pub(super) fn headroom_bytes(limit: u64, usable: u64) -> u64 {
    match limit {
        NO_LIMIT => usable,
        _ => usable.saturating_sub(limit.saturating_add(limit / HEADROOM_KEPT_PART)).min(limit),
    }
}

/// See [`Engine::working_bytes`](super::Engine::working_bytes). Replies and records are copied
/// once, so they get half of what the data leaves, and at least this part of the limit.
#[inline]
pub(super) fn working_bytes(limit: u64, usable: u64, used: u64, part: u64) -> u64 {
    let spare = usable.saturating_sub(used) / 2;
    let bytes = match limit {
        NO_LIMIT => spare.min(WORKING_BYTES_UNLIMITED),
        _ => spare.clamp(limit / part, limit),
    };
    bytes.max(WORKING_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::{
        NO_LIMIT, Occupancy, Sample, budget, counted_overhead, headroom_bytes, working_bytes,
    };

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    /// A node of 128 MiB, beside which requests may take 16.
    fn node() -> Sample {
        Sample { limit: 128 * MIB, ..Sample::default() }
    }

    fn data_mib(sample: Sample) -> i64 {
        budget(&sample).data() / MIB as i64
    }

    #[test]
    fn each_term_counts_once() {
        let sample = Sample {
            is_standby: true,
            borrowed: 64 * MIB,
            tolerated_debt: GIB,
            loose: MIB,
            client_state: 2 * MIB,
            fragmentation: 4 * MIB,
            overhead: 8 * MIB,
            transient: 48 * MIB,
            buffers: 26 * MIB,
            ..node()
        };
        assert_eq!((budget(&sample).buffers, budget(&sample).working), (10 * MIB, 22 * MIB));
        assert_eq!(data_mib(sample), 128 + 4 + 64 - 1 - 2 - 4 - 8 - 32);
    }

    #[test]
    fn requests_count_beyond_their_allowance_and_up_to_half_of_the_limit() {
        for buffers in [0, 10 * MIB] {
            let data = |mib| data_mib(Sample { transient: mib * MIB, buffers, ..node() });
            assert_eq!([16, 20, 1000].map(data), [128, 124, 64]);
        }
    }

    #[test]
    fn clients_that_read_nothing_leave_a_quarter_to_data() {
        let unread = Sample { transient: GIB, buffers: GIB, ..node() };
        assert_eq!(data_mib(unread), 64);
        assert_eq!(data_mib(Sample { loose: GIB, ..unread }), 32);
        assert_eq!(data_mib(Sample { client_state: GIB, overhead: 32 * MIB, ..unread }), 32);
    }

    #[test]
    fn working_memory_counts_in_full_beside_loose_values() {
        assert_eq!(data_mib(Sample { transient: 66 * MIB, loose: 60 * MIB, ..node() }), 18);
    }

    /// The overhead that counts on a node that measures the same amount again and again.
    fn settled_mib(measured: u64, [limit, unused]: [u64; 2], evicts: bool) -> u64 {
        let (limit, unused) = (limit * MIB, unused * MIB);
        let node =
            |counted| Occupancy { limit, unused, counted, evicts, holds_only_caches: evicts };
        (0..4).fold(0, |counted, _| counted_overhead(measured * MIB, node(counted))) / MIB
    }

    #[test]
    fn overhead_displaces_a_quarter_of_the_limit_or_more_of_a_small_cache() {
        let counted = [32, 96, 128, 256, 1024].map(|limit| settled_mib(limit, [limit, 0], true));
        assert_eq!(counted, [8, 32, 64, 64, 256]);
        assert_eq!(settled_mib(128, [128, 128], false), 32);
    }

    #[test]
    fn a_small_node_counts_much_overhead_only_once_it_is_full() {
        assert_eq!([16, 4].map(|unused| settled_mib(26, [96, unused], true)), [6, 26]);
    }

    #[test]
    fn a_large_node_counts_much_overhead_before_it_is_full() {
        for evicts in [true, false] {
            assert_eq!([95, 325].map(|mib| settled_mib(mib, [1200, 400], evicts)), [75, 287]);
        }
    }

    #[test]
    fn on_a_node_that_cannot_evict_much_overhead_takes_only_unused_memory() {
        let counted = [0, 150, 400].map(|unused| settled_mib(325, [1200, unused], false));
        assert_eq!(counted, [75, 150, 287]);
    }

    #[test]
    fn units_get_only_what_the_machine_can_spare() {
        let limit = 8 * GIB;
        assert_eq!([9, 12, 64].map(|gib| headroom_bytes(limit, gib * GIB) / GIB), [0, 2, 8]);
        assert_eq!(
            [9, 16, 64].map(|gib| working_bytes(limit, gib * GIB, limit, 4) / GIB),
            [2, 4, 8]
        );
        assert_eq!([2, 64].map(|gib| working_bytes(NO_LIMIT, gib * GIB, 0, 4) / GIB), [1, 4]);
    }
}
