//! Refresh-ahead: a cache that owns its loader, and so can run it in the background.

use super::entries::Found;
use super::{Cache, read_through};
use crate::clock::millis;
use crate::error::{BoxError, LoadError};
use crate::key::KeyWriter;
use crate::limits::REFRESHES_MAX;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::fmt::{self, Display};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

const SOFT_TIMEOUT: Duration = millis(100);

type Loader<K, V> = dyn Fn(K) -> BoxFuture<'static, Result<V, BoxError>> + Send + Sync;

/// A [`Cache`] that reloads aging values in the background.
#[derive(Clone)]
pub struct LoadingCache<K, V> {
    cache: Cache<K, V>,
    loader: Arc<Loader<K, V>>,
    refreshes: Arc<Semaphore>,
}

impl<K, V> Cache<K, V> {
    /// Gives the cache a loader for all keys.
    pub fn with_loader<F, E>(
        self,
        loader: impl Fn(K) -> F + Send + Sync + 'static,
    ) -> LoadingCache<K, V>
    where
        F: Future<Output = Result<V, E>> + Send + 'static,
        E: Into<BoxError> + 'static,
    {
        LoadingCache {
            cache: self,
            loader: Arc::new(move |key| Box::pin(loader(key).map_err(Into::into))),
            refreshes: Arc::new(Semaphore::new(REFRESHES_MAX)),
        }
    }
}

impl<K: Display + Clone + Send + 'static, V: Clone + Send + Sync + 'static> LoadingCache<K, V> {
    /// Like [`Cache::get_or_set`]. A caller does not wait for the refresh of a fresh value, and at
    /// most `soft_timeout` for that of a stale one.
    pub async fn load(&self, key: &K) -> Result<V, LoadError> {
        let (entries, mut writer) = (&self.cache.entries, KeyWriter::new());
        let name = writer.format(&entries.namespace, key);
        if let Some(value) = entries.near_hit(name) {
            return Ok(value);
        }
        let found = Box::pin(entries.look_up(name)).await;
        let Found::Aging { value, is_stale, .. } = &found else {
            return Box::pin(read_through::resolve(entries, name, found, |_| {
                (self.loader)(key.clone())
            }))
            .await;
        };
        let (old, is_stale) = (value.clone(), *is_stale);
        let Some(refresh) = self.refresh(key.clone(), found).filter(|_| is_stale) else {
            return Ok(old);
        };
        match tokio::time::timeout(entries.options.soft_timeout.unwrap_or(SOFT_TIMEOUT), refresh)
            .await
        {
            Ok(Ok(result)) => result,
            _ => Ok(old),
        }
    }

    /// Starts a refresh, unless one is running or has just failed, or there are too many.
    fn refresh(&self, key: K, found: Found<V>) -> Option<JoinHandle<Result<V, LoadError>>> {
        let (entries, loader) = (self.cache.entries.clone(), self.loader.clone());
        let name = entries.key(&key);
        entries.loads.errors.get(&name, entries.now_ms()).is_none().then_some(())?;
        let permit = self.refreshes.clone().try_acquire_owned().ok()?;
        let leader = entries.loads.flights.join(&name).ok()?;
        Some(tokio::spawn(async move {
            let _permit = permit;
            read_through::lead(&entries, &name, (leader, found), |_| loader(key)).await
        }))
    }
}

impl<K, V> Deref for LoadingCache<K, V> {
    type Target = Cache<K, V>;

    fn deref(&self) -> &Cache<K, V> {
        &self.cache
    }
}

impl<K, V> fmt::Debug for LoadingCache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LoadingCache").field(&self.cache.entries.options.name).finish()
    }
}
