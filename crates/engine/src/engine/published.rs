//! Access to shards for threads that must not wait for them: a lock attempt with a short bound, and
//! statistics that each shard publishes outside its lock.
//!
//! A reader refreshes the statistics itself if it gets the lock, so they are exact unless a command
//! holds the shard. Maintenance publishes them too, which keeps the fallback recent.

use super::capacity::Unevictable;
use super::item_shares::Use;
use super::quotas::Demands;
use super::{Budget, ByCause, Engine, ShardGuard, Store, StoreStats, Transaction};
use crate::limits::SHARD_TRY_LOCK_MS_MAX;
use cluster::database::Database;
use cluster::record::{Epoch, Seq};
use cluster::slot::Group;
use crabcache_protocol::command::Time;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The last published state of one shard.
#[derive(Debug, Default)]
pub(super) struct Published {
    stats: Mutex<StoreStats>,
    /// Data that the policy cannot evict; see [`Engine::capacity`].
    pub(super) unevictable: Mutex<Unevictable>,
    /// What it holds of the node's limits, …
    pub(super) demands: Mutex<Demands>,
    /// … and of its own part of the limit on items.
    pub(super) item_use: Mutex<Use>,
    /// The last log record of each group that is stored completely.
    positions: Mutex<Vec<(Group, Seq)>>,
    large_collection_bytes: AtomicU64,
    search_bytes: AtomicU64,
    build_paused_since: Mutex<Option<Time>>,
    /// Items in the groups that this node is the primary of.
    primary_items: AtomicU64,
    /// Fields of hashes that were removed after their deadline.
    expired_fields: AtomicU64,
    /// Whether the shard was last found locked for long, so that waiting again is pointless.
    is_held: AtomicBool,
}

impl Store {
    /// Publishes the statistics. Background work calls this right after it has taken the lock, so
    /// that a reader that collides with it still sees every acknowledged write.
    pub(super) fn publish_stats(&self) {
        *self.published.stats.lock() = self.stats();
        self.published
            .large_collection_bytes
            .store(self.large_collection_bytes(), Ordering::Relaxed);
        self.published.search_bytes.store(self.search_bytes(), Ordering::Relaxed);
        self.published.is_held.store(false, Ordering::Relaxed);
    }

    /// Counts fields of a hash that were removed after their deadline.
    pub(super) fn count_expired_fields(&self, fields: usize) {
        self.published.expired_fields.fetch_add(fields as u64, Ordering::Relaxed);
    }

    /// Publishes what the division of limits needs.
    pub(super) fn publish_demands(&self) {
        *self.published.demands.lock() = self.demands();
        *self.published.item_use.lock() = self.item_use();
    }

    /// Publishes the statistics and the state of the groups.
    pub(super) fn publish(&mut self) {
        self.publish_stats();
        self.publish_demands();
        *self.published.build_paused_since.lock() = self.build_paused_since();
        self.published.primary_items.store(self.primary_items(), Ordering::Relaxed);
        let mut positions = Vec::new();
        if let Some(journal) = self.journal() {
            journal.each_position(|group, seq| positions.push((group, seq)));
        }
        positions.retain(|(group, _)| self.is_whole(*group));
        *self.published.positions.lock() = positions;
    }
}

