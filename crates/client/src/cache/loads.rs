//! Runs a cache's loaders within their limits, and keeps what only this process knows of them.

use super::Entries;
use super::builder::Options;
use super::ticket::{Ticket, renewing};
use crate::error::{BoxError, LoadError};
use crate::events::Event;
use crate::limits::{FALLBACK_ENTRIES_MAX, LOAD_ERRORS_MAX, OUTAGE_LOADS_DEFAULT, RECOVERY_MS};
use crate::near_cache::NearCache;
use crate::single_flight::Flights;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Semaphore;

pub(super) struct Loads<V> {
    pub(super) flights: Arc<Flights<Outcome<V>>>,
    /// Errors of the last second.
    pub(super) errors: NearCache<LoadError>,
    pub(super) fallback: Option<NearCache<V>>,
    permits: Semaphore,
    /// Until this local time, a load has to wait for a permit.
    limited_until_ms: AtomicU64,
}

/// The result of a flight.
#[derive(Clone)]
pub(super) struct Outcome<V> {
    pub(super) result: Result<V, LoadError>,
    /// Whether the server can tell a follower if the value is still valid. Another process may have
    /// removed the key before that follower was even called.
    pub(super) is_verifiable: bool,
}

impl<V: Clone> Loads<V> {
    pub(super) fn new(options: &Options) -> Loads<V> {
        Loads {
            flights: Flights::new(),
            errors: NearCache::new(LOAD_ERRORS_MAX),
            fallback: (options.fallback_ttl_ms > 0).then(|| NearCache::new(FALLBACK_ENTRIES_MAX)),
            permits: Semaphore::new(options.outage_loads.unwrap_or(OUTAGE_LOADS_DEFAULT) as usize),
            limited_until_ms: 0.into(),
        }
    }

    pub(super) fn discard(&self, key: Option<&[u8]>) {
        self.flights.detach(key);
        self.errors.invalidate(key);
        self.fallback.iter().for_each(|fallback| fallback.invalidate(key));
    }

    pub(super) fn note_outage(&self, now_ms: u64) {
        self.limited_until_ms.store(now_ms + RECOVERY_MS, Relaxed);
    }

    /// Whether there is an outage, or has just been one.
    pub(super) fn is_limited(&self, now_ms: u64) -> bool {
        now_ms < self.limited_until_ms.load(Relaxed)
    }

    pub(super) fn fallback_value(&self, key: &[u8], now_ms: u64) -> Option<V> {
        self.fallback.as_ref()?.get(key, now_ms)
    }
}

async fn within<T>(limit: Option<Duration>, future: impl Future<Output = T>) -> Option<T> {
    match limit {
        Some(limit) => tokio::time::timeout(limit, future).await.ok(),
        None => Some(future.await),
    }
}

/// Calls a loader and keeps its tickets valid meanwhile. Also returns the milliseconds it took.
pub(super) async fn run<V, T, E, F>(
    entries: &Entries<V>,
    tickets: &[Ticket<'_>],
    loader: impl FnOnce() -> F,
) -> Result<(T, u64), LoadError>
where
    V: Clone + Send + Sync + 'static,
    F: Future<Output = Result<T, E>>,
    E: Into<BoxError>,
{
    let Entries { loads, options, stats, store, .. } = entries;
    let load = async {
        // A load that needs no permit still takes a free one, and so counts if an outage begins.
        let _permit = match loads.is_limited(entries.now_ms()) {
            true => within(options.soft_timeout, loads.permits.acquire())
                .await
                .ok_or(LoadError::Overloaded)?
                .ok(),
            false => loads.permits.try_acquire().ok(),
        };
        let began = entries.now_ms();
        stats.loads.add(1);
        let _timer = entries.latencies.load.start();
        let error = match within(options.hard_timeout, loader()).await {
            Some(Ok(loaded)) => return Ok((loaded, entries.now_ms() - began)),
            Some(Err(error)) => LoadError::Loader(error.into().into()),
            None => LoadError::Timeout,
        };
        stats.load_errors.add(1);
        store.local.hooks.emit(Event::SourceFailed {
            cache: options.name.clone(),
            error: Arc::new(error.clone()),
        });
        Err(error)
    };
    renewing(store, tickets, load).await
}
