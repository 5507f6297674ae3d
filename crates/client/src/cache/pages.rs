//! What the HTTP layer needs from its cache beyond the public methods.

use super::Cache;
use crate::backend::Op;
use crate::error::Result;
use crate::store::RemovalGuard;
use bytes::Bytes;
use std::time::Duration;

impl<V: Clone + Send + Sync + 'static> Cache<str, V> {
    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_millis(self.entries.policy.ttl)
    }

    pub(crate) fn lease_wait(&self) -> Duration {
        Duration::from_millis(self.entries.options.lease_wait_ms)
    }

    /// The server's Unix time, on which all processes agree.
    pub(crate) fn server_ms(&self) -> u64 {
        let clock = &self.entries.store.local.clock;
        clock.server_ms(clock.local_ms())
    }

    /// Removes a key when the guard is dropped, unless it was disarmed.
    pub(crate) fn removal_guard(&self, key: &str) -> RemovalGuard<'_> {
        let key = Bytes::copy_from_slice(&self.entries.key(key));
        self.entries.store.guard(self.entries.removal(&key))
    }

    /// Removes a value that is unwanted but not wrong. Unlike [`Cache::remove`], this spares other
    /// values and loads in progress, and is not repeated after a failure.
    pub(crate) async fn evict_if(&self, key: &str, is_unwanted: fn(&V) -> bool) {
        let (entries, store, key) = (&self.entries, &self.entries.store, self.entries.key(key));
        let evict = async {
            let Some(old) = store.get(&key, false).await? else { return Ok(()) };
            if entries.decode(&old).is_ok_and(|(_, value, _)| is_unwanted(&value)) {
                store.backend.run(&key, Op::RemoveIf { old: &old }).await?;
                store.local.invalidate(&key);
            }
            Ok(())
        };
        let result: Result<()> = evict.await;
        let _ = result.inspect_err(|error| entries.report(error));
    }
}
