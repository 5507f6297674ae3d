//! The engine's side of `insight`: samples of the traffic, a walk that weighs keys, and miniature
//! caches. Nothing is sampled before the first [`Engine::collect_samples`].

pub use super::store::{Outcome, Simulation};

use super::execute::type_name;
use super::{Engine, Key, Policy, Role};
use crate::limits::insight::{PREFIX_BYTES_MAX, WALK_STEP_KEYS};
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_protocol::command::Time;

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A read found it.
    Hit,
    /// A read did not find it.
    Miss,
    /// Its value was stored or changed.
    Write,
    /// Its TTL was changed or removed.
    SetTtl,
    /// A command deleted it, whether or not it existed.
    Delete,
    /// It was evicted.
    Evict,
    /// It expired.
    Expire,
}

/// A randomly chosen operation.
#[derive(Clone, Copy, Debug)]
pub struct TrafficSample {
    /// One byte more than a prefix needs, which shows that the key is longer.
    head: [u8; PREFIX_BYTES_MAX + 1],
    len: u8,
    /// What happened.
    pub operation: Operation,
    /// Whether it happened on a replica.
    pub is_replica: bool,
}

impl TrafficSample {
    #[inline]
    pub(super) fn new(key: &[u8], operation: Operation, is_replica: bool) -> TrafficSample {
        let mut head = [0; PREFIX_BYTES_MAX + 1];
        let len = key.len().min(head.len());
        head[..len].copy_from_slice(&key[..len]);
        TrafficSample { head, len: len as u8, operation, is_replica }
    }

    /// The beginning of the key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.head[..usize::from(self.len)]
    }
}

/// An operation on a simulated key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub(super) hash: u64,
    pub(super) now: Time,
    pub(super) deadline: Time,
    pub(super) bytes: u32,
    /// How often the operation took place.
    pub(super) count: u32,
    /// Hits that followed a write.
    pub(super) later_hits: u32,
    pub(super) group: Group,
    pub(super) operation: Operation,
    pub(super) is_collection: bool,
}

impl Event {
    /// The deadline of a key without a TTL.
    pub(super) const NEVER: Time = Time(u64::MAX);

    pub(super) fn new(key: &Key<'_>, operation: Operation, to: Option<Time>, now: Time) -> Event {
        Event {
            hash: key.hash,
            now,
            deadline: to.unwrap_or(Event::NEVER),
            bytes: 0,
            count: 1,
            later_hits: 0,
            group: key.group(),
            operation,
            is_collection: false,
        }
    }

    /// Merges the next event of the same key into this one, and returns whether that was possible.
    pub(super) fn absorb(&mut self, next: &Event) -> bool {
        match (self.operation, next.operation) {
            (Operation::Write, Operation::Hit) => {
                self.later_hits = self.later_hits.saturating_add(1);
            }
            (Operation::Write | Operation::Hit, Operation::SetTtl) => self.deadline = next.deadline,
            (first, second) if first == second => {
                self.count = self.count.saturating_add(1);
                (self.bytes, self.deadline) = (next.bytes, next.deadline);
            }
            _ => return false,
        }
        true
    }
}

/// Orders keys for sampling. The index and the sketch use the bits of the hash as they are, so a
/// sample by those would not be typical.
#[inline(always)]
pub(super) fn rank(hash: u64) -> u32 {
    (hash as u32).wrapping_mul(0x9E37_79B1)
}

/// Which keys the shards report to a [`Simulation`]. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub(super) threshold: u32,
    /// The events that all shards buffer together.
    pub(super) events: usize,
}

/// What has happened in a database since the last collection.
#[derive(Debug, Default)]
pub struct Batch {
    /// Random operations, each with the number of operations that it represents.
    pub traffic: Vec<(TrafficSample, u32)>,
    pub(super) events: Vec<Event>,
    pub(super) emptied: Vec<Group>,
    /// Events that did not fit into their buffer.
    pub dropped_events: u64,
    /// How full the fullest buffer of events was, from 0 to 1.
    pub fill: f64,
    /// The exact number of hits.
    pub hits: u64,
    /// The exact number of misses.
    pub misses: u64,
    /// The exact number of evictions.
    pub evictions: u64,
}

