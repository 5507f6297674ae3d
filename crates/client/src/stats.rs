//! The statistics of a cache.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    #[inline]
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }
}

macro_rules! statistics {
    ($(#[$doc:meta] $name:ident,)*) => {
        /// What a cache has counted in this process since it was built.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct CacheStats {
            /// The cache's name.
            pub name: String,
            $(#[$doc] pub $name: u64,)*
        }

        #[derive(Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: Counter,)*
        }

        impl Counters {
            pub(crate) fn read(&self, name: &str) -> CacheStats {
                CacheStats { name: name.into(), $($name: self.$name.0.load(Relaxed),)* }
            }
        }
    };
}

statistics! {
    /// Reads served from the process.
    near_hits,
    /// Reads served a fresh value by the server.
    remote_hits,
    /// The part of `remote_hits` that replicas have served.
    replica_hits,
    /// Reads that found a stale value, which they may serve.
    stale_hits,
    /// Reads that found no usable value.
    misses,
    /// Calls of a loader.
    loads,
    /// Loads that failed or timed out.
    load_errors,
    /// Loaded values that were not stored, because their key changed meanwhile.
    rejected_stores,
    /// Failed operations, and values that could not be decoded.
    errors,
    /// Milliseconds that loading the values of all hits would have taken.
    saved_ms,
    /// Bytes of the values received.
    bytes_read,
    /// Bytes of the values stored.
    bytes_written,
}

impl CacheStats {
    /// Hits as a fraction of all reads; 0 without reads.
    pub fn hit_ratio(&self) -> f64 {
        let hits = self.near_hits + self.remote_hits + self.stale_hits;
        hits as f64 / (hits + self.misses).max(1) as f64
    }
}
