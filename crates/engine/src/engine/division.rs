//! Computes how large each database could grow within one of the node's limits. Pure arithmetic.

use cluster::database::{DATABASES, Database};

/// What a database holds, in bytes or in items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Demand {
    /// What its policy cannot evict, and which therefore comes first.
    pub(super) firm: u64,
    /// What it can.
    pub(super) evictable: u64,
    /// Whether what it adds is expected to be evictable.
    pub(super) is_cache: bool,
}

/// A limit with what each database holds of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Division {
    pub(super) limit: u64,
    /// The minimum of database 0.
    pub(super) spread_min: u64,
    pub(super) demands: [Demand; DATABASES],
}

impl Division {
    /// The size that a database could reach if the others did not grow. A cache displaces evictable
    /// data of others down to the size of its own; any other database displaces all of it.
    pub(super) fn share(&self, database: Database) -> u64 {
        let own = self.demands[database.index()];
        // What the others keep if each may keep `level` of its evictable data.
        let others = |level: u64| {
            let kept = Database::all().filter(|other| *other != database).map(|other| {
                let Demand { firm, evictable, .. } = self.demands[other.index()];
                (firm + evictable.min(level)).max(self.minimum(other))
            });
            kept.fold(0, u64::saturating_add)
        };
        let (mut level, mut most) = (0, if own.is_cache { self.limit } else { 0 });
        while level < most {
            let middle = most - (most - level) / 2;
            match others(middle).saturating_add(own.firm).saturating_add(middle) <= self.limit {
                true => level = middle,
                false => most = middle - 1,
            }
        }
        self.limit.saturating_sub(others(level)).max(self.minimum(database))
    }

    fn minimum(&self, database: Database) -> u64 {
        if database.is_pinned() { 0 } else { self.spread_min }
    }
}

#[cfg(test)]
mod tests {
    use super::{DATABASES, Database, Demand, Division};

    fn shares<const N: usize>(held: [(u64, u64, bool); N]) -> Vec<u64> {
        let mut demands = [Demand::default(); DATABASES];
        for (demand, (firm, evictable, is_cache)) in demands.iter_mut().zip(held) {
            *demand = Demand { firm, evictable, is_cache };
        }
        let division = Division { limit: 1000, spread_min: 10, demands };
        Database::all().take(N).map(|database| division.share(database)).collect()
    }

    #[test]
    fn firm_data_comes_first_and_caches_share_the_rest() {
        assert_eq!(shares([(0, 0, true), (0, 0, true), (0, 0, false)]), [1000, 990, 990]);
        assert_eq!(shares([(0, 700, true), (0, 100, true), (200, 0, false)]), [700, 400, 990]);
        assert_eq!(shares([(0, 0, true), (100, 900, true), (0, 0, true)]), [450, 990, 445]);
        assert_eq!(shares([(0, 50, true), (0, 50, true), (2000, 0, false)]), [10, 0, 990]);
    }
}
