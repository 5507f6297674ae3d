//! Token buckets that connections share. Reads no clock.

use crate::limits::rates::{BUCKETS_MAX, BURST_NANOS, PRUNE_NANOS, RESERVED_NANOS_MAX};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const SECOND: u128 = 1_000_000_000;

/// Whose commands a bucket counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The user with this name.
    User(String),
    /// An address; see [`address_group`](super::address_group).
    Address(IpAddr),
}

/// A token bucket in one atomic: the time at which it is full again. Tokens can be reserved before
/// they exist, so waiting connections are served in order, and each wakes up only once.
#[derive(Debug)]
pub struct Bucket {
    subject: Subject,
    rate: NonZeroU32,
    full_nanos: AtomicU64,
}

/// Tokens that were taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) count: usize,
    /// When they may be used.
    pub(super) ready_nanos: u64,
}

impl Bucket {
    /// Creates a full bucket for this many commands per second.
    pub(super) fn new(subject: Subject, rate: NonZeroU32) -> Bucket {
        Bucket { subject, rate, full_nanos: AtomicU64::new(0) }
    }

    /// Whose commands it counts.
    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Takes between one and `wanted` tokens that are there now, or else reserves a few that come
    /// within `patience` nanoseconds. The error has the nanoseconds until the next free token.
    pub(super) fn take(&self, wanted: usize, now: u64, patience: u64) -> Result<Grant, u64> {
        let mut before = self.full_nanos.load(Ordering::Relaxed);
        loop {
            let full = before.max(now);
            let within = |nanos: u64| {
                self.tokens((now + BURST_NANOS).saturating_add(nanos).saturating_sub(full))
            };
            let count = wanted.min(match within(0) {
                0 => within(patience).min(self.tokens(RESERVED_NANOS_MAX).max(1)),
                available => available,
            });
            let after = full + self.nanos(count.max(1));
            let ready_nanos = after.saturating_sub(BURST_NANOS).max(now);
            if count == 0 {
                return Err(ready_nanos - now);
            }
            let order = Ordering::Relaxed;
            match self.full_nanos.compare_exchange_weak(before, after, order, order) {
                Ok(_) => return Ok(Grant { count, ready_nanos }),
                Err(changed) => before = changed,
            }
        }
    }

    /// Returns tokens that were taken but not used.
    pub(super) fn put_back(&self, count: usize) {
        if count > 0 {
            self.full_nanos.fetch_sub(self.nanos(count), Ordering::Relaxed);
        }
    }

    fn tokens(&self, nanos: u64) -> usize {
        usize::try_from(u128::from(nanos) * u128::from(self.rate.get()) / SECOND)
            .unwrap_or(usize::MAX)
    }

    fn nanos(&self, tokens: usize) -> u64 {
        tokens as u64 * SECOND as u64 / u64::from(self.rate.get())
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            Subject::User(name) => write!(f, "user {name}")?,
            Subject::Address(IpAddr::V4(address)) => write!(f, "address {address}")?,
            Subject::Address(IpAddr::V6(network)) => write!(f, "address {network}/64")?,
        }
        write!(f, ", {} commands/s", self.rate)
    }
}

/// The buckets of a node. One stays until it is full again, so that reconnecting gains nothing.
#[derive(Debug, Default)]
pub struct Buckets(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    buckets: BTreeMap<Subject, Arc<Bucket>>,
    pruned_nanos: u64,
}

impl Buckets {
    /// The bucket of a subject; a new one if its rate has changed.
    pub fn get(&self, subject: Subject, rate: NonZeroU32, now: u64) -> Arc<Bucket> {
        let mut table = self.0.lock();
        if let Some(known) = table.buckets.get(&subject).filter(|known| known.rate == rate) {
            return known.clone();
        }
        if now >= table.pruned_nanos + PRUNE_NANOS {
            table.pruned_nanos = now;
            table.buckets.retain(|_, bucket| {
                Arc::strong_count(bucket) > 1 || bucket.full_nanos.load(Ordering::Relaxed) > now
            });
        }
        let bucket = Arc::new(Bucket::new(subject.clone(), rate));
        // The number of users has its own limit.
        if table.buckets.len() < BUCKETS_MAX
            || matches!(subject, Subject::User(_))
            || table.buckets.contains_key(&subject)
        {
            table.buckets.insert(subject, bucket.clone());
        }
        bucket
    }
}

#[cfg(test)]
mod tests {
    use super::{BUCKETS_MAX, Bucket, Buckets, Grant, Subject};
    use std::net::Ipv4Addr;
    use std::num::NonZeroU32;

    const MS: u64 = 1_000_000;

    fn rate(rate: u32) -> NonZeroU32 {
        NonZeroU32::new(rate).unwrap()
    }

    fn address(bits: u32) -> Subject {
        Subject::Address(Ipv4Addr::from_bits(bits).into())
    }

    #[test]
    fn waiters_reserve_tokens_in_order() {
        let bucket = Bucket::new(address(1), rate(10));
        assert_eq!(bucket.take(64, 0, 0), Ok(Grant { count: 10, ready_nanos: 0 }));
        assert_eq!(bucket.take(64, 0, 0), Err(100 * MS));
        assert_eq!(bucket.take(64, 0, 250 * MS), Ok(Grant { count: 1, ready_nanos: 100 * MS }));
        assert_eq!(bucket.take(64, 0, 250 * MS), Ok(Grant { count: 1, ready_nanos: 200 * MS }));
        assert_eq!(bucket.take(64, 0, 250 * MS), Err(300 * MS));
        assert_eq!(bucket.take(64, 60_000 * MS, 0).map(|grant| grant.count), Ok(10));
    }

    #[test]
    fn a_greedy_client_gets_the_burst_and_the_rate() {
        for per_second in [1, 3, 999, 20_000, 300_000] {
            let (bucket, mut now, mut taken) = (Bucket::new(address(1), rate(per_second)), 0, 0);
            while let Ok(grant) = bucket.take(64, now, 10_000 * MS - now) {
                (now, taken) = (grant.ready_nanos, taken + grant.count);
            }
            // The cost of each grant is rounded down to a nanosecond.
            let expected = 11 * per_second as usize;
            assert!(taken.abs_diff(expected) <= 1 + expected / 100_000, "{taken} at {per_second}");
        }
        assert!(Bucket::new(address(1), NonZeroU32::MAX).take(64, 0, u64::MAX).is_ok());
    }

    #[test]
    fn the_table_remembers_debts_and_is_bounded() {
        let buckets = Buckets::default();
        assert!(buckets.get(address(0), rate(1), 0).take(1, 0, 0).is_ok());
        assert!(buckets.get(address(0), rate(1), 0).take(1, 0, 0).is_err());
        let held = buckets.get(address(0), rate(2), 0);
        assert!(held.take(1, 0, 0).is_ok());
        (1..2 * BUCKETS_MAX as u32).for_each(|bits| drop(buckets.get(address(bits), rate(1), 0)));
        assert_eq!(buckets.0.lock().buckets.len(), BUCKETS_MAX);
        buckets.get(address(u32::MAX), rate(1), 5000 * MS);
        assert_eq!(buckets.0.lock().buckets.len(), 2);
    }
}
