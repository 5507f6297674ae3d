//! Write-behind: values are cached at once, and saved to their source later, in batches.

use super::Cache;
use super::entries::check_key;
use crate::clock::millis;
use crate::error::{BoxError, Result};
use crate::events::Event;
use crate::key::Key;
use crate::limits::{BATCH_KEYS_MAX, FINAL_FLUSHES_MAX, FLUSH_RETRY_PAUSE};
use crate::store::in_batches;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::error::Error;
use std::fmt::{self, Display};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

type Writer<K, V> = dyn Fn(Vec<(K, V)>) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync;
type Flushed = Result<(), Arc<dyn Error + Send + Sync>>;

/// A cache with a queue of values to save. The writer gets the latest value of each key, up to
/// 1,024 at a time. A failed batch is repeated, so the writer must be idempotent.
///
/// The queue is in the process: call [`WriteBehind::flush`] before that exits. Let only one process
/// write each key.
#[derive(Clone)]
#[must_use]
pub struct WriteBehind<K, V> {
    queue: Arc<Queue<K, V>>,
    capacity: usize,
    interval: Duration,
    /// Set when the background task starts. Dropping it ends the task.
    task: Arc<OnceLock<oneshot::Sender<()>>>,
}

struct Queue<K, V> {
    cache: Cache<K, V>,
    writer: Box<Writer<K, V>>,
    /// An entry stays until it is saved, so a cancelled flush loses nothing.
    unsaved: Mutex<HashMap<Key, Arc<(K, V)>>>,
    flushing: tokio::sync::Mutex<()>,
    is_full: Notify,
    has_space: Notify,
}

impl<K, V> Cache<K, V> {
    /// Gives the cache a writer that saves values in the background.
    pub fn write_behind<F, E>(
        self,
        writer: impl Fn(Vec<(K, V)>) -> F + Send + Sync + 'static,
    ) -> WriteBehind<K, V>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<BoxError> + 'static,
    {
        let queue = Arc::new(Queue {
            cache: self,
            writer: Box::new(move |batch| Box::pin(writer(batch).map_err(Into::into))),
            unsaved: Mutex::default(),
            flushing: tokio::sync::Mutex::default(),
            is_full: Notify::new(),
            has_space: Notify::new(),
        });
        WriteBehind { queue, capacity: 10_000, interval: millis(100), task: Arc::default() }
    }
}

