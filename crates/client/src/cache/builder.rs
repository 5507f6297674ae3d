//! The settings of a cache, their defaults and their checks.

use super::{Cache, Entries, LoadingCache};
use crate::clock::{as_ms, hours, minutes, secs};
use crate::codec::Codec;
use crate::config::is_name;
use crate::error::{BoxError, CacheError, Result};
use crate::limits::{LEASE_MS, OUTAGE_LOADS_MAX};
use crate::policy::Policy;
use crate::store::Store;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// Settings for a common use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Preset {
    ttl: Duration,
    /// Without jitter and stale values.
    is_exact: bool,
}

impl Preset {
    /// Exactly 1 hour, and never stale.
    pub const SESSION: Preset = Preset { ttl: hours(1), is_exact: true };
    /// 5 minutes.
    pub const QUERY: Preset = Preset { ttl: minutes(5), is_exact: false };
    /// 30 minutes.
    pub const JOB: Preset = Preset { ttl: minutes(30), is_exact: false };
    /// 1 minute.
    pub const API: Preset = Preset { ttl: minutes(1), is_exact: false };
    /// 24 hours.
    pub const STATIC: Preset = Preset { ttl: hours(24), is_exact: false };
    /// 2 hours.
    pub const PREFERENCES: Preset = Preset { ttl: hours(2), is_exact: false };
    /// Exactly 1 minute: the window of [`Cache::try_increment`].
    pub const RATE_LIMIT: Preset = Preset { ttl: minutes(1), is_exact: true };
}

/// How values are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// With a header, which all features need.
    #[default]
    Envelope,
    /// Only the codec's bytes, for programs in other languages. There are no stale values, tags,
    /// versions, compression or leases: each process loads on its own, and a slow load can store a
    /// value after its removal.
    Plain,
}

#[derive(Clone, Default)]
pub(super) struct Options {
    pub(super) name: String,
    ttl: Duration,
    stale: Duration,
    negative_ttl: Option<Duration>,
    refresh_ahead: Duration,
    has_jitter: bool,
    pub(super) soft_timeout: Option<Duration>,
    pub(super) hard_timeout: Option<Duration>,
    pub(super) lease_wait_ms: u64,
    pub(super) near_entries: usize,
    pub(super) near_ttl_ms: Option<u64>,
    pub(super) fallback_ttl_ms: u64,
    pub(super) outage_loads: Option<u32>,
    pub(super) compresses: bool,
    pub(super) version: u16,
    pub(super) format: Format,
}

impl Options {
    fn policy(&self) -> Result<Policy> {
        let is_plain = self.format == Format::Plain;
        let policy = Policy {
            ttl: as_ms(self.ttl),
            negative_ttl: as_ms(self.negative_ttl.unwrap_or(self.ttl.min(secs(30)))),
            stale: as_ms(self.stale),
            refresh_ahead: as_ms(self.refresh_ahead),
            has_jitter: self.has_jitter,
        };
        let checks = [
            (
                is_name(&self.name) && self.name.len() <= 128,
                "a name of 1 to 128 letters, digits, `_`, `-` and `.`",
            ),
            (policy.ttl > 0, "a preset, or a ttl of at least 1 ms"),
            (policy.refresh_ahead * 10 < policy.ttl * 9, "refresh_ahead below 90 % of the ttl"),
            (
                self.outage_loads.is_none_or(|loads| (1..=OUTAGE_LOADS_MAX).contains(&loads)),
                "outage_loads from 1 to 1,000,000",
            ),
            (self.hard_timeout != Some(Duration::ZERO), "a hard_timeout above 0"),
            (
                !is_plain || policy.stale + policy.refresh_ahead == 0 && self.version == 0,
                "no stale_while_revalidate, refresh_ahead or version with Format::Plain",
            ),
        ];
        match checks.into_iter().find(|(holds, _)| !holds) {
            Some((_, what)) => {
                Err(CacheError::Config(format!("cache {:?}: expected {what}", self.name)))
            }
            None => Ok(policy),
        }
    }
}

/// Configures a [`Cache`]. Only [`ttl`](Self::ttl) or a [`preset`](Self::preset) is required.
#[must_use]
pub struct CacheBuilder<K: ?Sized, V> {
    store: Arc<Store>,
    codec: Box<dyn Codec<V>>,
    options: Options,
    key: PhantomData<fn(&K)>,
}

impl<K: ?Sized, V> CacheBuilder<K, V> {
    pub(crate) fn new(store: Arc<Store>, name: &str, codec: Box<dyn Codec<V>>) -> Self {
        let options = Options {
            name: name.into(),
            has_jitter: true,
            lease_wait_ms: LEASE_MS,
            compresses: true,
            ..Options::default()
        };
        CacheBuilder { store, codec, options, key: PhantomData }
    }

    /// The same settings for another type of values.
    #[cfg(feature = "http")]
    pub(crate) fn with_codec<W>(self, codec: impl Codec<W>) -> CacheBuilder<K, W> {
        let CacheBuilder { store, options, key, .. } = self;
        CacheBuilder { store, codec: Box::new(codec), options, key }
    }

