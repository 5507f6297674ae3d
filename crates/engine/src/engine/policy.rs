//! Names of the eviction policies. `store` implements them.

use std::str::FromStr;

/// Which items are evicted at a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// No items: writes that need memory are refused.
    NoEviction,
    /// Cache entries, chosen as by [`Policy::TinyLfu`]. Queues, locks and other state stay.
    CacheEntries,
    /// W-TinyLFU with an adaptive window and a ghost table.
    TinyLfu,
    /// Approximately least recently used.
    AllKeysLru,
    /// Approximately least frequently used.
    AllKeysLfu,
    /// Random items.
    AllKeysRandom,
    /// Of items with a deadline, the approximately least recently used.
    VolatileLru,
    /// Of items with a deadline, the approximately least frequently used.
    VolatileLfu,
    /// Of items with a deadline, random ones.
    VolatileRandom,
    /// Of items with a deadline, approximately those that expire first.
    VolatileTtl,
}

impl Policy {
    /// Whether any item may be evicted. If not, writes can fail.
    pub fn evicts_all(self) -> bool {
        use Policy::{AllKeysLfu, AllKeysLru, AllKeysRandom, TinyLfu};
        matches!(self, TinyLfu | AllKeysLru | AllKeysLfu | AllKeysRandom)
    }

    /// Whether it evicts ordinary strings, with or without a deadline.
    pub fn is_for_cache(self) -> bool {
        self == Policy::CacheEntries || self.evicts_all()
    }

    /// Whether it is one of Redis's LFU policies, whose users expect OBJECT FREQ to work always.
    pub(super) fn is_lfu(self) -> bool {
        matches!(self, Policy::AllKeysLfu | Policy::VolatileLfu)
    }

    /// The policies that users can choose by name. The names are Redis's where it has the policy.
    pub const NAMES: [(&'static str, Policy); 9] = [
        ("noeviction", Policy::NoEviction),
        ("allkeys-tinylfu", Policy::TinyLfu),
        ("allkeys-lru", Policy::AllKeysLru),
        ("allkeys-lfu", Policy::AllKeysLfu),
        ("allkeys-random", Policy::AllKeysRandom),
        ("volatile-lru", Policy::VolatileLru),
        ("volatile-lfu", Policy::VolatileLfu),
        ("volatile-random", Policy::VolatileRandom),
        ("volatile-ttl", Policy::VolatileTtl),
    ];

    /// Name of the policy. [`Policy::CacheEntries`] is what `auto` means in database 0.
    pub fn name(self) -> &'static str {
        Policy::NAMES.iter().find(|(_, p)| *p == self).map_or("auto", |(n, _)| n)
    }

    /// The name for Redis clients, which decide by it whether their keys are safe. Of Redis's
    /// policies, only the `allkeys` ones allow evicting a string without a TTL.
    pub fn redis_name(self) -> &'static str {
        if self == Policy::CacheEntries { Policy::AllKeysLfu.name() } else { self.name() }
    }

    /// Whether only items with a deadline may be evicted.
    pub fn only_volatile(self) -> bool {
        matches!(
            self,
            Policy::VolatileLru
                | Policy::VolatileLfu
                | Policy::VolatileRandom
                | Policy::VolatileTtl
        )
    }
}

impl FromStr for Policy {
    type Err = ();

    fn from_str(s: &str) -> Result<Policy, ()> {
        Policy::NAMES.iter().find(|(n, _)| n.eq_ignore_ascii_case(s)).map(|(_, p)| *p).ok_or(())
    }
}
