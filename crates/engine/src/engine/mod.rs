//! The keyspace of one node: shards behind locks, on which any thread can execute commands. Pure:
//! time and randomness are arguments; knows no socket, file, clock or protocol.

mod apply;
mod budget;
mod capacity;
mod cause;
mod ceiling;
mod charges;
mod compaction;
mod compression;
mod databases;
mod division;
mod execute;
mod export;
mod extents;
mod full;
mod glob;
mod guards;
mod headroom;
mod huge_replicas;
mod item_shares;
mod journal;
mod key;
mod keys;
mod layout;
mod listen;
mod log;
mod long;
mod names;
mod peek;
mod policy;
mod pool;
mod prebuilt;
mod prefetcher;
mod published;
mod queries;
mod quotas;
mod reclaim;
mod repeats;
mod replica;
mod replica_reads;
mod room;
pub mod sampling;
mod served;
mod share;
mod space;
mod standby;
mod store;
mod transaction;
mod transfers;
mod types;
mod unpacked;
mod walks;
mod watch;
mod working;

pub use apply::{ApplyError, Payload, Refused};
pub use budget::Budget;
pub use cause::{ByCause, Cause};
pub use charges::{Charge, Charges, MemoryClass};
pub use compaction::Compaction;
pub use execute::Access;
pub use extents::BigBuffer;
pub use glob::Glob;
pub use glob::glob_match;
pub use glob::literal_prefix;
pub use key::{HashSeed, Key};
pub use keys::When;
pub use listen::{Change, Listener};
pub use log::Collect;
pub use log::LogPiece;
pub use long::Rest;
pub use names::Found;
pub use peek::ShardPeek;
pub use policy::Policy;
pub use prefetcher::Prefetcher;
pub use published::StatsReader;
pub use queries::{Query, QueryStop};
pub use replica::{Count, FollowError, Followed};
pub use room::{Reservation, Room};
pub use served::{Duty, Unserved};
pub use standby::{GroupState, StepError};
pub use store::prefetch;
pub use store::{Compressed, Full, Garbage, Item, ItemValue, Role, Store, StoreStats};
pub use transaction::{
    Growth, Outside, Reach, ReplyLimit, Requirements, Transaction, duplicated_len, padded_len,
};
pub use types::{Rows, Waits};
pub use walks::{WalkChunk, WalkId, WalkStep};
pub use watch::Watch;
pub use working::Working;

use crate::{limits, nonblocking};
use cluster::database::Database;
use cluster::record::Seq;
use cluster::slot::{Group, Slot};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::{Command, KeyOp, Time};
use extents::Extents;
use layout::Layout;
use log::LogShared;
use parking_lot::{Mutex, MutexGuard};
use pool::{NO_LIMIT, Pool};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use store::{Arena, Debt, SharedParts};

/// Settings of an engine.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// Number of shards of database 0, a power of two of at most 256.
    pub shards: usize,
    /// Seed of the key hash; the same on all nodes of a cluster.
    pub hash_seed: u64,
    /// Limit on the resident bytes of the data; `None`: no limit.
    pub max_memory: Option<u64>,
    /// Limit on the number of items; `None`: no limit.
    pub max_items: Option<u64>,
    /// Which items are evicted at a limit, in all databases.
    pub policy: Policy,
}

impl Default for EngineOptions {
    fn default() -> EngineOptions {
        EngineOptions {
            shards: 16,
            hash_seed: 0,
            max_memory: None,
            max_items: None,
            policy: Policy::TinyLfu,
        }
    }
}

/// Largest number of shards of database 0.
pub const SHARDS_MAX: usize = 256;
const BLOCK_BYTES_MIN: u64 = 64 * 1024;
const BLOCK_BYTES_MAX: u64 = 256 * 1024;
// After a step has ended, up to three eviction hands may still pass the dead items of a segment.
const _: () = assert!(3 * BLOCK_BYTES_MAX as usize <= limits::STEP_DEAD_BYTES_MAX);
/// A shard should have space for at least this many blocks.
const BLOCKS_PER_SHARD_MIN: u64 = 256;
/// Smallest number of blocks with which a shard works.
const BLOCKS_PER_SHARD_LEAST: usize = 16;
/// Smallest memory quota of a pinned database.
pub const QUOTA_BYTES_MIN: u64 = BLOCKS_PER_SHARD_LEAST as u64 * BLOCK_BYTES_MAX;
/// Smallest memory limit per shard if the node chooses their number.
const SHARD_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// Smallest limit on items per shard, since hit ratios depend on how evenly keys are distributed.
const SHARD_ITEMS_MIN: u64 = 4096;

