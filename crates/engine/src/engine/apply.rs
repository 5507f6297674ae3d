//! Replays log records: the counterpart of `execute`. A payload is validated completely before any
//! part of it is applied.

use super::store::Unit;
use super::{Engine, Full, Key, ShardGuard, Store};
use bytes::Bytes;
use cluster::slot::Group;
use cluster::standby::Upstream;
use crabcache_protocol::command::effect::{Effect, EffectError};
use crabcache_protocol::command::{Time, Value};

/// Why no part of a payload was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyError {
    /// Its bytes are not valid effects.
    Effect(EffectError),
    /// It contains a key of another group.
    Group,
}

/// The effects of a record, or of a part of a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    /// Of which group.
    pub group: Group,
    /// The effects, one behind the other.
    pub bytes: &'a [u8],
    /// What time it was at least, by the log and by this machine. No item is left out for that:
    /// a later record may give it another deadline. Where there is no room, those go first whose
    /// time had come by then.
    pub now: Time,
}

/// An item for which there was no space. An older item with the same key was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Hash of the key.
    pub hash: u64,
    /// Size of key and value.
    pub bytes: u64,
    /// Whether the policy could have evicted it anyway.
    pub is_evictable: bool,
}

/// An effect to be applied.
struct Step<'a> {
    payload: usize,
    effect: Effect<'a>,
    key: Option<Key<'a>>,
}

