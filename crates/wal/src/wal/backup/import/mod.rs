//! Files as a source of keys, and a data directory as their target. `key_file` reads backups,
//! snapshots, RDB files and append-only files, and `directory` writes a snapshot.

mod database;
mod dataset;
mod directory;
mod files;
mod indexes;
mod journal;
mod key_file;
mod keyspace;
mod load;
mod producers;
mod sorter;
mod spill;
mod stream_commands;

pub use database::Evaluator;
pub use dataset::{library_name, raw_library_name};
pub use directory::DirectoryWriter;
pub use indexes::{RedisIndex, RedisIndexes};
pub use key_file::{Contents, KeyFile, StoredKey};
pub use keyspace::key_positions;
pub use producers::{has_long_producer_id, idempotence_of, loses_producers};
pub use sorter::unnamed_file;
pub use spill::SpillMap;
pub use stream_commands::replayable;