/// Size of a block. Small shards use small blocks, so that half-empty ones are only a small part of
/// them.
fn block_bytes(options: &EngineOptions) -> usize {
    let per_shard = options.max_memory.map_or(u64::MAX, |b| b / options.shards.max(1) as u64);
    let bytes = (per_shard / BLOCKS_PER_SHARD_MIN).clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX);
    1 << bytes.ilog2()
}

/// A suitable number of shards: about `wanted`, or fewer if each would be small.
pub fn suitable_shards(wanted: usize, max_memory: Option<u64>, max_items: Option<u64>) -> usize {
    let by_memory = max_memory.map_or(u64::MAX, |b| b / SHARD_BYTES_MIN);
    let by_items = max_items.map_or(u64::MAX, |n| n / SHARD_ITEMS_MIN);
    let most = by_memory.min(by_items).clamp(1, SHARDS_MAX as u64) as usize;
    let wanted = wanted.clamp(1, SHARDS_MAX).next_power_of_two();
    if wanted <= most { wanted } else { 1 << most.ilog2() }
}

/// All data of a node. Its commands use database 0; see [`Engine::database`] for the others.
pub struct Engine {
    /// The database that commands use.
    database: Database,
    /// The handles of the pinned databases; empty in those handles.
    pinned: Box<[Engine]>,
    /// The handle through which a locked shard reaches the others. The shards refer to it weakly,
    /// and only the engine that owns the other handles has it.
    for_shards: Option<Arc<Engine>>,
    layout: Layout,
    shards: Arc<[ShardCell]>,
    /// What each shard has published for readers that cannot wait for its lock.
    published: Arc<[Arc<published::Published>]>,
    seed: HashSeed,
    limits: Arc<Limits>,
    pool: Arc<Pool>,
    arena: Arc<Arena>,
    extents: Arc<Extents>,
    log: Arc<LogShared>,
    watches: Arc<watch::Watches>,
    listeners: Arc<listen::Listeners>,
    compression: Arc<compression::Compression>,
}

/// The node's limits, other than those of the pool.
struct Limits {
    max_items: AtomicU64,
    /// Temporary limit on the average size of the groups that this node leads.
    ceiling: AtomicU64,
    /// The limits of each pinned database.
    caps: [quotas::Caps; cluster::database::DATABASES],
    /// Locked while limits change or the limit on items is divided, before any shard is locked.
    dividing: Mutex<()>,
}

/// A shard with its lock and its most used counters, on cache lines of its own.
#[repr(align(128))]
struct ShardCell(Mutex<Shard>);

/// A part of the node's memory: all slot groups with the same `group mod shards`, or a pinned
/// database.
pub struct Shard {
    store: Store,
}

impl Engine {
    /// Creates an empty engine.
    pub fn new(options: &EngineOptions) -> Engine {
        let block_bytes = block_bytes(options);
        let mut options = options.clone();
        options.shards = options.shards.clamp(1, SHARDS_MAX).next_power_of_two();
        let shared = SharedParts::new(options.shards, block_bytes);
        let mut published = Vec::new();
        let layout = Layout::new(options.shards);
        let shards = layout
            .all()
            .map(|shard| {
                let store = Store::new(&options, shard, shared.clone());
                published.push(store.published.clone());
                ShardCell(Mutex::new(Shard { store }))
            })
            .collect();
        let SharedParts { arena, compression, extents, listeners, pool } = shared;
        let mut engine = Engine {
            database: Database::SPREAD,
            pinned: Box::default(),
            for_shards: None,
            layout,
            shards,
            published: published.into(),
            seed: HashSeed::new(options.hash_seed),
            limits: Arc::new(Limits {
                max_items: AtomicU64::new(u64::MAX),
                ceiling: AtomicU64::new(u64::MAX),
                caps: Default::default(),
                dividing: Mutex::new(()),
            }),
            pool,
            arena,
            extents,
            log: Arc::new(LogShared::new(layout.all().len())),
            watches: Arc::new(watch::Watches::new(HashSeed::new(options.hash_seed))),
            listeners,
            compression,
        };
        engine.pinned = engine.pinned_handles();
        engine.connect_shards();
        Database::all().for_each(|db| engine.pool.share(db).set_policy(options.policy));
        engine.set_limits(options.max_memory, options.max_items);
        engine
    }