impl Engine {
    /// Locks a shard unless a long command holds it. Any thread may call this, also one that holds
    /// shards. Only the first attempt during a long command waits, for a few milliseconds.
    pub fn try_lock(&self, shard: usize) -> Option<ShardGuard<'_>> {
        let is_held = &self.published[shard].is_held;
        let guard = if is_held.load(Ordering::Relaxed) {
            // Not a timeout of zero: the mutex would first yield the processor several times, which
            // takes tens of milliseconds on a core that the long command keeps busy.
            let locked = self.shards[shard].0.try_lock();
            locked.map(|locked| ShardGuard { shard: Some(locked), engine: self })
        } else {
            self.lock_soon(shard, Duration::from_millis(SHARD_TRY_LOCK_MS_MAX))
        };
        is_held.store(guard.is_none(), Ordering::Relaxed);
        guard
    }

    /// Like [`Engine::try_lock`], for a caller that visits the shards in ascending order. A script
    /// may hold every shard of database 0, so this waits for one of them at most.
    pub(super) fn try_lock_in_turn(&self, shard: usize) -> Option<ShardGuard<'_>> {
        let was_held = self.published[shard].is_held.load(Ordering::Relaxed);
        let guard = self.try_lock(shard);
        if guard.is_none() && !was_held {
            let later = self.published[..self.shard_count()].iter().skip(shard);
            later.for_each(|other| other.is_held.store(true, Ordering::Relaxed));
        }
        guard
    }

    /// Locks a shard if it becomes free within some microseconds. Never sleeps or yields.
    pub(super) fn spin_for_lock(&self, shard: usize) -> Option<ShardGuard<'_>> {
        let is_held = &self.published[shard].is_held;
        let was_held = is_held.load(Ordering::Relaxed);
        for _ in 0..if was_held { 1 } else { crate::limits::SHARD_SPINS_MAX } {
            if let Some(locked) = self.shards[shard].0.try_lock() {
                is_held.store(false, Ordering::Relaxed);
                return Some(ShardGuard { shard: Some(locked), engine: self });
            }
            std::hint::spin_loop();
        }
        None
    }

    /// Like [`Engine::serves`]; `None` while a long command holds the shard.
    pub fn try_serves(&self, group: Group) -> Option<bool> {
        Some(self.try_lock(self.shard_of_group(group))?.serves(group))
    }

    /// Whether a group is known to have no items.
    pub fn is_group_empty(&self, group: Group) -> bool {
        self.try_lock(self.shard_of_group(group)).is_some_and(|it| it.store.group_len(group) == 0)
    }

    /// Estimates a group's memory; `None` while a long command holds the shard.
    pub fn try_group_bytes(&self, group: Group, now: Time) -> Option<u64> {
        Some(self.try_lock(self.shard_of_group(group))?.store.estimate_bytes(group, now))
    }

    /// Like [`Engine::log_position`]; `None` while a long command holds the shard.
    pub fn try_log_position(&self, group: Group) -> Option<(Epoch, Seq)> {
        let mut shard = self.try_lock(self.shard_of_group(group))?;
        let position = shard.store().journal().map(|journal| journal.position(group));
        let (epoch, seq, _) = position.unwrap_or_default();
        Some((epoch, seq))
    }

    /// Memory of the data, of retained pages and of the tables of clients. Without a memory limit,
    /// that of the data is as of the last maintenance. Locks no shard.
    pub fn accounted_bytes(&self) -> u64 {
        let retained = self.extents.retained_bytes();
        if self.max_memory().is_some() {
            return self.data_bytes() + retained + self.pool.charges.client_state_bytes();
        }
        let shards = self.published.iter().map(|shard| shard.stats.lock().used_bytes);
        shards.sum::<u64>() + self.extents.loose_bytes() + retained
    }

    /// The measured memory outside the engine that counts against the limit, including gaps.
    pub fn overhead_bytes(&self) -> u64 {
        let Budget { overhead, fragmentation, .. } = self.budget();
        overhead + fragmentation
    }

    /// Memory that counts against the limit, without the overhead. Takes no lock.
    pub fn data_bytes(&self) -> u64 {
        self.pool.charged() + self.extents.loose_bytes()
    }

    /// The size of a database's items as of the last maintenance. Locks no shard.
    pub(super) fn live_bytes(&self, database: Database) -> u64 {
        self.published[self.shards_of(database)].iter().map(|it| it.stats.lock().live_bytes).sum()
    }

    /// Memory of search indexes as of the last maintenance. Takes no lock.
    pub fn search_bytes(&self) -> u64 {
        self.published.iter().map(|shard| shard.search_bytes.load(Ordering::Relaxed)).sum()
    }

    /// Since when the build of a search index has been waiting for memory, as of the last
    /// maintenance. Locks no shard.
    pub fn build_paused_since(&self) -> Option<Time> {
        self.published.iter().filter_map(|shard| *shard.build_paused_since.lock()).min()
    }

    /// Memory of large collections as of the last maintenance. Takes no lock.
    pub fn large_collection_bytes(&self) -> u64 {
        self.published
            .iter()
            .map(|shard| shard.large_collection_bytes.load(Ordering::Relaxed))
            .sum()
    }

    /// Publishes the state of each shard that is free, and returns whether those of database 0
    /// were.
    pub(super) fn publish_all(&self) -> bool {
        self.refresh(Store::publish)
    }

    /// Calls `publish` for each shard that is free, and returns whether those of database 0 were.
    pub(super) fn refresh(&self, publish: impl Fn(&mut Store)) -> bool {
        let mut all_free = true;
        for shard in self.all_shards() {
            match self.try_lock(shard) {
                Some(mut guard) => publish(guard.store()),
                None => {
                    all_free &= shard >= self.shard_count();
                    // A script may hold every shard of a database: wait for one of them at most.
                    let others = &self.published[shard..self.shard_count().max(shard + 1)];
                    others.iter().for_each(|other| other.is_held.store(true, Ordering::Relaxed));
                }
            }
        }
        all_free
    }
}

impl Transaction<'_> {
    /// Publishes the state of the locked shards, so that a [`StatsReader`] on this thread sees the
    /// transaction's writes and does not wait for its locks.
    pub fn publish_stats(&mut self) {
        for guard in self.locked_shards() {
            guard.store().publish();
            guard.store().published.is_held.store(true, Ordering::Relaxed);
        }
    }
}

/// Reads the statistics of an engine without blocking on a shard. For a shard that a long command
/// holds, it returns the figures from before that command.
#[derive(Clone)]
pub struct StatsReader(Arc<Engine>);

impl StatsReader {
    /// Creates a reader for this engine.
    pub fn new(engine: Arc<Engine>) -> StatsReader {
        StatsReader(engine)
    }

    /// The statistics of each shard of database 0.
    pub fn shards(&self) -> Vec<StoreStats> {
        let mut all = self.all_shards();
        all.truncate(self.0.shard_count());
        all
    }

