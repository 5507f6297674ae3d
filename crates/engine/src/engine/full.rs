//! The error for a write that finds no memory.

use super::{Engine, Store};
use cluster::database::Database;
use crabcache_protocol::command::reply::errors::OUT_OF_MEMORY;
use std::sync::LazyLock;

/// Redis's text, which for a pinned database goes on to name the settings that apply.
#[cold]
fn text(database: Database) -> &'static str {
    static TEXTS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let text = |database: Database| {
            // Settings use the real number, which clients of that port never see.
            let alias = match database {
                Database::STANDALONE => " (0 on the standalone port)",
                _ => "",
            };
            match database.is_pinned() {
                true => format!(
                    "{OUT_OF_MEMORY} Database {database}{alias} is full: see databases.max_memory \
                     and databases.policy."
                ),
                false => OUT_OF_MEMORY.to_owned(),
            }
        };
        Database::all().map(text).collect()
    });
    &TEXTS[database.index()]
}

impl Engine {
    /// The error for a write to this handle's database that finds no memory.
    pub fn out_of_memory(&self) -> &'static str {
        text(self.database)
    }
}

impl Store {
    /// The error for a write to this shard that finds no memory.
    #[cold]
    pub(super) fn out_of_memory(&self) -> &'static str {
        text(self.database())
    }
}