    /// Allocates a buffer for a value longer than `SHARED_VALUE_BYTES_MIN`, to be filled
    /// without a lock. Once frozen, it is stored without copying, while other values are copied
    /// under the lock. `None` if the system has no address space left.
    pub fn buffer(&self, len: usize) -> Option<BigBuffer> {
        self.extents.buffer(len)
    }

    /// Size of all large values in whole pages: those stored, and those that unfinished commands or
    /// unsent replies still need.
    pub fn big_bytes(&self) -> u64 {
        self.extents.value_bytes()
    }

    /// Size of the large values outside of shards: the claimed part of those being received, and
    /// those that unfinished commands or unsent replies still need.
    pub fn loose_bytes(&self) -> u64 {
        self.extents.loose_bytes()
    }

    /// Size of the large values that are still being received.
    pub fn incoming_bytes(&self) -> u64 {
        self.extents.incoming_bytes()
    }

    /// Sets a callback for when [`Engine::prepare`] has work to do. It runs while a shard is
    /// locked, so it must be fast and must not call the engine. Only the first callback counts.
    pub fn on_need(&self, nudge: impl Fn() + Send + Sync + 'static) {
        self.arena.on_need(Box::new(nudge));
    }

    /// Makes some memory resident in advance, in one bounded step without a lock, and returns
    /// whether there may be more to do. Call it from a thread that serves no client, because the
    /// first use of memory can take milliseconds.
    pub fn prepare(&self) -> bool {
        self.arena.prepare()
    }

    /// Sets the node's limits on memory and on the number of items. Maintenance frees what exceeds
    /// them.
    pub fn set_limits(&self, max_memory: Option<u64>, max_items: Option<u64>) {
        let _dividing = self.dividing();
        let (memory, items) = (max_memory.unwrap_or(NO_LIMIT), max_items.unwrap_or(u64::MAX));
        let old_memory = self.pool.set_limit(memory);
        let old_items = self.limits.max_items.swap(items, Ordering::Relaxed);
        if (old_memory, old_items) == (memory, items) {
            return;
        }
        let ahead = usize::try_from(memory / limits::ARENA_AHEAD_PART).unwrap_or(usize::MAX);
        self.arena.set_ahead_bytes(ahead);
        self.all_shards().for_each(|shard| self.lock(shard).store().publish_demands());
        let items = self.divide_items();
        for shard in self.all_shards() {
            let items = items.as_ref().and_then(|parts| parts.get(shard).copied());
            self.lock(shard).store().follow_limits(old_memory, items);
        }
    }

    /// Periodic work on the whole node: publishes statistics, applies the ceiling, releases
    /// retained pages, and moves unused parts of the limit on items to shards that need them. Call
    /// it a few times per second. It leaves out databases that a script holds, which can last for
    /// seconds.
    pub fn rebalance(&self) {
        self.rest_watches();
        self.extents.release_retained();
        self.pool.expire_request();
        for database in Database::all() {
            self.pool.share(database).forget_repaid_unit_debt();
        }
        let Some(_dividing) = self.limits.dividing.try_lock() else { return };
        let is_spread_free = self.publish_all();
        if is_spread_free {
            self.update_ceiling();
        }
        self.update_database_ceilings();
        let first = if is_spread_free { 0 } else { self.shard_count() };
        for (shard, items) in self.divide_items().into_iter().flatten().enumerate().skip(first) {
            if let Some(mut shard) = self.try_lock(shard) {
                shard.store().move_item_limit(items);
            }
        }
    }

