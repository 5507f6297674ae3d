//! A bounded map in the process that an invalidation cannot overtake.
//!
//! A reply and the invalidation behind it are handled by different tasks, so the invalidation can
//! come before the insert. Take a [`Stamp`] before the request; the insert is dropped if the key's
//! stripe has been invalidated since.

use crate::limits::{NEAR_BYTES_MAX, NEAR_VALUE_BYTES_MAX};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use quick_cache::{DefaultHashBuilder, Lifecycle, Weighter};
use xxhash_rust::xxh3::xxh3_64;

const STRIPES: usize = 256;

pub(crate) struct NearCache<T> {
    entries: Cache<Box<[u8]>, Item<T>, ItemWeight, DefaultHashBuilder, CountEvictions>,
    /// The number of invalidations of each stripe. Its lock orders them with inserts.
    stripes: Box<[Mutex<u64>]>,
}

#[derive(Clone)]
struct Item<T> {
    value: T,
    until_ms: u64,
    bytes: u64,
}

/// The least weight of an item, by which one budget bounds both their number and their size.
#[derive(Clone)]
struct ItemWeight(u64);

impl<T> Weighter<Box<[u8]>, Item<T>> for ItemWeight {
    fn weight(&self, _: &Box<[u8]>, item: &Item<T>) -> u64 {
        item.bytes.max(self.0)
    }
}

#[derive(Clone)]
struct CountEvictions;

impl<K, V> Lifecycle<K, V> for CountEvictions {
    type RequestState = u64;

    fn before_evict(&self, evictions: &mut u64, _: &K, _: &mut V) {
        *evictions += 1;
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Stamp(u64);

impl<T: Clone> NearCache<T> {
    pub(crate) fn new(entries: usize) -> NearCache<T> {
        let entries = entries.clamp(2, NEAR_BYTES_MAX as usize / 16);
        NearCache {
            entries: Cache::with(
                entries,
                NEAR_BYTES_MAX,
                ItemWeight(NEAR_BYTES_MAX / entries as u64),
                DefaultHashBuilder::default(),
                CountEvictions,
            ),
            stripes: (0..STRIPES).map(|_| Mutex::new(0)).collect(),
        }
    }

    fn stripe(&self, key: &[u8]) -> &Mutex<u64> {
        &self.stripes[xxh3_64(key) as usize % STRIPES]
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8], now_ms: u64) -> Option<T> {
        self.entries.get(key).filter(|item| now_ms < item.until_ms).map(|item| item.value)
    }

    pub(crate) fn stamp(&self, key: &[u8]) -> Stamp {
        Stamp(*self.stripe(key).lock())
    }

    /// Returns the number of entries that were evicted.
    pub(crate) fn insert(
        &self,
        key: &[u8],
        stamp: Stamp,
        value: T,
        bytes: usize,
        until_ms: u64,
    ) -> u64 {
        let (invalidations, mut evictions) = (self.stripe(key).lock(), 0);
        if *invalidations == stamp.0 && bytes <= NEAR_VALUE_BYTES_MAX {
            let item = Item { value, until_ms, bytes: (bytes + key.len()) as u64 };
            self.entries.insert_with_lifecycle(key.into(), item, &mut evictions);
        }
        evictions
    }

    /// Invalidates a key, or all keys.
    pub(crate) fn invalidate(&self, key: Option<&[u8]>) {
        if let Some(key) = key {
            *self.stripe(key).lock() += 1;
            self.entries.remove(key);
        } else {
            self.stripes.iter().for_each(|stripe| *stripe.lock() += 1);
            self.entries.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NEAR_VALUE_BYTES_MAX, NearCache};

    #[test]
    fn entries_and_bytes_are_bounded() {
        for (capacity, bytes, expected) in [
            (100, 1, 90..=100),
            (10_000, NEAR_VALUE_BYTES_MAX, 700..=1024),
            (100, NEAR_VALUE_BYTES_MAX + 1, 0..=0),
        ] {
            let near = NearCache::new(capacity);
            for key in (0..5000u32).map(u32::to_le_bytes) {
                near.insert(&key, near.stamp(&key), (), bytes, 1);
            }
            assert!(expected.contains(&near.entries.len()), "{}", near.entries.len());
        }
    }
}
