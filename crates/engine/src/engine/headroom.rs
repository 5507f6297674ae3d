//! How much memory a transaction or script may take beyond the node's limit in order to finish.
//! The bounds depend on what the machine has to spare, so that finishing does not kill the process.

use super::Engine;
use super::budget::working_bytes;
use crate::limits::{
    MACHINE_SPARE_BYTES_MIN, MACHINE_SPARE_PART, TRANSIENT_PART, WORKING_PART_MIN,
};

impl Engine {
    /// Reports the memory of the machine or container. By default it counts as unlimited.
    pub fn set_machine_bytes(&self, bytes: u64) {
        let spare = (bytes / MACHINE_SPARE_PART).max(MACHINE_SPARE_BYTES_MIN);
        self.pool.set_usable(bytes.saturating_sub(spare));
    }

    /// The data that transactions and scripts which have written may add beyond the overdraft.
    pub fn headroom_bytes(&self) -> u64 {
        self.pool.headroom()
    }

    /// The memory that the replies of a transaction may take. They are not reserved, so a full node
    /// allows no more than it has beside its limit.
    #[inline]
    pub fn transaction_reply_bytes(&self) -> u64 {
        working_bytes(self.pool.limit(), self.pool.usable(), self.pool.charged(), TRANSIENT_PART)
    }

    /// The memory that a transaction or script may use outside the data, for each of its log
    /// records and its Lua values.
    #[inline]
    pub fn working_bytes(&self) -> u64 {
        working_bytes(self.pool.limit(), self.pool.usable(), self.pool.charged(), WORKING_PART_MIN)
    }
}
