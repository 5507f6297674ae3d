//! Selects the database that an engine's commands use. Every database has a handle on the same
//! shards, memory and log, so that no command needs to know about databases.

use super::{Engine, Key};
use cluster::database::Database;
use cluster::slot::Group;
use std::ops::Range;

impl Engine {
    /// The handle on which commands, transactions and [`Engine::key`] use this database. What takes
    /// a group or a shard, or concerns the whole node, is the same on all handles.
    ///
    /// # Panics
    /// If this is the handle of another pinned database.
    #[inline]
    pub fn database(&self, database: Database) -> &Engine {
        if database == self.database { self } else { &self.pinned[database.index() - 1] }
    }

    /// Creates the handles of the pinned databases.
    pub(super) fn pinned_handles(&self) -> Box<[Engine]> {
        Database::pinned().map(|database| self.handle(database)).collect()
    }

    /// Creates a handle of a database.
    pub(super) fn handle(&self, database: Database) -> Engine {
        Engine {
            database,
            pinned: Box::default(),
            for_shards: None,
            layout: self.layout,
            shards: self.shards.clone(),
            published: self.published.clone(),
            seed: self.seed,
            limits: self.limits.clone(),
            pool: self.pool.clone(),
            arena: self.arena.clone(),
            extents: self.extents.clone(),
            log: self.log.clone(),
            watches: self.watches.clone(),
            listeners: self.listeners.clone(),
            compression: self.compression.clone(),
        }
    }

    /// Hashes a key, once for all operations on it.
    #[inline(always)]
    pub fn key<'a>(&self, bytes: &'a [u8]) -> Key<'a> {
        self.key_in(self.database, bytes)
    }

    /// Hashes a key of any database.
    #[inline(always)]
    pub fn key_in<'a>(&self, database: Database, bytes: &'a [u8]) -> Key<'a> {
        Key::in_database(database, bytes, &self.seed)
    }

    /// Index of the key's shard.
    #[inline]
    pub fn shard_of(&self, key: &Key<'_>) -> usize {
        self.layout.shard_of(key.group())
    }

    /// Index of the group's shard.
    #[inline]
    pub fn shard_of_group(&self, group: Group) -> usize {
        self.layout.shard_of(group)
    }

    /// Number of shards of database 0, which are the first ones.
    pub fn shard_count(&self) -> usize {
        self.shards_of(Database::SPREAD).len()
    }

    /// Indexes of the shards of a database.
    pub fn shards_of(&self, database: Database) -> Range<usize> {
        self.layout.shards(database)
    }

    /// Indexes of the shards of this handle's database.
    pub fn own_shards(&self) -> Range<usize> {
        self.shards_of(self.database)
    }

    /// Whether a shard belongs to a pinned database that holds no memory. Takes no lock.
    pub fn is_unused(&self, shard: usize) -> bool {
        let database = self.layout.groups(shard).database();
        database.is_pinned() && self.pool.share(database).charged() == 0
    }

    /// Indexes of the shards of all databases.
    pub fn all_shards(&self) -> Range<usize> {
        self.layout.all()
    }
}
