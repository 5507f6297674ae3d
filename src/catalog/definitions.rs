//! One version of the stored definitions, parsed and arranged for lookups.

use cluster::control::{IndexEntry, Indexes};
use cluster::database::{DATABASES, Database};
use search::Definition;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The parsed form of [`Indexes`].
#[derive(Debug, Default)]
pub(crate) struct Definitions {
    pub(super) stored: Arc<Indexes>,
    /// Each database's indexes, under their names and their aliases.
    by_name: [BTreeMap<Vec<u8>, Arc<Definition>>; DATABASES],
}

impl Definitions {
    /// Parses the definitions that differ from the previous ones, and shares the others.
    pub(super) fn parse(stored: Arc<Indexes>, previous: &Definitions) -> Result<Self, String> {
        let mut next = Definitions { stored: stored.clone(), ..Definitions::default() };
        for (key @ (database, name), text) in stored.definitions() {
            let is_unchanged = previous.stored.entries.get(key) == stored.entries.get(key);
            let definition = match previous.get(*database, name).filter(|_| is_unchanged) {
                Some(definition) => definition.clone(),
                None => Arc::new(Definition::from_bytes(text).map_err(|error| {
                    format!("the definition of '{}' is invalid: {error}", name.escape_ascii())
                })?),
            };
            next.by_name[database.index()].insert(name.clone(), definition);
        }
        for ((database, alias), entry) in &stored.entries {
            if let IndexEntry::Alias(index) = entry
                && let Some(definition) = next.get(*database, index).cloned()
            {
                next.by_name[database.index()].insert(alias.clone(), definition);
            }
        }
        Ok(next)
    }

    pub(super) fn get(&self, database: Database, name: &[u8]) -> Option<&Arc<Definition>> {
        self.by_name[database.index()].get(name)
    }

    /// Each index of a database once.
    pub(super) fn list(&self, database: Database) -> impl Iterator<Item = &Arc<Definition>> {
        let all = self.by_name[database.index()].iter();
        all.filter_map(|(name, definition)| (definition.name() == *name).then_some(definition))
    }
}
