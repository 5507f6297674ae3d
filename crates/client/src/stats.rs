//! The statistics of a cache.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(crate) struct Counter {
    count: AtomicU64,
    #[cfg(feature = "metrics")]
    exported: metrics::Counter,
}

impl Counter {
    #[cfg_attr(not(feature = "metrics"), expect(unused_variables, reason = "nothing is exported"))]
    fn new(cache: &str, name: &'static str, description: &'static str) -> Counter {
        #[cfg(feature = "metrics")]
        metrics::describe_counter!(name, description.trim());
        Counter {
            count: 0.into(),
            #[cfg(feature = "metrics")]
            exported: metrics::counter!(name, "cache" => cache.to_owned()),
        }
    }

    #[inline]
    pub(crate) fn add(&self, amount: u64) {
        self.count.fetch_add(amount, Relaxed);
        #[cfg(feature = "metrics")]
        self.exported.increment(amount);
    }
}

macro_rules! statistics {
    ($(#[doc = $doc:literal] $name:ident,)*) => {
        /// What a cache has counted in this process since it was built.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct CacheStats {
            /// The cache's name.
            pub name: String,
            $(#[doc = $doc] pub $name: u64,)*
        }

        pub(crate) struct Counters {
            cache: String,
            $(pub(crate) $name: Counter,)*
        }

        impl Counters {
            pub(crate) fn new(cache: &str) -> Counters {
                Counters { cache: cache.into(), $(
                    $name: Counter::new(
                        cache,
                        concat!("crabcache_client_", stringify!($name), "_total"),
                        $doc,
                    ),
                )*}
            }

            pub(crate) fn read(&self) -> CacheStats {
                CacheStats { name: self.cache.clone(), $($name: self.$name.count.load(Relaxed),)* }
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
    /// Values that the server has accepted, including loaded ones.
    sets,
    /// Keys whose removal was requested, whether or not they existed.
    removals,
    /// Values that the near cache has dropped to make space.
    near_evictions,
    /// Failed operations, and values that could not be decoded.
    errors,
    /// Milliseconds that loading the values of all hits would have taken.
    saved_ms,
    /// Bytes of the values received.
    bytes_read,
    /// Bytes of the values stored.
    bytes_written,
}

impl Counters {
    pub(crate) fn count_set(&self, stored: &[u8]) {
        self.sets.add(1);
        self.bytes_written.add(stored.len() as u64);
    }
}

impl CacheStats {
    /// Hits as a fraction of all reads; 0 without reads.
    pub fn hit_ratio(&self) -> f64 {
        let hits = self.near_hits + self.remote_hits + self.stale_hits;
        hits as f64 / (hits + self.misses).max(1) as f64
    }
}
