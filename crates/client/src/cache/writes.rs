//! Sets, removes and writes through. A write that fails or is cancelled becomes a removal, so that
//! it never leaves the old value behind.

use super::Entry;
use super::entries::{Entries, check_key};
use super::entry::Attributes;
use crate::backend::{Op, Value};
use crate::clock::token;
use crate::envelope::{self, Tags};
use crate::error::Result;
use crate::limits::LEASE_MS;
use crate::removals::Target;
use crate::store::RemovalGuard;
use bytes::Bytes;

/// A write of one key that has begun.
pub(super) struct Write<'a, V> {
    entries: &'a Entries<V>,
    key: Bytes,
    guard: RemovalGuard<'a>,
}

/// The lease and the tags of a write-through.
pub(super) type Reserved = (Vec<u8>, Tags);

impl<'a, V: Clone + Send + Sync + 'static> Write<'a, V> {
    pub(super) fn begin(entries: &'a Entries<V>, key: &[u8]) -> Result<Self> {
        check_key(key).inspect_err(|error| entries.report(error))?;
        let key = Bytes::copy_from_slice(key);
        Ok(Write { entries, guard: entries.store.guard(entries.removal(&key)), key })
    }

    fn end(self, result: Result<()>) -> Result<()> {
        match &result {
            Ok(()) => self.guard.disarm(),
            Err(error) => self.entries.report(error),
        }
        result
    }

    async fn tags(&self, names: &[&str]) -> Result<Tags> {
        let mut tags = self.entries.own_tags().await?;
        if !names.is_empty() {
            let entry = Entry::new(Some(self.entries.store.clone()));
            for name in names {
                entry.tag(name).await;
            }
            tags.extend(entry.attributes()?.tags);
        }
        Ok(tags)
    }

    pub(super) async fn remove(self) -> Result<()> {
        let _timer = self.entries.latencies.remove.start();
        self.entries.stats.removals.add(1);
        let result = self.entries.store.remove(self.entries.removal(&self.key)).await;
        self.end(result)
    }

    pub(super) async fn set(self, value: &V, tags: &[&str], ttl_ms: Option<u64>) -> Result<()> {
        let entries = self.entries;
        let _timer = entries.latencies.set.start();
        let encode = |tags| entries.encode(value, Attributes { tags, ttl_ms }, 0);
        let result = match self.tags(tags).await.and_then(encode) {
            Ok(encoded) if encoded.ttl_ms == 0 => return self.remove().await,
            Ok(encoded) => entries
                .store
                .set(&self.key, &encoded.bytes, encoded.ttl_ms)
                .await
                .map(|()| entries.stats.count_set(&encoded.bytes)),
            Err(error) => Err(error),
        };
        self.end(result)
    }

    /// Replaces the value with a lease before the source changes, so that nothing outdated is left
    /// even if the process dies.
    pub(super) async fn reserve(&self, tags: &[&str]) -> Option<Reserved> {
        let lease = (!self.entries.is_plain()).then(|| envelope::lease(token()))?;
        let reserved = match self.tags(tags).await {
            Ok(tags) => {
                self.entries.store.set(&self.key, &lease, LEASE_MS).await.map(|()| (lease, tags))
            }
            Err(error) => Err(error),
        };
        reserved.inspect_err(|error| self.entries.report(error)).ok()
    }

    /// Stores what the source has accepted, if the lease is still there. Otherwise another writer
    /// has overlapped, and only the source knows which was last.
    pub(super) async fn commit(self, written: Option<(Reserved, &V)>) -> Result<()> {
        let (entries, store) = (self.entries, &self.entries.store);
        let Some(((lease, tags), value)) = written else { return self.remove().await };
        let _timer = entries.latencies.set.start();
        let encoded = entries
            .encode(value, Attributes { tags, ttl_ms: None }, 0)
            .inspect_err(|error| entries.report(error));
        let Some(encoded) = encoded.ok().filter(|it| it.ttl_ms > 0) else {
            return self.remove().await;
        };
        store.local.remember(entries.removal(&self.key));
        let reply = store
            .backend
            .run(&self.key, Op::Swap { old: &lease, value: &encoded.bytes, ttl_ms: encoded.ttl_ms })
            .await;
        if reply == Ok(Value::Null) {
            return self.remove().await;
        }
        store.local.forget(&Target::Key(self.key.clone()));
        self.end(reply.map(|_| entries.stats.count_set(&encoded.bytes)))
    }
}
