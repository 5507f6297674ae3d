//! Decides how many bytes the data of a node may use, with a named term for each deduction and each
//! extra. Pure: `pool` supplies the figures, and enforces the result.

use super::pool::{NO_LIMIT, signed};
use crate::limits::{
    DATA_PART_MIN, HEADROOM_KEPT_PART, LOOSE_PART, OVERHEAD_BUSY_BYTES, OVERHEAD_PART,
    STANDBY_EXTRA_PART, TRANSIENT_BYTES_MIN, TRANSIENT_PART, WORKING_BYTES_MIN,
    WORKING_BYTES_UNLIMITED, WORKING_PART_MIN,
};

/// The memory of a node at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) limit: u64,
    pub(super) is_standby: bool,
    pub(super) borrowed: u64,
    pub(super) loose: u64,
    pub(super) largest_request: u64,
    pub(super) overhead: u64,
    pub(super) holds_only_caches: bool,
    pub(super) fragmentation: u64,
    pub(super) client_state: u64,
    pub(super) transient: u64,
}

/// The terms that decide how many bytes the data may use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Budget {
    pub(super) limit: u64,
    pub(super) standby_extra: u64,
    pub(super) borrowed: u64,
    pub(super) loose: u64,
    pub(super) overhead: u64,
    pub(super) transient_excess: u64,
}

#[inline(always)]
pub(super) fn budget(sample: &Sample) -> Budget {
    let Sample { limit, borrowed, .. } = *sample;
    let busy = if sample.holds_only_caches { OVERHEAD_BUSY_BYTES } else { 0 };
    let most = limit.saturating_sub(busy).min(busy).max(limit / OVERHEAD_PART);
    let overhead = sample.overhead.min(most) + sample.fragmentation + sample.client_state;
    Budget {
        limit,
        standby_extra: if sample.is_standby { limit / STANDBY_EXTRA_PART } else { 0 },
        borrowed,
        loose: match sample.loose {
            0 => 0,
            loose => loose.min(loose_max(limit, sample.largest_request)),
        },
        overhead: overhead.min(limit - limit / DATA_PART_MIN),
        transient_excess: sample.transient.saturating_sub(transient_allowance(limit)),
    }
}

impl Budget {
    /// Memory outside of the shards that counts against the limit.
    #[inline]
    pub(super) fn outside(&self) -> u64 {
        self.loose + self.overhead + self.transient_excess
    }

    /// The bytes that the shards may use.
    #[inline]
    pub(super) fn data(&self) -> i64 {
        signed(self.limit.saturating_add(self.standby_extra)) + signed(self.borrowed)
            - signed(self.outside())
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

/// The data that admitted units may add beyond the overdraft: as much as the limit, as far as the
/// process can use that much memory.
pub(super) fn headroom_bytes(limit: u64, usable: u64) -> u64 {
    match limit {
        NO_LIMIT => usable,
        _ => usable.saturating_sub(limit.saturating_add(limit / HEADROOM_KEPT_PART)).min(limit),
    }
}

/// See [`Engine::working_bytes`](super::Engine::working_bytes). Replies and records are copied
/// once, so they get half of what the data leaves.
#[inline]
pub(super) fn working_bytes(limit: u64, usable: u64, used: u64) -> u64 {
    let spare = usable.saturating_sub(used) / 2;
    let bytes = match limit {
        NO_LIMIT => spare.min(WORKING_BYTES_UNLIMITED),
        _ => spare.clamp(limit / WORKING_PART_MIN, limit),
    };
    bytes.max(WORKING_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::{NO_LIMIT, headroom_bytes, working_bytes};

    const GIB: u64 = 1 << 30;

    #[test]
    fn units_get_only_what_the_machine_can_spare() {
        let limit = 8 * GIB;
        assert_eq!([9, 12, 64].map(|gib| headroom_bytes(limit, gib * GIB) / GIB), [0, 2, 8]);
        assert_eq!([9, 16, 64].map(|gib| working_bytes(limit, gib * GIB, limit) / GIB), [2, 4, 8]);
        assert_eq!([2, 64].map(|gib| working_bytes(NO_LIMIT, gib * GIB, 0) / GIB), [1, 4]);
    }
}
