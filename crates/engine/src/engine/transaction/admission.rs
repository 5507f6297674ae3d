//! Admits a transaction or script once, before its first write. From then on its commands may
//! overdraw, so that it does not stop halfway on a full node.

use super::{ReplyLimit, Requirements, TOO_MUCH, Transaction};
use crate::engine::journal::RECORD_BYTES_MAX;
use crate::engine::pool::signed;
use crate::engine::store::Unit;
use crabcache_protocol::command::reply::errors::LONG_TRANSACTION;

/// A rough forecast is good enough if it needs at most this part of the available memory.
const PLENTY_PART: i64 = 4;
/// Units that begin by removing data may exceed the limit on items by this part of it.
const EXTRA_ITEMS_PART: u64 = 16;
/// Most steps of cleaning before a unit is refused. The next one continues the work.
const ADMISSION_STEPS_MAX: usize = 256;

/// How a unit is expected to change the memory in use, with the size of what it may store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// It adds data, so it needs free memory.
    Adds(u64),
    /// It begins by removing or changing data, as a worker that takes a job does. It may use a part
    /// of the overdraft, or a full queue could not be drained.
    Moves(u64),
    /// It declares that it runs on a full node, and may use more of the overdraft.
    Declared(u64),
}

impl Transaction<'_> {
    /// Lets the remaining commands exceed the memory limit, within the overdraft and the headroom.
    #[inline]
    pub fn admit(&mut self) {
        self.unit = self.unit.max(Unit::Admitted);
    }

    /// Whether [`Transaction::admit`] was called.
    #[inline]
    pub fn is_admitted(&self) -> bool {
        self.unit.is_admitted()
    }

    /// Whether the database has memory for a unit to begin.
    #[inline]
    pub fn has_room(&mut self, growth: Growth) -> bool {
        let (Growth::Adds(bytes) | Growth::Moves(bytes) | Growth::Declared(bytes)) = growth;
        let indexed = self.guards.first().map_or(0, |shard| shard.store.index_growth(bytes));
        let wanted = bytes.saturating_add(indexed + self.engine.arena.block_bytes() as u64);
        self.has_room_for_items(growth)
            && (self.engine.pool.share(self.engine.database).free() >= signed(wanted)
                || self.can_obtain(wanted, growth))
    }

    /// The error for a unit that [`Transaction::has_room`] refuses.
    pub fn out_of_memory(&self) -> &'static str {
        self.engine.out_of_memory()
    }

    /// Counts such a unit if it gets another error than [`Transaction::out_of_memory`].
    pub fn count_refusal(&self) {
        self.engine.count_refusal();
    }

    #[inline]
    fn has_room_for_items(&mut self, growth: Growth) -> bool {
        if !self.engine.has_item_limit() || self.engine.evicts_all() {
            return true;
        }
        let stores = self.guards.iter_mut().map(|shard| shard.store());
        let own = stores.filter(|store| store.database() == self.engine.database);
        let uses = own.map(|store| store.unevictable_item_use());
        let (held, limit) =
            uses.fold((0, 0), |sum, of| (sum.0 + of.held, of.limit.saturating_add(sum.1)));
        match growth {
            _ if self.guards.len() == 0 => true,
            Growth::Adds(_) => held < limit,
            Growth::Moves(_) | Growth::Declared(_) => {
                held.saturating_sub(limit) <= limit.div_ceil(EXTRA_ITEMS_PART)
            }
        }
    }

    /// Whether `bytes` are available after eviction, or after the locked shards have cleaned.
    #[cold]
    fn can_obtain(&mut self, bytes: u64, growth: Growth) -> bool {
        let (share, now) = (self.engine.pool.share(self.engine.database), self.when.now);
        let mut stores = self.guards.iter_mut().map(|shard| shard.store());
        let Some(first) = stores.find(|store| store.database() == share.database) else {
            return share.is_cache() || share.obtainable() >= signed(bytes);
        };
        if first.is_repayable(bytes) {
            return true;
        }
        let overdraft = match growth {
            Growth::Adds(_) => 0,
            Growth::Moves(_) => share.excused_debt() + first.overdraft_max() / 2,
            Growth::Declared(_) => share.excused_debt() + first.overdraft_max() / 4 * 3,
        };
        drop(stores);
        let mut shards = self.guards.within(self.engine.own_shards());
        let slack: i64 = shards.iter_mut().map(|shard| shard.store().slack_bytes()).sum();
        let mut missing = signed(bytes) - signed(overdraft) - share.obtainable() - slack;
        let steps = ADMISSION_STEPS_MAX.div_ceil(shards.len());
        for shard in shards {
            if missing > 0 {
                missing -=
                    signed(shard.store().free_without_eviction(missing.unsigned_abs(), steps, now));
            }
        }
        missing <= 0
    }

    /// Decides whether known commands can all run to their end. A transaction that only its scripts
    /// may grow is not admitted yet, because these are checked at their first write.
    ///
    /// # Errors
    /// The text of the error, if there is no space for its replies, its data, its working memory or
    /// its log records.
    pub fn admit_planned(
        &mut self,
        needs: &Requirements<'_>,
        replies: ReplyLimit,
    ) -> Result<(), &'static str> {
        let small_bytes = needs.added_bytes.saturating_sub(needs.large_bytes());
        let (mut forecast, overdraft) = (self.forecast(needs, None), self.overdraft_bytes());
        let implied = forecast.stored_bytes(overdraft);
        if forecast.reply_bytes > replies.bytes
            || implied > 0 && !self.has_plenty(implied.saturating_add(small_bytes))
            || !self.can_reserve(forecast.temporary_bytes, implied)
        {
            forecast = self.forecast(needs, Some(replies));
        }
        let bytes = small_bytes.saturating_add(forecast.stored_bytes(overdraft));
        // This comes first, because a read that lacks memory also counts as an endless reply.
        if !self.can_reserve(forecast.temporary_bytes, bytes) {
            return Err(self.engine.no_working_memory());
        }
        if forecast.reply_bytes > replies.bytes {
            return Err(LONG_TRANSACTION);
        }
        if needs.added_bytes == 0 {
            if !needs.has_scripts {
                self.unit = Unit::Removing;
            }
            return Ok(());
        }
        if !self.promise(bytes) {
            return Err(self.out_of_memory());
        }
        if (bytes > self.working_bytes() || needs.added_bytes > RECORD_BYTES_MAX as u64)
            && self.guards.iter_mut().any(|shard| shard.store().is_recording())
        {
            return Err(TOO_MUCH);
        }
        self.admit();
        Ok(())
    }

    /// Whether a command could reserve `bytes` of working memory once `stored` bytes were added.
    fn can_reserve(&self, bytes: u64, stored: u64) -> bool {
        bytes == 0 || bytes <= self.engine.reservable_bytes(stored, true)
    }

    /// Whether `bytes` fit so easily that a better forecast would make no difference.
    fn has_plenty(&mut self, bytes: u64) -> bool {
        let obtainable = self.engine.pool.share(self.engine.database).obtainable();
        signed(bytes) <= obtainable.min(signed(self.working_bytes())) / PLENTY_PART
    }

    /// Like [`Transaction::has_room`], and keeps large transactions on other shards from counting
    /// on the same memory.
    fn promise(&mut self, bytes: u64) -> bool {
        let share = self.engine.pool.share(self.engine.database);
        let mut others = 0;
        if (self.engine.arena.block_bytes() as u64..share.bound()).contains(&bytes)
            && !share.is_cache()
        {
            self.promised_bytes += bytes;
            others = self.engine.pool.promise(bytes);
        }
        let obtainable = || self.engine.pool.obtainable();
        (others == 0 || signed(bytes.saturating_add(others)) <= obtainable())
            && self.has_room(Growth::Adds(bytes))
    }

    fn overdraft_bytes(&self) -> u64 {
        self.guards.first().map_or(0, |shard| shard.store.overdraft_max())
    }

    /// [`Engine::working_bytes`](super::Engine::working_bytes) when it was first needed, so that it
    /// does not shrink while the transaction runs.
    #[inline]
    pub fn working_bytes(&mut self) -> u64 {
        *self.working_bytes.get_or_insert_with(|| self.engine.working_bytes())
    }
}
