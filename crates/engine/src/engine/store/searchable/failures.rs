//! Remembers the last document that each index of a shard has left out.

use super::SearchIndexes;
use crate::engine::Store;
use crate::limits::insight::LARGEST_NAME_BYTES_MAX;
use crabcache_protocol::command::Time;
use search::{Definition, Failure};

/// A document that was left out of an index.
#[derive(Clone, Debug)]
pub struct IndexFailure {
    /// Its key, or the beginning of a long one.
    pub key: Vec<u8>,
    /// Whether the key is longer.
    pub is_truncated: bool,
    /// What was wrong with it.
    pub cause: Failure,
    /// The hooks of a write are not given the time, so this is `None` until the next maintenance.
    pub at: Option<Time>,
}

impl SearchIndexes {
    /// Records that the index with this fingerprint has left out a key.
    pub(super) fn note_failure(&mut self, name: &[u8], (fingerprint, cause): (u64, Failure)) {
        let mut entries = self.entries.iter_mut();
        if let Some(entry) = entries.find(|it| it.index.definition().fingerprint() == fingerprint) {
            let key = name[..name.len().min(LARGEST_NAME_BYTES_MAX)].to_vec();
            let is_truncated = key.len() < name.len();
            entry.failure = Some(IndexFailure { key, is_truncated, cause, at: None });
        }
    }

    /// Gives new failures their time.
    pub(super) fn date_failures(&mut self, now: Time) {
        for failure in self.entries.iter_mut().filter_map(|entry| entry.failure.as_mut()) {
            failure.at.get_or_insert(now);
        }
    }
}

impl Store {
    /// The last document of this shard that an index has left out, even if it was fixed since.
    pub fn last_index_failure(&self, definition: &Definition) -> Option<&IndexFailure> {
        let (mut entries, wanted) = (self.search.entries.iter(), definition.fingerprint());
        entries.find(|it| it.index.definition().fingerprint() == wanted)?.failure.as_ref()
    }
}
