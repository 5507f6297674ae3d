//! The engine as part of a standby cluster: its primaries apply the records of the active cluster,
//! and log them as their own. `cluster::standby` makes the decisions.

use super::journal::Journal;
use super::pool::signed;
use super::replica::{Effects, replay_now};
use super::store::{Unit, added_bytes};
use super::{Engine, FollowError, Role, Store};
use crate::limits::OVERDRAFT_PART;
use bytes::Bytes;
use cluster::control::Position;
use cluster::group_set::GroupSet;
use cluster::mutant::Mutant;
use cluster::record::{Epoch, GroupTime};
use cluster::slot::Group;
use cluster::standby::{self, Pairing, Step, Succession, Upstream};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use std::sync::atomic::Ordering;

/// Most steps of cleaning before a record is refused. The next attempt continues the work.
const CLEANING_STEPS_MAX: usize = 256;

/// A group that this node leads, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct GroupState {
    /// The group.
    pub group: Group,
    /// Its last record.
    pub position: Position,
    /// That record's time.
    pub time: GroupTime,
    /// Its position in the other cluster's log.
    pub upstream: Upstream,
    /// The number of its keys.
    pub keys: u64,
    /// The pairing that its shard obeys.
    pub pairing: Pairing,
}

/// Why a step was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepError {
    /// This node no longer leads the group in that epoch, or the cluster has another role or link.
    Outdated,
    /// The step does not fit, and the database may not evict.
    Full,
    /// The step cannot follow the previous one, or its payload is not effects of the group.
    Invalid,
}

impl Engine {
    /// Makes a shard obey the cluster's role in its pair.
    pub fn set_pairing(&self, shard: usize, pairing: Pairing, now: Time) {
        self.pool.set_standby(pairing.role == standby::Role::Standby);
        let mut guard = self.lock(shard);
        let store = guard.store();
        store.set_pairing(pairing);
        store.groups.iter().for_each(|group| self.settle(store, group, now));
    }

    /// Whether the group has only a part of a copy from the active cluster. Takes no lock.
    pub fn is_copying(&self, group: Group) -> bool {
        self.log.is_copying[usize::from(group.number())].load(Ordering::Acquire)
    }

    /// The state of each of these groups that this node leads. Skips the shards that a long command
    /// holds.
    pub fn group_states(&self, groups: &GroupSet) -> Vec<GroupState> {
        let mut states = Vec::new();
        self.visit_by_shard(groups.iter().map(|group| (group, ())), |store, group, ()| {
            states.extend(state_of(store, group));
        });
        states
    }

    /// Applies a step from the active cluster, if this node still leads the group in `epoch` and
    /// the cluster still follows under `link`.
    ///
    /// # Errors
    /// Why the group has not advanced.
    pub fn apply_step(
        &self,
        (group, epoch, link): (Group, Epoch, u64),
        step: Step,
        payload: &Bytes,
        now: Time,
    ) -> Result<(), StepError> {
        let lock = || self.lock(self.shard_of_group(group));
        let fitting = self.fit(group, payload, now)?;
        let is_dropped = fitting.is_some();
        let payload =
            &if step == Step::CopyBegin { flush() } else { fitting.unwrap_or(payload.clone()) };
        let mut effects = self.read(group, payload).map_err(|error| match error {
            FollowError::Payload(_) => StepError::Invalid,
            FollowError::Memory => StepError::Full,
        })?;
        Engine::prebuild_collections(&mut effects, || Some(lock().store().elements_seed()));
        let mut guard = lock();
        let store = guard.store();
        let is_current = |state: &GroupState| {
            let Pairing { role, link: current, .. } = state.pairing;
            state.position.epoch == epoch && role == standby::Role::Standby && current == link
        };
        let state = state_of(store, group).filter(|state| is_current(state) && store.serves(group));
        let state = state.ok_or(StepError::Outdated)?;
        let mut upstream =
            state.upstream.after(&state.pairing, step, next(&state)).ok_or(StepError::Invalid)?;
        upstream.is_partial |= is_dropped;
        if write(store, group, (payload, &mut effects), upstream, step.time(), now) {
            return Ok(());
        }
        // The system has run out of memory within the record, so the group must be copied again.
        let restart = state.upstream.after(&state.pairing, Step::CopyBegin, next(&state));
        self.write_own(store, group, &flush(), restart.unwrap_or_default(), GroupTime(0));
        Err(StepError::Outdated)
    }