impl Engine {
    /// Applies payloads in order, prefetching the cache lines of many keys at once. `refused`
    /// receives the items for which there was no space.
    ///
    /// # Errors
    /// At the first payload that is not effects of its group: its place and why. Those before it
    /// are applied, of it and of those behind it nothing is.
    pub fn apply(
        &self,
        payloads: &[Payload<'_>],
        refused: &mut Vec<Refused>,
    ) -> Result<(), (usize, ApplyError)> {
        let mut steps = Vec::with_capacity(APPLY_AHEAD);
        let mut done = 0;
        while done < payloads.len() {
            steps.clear();
            let from = done;
            let mut bad = None;
            while steps.len() < APPLY_AHEAD && done < payloads.len() && bad.is_none() {
                bad = self.take_steps(&payloads[done], done, &mut steps).err();
                done += usize::from(bad.is_none());
            }
            self.apply_steps(&payloads[from..done], from, &steps, refused);
            if let Some(error) = bad {
                return Err((done, error));
            }
        }
        Ok(())
    }

    /// Begins to load a log. Its largest values may exceed the memory limit by up to `extra_bytes`,
    /// because the records of different groups are applied in any order.
    pub fn begin_loading(&self, extra_bytes: u64) {
        self.pool.set_loading_extra(Some(extra_bytes));
    }

    /// Ends what [`Engine::begin_loading`] began.
    pub fn end_loading(&self) {
        self.pool.set_loading_extra(None);
    }

    /// Decodes all effects of a payload, or none.
    fn take_steps<'a>(
        &self,
        payload: &Payload<'a>,
        number: usize,
        steps: &mut Vec<Step<'a>>,
    ) -> Result<(), ApplyError> {
        let (mut rest, before) = (payload.bytes, steps.len());
        while !rest.is_empty() {
            let step = Effect::decode(&mut rest).map_err(ApplyError::Effect).and_then(|effect| {
                let key = self.key_of_effect(&effect, payload.group)?;
                Ok(Step { payload: number, effect, key })
            });
            match step {
                Ok(step) => steps.push(step),
                Err(error) => {
                    steps.truncate(before);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Hashes the key of an effect, if it has one. All keys that it names must be in `group`.
    #[inline]
    pub(super) fn key_of_effect<'a>(
        &self,
        effect: &Effect<'a>,
        group: Group,
    ) -> Result<Option<Key<'a>>, ApplyError> {
        let database = group.database();
        let key = effect.key().map(|key| self.key_in(database, key));
        let is_foreign = key.is_some_and(|key| key.group() != group)
            || effect.source().is_some_and(|(from, _)| database.group_of(from) != group);
        if is_foreign { Err(ApplyError::Group) } else { Ok(key) }
    }

    /// Applies the steps of payloads; the first payload has this number.
    fn apply_steps(
        &self,
        payloads: &[Payload<'_>],
        first: usize,
        steps: &[Step<'_>],
        refused: &mut Vec<Refused>,
    ) {
        let mut rest = steps;
        while let Some(step) = rest.first() {
            let shard_of =
                |step: &Step<'_>| self.shard_of_group(payloads[step.payload - first].group);
            let shard = shard_of(step);
            let run = rest.iter().take(APPLY_AHEAD).take_while(|step| shard_of(step) == shard);
            let run = run.count();
            let (now, later) = rest.split_at(run);
            rest = later;
            let mut guard = self.lock(shard);
            now.iter()
                .filter_map(|s| s.key.as_ref())
                .for_each(|key| guard.store.prefetch_slot(key));
            now.iter()
                .filter_map(|s| s.key.as_ref())
                .for_each(|key| guard.store.prefetch_item(key));
            for step in now {
                let Payload { group, now, .. } = payloads[step.payload - first];
                let Step { effect, key, .. } = step;
                let done = apply_one(guard.store(), group, effect, key.as_ref(), None, now);
                if let (Err(Full), Some(key)) = (done, key) {
                    drop(guard);
                    refused.extend(self.apply_again(shard, group, effect, key, now).err());
                    guard = self.lock(shard);
                }
                // No maintenance runs while a log is loaded.
                while matches!(effect, Effect::Flush) && guard.store().free_unused_step() {}
                guard.store().free_removed();
                if guard.is_overextended() {
                    drop(guard);
                    guard = self.lock(shard);
                }
            }
            self.train_while_loading(guard);
        }
    }

    /// No maintenance runs while a log is loaded, and the log must not outrun the training.
    fn train_while_loading(&self, mut guard: ShardGuard<'_>) {
        if self.pool.is_loading() && guard.store().request_survey() {
            drop(guard);
            self.train_dictionaries(0);
        }
    }

    /// Applies an effect again after other shards have freed what they can. If that is not enough,
    /// the item is removed, because an outdated value or deadline would be wrong.
    #[cold]
    fn apply_again(
        &self,
        shard: usize,
        group: Group,
        effect: &Effect<'_>,
        key: &Key<'_>,
        now: Time,
    ) -> Result<(), Refused> {
        let value_bytes = match effect {
            Effect::Set { value, .. }
            | Effect::SetWith { value, .. }
            | Effect::Put { run: value, .. } => value.len(),
            Effect::Change { edits, .. } => edits.len(),
            Effect::Patch { patches, .. } => patches.end(),
            Effect::CopyString { from, .. } => {
                let from = self.key_in(group.database(), from);
                self.lock(shard).store().item_bytes(&from, now).unwrap_or(0) as usize
            }
            _ => 0,
        };
        let bytes = (key.bytes.len() + value_bytes) as u64;
        self.compact_for(None, RETRY_FACTOR * (bytes + self.arena.block_bytes() as u64), now);
        let mut guard = self.lock(shard);
        let store = guard.store();
        // A script may have stored it beyond the limit.
        store.unit = if self.pool.is_loading() { Unit::Admitted } else { Unit::None };
        let done = apply_one(store, group, effect, Some(key), None, now);
        store.unit = Unit::None;
        done.map_err(|Full| {
            let is_part = matches!(
                effect,
                Effect::Change { .. } | Effect::Splice { .. } | Effect::FieldDeadline { .. }
            );
            let bytes = bytes + store.item_bytes(key, now).filter(|_| is_part).unwrap_or(0);
            let is_evictable = store.may_evict_result(effect, key);
            store.remove(key, now);
            store.log_given_up_of(group);
            Refused { hash: key.hash, bytes, is_evictable }
        })
    }

    /// Removes all items of a group without recording it. Their memory is freed before this
    /// returns, in steps between which others can use the shard.
    pub fn clear_group(&self, group: Group) {
        let shard = self.shard_of_group(group);
        self.lock(shard).store().clear_group(group);
        self.with_journal(group, |journal| journal.set_upstream(group, Upstream::default()));
        while self.lock(shard).store().free_unused_step() {}
    }

    /// Frees the memory of flushed groups now instead of leaving it to maintenance, in steps. Skips
    /// shards that a long command holds.
    pub fn free_flushed(&self) {
        for shard in self.all_shards() {
            while self.try_lock(shard).is_some_and(|mut guard| guard.store().free_unused_step()) {}
        }
    }
}

/// An effect is tried again with this many times its size and a block free, for what it may add.
const RETRY_FACTOR: u64 = 2;
/// Effects whose cache lines are asked for at once.
const APPLY_AHEAD: usize = 64;

/// Applies one effect; `large` is its value, if that is in a buffer of its own. It acts on what is
/// there, whatever its deadline: whether an item is dead is for the node to judge that serves it,
/// by its own clock and when it does.
pub(super) fn apply_one(
    store: &mut Store,
    group: Group,
    effect: &Effect<'_>,
    key: Option<&Key<'_>>,
    large: Option<&Bytes>,
    now: Time,
) -> Result<(), Full> {
    let Some(key) = key else {
        match *effect {
            Effect::Flush => store.repeat_flush(group),
            Effect::Upstream { state } => store.repeat_upstream(group, state),
            // By the clock of the node that wrote it, which may have been wrong.
            Effect::ExpireUpTo { .. } => {}
            Effect::Set { .. }
            | Effect::SetWith { .. }
            | Effect::Put { .. }
            | Effect::Change { .. }
            | Effect::Patch { .. }
            | Effect::Copy { .. }
            | Effect::CopyString { .. }
            | Effect::Splice { .. }
            | Effect::FieldDeadline { .. }
            | Effect::Delete { .. }
            | Effect::Deadline { .. } => {}
        }
        return Ok(());
    };
    store.replaying(|store| match *effect {
        Effect::Set { value, deadline, .. } => {
            let value = large.map_or(Value::Slice(value), Value::Shared);
            store.set(key, value, deadline, now)
        }
        Effect::SetWith { value, deadline, ref metadata, .. } => {
            let value = large.map_or(Value::Slice(value), Value::Shared);
            store.set_with(key, value, (deadline, false), metadata, now)
        }
        Effect::Put { kind, run, deadline, .. } => store.put_run(key, kind, run, deadline, now),
        Effect::Change { kind, edits, .. } => store.repeat_change(key, kind, edits, now),
        Effect::Patch { patches, .. } => store.patch(key, patches, now),
        Effect::Copy { from, is_move, .. } => store.repeat_copy(key, from, is_move, now),
        Effect::CopyString { from, is_move, .. } => {
            store.repeat_copy_string(key, from, is_move, now)
        }
        Effect::Splice { splices, .. } => store.repeat_splice(key, splices, now),
        Effect::FieldDeadline { names, deadline, .. } => {
            store.repeat_field_deadline(key, names, deadline, now)
        }
        Effect::Delete { .. } => {
            store.remove(key, now);
            Ok(())
        }
        Effect::Deadline { deadline, .. } => store.set_deadline(key, deadline, now).map(|_| ()),
        Effect::ExpireUpTo { .. } | Effect::Flush | Effect::Upstream { .. } => Ok(()),
    })
}
