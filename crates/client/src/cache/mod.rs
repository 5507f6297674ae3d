//! Typed caches.

mod builder;
mod entries;
mod entry;
#[cfg(feature = "macros")]
pub mod function;
mod loading;
mod loads;
#[cfg(feature = "http")]
mod pages;
mod read_through;
mod ticket;
mod write_behind;
mod writes;

pub use builder::{CacheBuilder, Format, Preset};
pub use entry::Entry;
pub use loading::LoadingCache;
pub use write_behind::WriteBehind;

use crate::backend::Op;
use crate::clock::as_ms;
use crate::commands::Scan;
use crate::error::{BoxError, CacheError, LoadError, Result};
use crate::key::{Key, KeyWriter};
use crate::removals::Removal;
use crate::stats::CacheStats;
use crate::store::in_batches;
use entries::{Entries, Found, check_key};
use futures_util::TryFutureExt;
use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;
use writes::Write;

/// Values of type `V` under keys of type `K`, which may be `str`. Build it once; clones share it.
///
/// Only removals and the `try_` methods return errors of the cache. The others count them, report
/// an [`Event`](crate::Event), and treat a failed read as a miss. Keys are formatted with `Display`
/// and may have 512 bytes, and values 16 MiB. Use an `Option` for what may not exist, and a
/// [`TupleKey`](crate::TupleKey) for a key of several parts.
pub struct Cache<K: ?Sized, V> {
    entries: Arc<Entries<V>>,
    key: PhantomData<fn(&K)>,
}