    /// Like [`Engine::become_primary`], and gives the group's log a new ID if a standby has to tell
    /// it from an earlier one. Both records are written under one lock, and so share a frame.
    pub fn succeed_primary(
        &self,
        group: Group,
        epoch: Epoch,
        succession: Option<Succession>,
        now: Time,
    ) {
        let mut guard = self.lock(self.shard_of_group(group));
        let store = guard.store();
        store.set_role(group, Role::Primary);
        let Some(journal) = store.journal() else { return };
        let (last, ..) = journal.position(group);
        journal.begin(now);
        journal.begin_epoch(group, epoch);
        self.settle(store, group, now);
        let pairing = store.pairing();
        if let Some((journal, succession)) = store.journal().zip(succession)
            && let Some(new) = journal.upstream(group).with_new_log_id(&pairing, last, succession)
        {
            journal.append_upstream(group, &Bytes::new(), new, GroupTime(0));
        }
    }

    /// Checks that a payload fits. If not, and the database may evict all its keys, returns one
    /// that deletes them instead.
    fn fit(&self, group: Group, payload: &[u8], now: Time) -> Result<Option<Bytes>, StepError> {
        let mut guard = self.lock(self.shard_of_group(group));
        let (store, mut bytes) = (guard.store(), 0);
        let length = |key: &[u8]| {
            let key = Some(self.key_in(group.database(), key)).filter(|key| key.group() == group);
            key.and_then(|key| store.peek(&key, Time(0))).map_or(0, |it| it.value.string_len())
        };
        // The source of a copy may be a string that the payload itself has written or renamed.
        let mut longest = 0;
        each_effect(payload, |effect| {
            longest = longest.max(string_bytes(effect, length));
            bytes += growth(effect, length, longest);
        })?;
        if bytes == 0 {
            return Ok(None);
        }
        let wanted = bytes + self.arena.block_bytes() as u64;
        let fits = store.is_repayable(wanted) || {
            store.free_without_eviction(wanted, CLEANING_STEPS_MAX, now);
            store.is_repayable(wanted)
        };
        let mut are_evictable = true;
        each_effect(payload, |effect| {
            let key = effect.key().map(|key| self.key_in(group.database(), key));
            let key = key.filter(|key| key.group() == group);
            are_evictable &= key.is_none_or(|key| store.may_evict_result(effect, &key));
        })?;
        if !are_evictable {
            // The active cluster's transactions and scripts may have used its overdraft.
            let fits = fits
                || signed(bytes) <= store.obtainable_bytes() + signed(store.overdraft_max())
                    && !Mutant::NoOverdraftForStandby.is_on();
            let items = store.unevictable_item_use();
            let has_items = items.held.saturating_sub(items.limit) <= items.limit / OVERDRAFT_PART;
            return (fits && has_items).then_some(None).ok_or(StepError::Full);
        }
        drop(guard);
        if fits {
            return Ok(None);
        }
        let mut deletions = Vec::new();
        each_effect(payload, |effect| {
            effect.key().map_or(*effect, |key| Effect::Delete { key }).encode(&mut deletions);
            if let Some((from, true)) = effect.source() {
                Effect::Delete { key: from }.encode(&mut deletions);
            }
        })?;
        Ok(Some(deletions.into()))
    }

    /// Logs what the cluster's role requires of a group, if this node may write its log now.
    pub(super) fn settle(&self, store: &mut Store, group: Group, now: Time) {
        let Some(state) = state_of(store, group).filter(|_| store.serves(group)) else { return };
        if let Some(settlement) = state.upstream.settle(&state.pairing, group, next(&state)) {
            let payload = if settlement.flushes { flush() } else { Bytes::new() };
            // A seal is later than all expiries so far, so the standby may remove those keys too.
            let time = GroupTime(settlement.upstream.seal.map_or(0, |_| now.0));
            self.write_own(store, group, &payload, settlement.upstream, time);
        }
    }