    fn dividing(&self) -> MutexGuard<'_, ()> {
        nonblocking::assert_may_block();
        self.limits.dividing.lock()
    }

    /// How far scripts and transactions may exceed the memory limit if nothing can be evicted.
    pub fn overdraft_bytes(&self) -> u64 {
        self.lock(0).store().overdraft_max()
    }

    /// The memory that the node holds beside its data.
    #[inline]
    pub fn charges(&self) -> &Arc<Charges> {
        &self.pool.charges
    }

    #[inline]
    fn has_item_limit(&self) -> bool {
        self.limits.max_items.load(Ordering::Relaxed) != u64::MAX
    }

    /// Smallest possible memory limit of this engine: each shard needs a few blocks.
    pub fn max_memory_min(&self) -> u64 {
        (self.shard_count() * BLOCKS_PER_SHARD_LEAST * self.arena.block_bytes()) as u64
    }

    /// Changes the longest value that APPEND and SETRANGE may create.
    pub fn set_value_bytes_max(&self, bytes: usize) {
        self.all_shards().for_each(|s| self.lock(s).store().set_value_bytes_max(bytes));
    }

    /// Changes how many entries of a stream are stored together.
    pub fn set_stream_block_entries(&self, count: usize) {
        self.all_shards().for_each(|s| self.lock(s).store().stream_block_entries = count);
    }

    /// Memory held by the shards.
    pub fn used_bytes(&self) -> u64 {
        self.all_shards().map(|shard| self.lock(shard).store().used_bytes()).sum()
    }

    /// The memory limit, if there is one.
    pub fn max_memory(&self) -> Option<u64> {
        Some(self.pool.limit()).filter(|bytes| *bytes != NO_LIMIT)
    }

    /// Locks a shard. Lock several only in ascending order, and never hold a lock across an await.
    /// The wait has no bound; see [`Engine::try_lock`] and [`StatsReader`] for alternatives.
    #[inline]
    pub fn lock(&self, shard: usize) -> ShardGuard<'_> {
        nonblocking::assert_may_block();
        ShardGuard { shard: Some(self.shards[shard].0.lock()), engine: self }
    }

    /// Locks a shard, unless another thread holds it for longer than `wait`: a script may run for
    /// seconds.
    #[inline]
    pub fn lock_soon(&self, shard: usize, wait: Duration) -> Option<ShardGuard<'_>> {
        let locked = self.shards[shard].0.try_lock_for(wait)?;
        Some(ShardGuard { shard: Some(locked), engine: self })
    }

    /// Locks a shard for prefetching, unless it is already locked.
    #[inline]
    pub fn peek(&self, shard: usize) -> Option<ShardPeek<'_>> {
        self.shards[shard].0.try_lock().map(ShardPeek)
    }

    /// Executes any command, with the locks it needs.
    pub fn execute<W: ReplyWriter>(&self, command: &Command<'_>, now: Time, out: &mut W) {
        self.execute_as(command, now, Access::Counted, out);
    }

    /// Like [`Engine::execute`], with a choice whether accesses count for eviction.
    pub fn execute_as<W: ReplyWriter>(
        &self,
        command: &Command<'_>,
        now: Time,
        access: Access,
        out: &mut W,
    ) {
        let done = self.execute_for(command, Duty::Any, now, access, out);
        debug_assert_eq!(done, Ok(()), "whoever asks for nothing is not refused");
    }

    /// Visits the keys of a slot until `visit` returns false. Locks the shard for a limited number
    /// of items at a time.
    pub fn keys_in_slot(&self, slot: Slot, now: Time, visit: impl FnMut(&[u8]) -> bool) {
        space::keys_in_slot(self, slot, now, visit);
    }
}

/// A locked shard. After the lock is released, removed values are dropped, their pages returned to
/// the system, and memory that was overdrawn is reclaimed.
pub struct ShardGuard<'a> {
    shard: Option<MutexGuard<'a, Shard>>,
    engine: &'a Engine,
}

