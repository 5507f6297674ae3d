//! The node settings that an operator has set for the whole cluster. To the cluster each is a name
//! and a text, which only nodes interpret, so a new setting needs no new format.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Most bytes of all names and values. One command can replace them all, and a follower receives a
/// command in one message.
pub const SHARED_BYTES_MAX: usize = 256 * 1024;

/// The shared settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSettings {
    /// Incremented by each change; 0 if there has been none.
    pub version: u64,
    entries: BTreeMap<String, Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// `None` if the setting was reset to its default.
    value: Option<String>,
    /// The last version that named the setting, even if its value stayed the same.
    version: u64,
}

/// New values by name, or `None` for a setting that returns to its default.
pub type SharedChange = BTreeMap<String, Option<String>>;

/// Bytes of the names and values in a change.
pub fn shared_change_bytes(change: &SharedChange) -> usize {
    change.iter().map(|(name, value)| bytes(name, value.as_deref())).sum()
}

fn bytes(name: &str, value: Option<&str>) -> usize {
    name.len() + value.map_or(0, str::len)
}

impl SharedSettings {
    /// The settings after a change; `None` if they would exceed [`SHARED_BYTES_MAX`].
    pub fn with(&self, change: &SharedChange) -> Option<SharedSettings> {
        let (mut entries, version) = (self.entries.clone(), self.version + 1);
        for (name, value) in change {
            entries.insert(name.clone(), Entry { value: value.clone(), version });
        }
        let total: usize = entries.iter().map(|(name, it)| bytes(name, it.value.as_deref())).sum();
        (total <= SHARED_BYTES_MAX).then_some(SharedSettings { version, entries })
    }

    /// The values that are set, by name.
    pub fn values(&self) -> BTreeMap<String, String> {
        let entries = self.entries.iter();
        entries.filter_map(|(name, entry)| Some((name.clone(), entry.value.clone()?))).collect()
    }

    /// Whether a setting was set or reset after this version.
    pub fn is_set_since(&self, name: &str, version: u64) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.version > version)
    }
}