/// What a database holds on this node, and what it may hold.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The eviction policy; `None` only in the default value.
    pub policy: Option<Policy>,
    /// Keys, including replicas.
    pub keys: u64,
    /// Their memory, as MEMORY USAGE counts it.
    pub key_bytes: u64,
    /// The part of that which compression saves.
    pub saved_bytes: u64,
    /// Keys of the groups that this node leads.
    pub primary_keys: u64,
    /// Their approximate memory, as MEMORY USAGE counts it.
    pub primary_bytes: u64,
    /// The number of groups that this node leads.
    pub primary_groups: u64,
    /// A checksum of those groups.
    pub leadership: u64,
    /// The memory that grows with the keys: live items, dead items and the index.
    pub occupied_bytes: u64,
    /// All memory that counts against the limit.
    pub used_bytes: u64,
    /// Its quota or its share of the node's memory limit.
    pub max_bytes: Option<u64>,
    /// Its share of the node's limit on items.
    pub max_keys: Option<u64>,
}

/// A key with its size.
#[derive(Clone, Copy, Debug)]
pub struct WeighedKey<'a> {
    /// The key.
    pub name: &'a [u8],
    /// Its type, as TYPE reports it.
    pub kind: &'static str,
    /// Its memory, as MEMORY USAGE reports it.
    pub bytes: u64,
    /// Whether it expires.
    pub has_ttl: bool,
}

/// The result of [`Engine::weigh_keys`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A long command holds the shard.
    Blocked,
    /// The group continues at this position.
    At(u32),
    /// The group has no more keys, or this node does not lead it.
    Done,
}

impl Engine {
    /// Takes the samples of a database and continues by `plan`. A shard that a long command holds
    /// keeps its samples until the next call.
    pub fn collect_samples(&self, database: Database, plan: Plan) -> Batch {
        let (shards, mut batch) = (self.shards_of(database), Batch::default());
        for mut shard in shards.clone().filter_map(|shard| self.try_lock_in_turn(shard)) {
            shard.store().publish_stats();
            shard.store().collect(plan, shards.len(), &mut batch);
        }
        // A stable sort, which keeps the order within a shard.
        batch.events.sort_by_key(|event| event.now);
        batch
    }

    /// Stops all sampling, and returns whether every shard was free for that.
    pub fn stop_sampling(&self) -> bool {
        let stop = |shard| self.try_lock_in_turn(shard).map(|mut it| it.store().stop_sampling());
        self.all_shards().filter_map(stop).count() == self.all_shards().len()
    }

    /// Measures a database; `None` while a long command holds one of its shards.
    pub fn usage(&self, database: Database) -> Option<Usage> {
        let mut usage = Usage::default();
        for shard in self.shards_of(database) {
            let mut shard = self.try_lock_in_turn(shard)?;
            shard.store().publish_stats();
            shard.store().add_usage(&mut usage);
        }
        if usage.keys > 0 || !database.is_pinned() {
            let quota = Some(self.pool.share(database).cap()).filter(|cap| *cap != super::NO_LIMIT);
            usage.max_bytes = self.share_bytes(database).or(quota);
        }
        Some(usage)
    }

    /// Visits some keys of a group that this node leads, from a position in hash order.
    pub fn weigh_keys(
        &self,
        group: Group,
        from: u32,
        now: Time,
        visit: &mut dyn FnMut(WeighedKey<'_>),
    ) -> Progress {
        let Some(mut shard) = self.try_lock(self.shard_of_group(group)) else {
            return Progress::Blocked;
        };
        let store = shard.store();
        store.publish_stats();
        if store.role(group) != Role::Primary {
            return Progress::Done;
        }
        let next = store.walk_with_bytes(group, from, WALK_STEP_KEYS, now, |name, item, bytes| {
            let has_ttl = item.deadline.is_some();
            visit(WeighedKey { name, kind: type_name(&item), bytes, has_ttl });
        });
        next.map_or(Progress::Done, Progress::At)
    }
}
