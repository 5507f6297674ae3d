//! The engine as part of a cluster: the node's role for each group, records from other primaries,
//! and copies of whole groups. Makes no decisions; its callers know the topology. Knows no other
//! node.

use super::apply::apply_one;
use super::journal::Journal;
use super::prebuilt::prebuild;
use super::{ApplyError, Engine, Full, ItemValue, Key, Role, ShardGuard, Store};
use crate::limits::{DECODED_SHORT_EFFECTS_MAX, DIGEST_ITEMS_PER_LOCK, REPLAY_LATE_MS};
use bytes::Bytes;
use cluster::control::Position;
use cluster::record::{Epoch, GroupTime, Header, Kind, Seq};
use cluster::replication::{Digest, Digester};
use cluster::slot::Group;
use cluster::standby::Upstream;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use smallvec::SmallVec;
use std::time::Duration;
use values::{Collection, Large, View};

/// Result of applying a record from another node's primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The record was applied.
    Applied,
    /// The record had already been applied.
    Known,
    /// The record does not follow this one, which is the last one here.
    Gap(Epoch, Seq),
    /// This node has no complete replica of the group.
    NotReplica,
}

/// Why a record or a part of a copy was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowError {
    /// The payload is invalid or belongs to another group. No part of it was applied.
    Payload(ApplyError),
    /// The system had no memory, so the replica is no longer valid.
    Memory,
}

/// A digest in progress of the items in a group that expire after some time; see
/// [`Engine::count_some`].
#[derive(Debug)]
pub struct Count {
    group: Group,
    after: Time,
    from: Option<u32>,
    seen: Option<Seq>,
    digest: Digest,
}

impl Count {
    /// Creates a digest that has not begun.
    pub fn new(group: Group, after: Time) -> Count {
        Count { group, after, from: Some(0), seen: None, digest: Digest::default() }
    }

    /// The digest and the log record that it refers to; `None` if the group changed meanwhile.
    pub fn end(&self) -> Option<(Seq, Digest)> {
        self.seen.map(|seq| (seq, self.digest))
    }
}

impl Engine {
    /// Role of this node for a group.
    pub fn role(&self, group: Group) -> Role {
        self.lock(self.shard_of_group(group)).store().role(group)
    }

    /// Whether the whole group is here. False while a copy is being received.
    pub fn is_whole(&self, group: Group) -> bool {
        self.lock(self.shard_of_group(group)).store().is_whole(group)
    }

    /// The end of the group's log and whether the group lacks items, if it is whole. The outer
    /// `None` means that its shard has stayed locked for `wait`.
    pub fn replica_state(&self, group: Group, wait: Duration) -> Option<Option<(Position, bool)>> {
        let mut guard = self.lock_soon(self.shard_of_group(group), wait)?;
        let (epoch, seq, _) = position(&mut guard, group);
        let is_incomplete = guard.store().journal().is_some_and(|it| it.is_incomplete(group));
        Some(guard.store().is_whole(group).then_some((Position { epoch, seq }, is_incomplete)))
    }

    /// Whether this node currently executes commands on a group.
    pub fn serves(&self, group: Group) -> bool {
        self.lock(self.shard_of_group(group)).serves(group)
    }

    /// Makes this node primary of a group with its present content, and records the start of the
    /// epoch.
    pub fn become_primary(&self, group: Group, epoch: Epoch, now: Time) {
        self.succeed_primary(group, epoch, None, now);
    }

    /// Turns the present content of a group into a replica.
    pub fn become_replica(&self, group: Group) {
        let mut guard = self.lock(self.shard_of_group(group));
        let store = guard.store();
        let time = store.journal().map_or(GroupTime(0), |journal| journal.position(group).2);
        store.set_role(group, Role::Replica);
        store.set_clock(group, Time(time.0));
    }

    /// Turns all groups into replicas until their roles are known. The node then records nothing of
    /// its own, not even an expiry, which could conflict with a record of another primary.
    pub fn follow_all(&self) {
        for group in Group::with_pinned() {
            // Keys restored from an RDB file, or from a node without a log, have no record.
            let is_empty = self.lock(self.shard_of_group(group)).store().group_len(group) == 0;
            match self.log_seq(group) {
                Seq(0) if is_empty => self.drop_group(group),
                Seq(_) => self.become_replica(group),
            }
        }
    }