    /// Sets `outage_loads`, unless the application has.
    #[cfg(feature = "http")]
    pub(crate) fn default_outage_loads(mut self, loads: u32) -> Self {
        self.options.outage_loads.get_or_insert(loads);
        self
    }

    /// Applies a preset. Later calls override it.
    pub fn preset(mut self, preset: Preset) -> Self {
        if preset.is_exact {
            self.options.stale = Duration::ZERO;
        }
        self.ttl(preset.ttl).jitter(!preset.is_exact)
    }

    /// How long a value is fresh.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl = ttl;
        self
    }

    /// Whether up to 10 % is taken off each TTL, so that values expire apart. Default: true.
    pub fn jitter(mut self, is_on: bool) -> Self {
        self.options.has_jitter = is_on;
        self
    }

    /// How long after its TTL a value is still served while one caller reloads it, or if that
    /// fails. Default: zero, so that no value outlives its TTL.
    pub fn stale_while_revalidate(mut self, window: Duration) -> Self {
        self.options.stale = window;
        self
    }

    /// The TTL of `None`; zero does not store it. Default: the TTL, at most 30 s.
    pub fn negative_ttl(mut self, ttl: Duration) -> Self {
        self.options.negative_ttl = Some(ttl);
        self
    }

    /// Reloads a value that is read this close to the end of its TTL: in the background with a
    /// [`loader`](Self::loader), and otherwise in one caller.
    pub fn refresh_ahead(mut self, window: Duration) -> Self {
        self.options.refresh_ahead = window;
        self
    }

    /// How long a caller waits for a [`loader`](Self::loader) before it gets the stale value
    /// (default: 100 ms), and for its turn to load during an outage (default: no limit).
    pub fn soft_timeout(mut self, timeout: Duration) -> Self {
        self.options.soft_timeout = Some(timeout);
        self
    }

    /// The time after which a load is cancelled. Default: no limit.
    pub fn hard_timeout(mut self, timeout: Duration) -> Self {
        self.options.hard_timeout = Some(timeout);
        self
    }

    /// How long to wait for another process's load before loading too. Default: 10 s.
    pub fn lease_wait(mut self, wait: Duration) -> Self {
        self.options.lease_wait_ms = as_ms(wait);
        self
    }

    /// Keeps up to so many decoded values in the process, which the server invalidates. They take
    /// at most 64 MiB when encoded, and 64 KiB each. A hit clones the value.
    pub fn near_cache(mut self, entries: usize) -> Self {
        self.options.near_entries = entries;
        self
    }

    /// The longest time in the near cache. Without CLIENT TRACKING, that is off unless this is set.
    pub fn near_cache_ttl(mut self, ttl: Duration) -> Self {
        self.options.near_ttl_ms = Some(as_ms(ttl));
        self
    }

    /// Keeps up to 10,000 values that are loaded during an outage, for this long or until the
    /// server returns. They miss other processes' invalidations. Default: off.
    pub fn fallback_ttl(mut self, ttl: Duration) -> Self {
        self.options.fallback_ttl_ms = as_ms(ttl);
        self
    }

    /// Concurrent loads during an outage, and for 10 s after it. Default: 32, but no limit for the
    /// cache of an `http::CacheLayer`.
    pub fn outage_loads(mut self, loads: u32) -> Self {
        self.options.outage_loads = Some(loads);
        self
    }

    /// Whether values from 1 KiB are compressed with LZ4, if that saves 10 %. Default: true.
    pub fn compression(mut self, is_on: bool) -> Self {
        self.options.compresses = is_on;
        self
    }

    /// The version of the value type. A value of another version is a miss. Default: 0.
    pub fn version(mut self, version: u16) -> Self {
        self.options.version = version;
        self
    }

    /// How values are stored.
    pub fn format(mut self, format: Format) -> Self {
        self.options.format = format;
        self
    }
}

impl<K: ?Sized, V: Clone + Send + Sync + 'static> CacheBuilder<K, V> {
    /// Creates the cache, or says which setting is wrong.
    pub fn try_build(self) -> Result<Cache<K, V>> {
        let policy = self.options.policy()?;
        Ok(Cache {
            entries: Entries::new(self.store, self.codec, self.options, policy),
            key: self.key,
        })
    }

    /// Creates the cache.
    ///
    /// # Panics
    /// If a setting is wrong. Use [`try_build`](Self::try_build) for settings from outside.
    #[track_caller]
    pub fn build(self) -> Cache<K, V> {
        match self.try_build() {
            Ok(cache) => cache,
            Err(error) => panic!("{error}"),
        }
    }

    /// [`build`](Self::build), followed by [`Cache::with_loader`].
    #[track_caller]
    pub fn loader<F, E>(self, loader: impl Fn(K) -> F + Send + Sync + 'static) -> LoadingCache<K, V>
    where
        K: Sized,
        F: Future<Output = Result<V, E>> + Send + 'static,
        E: Into<BoxError> + 'static,
    {
        self.build().with_loader(loader)
    }
}
