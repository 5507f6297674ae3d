//! How much memory the data may take while the control group of a node is nearly full: better a
//! smaller cache than a node that the system ends.

use super::CgroupMemory;
use crate::limits::board::{
    DATA_LIMIT_BACK_PART, DATA_LIMIT_LEAST_PART, DATA_LIMIT_STEP_PART, MEMORY_GROUP_PERCENT_MAX,
    MEMORY_GROUP_PERCENT_WELL, MEMORY_STALL_PERCENT_MAX,
};

/// The memory limit of the data, where it is lower than that of the settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataLimit {
    lowered_bytes: Option<u64>,
}

impl DataLimit {
    /// The limit, if it is lower than that of the settings.
    pub fn lowered_bytes(self) -> Option<u64> {
        self.lowered_bytes
    }

    /// Looks at the control group again. The data uses `used_bytes` of the `max_bytes` that the
    /// settings allow. Call it every `limits::board::PULSE_MS`.
    pub fn look(&mut self, cgroup: Option<CgroupMemory>, used_bytes: u64, max_bytes: u64) {
        let now = self.lowered_bytes.unwrap_or(max_bytes).min(max_bytes);
        let next = match cgroup {
            Some(cgroup) if cgroup.is_high() => {
                let lower = now.min(used_bytes).saturating_sub(max_bytes / DATA_LIMIT_STEP_PART);
                lower.max(max_bytes / DATA_LIMIT_LEAST_PART).min(now)
            }
            Some(cgroup) if !cgroup.is_low() => now,
            _ => now.saturating_add((max_bytes / DATA_LIMIT_BACK_PART).max(1)),
        };
        self.lowered_bytes = Some(next).filter(|next| *next < max_bytes);
    }
}

impl CgroupMemory {
    /// Part of the limit that is used, in percent; 0 without a limit.
    pub(super) fn percent(self) -> u64 {
        self.used_bytes.saturating_mul(100).checked_div(self.max_bytes).unwrap_or(0)
    }

    /// Whether the system may end the node soon.
    pub(super) fn is_high(self) -> bool {
        self.percent() >= MEMORY_GROUP_PERCENT_MAX || self.stall_percent > MEMORY_STALL_PERCENT_MAX
    }

    /// Whether there is memory for more data.
    fn is_low(self) -> bool {
        self.percent() < MEMORY_GROUP_PERCENT_WELL
            && self.stall_percent <= MEMORY_STALL_PERCENT_MAX / 2.0
    }
}

#[cfg(test)]
mod tests {
    use super::{CgroupMemory, DataLimit};

    fn group(used_bytes: u64) -> Option<CgroupMemory> {
        Some(CgroupMemory { used_bytes, max_bytes: 1000, stall_percent: 0.0 })
    }

    #[test]
    fn data_makes_way_and_returns() {
        let mut limit = DataLimit::default();
        limit.look(group(940), 600, 800);
        limit.look(None, 600, 800);
        assert_eq!(limit.lowered_bytes(), None, "there is no need");
        limit.look(group(950), 600, 800);
        assert_eq!(limit.lowered_bytes(), Some(584), "less than what is used now");
        limit.look(group(920), 584, 800);
        assert_eq!(limit.lowered_bytes(), Some(584), "it stays near the limit of the group");
        limit.look(group(890), 584, 800);
        assert_eq!(limit.lowered_bytes(), Some(588));
        (0..60).for_each(|_| limit.look(group(500), 584, 800));
        assert_eq!(limit.lowered_bytes(), None);
    }

    #[test]
    fn half_of_the_data_stays_whatever_others_use() {
        let stall_percent = 50.0;
        let waits = Some(CgroupMemory { used_bytes: 1, max_bytes: 1000, stall_percent });
        let mut limit = DataLimit::default();
        for _ in 0..100 {
            limit.look(waits, limit.lowered_bytes().unwrap_or(700), 800);
        }
        assert_eq!(limit.lowered_bytes(), Some(400));
        limit.look(waits, 10, 300);
        assert_eq!(limit.lowered_bytes(), Some(150), "the settings have changed");
    }
}