    /// Drops a group. Maintenance frees the memory of its items.
    pub fn drop_group(&self, group: Group) {
        let mut guard = self.lock(self.shard_of_group(group));
        let store = guard.store();
        store.set_role(group, Role::Absent);
        store.clear_group(group);
        if let Some(journal) = store.journal() {
            forget(journal, group);
        }
    }

    /// Pauses or resumes commands on a group; see [`Shard::serves`](super::Shard).
    pub fn set_fenced(&self, group: Group, fenced: bool) {
        let mut guard = self.lock(self.shard_of_group(group));
        guard.store().set_fenced(group, fenced);
        self.settle(guard.store(), group, Time(0));
    }

    /// Carries out a record of another node's primary, if it is the next one of its group here.
    /// The machine's clock is taken to agree with the record's: see [`Engine::follow_at`].
    ///
    /// # Errors
    /// Why it was not carried out.
    pub fn follow(&self, header: &Header, payload: &Bytes) -> Result<Followed, FollowError> {
        self.follow_at(header, payload, replay_now(header.time))
    }

    /// Carries out a record of another node's primary, if it is the next one of its group here.
    /// `now` is the time of this machine.
    ///
    /// # Errors
    /// Why it was not carried out.
    pub fn follow_at(
        &self,
        header: &Header,
        payload: &Bytes,
        now: Time,
    ) -> Result<Followed, FollowError> {
        let lock = || Some(self.lock(self.shard_of_group(header.group)));
        Ok(self.follow_with(lock, header, payload, now)?.expect("the lock has no timeout"))
    }

    /// Like [`Engine::follow_at`], but returns `None` if the shard stays locked for `wait`.
    ///
    /// # Errors
    /// Why the record cannot be applied.
    pub fn follow_soon(
        &self,
        header: &Header,
        payload: &Bytes,
        now: Time,
        wait: Duration,
    ) -> Result<Option<Followed>, FollowError> {
        let lock = || self.lock_soon(self.shard_of_group(header.group), wait);
        self.follow_with(lock, header, payload, now)
    }

