//! The definitions and aliases of search indexes. To the cluster a definition is a text, which only
//! nodes interpret.

use super::functions::Source;
use crate::database::Database;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Most indexes in all databases together.
pub const INDEXES_MAX: usize = 256;
/// Most aliases in all databases together.
pub const INDEX_ALIASES_MAX: usize = 1024;
/// Most bytes of all names, definitions and aliases. One command can carry them all, and a follower
/// receives a command in one message.
pub const INDEXES_BYTES_MAX: usize = 256 * 1024;

/// The indexes of a cluster, or of a single node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Indexes {
    /// Incremented by each change; 0 if there has never been an index.
    pub version: u64,
    /// The indexes and aliases, which share their database's names.
    pub entries: BTreeMap<IndexName, IndexEntry>,
}

/// The real database and the name of an index or alias.
pub type IndexName = (Database, Vec<u8>);

/// What a name stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexEntry {
    /// An index, as the FT.CREATE command that creates it, in RESP.
    Definition(Source),
    /// An alias of the index with this name in the same database.
    Alias(Vec<u8>),
}

/// New entries by name, or `None` for one that is removed.
pub type IndexesChange = BTreeMap<IndexName, Option<IndexEntry>>;

/// The limit that a change would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexLimit {
    /// [`INDEXES_MAX`].
    Indexes,
    /// [`INDEX_ALIASES_MAX`].
    Aliases,
    /// [`INDEXES_BYTES_MAX`].
    Bytes,
}

impl IndexEntry {
    /// The text of a definition, or the name to which an alias refers.
    pub fn text(&self) -> &[u8] {
        match self {
            IndexEntry::Definition(source) => &source.0,
            IndexEntry::Alias(index) => index,
        }
    }
}

impl Indexes {
    /// The indexes after a change.
    ///
    /// # Errors
    /// The limit that they would exceed.
    pub fn with(&self, change: &IndexesChange) -> Result<Indexes, IndexLimit> {
        let mut next = Indexes { version: self.version.saturating_add(1), ..self.clone() };
        for (name, entry) in change {
            match entry {
                Some(entry) => next.entries.insert(name.clone(), entry.clone()),
                None => next.entries.remove(name),
            };
        }
        let indexes = next.definitions().count();
        let total: usize = next.entries.iter().map(|(name, entry)| bytes(name, Some(entry))).sum();
        if indexes > INDEXES_MAX {
            Err(IndexLimit::Indexes)
        } else if next.entries.len() - indexes > INDEX_ALIASES_MAX {
            Err(IndexLimit::Aliases)
        } else if total > INDEXES_BYTES_MAX {
            Err(IndexLimit::Bytes)
        } else {
            Ok(next)
        }
    }

    /// Whether a change would leave everything as it is.
    pub fn has(&self, change: &IndexesChange) -> bool {
        change.iter().all(|(name, entry)| self.entries.get(name) == entry.as_ref())
    }

    /// The names and definitions of the indexes, without the aliases.
    pub fn definitions(&self) -> impl Iterator<Item = (&IndexName, &[u8])> {
        self.entries.iter().filter_map(|(name, entry)| match entry {
            IndexEntry::Definition(source) => Some((name, &*source.0)),
            IndexEntry::Alias(_) => None,
        })
    }
}

/// Bytes of the names and entries in a change.
pub fn indexes_change_bytes(change: &IndexesChange) -> usize {
    change.iter().map(|(name, entry)| bytes(name, entry.as_ref())).sum()
}

fn bytes((_, name): &IndexName, entry: Option<&IndexEntry>) -> usize {
    name.len() + entry.map_or(0, |entry| entry.text().len())
}
