//! How much memory a transaction or script may take beyond the node's limit in order to finish.
//! The bounds depend on what the machine has to spare, so that finishing does not kill the process.

use super::Engine;
use super::pool::NO_LIMIT;
use crate::limits::{
    HEADROOM_KEPT_PART, MACHINE_SPARE_PART, WORKING_BYTES_MIN, WORKING_BYTES_UNLIMITED,
    WORKING_PART_MIN,
};

/// The data that admitted units may add beyond the overdraft: as much as the limit, as far as the
/// process can use that much memory.
pub(super) fn headroom_bytes(limit: u64, usable: u64) -> u64 {
    match limit {
        NO_LIMIT => usable,
        _ => usable.saturating_sub(limit.saturating_add(limit / HEADROOM_KEPT_PART)).min(limit),
    }
}

/// See [`Engine::working_bytes`]. Replies and records are copied once, so they get half of what the
/// data leaves.
#[inline]
fn working_bytes(limit: u64, usable: u64, used: u64) -> u64 {
    let spare = usable.saturating_sub(used) / 2;
    let bytes = match limit {
        NO_LIMIT => spare.min(WORKING_BYTES_UNLIMITED),
        _ => spare.clamp(limit / WORKING_PART_MIN, limit),
    };
    bytes.max(WORKING_BYTES_MIN)
}

impl Engine {
    /// Reports the memory of the machine or container. By default it counts as unlimited.
    pub fn set_machine_bytes(&self, bytes: u64) {
        self.pool.set_usable(bytes - bytes / MACHINE_SPARE_PART);
    }

    /// The data that transactions and scripts which have written may add beyond the overdraft.
    pub fn headroom_bytes(&self) -> u64 {
        self.pool.headroom()
    }

    /// The memory that a transaction or script may use outside the data, for each of its replies,
    /// its log records and its Lua values.
    #[inline]
    pub fn working_bytes(&self) -> u64 {
        working_bytes(self.pool.limit(), self.pool.usable(), self.pool.charged())
    }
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
