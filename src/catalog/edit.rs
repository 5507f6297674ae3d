//! Decides what a client's command changes in the stored definitions and aliases. No I/O.

use cluster::control::{
    INDEX_ALIASES_MAX, INDEXES_BYTES_MAX, INDEXES_MAX, IndexEntry, IndexLimit, IndexName, Indexes,
    IndexesChange, Source,
};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use search::Definition;

// Applications compare these replies with those of Redis Stack 7.4, which have no error code.
pub(crate) const UNKNOWN_INDEX: &str = "Unknown index name";
pub(crate) const UNKNOWN_INDEX_TO_DROP: &str = "Unknown Index name";
pub(crate) const UNKNOWN_INDEX_FOR_ALIAS: &str = "Unknown index name (or name is an alias itself)";
const INDEX_EXISTS: &str = "Index already exists";
const UNKNOWN_ALIAS: &str = "Alias does not exist";
const ALIAS_EXISTS: &str = "Alias already exists";

/// A change that a client requests, in real databases.
#[derive(Debug)]
pub(crate) enum Edit {
    /// FT.CREATE.
    Create(Database, Definition),
    /// FT.ALTER, with the index's name or alias and the arguments that follow it.
    Alter(Database, Vec<u8>, Vec<Vec<u8>>),
    /// Removes the index with this name or alias, and all its aliases.
    Drop(Database, Vec<u8>),
    /// Removes all indexes and aliases of the flushed databases.
    Flush {
        databases: Vec<Database>,
        /// Whether the flush has left out groups of the spread database, which then keeps its
        /// indexes unless it is empty.
        is_partial: bool,
    },
    /// FT.ALIASADD, or FT.ALIASUPDATE with `replace`.
    AddAlias { database: Database, alias: Vec<u8>, index: Vec<u8>, replace: bool },
    /// FT.ALIASDEL.
    DeleteAlias(Database, Vec<u8>),
}

impl Edit {
    /// The change for these databases, after a flush of these groups.
    pub(crate) fn flush(databases: Vec<Database>, flushed: &GroupSet) -> Edit {
        let is_partial = databases.iter().any(|it| !GroupSet::of(*it).is_subset(flushed));
        Edit::Flush { databases, is_partial }
    }

    /// The entries that change and the resulting indexes, or `None` if nothing changes.
    ///
    /// # Errors
    /// A whole error reply.
    pub(crate) fn plan(&self, now: &Indexes) -> Result<Option<(IndexesChange, Indexes)>, String> {
        let change = self.change(now)?;
        if now.has(&change) {
            return Ok(None);
        }
        let next = now.with(&change).map_err(|limit| match limit {
            IndexLimit::Indexes => format!("ERR the limit of {INDEXES_MAX} indexes is reached"),
            IndexLimit::Aliases => {
                format!("ERR the limit of {INDEX_ALIASES_MAX} aliases is reached")
            }
            IndexLimit::Bytes => format!(
                "ERR all index definitions together would exceed the limit of {} KiB",
                INDEXES_BYTES_MAX / 1024
            ),
        })?;
        Ok(Some((change, next)))
    }

    fn change(&self, now: &Indexes) -> Result<IndexesChange, String> {
        let entry = |database: &Database, name: &[u8]| now.entries.get(&(*database, name.to_vec()));
        match self {
            Edit::Create(database, definition) => match entry(database, definition.name()) {
                Some(_) => Err(INDEX_EXISTS.into()),
                None => define(*database, definition),
            },
            Edit::Alter(database, name, args) => {
                let (_, text) = resolve(now, *database, name).ok_or(UNKNOWN_INDEX)?;
                let args = Vec::from_iter(args.iter().map(Vec::as_slice));
                let altered = Definition::from_bytes(text).and_then(|it| it.altered(&args));
                define(*database, &altered.map_err(|error| error.to_string())?)
            }
            Edit::Drop(database, name) => {
                let (index, _) = resolve(now, *database, name).ok_or(UNKNOWN_INDEX_TO_DROP)?;
                let alias = IndexEntry::Alias(index.to_vec());
                Ok(remove(now, |(of, name), it| of == database && (name == index || *it == alias)))
            }
            Edit::Flush { databases, .. } => Ok(remove(now, |(of, _), _| databases.contains(of))),
            Edit::AddAlias { database, alias, index, replace } => {
                if !matches!(entry(database, index), Some(IndexEntry::Definition(_))) {
                    return Err(UNKNOWN_INDEX_FOR_ALIAS.into());
                }
                match entry(database, alias) {
                    Some(IndexEntry::Definition(_)) => {
                        Err("ERR an alias cannot have the name of an index".into())
                    }
                    Some(IndexEntry::Alias(_)) if !replace => Err(ALIAS_EXISTS.into()),
                    _ => Ok(set(*database, alias, Some(IndexEntry::Alias(index.clone())))),
                }
            }
            Edit::DeleteAlias(database, alias) => match entry(database, alias) {
                Some(IndexEntry::Alias(_)) => Ok(set(*database, alias, None)),
                _ => Err(UNKNOWN_ALIAS.into()),
            },
        }
    }
}

/// The name and the definition of the index with this name or alias.
fn resolve<'a>(
    indexes: &'a Indexes,
    database: Database,
    name: &'a [u8],
) -> Option<(&'a [u8], &'a [u8])> {
    let entry = |name: &[u8]| indexes.entries.get(&(database, name.to_vec()));
    match entry(name)? {
        IndexEntry::Alias(index) => Some((index, entry(index)?.text())),
        definition @ IndexEntry::Definition(_) => Some((name, definition.text())),
    }
}

fn define(database: Database, definition: &Definition) -> Result<IndexesChange, String> {
    let text = definition.to_bytes();
    // The canonical text can exceed a limit that the client's did not, and every node must read it.
    Definition::from_bytes(&text).map_err(|error| error.to_string())?;
    Ok(set(database, definition.name(), Some(IndexEntry::Definition(Source(text.into())))))
}

fn set(database: Database, name: &[u8], entry: Option<IndexEntry>) -> IndexesChange {
    IndexesChange::from([((database, name.to_vec()), entry)])
}

fn remove(now: &Indexes, selects: impl Fn(&IndexName, &IndexEntry) -> bool) -> IndexesChange {
    let selected = now.entries.iter().filter(|(name, entry)| selects(name, entry));
    selected.map(|(name, _)| (name.clone(), None)).collect()
}
