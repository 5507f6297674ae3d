//! What a loader says about the entry that it is loading.

use crate::clock::as_ms;
use crate::envelope::Tags;
use crate::error::{CacheError, Result};
use crate::limits::{TAG_TTL_MS, TAGS_MAX};
use crate::store::Store;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// The entry that a loader of [`Cache::get_or_set_with`](crate::Cache::get_or_set_with) fills.
#[derive(Clone)]
pub struct Entry {
    /// `None` if the value will not reach the server.
    store: Option<Arc<Store>>,
    attributes: Arc<Mutex<Result<Attributes>>>,
}

/// What is stored with a value.
#[derive(Clone, Default)]
pub(super) struct Attributes {
    pub(super) tags: Tags,
    /// Replaces the lifetimes of the cache.
    pub(super) ttl_ms: Option<u64>,
}

impl Entry {
    pub(super) fn new(store: Option<Arc<Store>>) -> Entry {
        Entry { store, attributes: Arc::new(Mutex::new(Ok(Attributes::default()))) }
    }

    /// Gives the value its own TTL, as [`Cache::set_with_ttl`](crate::Cache::set_with_ttl) does.
    /// It counts from the end of the load.
    pub fn ttl(&self, ttl: Duration) {
        if let Ok(attributes) = &mut *self.attributes.lock() {
            attributes.ttl_ms = Some(as_ms(ttl));
        }
    }

    /// Adds one of up to 64 tags, for [`Client::invalidate_tag`](crate::Client::invalidate_tag).
    /// Await it before reading the source: it covers only invalidations from then on.
    pub async fn tag(&self, name: impl AsRef<str>) {
        let Some(store) = self.store.as_ref().filter(|_| self.attributes.lock().is_ok()) else {
            return;
        };
        let recorded = store.record_tag(xxh3_64(name.as_ref().as_bytes()), TAG_TTL_MS).await;
        let mut attributes = self.attributes.lock();
        *attributes = attributes.clone().and_then(|Attributes { mut tags, ttl_ms }| {
            tags.extend(Some(recorded?).filter(|tag| !tags.contains(tag)));
            CacheError::check_size("the number of tags", tags.len(), TAGS_MAX)?;
            Ok(Attributes { tags, ttl_ms })
        });
    }

    /// After an error the value must not be stored, since it would lack a tag.
    pub(super) fn attributes(&self) -> Result<Attributes> {
        self.attributes.lock().clone()
    }
}