    /// The statistics of each shard of database 0, followed by those of each pinned database.
    pub fn all_shards(&self) -> Vec<StoreStats> {
        self.0.refresh(|store| store.publish_stats());
        self.0.published.iter().map(|shard| *shard.stats.lock()).collect()
    }

    /// Memory held by the shards.
    pub fn used_bytes(&self) -> u64 {
        self.all_shards().iter().map(|shard| shard.used_bytes).sum()
    }

    /// The last log record of each group that is stored completely; empty without a log.
    pub fn log_positions(&self) -> Vec<(Group, Seq)> {
        self.0.publish_all();
        self.0.published.iter().flat_map(|shard| shard.positions.lock().clone()).collect()
    }

    /// Number of items in the groups of a database that this node is the primary of.
    pub fn primary_items_in(&self, database: Database) -> u64 {
        self.0.publish_all();
        self.0.published[self.0.shards_of(database)]
            .iter()
            .map(|shard| shard.primary_items.load(Ordering::Relaxed))
            .sum()
    }

    /// For each database in order, the statistics of its shards, and the number of items in the
    /// groups that this node is the primary of.
    pub fn databases(&self) -> Vec<(Vec<StoreStats>, u64)> {
        self.0.publish_all();
        let read = |database| {
            let shards = self.0.published[self.0.shards_of(database)].iter();
            let led = shards.clone().map(|shard| shard.primary_items.load(Ordering::Relaxed));
            (shards.map(|shard| *shard.stats.lock()).collect(), led.sum())
        };
        Database::all().map(read).collect()
    }

    /// Like [`StatsReader::primary_items_in`], for database 0.
    pub fn primary_items(&self) -> u64 {
        self.primary_items_in(Database::SPREAD)
    }

    /// Number of hash fields that were removed after their deadline.
    pub fn expired_fields(&self) -> u64 {
        self.0.published.iter().map(|shard| shard.expired_fields.load(Ordering::Relaxed)).sum()
    }

    /// See [`Engine::loose_bytes`].
    pub fn loose_bytes(&self) -> u64 {
        self.0.loose_bytes()
    }

    /// See [`Engine::incoming_bytes`].
    pub fn incoming_bytes(&self) -> u64 {
        self.0.incoming_bytes()
    }

    /// See [`Engine::budget`]; `None` without a memory limit.
    pub fn budget(&self) -> Option<Budget> {
        self.0.max_memory().map(|_| self.0.budget())
    }

    /// See [`Engine::refusals`].
    pub fn refusals(&self) -> ByCause {
        self.0.refusals()
    }
}

#[cfg(test)]
mod tests {
    use super::StatsReader;
    use crate::engine::{Access, Duty, Engine, EngineOptions, Reach, When};
    use crate::nonblocking::NonBlocking;
    use crabcache_protocol::command::reply::ReplyBuilder;
    use crabcache_protocol::command::{Command, KeyOp, Time, Value};
    use std::sync::Arc;

    fn engine() -> (Arc<Engine>, StatsReader) {
        let engine = Arc::new(Engine::new(&EngineOptions { shards: 2, ..Default::default() }));
        (engine.clone(), StatsReader::new(engine))
    }

    fn set(engine: &Engine, name: &[u8]) {
        let command = Command::Key(name, KeyOp::GetSet(Value::Slice(b"1")));
        engine.execute(&command, Time(1), &mut ReplyBuilder::default());
    }

    fn items(reader: &StatsReader) -> u64 {
        let _marked = NonBlocking::enter();
        reader.shards().iter().map(|shard| shard.items).sum()
    }

    #[test]
    fn a_held_shard_reports_its_last_published_figures() {
        let (engine, reader) = engine();
        set(&engine, b"{a}1");
        assert_eq!(items(&reader), 1);
        set(&engine, b"{a}2");
        engine.rebalance();
        set(&engine, b"{a}3");
        let key = engine.key(b"a");
        let held = engine.lock(engine.shard_of(&key));
        assert_eq!(items(&reader), 2);
        assert_eq!(engine.try_serves(key.group()), None);
        drop(held);
        assert_eq!(items(&reader), 3);
        assert_eq!(engine.try_serves(key.group()), Some(true));
    }

    #[test]
    fn a_transaction_can_publish_the_shards_that_it_holds() {
        let (engine, reader) = engine();
        set(&engine, b"a");
        let when = When { now: Time(1), duty: Duty::Any, access: Access::Counted };
        let seen = engine.transact(Reach::All, when, |transaction| {
            transaction.publish_stats();
            items(&reader)
        });
        assert_eq!(seen, Ok(1));
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_non_blocking_thread_cannot_lock_a_shard() {
        use std::panic::{AssertUnwindSafe, catch_unwind};
        let (engine, _) = engine();
        let _marked = NonBlocking::enter();
        assert!(catch_unwind(AssertUnwindSafe(|| drop(engine.lock(0)))).is_err());
        assert!(engine.try_lock(0).is_some());
    }
}