    fn follow_with<'e>(
        &'e self,
        lock: impl Fn() -> Option<ShardGuard<'e>>,
        header: &Header,
        payload: &Bytes,
        now: Time,
    ) -> Result<Option<Followed>, FollowError> {
        let group = header.group;
        let mut effects = self.read(group, payload)?;
        Engine::prebuild_collections(&mut effects, || Some(lock()?.store().elements_seed()));
        let Some(mut guard) = lock() else { return Ok(None) };
        if guard.store().role(group) != Role::Replica || !guard.store().is_whole(group) {
            return Ok(Some(Followed::NotReplica));
        }
        let (epoch, seq, _) = position(&mut guard, group);
        if header.seq <= seq && header.epoch == epoch {
            return Ok(Some(Followed::Known));
        }
        if header.seq != seq.next() || header.epoch < epoch {
            return Ok(Some(Followed::Gap(epoch, seq)));
        }
        let done = Engine::replay(guard.store(), group, &mut effects, now);
        guard.store().set_clock(group, replay_now(header.time));
        if let Some(journal) = guard.store().journal() {
            journal.append(header, payload);
        }
        done.map(|()| Some(Followed::Applied))
    }

    /// Begins to receive a copy of a group. Its present items are removed, and maintenance frees
    /// their memory.
    pub fn begin_copy(&self, group: Group) {
        let mut guard = self.lock(self.shard_of_group(group));
        let store = guard.store();
        store.set_role(group, Role::Replica);
        store.set_copying(group, true);
        store.clear_group(group);
        if let Some(journal) = store.journal() {
            forget(journal, group);
        }
    }

    /// Receives a part of a copy. `now` is the time of this machine.
    ///
    /// # Errors
    /// Why it was not.
    pub fn copy_at(&self, group: Group, payload: &Bytes, now: Time) -> Result<(), FollowError> {
        let mut effects = self.read(group, payload)?;
        // A part of a large collection is enough work for one lock.
        let is_part = |ready: &Ready<'_>| matches!(ready.effect, Effect::Change { .. });
        let lock = || self.lock(self.shard_of_group(group));
        for part in effects.ready.split_inclusive_mut(is_part) {
            Engine::replay_part(lock().store(), group, (part, &[]), now)?;
        }
        Engine::replay_part(lock().store(), group, (&mut [], effects.rest), now)
    }

    /// The copy is whole: the group as it was at this record of its log.
    pub fn end_copy(&self, group: Group, epoch: Epoch, seq: Seq, time: GroupTime) {
        let mut guard = self.lock(self.shard_of_group(group));
        let store = guard.store();
        store.set_copying(group, false);
        store.set_clock(group, Time(time.0));
        if let Some(journal) = store.journal() {
            journal.set(group, epoch, seq, time);
            journal.restart(Kind::Base, group, (epoch, seq, time));
        }
    }

    /// Digest of the items in a group that expire after `now`, and the log record it refers to;
    /// `None` if the group changes meanwhile. Exact only if no item expires meanwhile.
    pub fn digest(&self, group: Group, now: Time, by: &Digester) -> Option<(Seq, Digest)> {
        let mut count = Count::new(group, now);
        while self.count_some(&mut count, by) {}
        count.end()
    }

    /// Continues a digest for a limited number of items under the lock, and returns whether there
    /// are more.
    pub fn count_some(&self, count: &mut Count, by: &Digester) -> bool {
        let Some(at) = count.from else { return false };
        let mut guard = self.lock(self.shard_of_group(count.group));
        let seq = position(&mut guard, count.group).1;
        if count.seen.is_some_and(|seen| seen != seq) {
            (count.from, count.seen) = (None, None);
            return false;
        }
        count.seen = Some(seq);
        let (group, digest) = (count.group, &mut count.digest);
        let (mut large, mut collections) = (Vec::new(), Vec::new());
        let store = guard.store();
        count.from = store.walk(group, at, DIGEST_ITEMS_PER_LOCK, count.after, |key, item| {
            let deadline = item.deadline.map(|deadline| deadline.0);
            match item.value {
                value @ (ItemValue::Inline(_) | ItemValue::Compressed(_)) => {
                    digest.add(by.item(key, &value.bytes(), deadline))
                }
                ItemValue::Shared(value) => large.push((key.to_vec(), value.clone(), deadline)),
                ItemValue::Elements(view) => match view.as_large() {
                    Some(one) => collections.push((key.to_vec(), one.clone(), deadline)),
                    None => digest_elements(digest, by, key, view, deadline),
                },
            }
        });
        let lend = |(key, large, deadline)| (key, store.lend_large(large), deadline);
        let collections: Vec<_> = collections.into_iter().map(lend).collect();
        drop(guard);
        // Hashing takes long and needs no lock.
        for (key, value, deadline) in large {
            digest.add(by.item(&key, &value, deadline));
        }
        for (key, large, deadline) in collections {
            digest_elements(digest, by, &key, large.view(), deadline);
        }
        count.from.is_some()
    }

    /// Approximate size of the replicas of other nodes' groups.
    pub fn replica_bytes(&self) -> u64 {
        self.all_shards().map(|shard| self.lock(shard).store().replica_bytes()).sum()
    }

    /// Decodes a payload and copies its large values to buffers, without a lock.
    pub(super) fn read<'p>(
        &self,
        group: Group,
        payload: &'p [u8],
    ) -> Result<Effects<'p>, FollowError> {
        let (mut rest, mut effects, mut short) = (payload, Effects::default(), 0);
        while !rest.is_empty() {
            let bad = |error| FollowError::Payload(ApplyError::Effect(error));
            let unread = rest;
            let effect = Effect::decode(&mut rest).map_err(bad)?;
            let key = self.key_of_effect(&effect, group).map_err(FollowError::Payload)?;
            effects.has_flush |= matches!(effect, Effect::Flush);
            let large = match effect {
                Effect::Set { value, .. } | Effect::SetWith { value, .. }
                    if value.len() >= SHARED_VALUE_BYTES_MIN =>
                {
                    let share = self.pool.share(group.database());
                    share.raise_ceiling(self.value_bytes_of(value.len()));
                    Some(value)
                }
                _ => None,
            };
            short += usize::from(unread.len() - rest.len() < size_of::<Ready<'_>>());
            if short <= DECODED_SHORT_EFFECTS_MAX {
                let copy = |value| self.extents.copy(value).ok_or(FollowError::Memory);
                let large = large.map(copy).transpose()?;
                effects.ready.push(Ready { effect, key, large, built: None });
            } else if effects.rest.is_empty() {
                effects.rest = unread;
            }
        }
        Ok(effects)
    }

    /// Replaces the parts of each large collection with one effect that has the whole of it.
    pub(super) fn prebuild_collections(effects: &mut Effects<'_>, seed: impl Fn() -> Option<u64>) {
        let (effects, mut next, mut kept) = (&mut effects.ready, 0, 0);
        while next < effects.len() {
            let built = prebuild(effects[next..].iter().map(|ready| &ready.effect), &seed);
            let (built, changes) = built.unzip();
            effects.swap(kept, next);
            effects[kept].built = built;
            (next, kept) = (next + 1 + changes.unwrap_or(0), kept + 1);
        }
        effects.truncate(kept);
    }

    /// Applies effects without recording them.
    pub(super) fn replay(
        store: &mut Store,
        group: Group,
        effects: &mut Effects<'_>,
        now: Time,
    ) -> Result<(), FollowError> {
        Engine::replay_part(store, group, (&mut effects.ready, effects.rest), now)
    }

    fn replay_part(
        store: &mut Store,
        group: Group,
        (ready, mut rest): (&mut [Ready<'_>], &[u8]),
        now: Time,
    ) -> Result<(), FollowError> {
        if let Some(journal) = store.journal() {
            journal.set_replaying(true);
        }
        let mut done = Ok(());
        let mut apply = |store: &mut Store, Ready { effect, key, large, built }: &mut Ready<'_>| {
            let applied = match (*effect, key.as_ref(), built.take()) {
                (Effect::Put { deadline, .. }, Some(key), Some(built)) => {
                    store.replaying(|store| store.put_collection(key, built, deadline, now))
                }
                (_, key, _) => apply_one(store, group, effect, key, large.as_ref(), now),
            };
            if let Err(Full) = applied {
                done = Err(FollowError::Memory);
            }
            if let Effect::ExpireUpTo { up_to } = *effect
                && store.is_whole(group)
            {
                store.set_clock(group, up_to);
            }
        };
        ready.iter_mut().for_each(|ready| apply(store, ready));
        while !rest.is_empty() {
            let effect = Effect::decode(&mut rest).expect("all effects were checked");
            let key = effect.key().map(|name| store.key(name));
            apply(store, &mut Ready { effect, key, large: None, built: None });
        }
        if let Some(journal) = store.journal() {
            journal.set_replaying(false);
        }
        done
    }
}