impl Deref for ShardGuard<'_> {
    type Target = Shard;

    #[inline]
    fn deref(&self) -> &Shard {
        match &self.shard {
            Some(shard) => shard,
            None => unreachable!("a guard loses its shard in drop only"),
        }
    }
}

impl DerefMut for ShardGuard<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Shard {
        match &mut self.shard {
            Some(shard) => shard,
            None => unreachable!("a guard loses its shard in drop only"),
        }
    }
}

impl ShardGuard<'_> {
    /// Unlocks the shard, and returns what the caller must repay once it holds no other shard.
    #[inline]
    fn release(&mut self) -> Option<Debt> {
        if self.shard.as_ref().is_some_and(|shard| shard.store.needs_settling()) {
            return self.settle_and_release();
        }
        self.shard = None;
        None
    }

    #[cold]
    fn settle_and_release(&mut self) -> Option<Debt> {
        let mut shard = self.shard.take()?;
        let debt = shard.store.settle();
        let garbage = shard.store.take_settled_garbage();
        drop(shard);
        drop(garbage);
        debt
    }
}

impl Drop for ShardGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(debt) = self.release() {
            self.engine.repay(debt);
        }
        self.engine.arena.trim();
        self.engine.pool.trim_retained();
    }
}

impl Shard {
    /// Executes a command on a key of this shard.
    #[inline(always)]
    pub fn execute<W: ReplyWriter>(
        &mut self,
        key: &Key<'_>,
        op: &KeyOp<'_>,
        now: Time,
        out: &mut W,
    ) {
        self.begin(now);
        execute::execute_in_batch(&mut self.store, key, op, now, out);
    }

    /// Like [`Shard::execute`], with a choice whether the access counts for eviction. For cold
    /// paths.
    pub fn execute_as<W: ReplyWriter>(
        &mut self,
        key: &Key<'_>,
        op: &KeyOp<'_>,
        now: Time,
        access: Access,
        out: &mut W,
    ) {
        self.begin(now);
        execute::execute(&mut self.store, key, op, now, access, out);
    }

    /// What is left of the reply to the command that was just executed.
    #[inline]
    pub fn take_rest(&mut self) -> Option<Rest> {
        self.store.rest.take().map(Rest::Elements)
    }

    /// Writes what is left of the reply to the command that was just executed.
    pub fn write_rest(&mut self, out: &mut impl ReplyWriter) {
        if let Some(mut rows) = self.store.rest.take() {
            while rows.write(out) {}
        }
    }

    /// Begins a command; see [`journal::Journal::begin`].
    #[inline]
    fn begin(&mut self, now: Time) {
        if let Some(journal) = self.store.journal() {
            journal.begin(now);
        }
    }

    /// Whether space must be made without a lock before executing `op` on the current value.
    #[inline]
    pub fn needs_room(&self, key: &Key<'_>, op: &KeyOp<'_>, now: Time) -> bool {
        let len = self.store.peek(key, now).map_or(0, |item| item.value.string_len());
        op.needs_room_with(len as u64)
    }

    /// Whether the commands under this lock have overdrawn so much memory that the shard should be
    /// unlocked before the next one, which repays it.
    #[inline]
    pub fn is_overextended(&self) -> bool {
        self.store.is_overextended()
    }

    /// Sequence number of the last record of a group in this shard; 0 without a log.
    #[inline]
    pub fn log_seq(&mut self, group: Group) -> Seq {
        self.store.journal().map_or(Seq(0), |journal| journal.position(group).1)
    }

    /// Whether this node executes commands on the group: it is the primary, and no handover is in
    /// progress.
    #[inline]
    pub fn serves(&self, group: Group) -> bool {
        self.store.serves(group)
    }

    /// Like [`Shard::serves`], but false while the cluster is a standby or hands over to one.
    #[inline]
    pub fn accepts_writes(&self, group: Group) -> bool {
        self.store.accepts_writes(group)
    }

    /// Whether this node may answer reads of the group from its replica.
    pub fn serves_reads(&self, group: Group) -> bool {
        self.store.serves_reads(group)
    }

    /// The shard's items.
    pub fn store(&mut self) -> &mut Store {
        &mut self.store
    }
}
