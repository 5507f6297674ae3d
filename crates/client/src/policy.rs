//! Decides how long a value lives, and whether it is served or refreshed. Time and random numbers
//! are arguments.

use crate::clock::as_ms;
use crate::limits::DURATION_MAX;

/// A cache's lifetimes, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    pub(crate) ttl: u64,
    pub(crate) negative_ttl: u64,
    pub(crate) stale: u64,
    pub(crate) refresh_ahead: u64,
    pub(crate) has_jitter: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Age {
    /// It needs no refresh for so many milliseconds.
    Fresh(u64),
    /// It is fresh, but one caller should refresh it now.
    Due,
    Stale,
    Expired,
}

impl Age {
    /// The age of a value with its own TTL, to which the cache's policy does not apply.
    pub(crate) fn exact(fresh_until: u64, now: u64) -> Age {
        match fresh_until.saturating_sub(now) {
            0 => Age::Expired,
            left => Age::Fresh(left.min(as_ms(DURATION_MAX))),
        }
    }
}

impl Policy {
    /// How long a new value is fresh, and how long the server keeps it. `chance` is in `0..1`.
    pub(crate) fn lifetimes(&self, chance: f64) -> (u64, u64) {
        let Policy { ttl, stale, .. } = *self;
        let fresh = ttl - if self.has_jitter { (ttl as f64 * chance / 10.0) as u64 } else { 0 };
        (fresh, fresh + stale)
    }

    /// The policy for a value that does not exist, whose TTL may be shorter than `refresh_ahead`.
    pub(crate) fn negative(self) -> Policy {
        Policy { ttl: self.negative_ttl, stale: 0, refresh_ahead: 0, ..self }
    }

    /// Slow loads are refreshed early with a probability that grows towards the end: XFetch, from
    /// Vattani, Chierichetti and Lowenstein, "Optimal Probabilistic Cache Stampede Prevention".
    pub(crate) fn age(&self, fresh_until: u64, load_ms: u32, now: u64, chance: f64) -> Age {
        if now >= fresh_until {
            return if now - fresh_until < self.stale { Age::Stale } else { Age::Expired };
        }
        let early = match load_ms {
            0 => 0,
            _ => (-f64::from(load_ms) * (1.0 - chance).ln()) as u64,
        };
        // Otherwise a short TTL with a slow loader would be refreshed all the time.
        let early = early.min(self.ttl / 2).max(self.refresh_ahead);
        match (fresh_until - now).min(self.ttl.max(1)).saturating_sub(early) {
            0 => Age::Due,
            left => Age::Fresh(left),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Age, Policy};

    #[test]
    fn a_value_ages_through_all_states() {
        let policy = Policy {
            ttl: 1000,
            negative_ttl: 100,
            stale: 500,
            refresh_ahead: 50,
            has_jitter: true,
        };
        assert_eq!(
            [policy.lifetimes(0.5), policy.negative().lifetimes(0.0)],
            [(950, 1450), (100, 100)]
        );
        let ages = [0, 950, 1000, 1500].map(|now| policy.age(1000, 0, now, 0.5));
        assert_eq!(ages, [Age::Fresh(950), Age::Due, Age::Stale, Age::Expired]);
        assert_eq!(
            [0.1, 0.9].map(|chance| policy.age(1000, 100, 800, chance)),
            [Age::Fresh(150), Age::Due]
        );
    }
}