impl<K: Display + ?Sized, V: Clone + Send + Sync + 'static> Cache<K, V> {
    /// Returns the value, or loads and stores it. One caller of all processes runs its loader, and
    /// the others wait, or get the [stale value](CacheBuilder::stale_while_revalidate) if the cache
    /// allows one. If that caller is cancelled, another takes over.
    ///
    /// A loader's error goes to all that waited in this process, and for one second to later
    /// callers, unless there is a stale value.
    pub async fn get_or_set<F, E>(
        &self,
        key: &K,
        loader: impl FnOnce() -> F,
    ) -> Result<V, LoadError>
    where
        F: Future<Output = Result<V, E>>,
        E: Into<BoxError>,
    {
        self.get_or_set_with(key, |_| loader()).await
    }

    /// Like [`Cache::get_or_set`], for a loader that gives its entry tags or a TTL.
    ///
    /// ```
    /// # use crabcache_client::{BoxError, Cache, Client, Preset};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let client = Client::in_memory();
    /// # let ages: Cache<str, u8> = client.cache("age").preset(Preset::QUERY).build();
    /// ages.get_or_set_with("ferris", async |entry| {
    ///     entry.tag("org:7").await;
    ///     std::io::Result::Ok(11)
    /// })
    /// .await?;
    /// client.invalidate_tag("org:7").await?;
    /// assert_eq!(ages.get("ferris").await, None);
    /// # Ok(()) }
    /// ```
    pub async fn get_or_set_with<F, E>(
        &self,
        key: &K,
        loader: impl FnOnce(Entry) -> F,
    ) -> Result<V, LoadError>
    where
        F: Future<Output = Result<V, E>>,
        E: Into<BoxError>,
    {
        let mut writer = KeyWriter::new();
        let key = writer.format(&self.entries.namespace, key);
        if let Some(value) = self.entries.near_hit(key) {
            return Ok(value);
        }
        // Boxed, so that the future of a near hit stays small.
        match Box::pin(self.entries.look_up(key)).await {
            Found::Fresh(value) => Ok(value),
            found => Box::pin(read_through::resolve(&self.entries, key, found, loader)).await,
        }
    }

    /// Like [`Cache::get_or_set`], with one load for all missing keys. The result has the order of
    /// `keys`, and `None` for those that the loader has left out, which are not cached.
    ///
    /// The loader is called again if another caller was loading some keys and did not store them.
    pub async fn get_or_set_many<Q, F, I, E>(
        &self,
        keys: &[Q],
        mut loader: impl FnMut(Vec<Q>) -> F,
    ) -> Result<Vec<Option<V>>, LoadError>
    where
        Q: Borrow<K> + Clone,
        F: Future<Output = Result<I, E>>,
        I: IntoIterator<Item = (Q, V)>,
        E: Into<BoxError>,
    {
        let entries = &*self.entries;
        let distinct: BTreeMap<Key, usize> =
            keys.iter().map(|key| entries.key(key.borrow())).zip(0..).collect();
        let by_key = |loaded: I| -> HashMap<Key, V> {
            loaded.into_iter().map(|(key, value)| (entries.key(key.borrow()), value)).collect()
        };
        let load = |missing: Vec<Key>| {
            let mut positions: Vec<usize> = missing.iter().map(|key| distinct[key]).collect();
            positions.sort_unstable();
            loader(positions.into_iter().map(|at| keys[at].clone()).collect()).map_ok(by_key)
        };
        let values =
            read_through::resolve_many(entries, distinct.keys().cloned().collect(), load).await?;
        Ok(keys.iter().map(|key| values.get(&entries.key(key.borrow())).cloned()).collect())
    }

    /// The value, if it is fresh.
    pub async fn get(&self, key: &K) -> Option<V> {
        let (entries, mut writer) = (&self.entries, KeyWriter::new());
        let key = writer.format(&entries.namespace, key);
        if let Some(value) = entries.near_hit(key) {
            return Some(value);
        }
        Box::pin(self.read(key))
            .await
            .unwrap_or_else(|_| entries.loads.fallback_value(key, entries.now_ms()))
    }

    /// Like [`Cache::get`], but returns why the cache has failed.
    pub async fn try_get(&self, key: &K) -> Result<Option<V>> {
        let mut writer = KeyWriter::new();
        let key = writer.format(&self.entries.namespace, key);
        match self.entries.near_hit(key) {
            None => Box::pin(self.read(key)).await,
            hit => Ok(hit),
        }
    }

    /// Whether [`Cache::get`] would return a value. It transfers the value too, to check its type
    /// and tags, but counts as neither hit nor miss.
    pub async fn contains(&self, key: &K) -> bool {
        self.entries.contains(&self.entries.key(key)).await
    }

    async fn read(&self, key: &[u8]) -> Result<Option<V>> {
        match self.entries.look_up(key).await {
            Found::Fresh(value) | Found::Aging { value, is_stale: false, .. } => Ok(Some(value)),
            Found::Failed(error) | Found::Missing(_, Some(error)) => Err(error),
            _ => Ok(None),
        }
    }

    fn write(&self, key: &K) -> Result<Write<'_, V>> {
        Write::begin(&self.entries, &self.entries.key(key))
    }

    /// Stores a value; if that fails, the old one is removed. Of concurrent calls either may win,
    /// so use [`Cache::write_through`] or [`Cache::remove`] after a change of the source.
    pub async fn set(&self, key: &K, value: impl Borrow<V>) {
        self.set_with_tags(key, value, &[]).await;
    }

    /// Like [`Cache::set`], with tags.
    pub async fn set_with_tags(&self, key: &K, value: impl Borrow<V>, tags: &[&str]) {
        if let Ok(write) = self.write(key) {
            let _ = write.set(value.borrow(), tags, None).await;
        }
    }

    /// Like [`Cache::set`], but returns why the cache has failed.
    pub async fn try_set(&self, key: &K, value: impl Borrow<V>) -> Result<()> {
        self.write(key)?.set(value.borrow(), &[], None).await
    }

    /// Like [`Cache::set`], with a TTL that may be shorter or longer than the cache's. It is exact:
    /// the value gets no jitter or early refresh, and is never served stale. Zero removes the key.
    pub async fn set_with_ttl(&self, key: &K, value: impl Borrow<V>, ttl: Duration) {
        let _ = self.try_set_with_ttl(key, value, ttl).await;
    }

    /// Like [`Cache::set_with_ttl`], but returns why the cache has failed.
    pub async fn try_set_with_ttl(
        &self,
        key: &K,
        value: impl Borrow<V>,
        ttl: Duration,
    ) -> Result<()> {
        self.write(key)?.set(value.borrow(), &[], Some(as_ms(ttl))).await
    }

    /// Removes a value, and discards the loads of it in all processes.
    ///
    /// # Errors
    /// If the server has not confirmed the removal, so that other processes may still read the
    /// value. This client does not, and repeats the removal for as long as it exists; see
    /// [`Client::flush_removals`](crate::Client::flush_removals).
    pub async fn remove(&self, key: &K) -> Result<()> {
        self.write(key)?.remove().await
    }

    /// The same as [`Cache::remove`].
    #[deprecated(note = "use `remove`")]
    pub async fn try_remove(&self, key: &K) -> Result<()> {
        self.remove(key).await
    }

    /// Lets `writer` save a value to its source, and caches it. Readers wait meanwhile. If the
    /// writer fails, or another one overlaps, the key is removed instead.
    pub async fn write_through<T, E>(
        &self,
        key: &K,
        value: V,
        writer: impl AsyncFnOnce(&V) -> Result<T, E>,
    ) -> Result<T, E> {
        self.write_through_with_tags(key, value, &[], writer).await
    }

    /// Like [`Cache::write_through`]. The new entry has these tags, not those of the old one.
    pub async fn write_through_with_tags<T, E>(
        &self,
        key: &K,
        value: V,
        tags: &[&str],
        writer: impl AsyncFnOnce(&V) -> Result<T, E>,
    ) -> Result<T, E> {
        let Ok(write) = self.write(key) else { return writer(&value).await };
        let reserved = write.reserve(tags).await;
        let result = writer(&value).await;
        let written = reserved.zip(result.is_ok().then_some(&value));
        let _ = write.commit(written).await;
        result
    }

    /// Like [`Cache::get`], with one round trip per node for each 1,024 keys.
    pub async fn get_many(&self, keys: &[impl Borrow<K>]) -> Vec<Option<V>> {
        let reads = keys.iter().map(|key| self.get(key.borrow())).collect();
        in_batches(reads).await
    }

    /// Like [`Cache::set`], for many keys together. It is not atomic.
    pub async fn set_many(&self, entries: &[(impl Borrow<K>, V)]) {
        // All have begun, so no old value is left even if this call is cancelled.
        let writes = (entries.iter())
            .filter_map(|(key, value)| Some(self.write(key.borrow()).ok()?.set(value, &[], None)))
            .collect();
        in_batches(writes).await;
    }

    /// Like [`Cache::remove`], for many keys together. It tries all, and returns the first error.
    pub async fn remove_many(&self, keys: &[impl Borrow<K>]) -> Result<()> {
        // All have begun, so all are removed even if this call is cancelled.
        let writes = keys.iter().map(|key| self.write(key.borrow()));
        let removals = writes.map(|write| async move { write?.remove().await }).collect();
        in_batches(removals).await.into_iter().collect()
    }

    /// Invalidates all values with one command. Their memory is freed when they expire.
    /// [`Format::Plain`] scans and removes them instead. Errors are as for [`Cache::remove`].
    pub async fn clear(&self) -> Result<()> {
        let all = &self.entries.everything;
        let cleared =
            self.entries.store.remove(Removal { target: all.clone(), wider: all.clone() }).await;
        cleared.inspect_err(|error| self.entries.report(error))
    }

    /// Adds to a counter atomically, and returns the sum. It starts at 0 again one TTL after its
    /// first use. Counters are separate from values; add 0 to read one.
    pub async fn try_increment(&self, key: &K, by: i64) -> Result<i64> {
        let op = Op::Increment { by, ttl_ms: self.entries.policy.ttl };
        self.on_counter(key, op).await
    }

    /// Ends the window of a counter.
    pub async fn try_reset_counter(&self, key: &K) -> Result<()> {
        self.on_counter(key, Op::Remove).await.map(drop)
    }

    async fn on_counter(&self, key: &K, op: Op<'_>) -> Result<i64> {
        let (entries, key) = (&self.entries, self.entries.key(key));
        check_key(&key)?;
        let reply = entries.store.backend.run(&entries.companion(&key, "count"), op).await;
        reply
            .inspect_err(|error| entries.report(error))?
            .as_i64()
            .ok_or_else(CacheError::unexpected_reply)
    }

    /// Iterates over the formatted keys on the server, including those of invalidated values.
    pub fn scan(&self) -> Scan {
        let Entries { store, namespace, .. } = &*self.entries;
        Scan::new(store.backend.clone(), namespace.as_bytes(), namespace.len())
    }

    /// Its statistics.
    pub fn stats(&self) -> CacheStats {
        self.entries.stats.read()
    }
}

impl<K: ?Sized, V> Clone for Cache<K, V> {
    fn clone(&self) -> Self {
        Cache { entries: self.entries.clone(), key: PhantomData }
    }
}

impl<K: ?Sized, V> fmt::Debug for Cache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cache").field(&self.entries.options.name).finish()
    }
}
