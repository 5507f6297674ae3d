//! What a loader says about the entry that it is loading.

use crate::envelope::Tags;
use crate::error::{CacheError, Result};
use crate::limits::{TAG_TTL_MS, TAGS_MAX};
use crate::store::Store;
use parking_lot::Mutex;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The entry that a loader of [`Cache::get_or_set_with`](crate::Cache::get_or_set_with) fills.
#[derive(Clone)]
pub struct Entry {
    /// `None` if the value will not reach the server.
    store: Option<Arc<Store>>,
    tags: Arc<Mutex<Result<Tags>>>,
}

impl Entry {
    pub(super) fn new(store: Option<Arc<Store>>) -> Entry {
        Entry { store, tags: Arc::new(Mutex::new(Ok(Tags::new()))) }
    }

    /// Adds one of up to 64 tags, for [`Client::invalidate_tag`](crate::Client::invalidate_tag).
    /// Await it before reading the source: it covers only invalidations from then on.
    pub async fn tag(&self, name: impl AsRef<str>) {
        let Some(store) = self.store.as_ref().filter(|_| self.tags.lock().is_ok()) else { return };
        let recorded = store.record_tag(xxh3_64(name.as_ref().as_bytes()), TAG_TTL_MS).await;
        let mut tags = self.tags.lock();
        *tags = tags.clone().and_then(|mut tags| {
            tags.extend(Some(recorded?).filter(|tag| !tags.contains(tag)));
            CacheError::check_size("the number of tags", tags.len(), TAGS_MAX).map(|()| tags)
        });
    }

    /// After an error the value must not be stored, since it would lack a tag.
    pub(super) fn tags(&self) -> Result<Tags> {
        self.tags.lock().clone()
    }
}