    fn write_own(
        &self,
        store: &mut Store,
        group: Group,
        payload: &Bytes,
        upstream: Upstream,
        time: GroupTime,
    ) {
        let mut effects = self.read(group, payload).expect("a flush is a valid effect");
        write(store, group, (payload, &mut effects), upstream, time, Time(time.0));
    }
}

/// Applies effects, and logs them with the group's new position. Returns whether all had memory.
fn write(
    store: &mut Store,
    group: Group,
    (payload, effects): (&Bytes, &mut Effects<'_>),
    upstream: Upstream,
    time: GroupTime,
    now: Time,
) -> bool {
    let follow = |store: &mut Store, is_followed| {
        store.journal().into_iter().for_each(|journal| journal.set_followed(group, is_followed));
    };
    if effects.has_flush {
        store.tell_emptied(group);
    }
    // Eviction waits until the shard is unlocked, so that its records come after this one.
    let unit = std::mem::replace(&mut store.unit, Unit::Removing);
    follow(store, true);
    let applied = store.moving_in(|store| Engine::replay(store, group, effects, now));
    follow(store, false);
    store.unit = unit;
    store.set_clock(group, replay_now(time));
    if let Some(journal) = store.journal() {
        journal.begin(now);
        // Replicas must not take a group with missing keys for a complete one.
        let upstream = Upstream { is_copying: upstream.is_copying || applied.is_err(), ..upstream };
        journal.append_upstream(group, payload, upstream, time);
    }
    applied.is_ok()
}

fn state_of(store: &mut Store, group: Group) -> Option<GroupState> {
    let (is_primary, keys, pairing) =
        (store.role(group) == Role::Primary, store.count(group), store.pairing());
    let journal: &Journal = store.journal().filter(|_| is_primary)?;
    let (epoch, seq, time) = journal.position(group);
    let (position, upstream) = (Position { epoch, seq }, journal.upstream(group));
    Some(GroupState { group, position, time, upstream, keys, pairing })
}

/// The position of the group's next record.
fn next(state: &GroupState) -> Position {
    Position { seq: state.position.seq.next(), ..state.position }
}

fn flush() -> Bytes {
    let mut payload = Vec::new();
    Effect::Flush.encode(&mut payload);
    payload.into()
}

fn each_effect(mut payload: &[u8], mut visit: impl FnMut(&Effect<'_>)) -> Result<(), StepError> {
    while !payload.is_empty() {
        visit(&Effect::decode(&mut payload).map_err(|_| StepError::Invalid)?);
    }
    Ok(())
}

/// The approximate length of the string that an effect writes. `length` returns that of a key.
fn string_bytes(effect: &Effect<'_>, length: impl Fn(&[u8]) -> usize) -> usize {
    match *effect {
        Effect::Set { value, .. } | Effect::SetWith { value, .. } => value.len(),
        Effect::CopyString { from, .. } => length(from),
        Effect::Patch { patches, .. } => patches.end(),
        _ => 0,
    }
}

/// Approximately how much memory an effect needs, if no source of a copy exceeds `longest`.
fn growth(effect: &Effect<'_>, length: impl Fn(&[u8]) -> usize, longest: usize) -> u64 {
    match *effect {
        Effect::CopyString { key, is_move: false, .. } => (key.len() + longest) as u64,
        Effect::Set { .. }
        | Effect::SetWith { .. }
        | Effect::Put { .. }
        | Effect::Copy { .. }
        | Effect::CopyString { .. }
        | Effect::Splice { .. }
        | Effect::FieldDeadline { .. } => effect.encoded_bytes() as u64,
        Effect::Change { kind, edits, .. } => added_bytes(kind, edits),
        Effect::Patch { key, patches } => patches.end().saturating_sub(length(key)) as u64,
        Effect::Delete { .. }
        | Effect::Deadline { .. }
        | Effect::ExpireUpTo { .. }
        | Effect::Flush
        | Effect::Upstream { .. } => 0,
    }
}