impl<K: Display + Clone + Send + Sync + 'static, V: Clone + Send + Sync + 'static>
    WriteBehind<K, V>
{
    /// The number of unsaved keys at which [`WriteBehind::set`] waits. Default: 10,000.
    ///
    /// # Panics
    /// If it is 0.
    #[track_caller]
    pub fn queue_capacity(self, capacity: usize) -> Self {
        assert!(capacity > 0, "queue_capacity: expected at least 1");
        Self { capacity, ..self }
    }

    /// The time between flushes, unless the queue fills first. Default: 100 ms.
    pub fn flush_interval(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Queues and caches a value, and waits while the queue is full. Fails only if the key is too
    /// long.
    pub async fn set(&self, key: K, value: V) -> Result<()> {
        let (queue, name) = (&self.queue, self.queue.cache.entries.key(&key));
        check_key(&name)?;
        self.task.get_or_init(|| {
            let (handle, dropped) = oneshot::channel();
            tokio::spawn(queue.clone().run(self.interval, dropped));
            handle
        });
        let entry = Arc::new((key, value));
        loop {
            let has_space = queue.has_space.notified();
            {
                let mut unsaved = queue.unsaved.lock();
                if unsaved.len() < self.capacity || unsaved.contains_key(&name) {
                    unsaved.insert(name.clone(), entry.clone());
                    break;
                }
            }
            queue.is_full.notify_one();
            has_space.await;
        }
        queue.cache.set(&entry.0, &entry.1).await;
        if !queue.unsaved.lock().contains_key(&name) {
            // A flush has overtaken this write, perhaps with a newer value.
            let _ = queue.cache.remove(&entry.0).await;
        }
        Ok(())
    }

    /// The unsaved value, or else the cached one.
    pub async fn get(&self, key: &K) -> Option<V> {
        let unsaved = self.queue.unsaved.lock().get(&self.cache().entries.key(key)).cloned();
        match unsaved {
            Some(entry) => Some(entry.1.clone()),
            None => self.cache().get(key).await,
        }
    }

    /// Saves all values that were set before. After the writer's error they stay queued.
    pub async fn flush(&self) -> Flushed {
        self.queue.flush().await
    }

    /// The number of unsaved keys.
    pub fn queued(&self) -> usize {
        self.queue.unsaved.lock().len()
    }

    /// The cache itself. Its own methods bypass the queue.
    pub fn cache(&self) -> &Cache<K, V> {
        &self.queue.cache
    }
}

impl<K: Display + Clone + Send + Sync + 'static, V: Clone + Send + Sync + 'static> Queue<K, V> {
    async fn run(self: Arc<Self>, interval: Duration, mut dropped: oneshot::Receiver<()>) {
        loop {
            tokio::select! {
                () = sleep(interval.max(millis(1))) => {}
                () = self.is_full.notified() => {}
                _ = &mut dropped => break,
            }
            if self.flush().await.is_err() {
                sleep(FLUSH_RETRY_PAUSE).await;
                self.is_full.notify_one();
            }
        }
        for _ in 0..FINAL_FLUSHES_MAX {
            if self.flush().await.is_ok() {
                return;
            }
            sleep(FLUSH_RETRY_PAUSE).await;
        }
        let (cache, values) = (&self.cache.entries.options.name, self.unsaved.lock().len());
        tracing::error!(cache, values, "a dropped write-behind cache has lost unsaved values");
    }

    async fn flush(&self) -> Flushed {
        let _turn = self.flushing.lock().await;
        let unsaved: Vec<_> = self.unsaved.lock().clone().into_iter().collect();
        for batch in unsaved.chunks(BATCH_KEYS_MAX) {
            self.save(batch.iter().map(|(_, entry)| (**entry).clone()).collect()).await?;
            let updates = batch.iter().map(|(name, entry)| self.dequeue(name, entry)).collect();
            in_batches(updates).await;
        }
        Ok(())
    }

    /// Takes a saved entry off the queue, unless a newer one has replaced it. It is cached again,
    /// because after an eviction a reader may have cached the source's old value.
    async fn dequeue(&self, name: &Key, entry: &Arc<(K, V)>) {
        let is_latest =
            |unsaved: &HashMap<_, _>| unsaved.get(name).is_some_and(|it| Arc::ptr_eq(it, entry));
        if !is_latest(&self.unsaved.lock()) {
            return;
        }
        self.cache.set(&entry.0, &entry.1).await;
        {
            let mut unsaved = self.unsaved.lock();
            if is_latest(&unsaved) {
                unsaved.remove(name);
                return self.has_space.notify_waiters();
            }
        }
        // That may have overwritten the newer value.
        let _ = self.cache.remove(&entry.0).await;
    }

    async fn save(&self, batch: Vec<(K, V)>) -> Flushed {
        let saved = AssertUnwindSafe(async { (self.writer)(batch).await }).catch_unwind().await;
        let saved: Flushed =
            saved.unwrap_or_else(|_| Err("the writer panicked".into())).map_err(Arc::from);
        let entries = &self.cache.entries;
        saved.inspect_err(|error| {
            entries.store.local.hooks.emit(Event::SourceFailed {
                cache: entries.options.name.clone(),
                error: error.clone(),
            })
        })
    }
}

impl<K, V> fmt::Debug for WriteBehind<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cache, queued) =
            (&self.queue.cache.entries.options.name, self.queue.unsaved.lock().len());
        f.debug_struct("WriteBehind").field("cache", cache).field("queued", &queued).finish()
    }
}
