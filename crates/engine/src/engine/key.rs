//! A key with its hash and slot, computed once per command. Does not know where items are stored.

use cluster::database::Database;
use cluster::slot::{Group, Slot};
use std::fmt;

/// A key with its hash.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// The key itself.
    pub bytes: &'a [u8],
    /// 64-bit hash with the cluster's seed.
    pub hash: u64,
    /// Slot of the key, which also identifies its database.
    pub slot: Slot,
}

impl<'a> Key<'a> {
    /// Hashes a key of database 0.
    #[inline]
    pub fn new(bytes: &'a [u8], seed: &HashSeed) -> Key<'a> {
        Key::in_database(Database::SPREAD, bytes, seed)
    }

    /// Hashes a key of any database.
    #[inline(always)]
    pub fn in_database(database: Database, bytes: &'a [u8], seed: &HashSeed) -> Key<'a> {
        Key { bytes, hash: hash(bytes, seed), slot: database.slot_of(bytes) }
    }

    /// Position of a key in the hash order of its group.
    #[inline]
    pub fn position_of(bytes: &[u8], seed: &HashSeed) -> u32 {
        (hash(bytes, seed) >> 32) as u32
    }

    /// The group that contains the slot.
    #[inline]
    pub fn group(&self) -> Group {
        self.slot.group()
    }

    /// Position in the hash order of the group, which SCAN and all walks follow.
    #[inline]
    pub fn position(&self) -> u32 {
        (self.hash >> 32) as u32
    }
}

#[inline]
pub(super) fn hash(bytes: &[u8], seed: &HashSeed) -> u64 {
    rapidhash::v3::rapidhash_v3_seeded(bytes, &seed.0)
}

/// Secrets of the hash function, all derived from the cluster's seed. With public secrets, a client
/// could construct keys that collide whatever the seed is.
#[derive(Clone, Copy)]
pub struct HashSeed(rapidhash::v3::RapidSecrets);

impl HashSeed {
    /// Derives the secrets from the cluster's seed.
    pub fn new(seed: u64) -> HashSeed {
        HashSeed(rapidhash::v3::RapidSecrets::seed(seed))
    }
}

impl fmt::Debug for HashSeed {
    /// Shows nothing, because anyone who knows the secrets can make keys collide.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HashSeed")
    }
}
