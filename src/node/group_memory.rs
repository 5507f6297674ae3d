//! Decides how large a primary's slot groups may grow, so that their replicas fit on nodes with
//! less memory. Pure.

use crate::limits::{ROOM_SHORT_PART, ROOM_TOLERANCE_PART};

/// The memory per group that a node reports to others as a limit. While much is free, this is no
/// restriction, since one group may be larger than all others. As memory fills up, it gradually
/// approaches the true value, so that primaries evict no more than others lack.
pub(super) fn told(room: u64, max: u64, used: u64) -> u64 {
    let part = max / ROOM_SHORT_PART;
    let over = used.saturating_sub(max - part);
    let told = (u128::from(room) * u128::from(part)).checked_div(u128::from(over));
    told.map_or(u64::MAX, |told| u64::try_from(told).unwrap_or(u64::MAX).max(room))
}

/// The largest average size of the groups that a node leads, from its `own` memory per group and
/// the smallest report for each of those groups.
///
/// Returns `None` if all nodes have about as much memory, because their own limits are then enough.
/// A ceiling would keep a node with a few large keys from using its free memory.
pub(super) fn ceiling(own: u64, reports: impl IntoIterator<Item = u64>) -> Option<u64> {
    let (mut sum, mut groups, mut smallest) = (0_u64, 0_u64, own);
    for report in reports {
        sum = sum.saturating_add(report.min(own));
        groups += 1;
        smallest = smallest.min(report);
    }
    (own - smallest > own / ROOM_TOLERANCE_PART).then(|| sum / groups)
}

#[cfg(test)]
mod tests {
    use super::{ceiling, told};

    const GIB: u64 = 1 << 30;

    #[test]
    fn what_is_told_comes_down_to_the_room_without_a_step() {
        assert_eq!(told(100, 8000, 0), u64::MAX);
        assert_eq!(told(100, 8000, 7000), u64::MAX);
        assert_eq!(told(100, 8000, 7001), 100_000);
        assert_eq!(told(100, 8000, 7500), 200);
        assert_eq!(told(100, 8000, 8000), 100);
        assert_eq!(told(100, 8000, 9000), 100, "no less than its share");
        assert_eq!(told(u64::MAX, u64::MAX, u64::MAX), u64::MAX);
    }

    #[test]
    fn rounding_the_number_of_groups_sets_no_ceiling() {
        for nodes in 3..=128 {
            let groups = 2 * u64::from(cluster::slot::GROUPS) / nodes;
            assert_eq!(ceiling(GIB / groups, [GIB / (groups + 1)]), None, "{nodes} nodes");
        }
    }

    #[test]
    fn only_a_clearly_smaller_node_sets_a_ceiling() {
        assert_eq!(ceiling(1600, []), None);
        assert_eq!(ceiling(1600, [1500, 1600, u64::MAX]), None);
        assert_eq!(ceiling(1600, [1498, u64::MAX]), Some(1549));
        assert_eq!(ceiling(u64::MAX, [u64::MAX; 2]), None);
        assert_eq!(ceiling(u64::MAX, [400, 800]), Some(600));
    }
}
