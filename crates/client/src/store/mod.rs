//! A client's view of its backend: no read returns what the client has removed, even if the removal
//! has not reached the server.

mod local;
mod tags;

pub(crate) use local::{Local, LocalCache};

use crate::backend::{Backend, Cursor, Op, Value};
use crate::clock::system_time;
use crate::error::{CacheError, Result};
use crate::limits::{BATCH_KEYS_MAX, PING_INTERVAL, REPAIR_PAUSE};
use crate::removals::{Removal, Target};
use bytes::Bytes;
use futures_util::future::join_all;
use std::sync::{Arc, Weak};

pub(crate) struct Store {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) local: Arc<Local>,
}

/// Makes a removal pending unless it is disarmed, so that a failed or cancelled call leaves no
/// outdated value or abandoned lease behind.
pub(crate) struct RemovalGuard<'a> {
    local: &'a Local,
    removal: Option<Removal>,
}

impl RemovalGuard<'_> {
    pub(crate) fn disarm(mut self) {
        self.removal = None;
    }
}

impl Drop for RemovalGuard<'_> {
    fn drop(&mut self) {
        if let Some(removal) = self.removal.take() {
            self.local.remove_later(removal);
        }
    }
}

/// Runs futures concurrently, a bounded number at a time. Their requests share round trips.
pub(crate) async fn in_batches<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let (mut results, mut futures) = (Vec::new(), futures.into_iter());
    while futures.len() > 0 {
        results.extend(join_all(futures.by_ref().take(BATCH_KEYS_MAX)).await);
    }
    results
}

impl Store {
    pub(crate) fn guard(&self, removal: Removal) -> RemovalGuard<'_> {
        RemovalGuard { local: &self.local, removal: Some(removal) }
    }

    /// Reads a key, after any removal of it that is pending.
    pub(crate) async fn get(&self, key: &[u8], track: bool) -> Result<Option<Bytes>> {
        for _ in 0..2 {
            if self.local.is_paused() {
                self.local.end_of_pause().await;
            }
            let repeats = self.local.repeats();
            match self.local.pending_removal(key) {
                Some(Target::Prefix(_)) => break,
                Some(target) => Box::pin(self.delete(&target)).await?,
                None => {}
            }
            let value = self.backend.run(key, Op::Get { track }).await?;
            // Otherwise a retry may have reached a node that has lost a removal.
            if repeats == self.local.repeats() && !self.local.is_paused() {
                return Ok(if let Value::Bytes(bytes) = value { Some(bytes) } else { None });
            }
        }
        Err(CacheError::Unavailable {
            node: "the cache".into(),
            since: system_time(),
            reason: "removals are being replayed".into(),
        })
    }

    /// Reads a key from a replica. `None` means that only the primary can tell.
    pub(crate) async fn get_from_replica(&self, key: &[u8]) -> Option<Bytes> {
        if self.local.is_paused() || self.local.pending_removal(key).is_some() {
            return None;
        }
        self.backend.get_from_replica(key).await
    }

    /// Overwrites a key, which also ends a pending removal of it.
    pub(crate) async fn set(&self, key: &Bytes, value: &[u8], ttl_ms: u64) -> Result<()> {
        let last = self.local.last_removal();
        self.backend.run(key, Op::Set { value, ttl_ms }).await?;
        self.local.confirm(&Target::Key(key.clone()), last);
        self.local.end_of_pause().await;
        Ok(())
    }

    /// Removes now, or else as soon as possible.
    pub(crate) async fn remove(&self, removal: Removal) -> Result<()> {
        self.local.remember(removal.clone());
        let guard = self.guard(removal.clone());
        self.delete(&removal.target).await?;
        guard.disarm();
        self.local.end_of_pause().await;
        Ok(())
    }

    async fn delete(&self, target: &Target) -> Result<()> {
        let last = self.local.last_removal();
        match target {
            Target::Key(key) => drop(self.backend.run(key, Op::Remove).await?),
            Target::Lease(key, old) => drop(self.backend.run(key, Op::RemoveIf { old }).await?),
            Target::Prefix(prefix) => {
                let mut cursor = Some(Cursor::default());
                while let Some(at) = cursor {
                    let (keys, next) = self.backend.scan(prefix, at).await?;
                    let removals =
                        keys.iter().map(|key| self.backend.run(key, Op::Remove)).collect();
                    in_batches(removals).await.into_iter().collect::<Result<Vec<_>>>()?;
                    cursor = next;
                }
            }
        }
        if let Some(delayed) = self.local.confirm(target, last) {
            self.local.remember(delayed);
        }
        Ok(())
    }

    /// Tries all pending removals once.
    pub(crate) async fn replay(&self) -> Result<()> {
        let pending = self.local.pending_removals();
        in_batches(pending.iter().map(|target| self.delete(target)).collect())
            .await
            .into_iter()
            .collect()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.local.has_removals.notify_one();
    }
}

/// Replays removals for as long as the store exists.
pub(crate) async fn replay_removals(store: Weak<Store>, local: Arc<Local>) {
    loop {
        local.has_removals.notified().await;
        let Some(store) = store.upgrade() else { return };
        if let Err(error) = store.replay().await {
            drop(store);
            local.has_removals.notify_one();
            tokio::time::sleep(if error.is_retryable() { REPAIR_PAUSE } else { PING_INTERVAL })
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Client, hours, millis};
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_pause_holds_back_calls_but_not_their_removals() {
        let client = Client::in_memory();
        let cache = client.cache::<u8, u8>("c").ttl(hours(1)).build();
        cache.set(&1, 1).await;
        client.store.local.pause(hours(1));
        assert!(
            cache.get(&1).now_or_never().is_none() && cache.remove(&1).now_or_never().is_none()
        );
        assert_eq!(client.flush_removals().now_or_never(), Some(Ok(())));
        assert_eq!(client.scan("c:").next().await, Ok(None));
        client.store.local.pause(millis(1));
        assert_eq!(cache.try_get(&1).await, Ok(None));
        assert!(!client.store.local.is_paused());
    }
}