/// Adds a collection, each element for itself: replicas may store them in another order.
fn digest_elements(
    digest: &mut Digest,
    by: &Digester,
    key: &[u8],
    view: View<'_>,
    deadline: Option<u64>,
) {
    let kind = view.kind();
    digest.add(by.item(key, &[kind as u8], deadline));
    if let Some(stream) = view.as_large().and_then(Large::as_stream) {
        stream.describe(&mut |part| digest.add(by.item(key, part, None)));
    }
    let mut bytes = Vec::new();
    for (place, element) in view.iter().enumerate() {
        let place = if kind == values::Kind::List { place as u64 } else { 0 };
        bytes.clear();
        bytes.extend_from_slice(&place.to_le_bytes());
        bytes.extend_from_slice(element);
        digest.add(by.item(key, &bytes, None));
    }
}

/// The valid effects of a record.
#[derive(Default)]
pub(super) struct Effects<'p> {
    /// Most records have one, which then needs no allocation.
    ready: SmallVec<Ready<'p>, 1>,
    /// Those that follow many short ones stay encoded, which takes a fraction of the memory.
    rest: &'p [u8],
    pub(super) has_flush: bool,
}

/// An effect, with its value if that is large.
struct Ready<'p> {
    effect: Effect<'p>,
    key: Option<Key<'p>>,
    large: Option<Bytes>,
    /// For a Put, the collection with the changes that followed it.
    built: Option<Collection>,
}

/// What time it was for the command of a record: its own may have been a little behind.
pub(super) fn replay_now(time: GroupTime) -> Time {
    Time(time.0.saturating_sub(REPLAY_LATE_MS))
}

fn position(guard: &mut ShardGuard<'_>, group: Group) -> (Epoch, Seq, GroupTime) {
    guard.store().journal().map(|journal| journal.position(group)).unwrap_or_default()
}

/// Records that the log's earlier content for a group no longer counts.
fn forget(journal: &mut Journal, group: Group) {
    journal.end_walks(group);
    let old = journal.position(group);
    journal.restart(Kind::Drop, group, old);
    journal.set(group, Epoch(0), Seq(0), GroupTime(0));
    journal.set_upstream(group, Upstream::default());
}
