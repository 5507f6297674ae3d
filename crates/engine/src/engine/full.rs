//! The error for a write that finds no memory.

use super::pool::{NO_LIMIT, signed};
use super::share::Share;
use super::working::NO_WORKING_MEMORY;
use super::{Engine, Store};
use cluster::database::Database;
use crabcache_protocol::command::reply::errors::OUT_OF_MEMORY;
use std::sync::LazyLock;

/// A database fills the node if it cannot evict this part of the limit. With less, the value that
/// was refused is too large.
const FILLING_PART: u64 = 8;

/// Redis's text, followed by what fills the node and how to change that.
#[cold]
fn text(writer: Share<'_>) -> &'static str {
    static TEXTS: LazyLock<Vec<String>> = LazyLock::new(|| Database::all().map(describe).collect());
    let is_at_own_limit =
        writer.bound() == NO_LIMIT || writer.database.is_pinned() && writer.is_at_cap();
    let largest = writer.databases().max_by_key(|share| share.firm_bytes());
    let is_filling = |share: &Share<'_>| share.firm_bytes() >= writer.bound() / FILLING_PART;
    let is_explained = |share: &Share<'_>| match share.database.is_pinned() {
        true => !share.evicts_all(),
        // An explicit policy gets Redis's plain error.
        false => share.has_cache_policy() && !share.evicts_all(),
    };
    let cause = match largest.filter(|share| !is_at_own_limit && is_filling(share)) {
        Some(share) if is_explained(&share) => Some(share),
        _ => (is_at_own_limit || writer.database.is_pinned()).then_some(writer),
    };
    cause.filter(is_explained).map_or(OUT_OF_MEMORY, |share| &TEXTS[share.database.index()])
}

fn describe(database: Database) -> String {
    // Settings use the real number, which clients of that port never see.
    let alias = if database == Database::STANDALONE { " (0 on the standalone port)" } else { "" };
    match database.is_pinned() {
        true => format!(
            "{OUT_OF_MEMORY} Database {database}{alias} is full of keys that it may not evict: \
             delete some, or raise memory.max_memory or any quota in databases.max_memory. If it \
             is a cache whose keys may be deleted, set databases.policy={database}=allkeys-tinylfu."
        ),
        false => format!(
            "{OUT_OF_MEMORY} Database 0 is full of keys that are not cache entries, such as \
             queues, locks, counters and hashes without a TTL: delete some, or raise \
             memory.max_memory. If any key of any database may be deleted, set \
             memory.policy=allkeys-tinylfu."
        ),
    }
}

impl Engine {
    /// The error for a write to this handle's database that finds no memory. Each call counts a
    /// refusal.
    pub fn out_of_memory(&self) -> &'static str {
        self.count_refusal();
        text(self.pool.share(self.database))
    }

    /// The same for a command whose argument found no memory as it arrived. Other keys are not to
    /// blame for that while they leave much space.
    pub fn no_memory_for_argument(&self) -> &'static str {
        let (share, text) = (self.pool.share(self.database), self.out_of_memory());
        let has_space = share.obtainable() >= signed(share.bound() / FILLING_PART);
        if has_space && text != OUT_OF_MEMORY { NO_WORKING_MEMORY } else { text }
    }
}

impl Store {
    /// The error for a write to this shard that finds no memory. Each call counts a refusal.
    #[cold]
    pub(super) fn out_of_memory(&self) -> &'static str {
        self.count_refusal();
        text(self.share())
    }
}
