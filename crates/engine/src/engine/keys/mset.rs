//! MSET and MSETNX, which set all keys or none. Space for large amounts is made before the shards
//! are locked, in steps. Before the first key is set, it is certain that all of them fit.

use super::{Locked, When};
use crate::engine::store::{Needs, SeveralRoom};
use crate::engine::{Engine, Full, Reservation, ShardGuard, Unserved};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::{Args, SetCondition, SetExpiry, Time, Value};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

/// Under which condition keys are set, and what happens to their deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MsetMode {
    condition: SetCondition,
    expiry: SetExpiry,
}

impl MsetMode {
    /// Replaces existing keys.
    pub(super) const ALL: MsetMode = MsetMode::of(SetCondition::Always, SetExpiry::Clear);
    /// If any key exists, sets none.
    pub(super) const ABSENT: MsetMode = MsetMode::of(SetCondition::IfAbsent, SetExpiry::Clear);

    pub(super) const fn of(condition: SetCondition, expiry: SetExpiry) -> MsetMode {
        MsetMode { condition, expiry }
    }
}

/// Sets keys to the values that follow them, and returns whether it did. With [`Full`], nothing has
/// changed.
pub(super) fn mset(
    engine: &Engine,
    pairs: Args<'_>,
    mode: MsetMode,
    when: When,
) -> Result<Result<bool, Full>, Unserved> {
    let reservations = make_room(engine, each(pairs), when.now);
    let mut locked = Locked::new(engine, pairs.iter().step_by(2), when)?;
    let done = set(&mut locked, pairs, mode);
    drop(locked);
    drop(reservations);
    Ok(done)
}

/// Sets locked keys, and returns whether it did.
pub(super) fn set(
    locked: &mut Locked<'_, '_>,
    pairs: Args<'_>,
    mode: MsetMode,
) -> Result<bool, Full> {
    let is_wanted = match mode.condition {
        SetCondition::Always => true,
        SetCondition::IfAbsent => locked.count(|at| at.peek().is_some()) == 0,
        SetCondition::IfPresent => locked.count(|at| at.peek().is_none()) == 0,
    };
    if is_wanted { set_all(locked, pairs, mode).map(|()| true) } else { Ok(false) }
}

/// Writes the reply of MSET.
pub(super) fn write_all_set<W: ReplyWriter>(
    done: Result<bool, Full>,
    engine: &Engine,
    out: &mut W,
) {
    match done {
        Ok(_) => out.simple("OK"),
        Err(Full) => out.error(engine.out_of_memory()),
    }
}

/// Writes the reply of MSETNX.
pub(super) fn write_set<W: ReplyWriter>(done: Result<bool, Full>, engine: &Engine, out: &mut W) {
    match done {
        Ok(set) => out.integer(set.into()),
        Err(Full) => out.error(engine.out_of_memory()),
    }
}

/// Makes space without a lock in each shard that will receive much of these keys and values.
pub(in crate::engine) fn make_room<'e, 'v>(
    engine: &'e Engine,
    pairs: impl Iterator<Item = (&'v [u8], Value<'v>)> + Clone,
    now: Time,
) -> Vec<Reservation<'e>> {
    if engine.max_memory().is_none() || total(pairs.clone()) < SHARED_VALUE_BYTES_MIN as u64 {
        return Vec::new();
    }
    let mut needs = vec![(0, 0); engine.own_shards().end];
    for (name, value) in pairs {
        let (all, here) = &mut needs[engine.shard_of(&engine.key(name))];
        let bytes = bytes_of(engine, name, value);
        *all += bytes;
        if engine.is_ours(value) {
            *here += bytes;
        }
    }
    let needs = needs.into_iter().enumerate().filter(|(_, (all, _))| *all > 0);
    needs.filter_map(|(shard, (all, here))| engine.reserve(shard, all, here, now)).collect()
}

/// Sets all keys or none.
fn set_all(locked: &mut Locked<'_, '_>, pairs: Args<'_>, mode: MsetMode) -> Result<(), Full> {
    let MsetMode { condition, expiry } = mode;
    let (bytes, items) = (total(each(pairs)), pairs.len() as u64 / 2);
    let plenty = |guard: &mut ShardGuard<'_>| guard.store().has_plenty(bytes, items);
    let room = if locked.guards.iter_mut().all(plenty) {
        locked.guards.iter_mut().for_each(|guard| guard.store().begin_all());
        Ok(())
    } else {
        locked.engine.own_shards().try_for_each(|shard| make_sure(locked, shard, pairs))
    };
    // From here on, only a lack of system memory could interrupt this.
    let mut put = |i| {
        let mut at = locked.at(i);
        let deadline = match expiry {
            SetExpiry::Clear => None,
            SetExpiry::Keep => at.peek().and_then(|item| item.deadline),
            SetExpiry::At(deadline) => Some(deadline),
        };
        let expires = matches!(expiry, SetExpiry::At(deadline) if deadline > at.now);
        let value = pairs.value(2 * i + 1);
        match (condition, expiry) {
            (SetCondition::Always, SetExpiry::Clear | SetExpiry::At(_)) => {
                at.put(value, deadline)?
            }
            _ => at.put_after_look(value, deadline, condition)?,
        }
        if expires {
            locked.announce(i, "expire");
        }
        Ok(())
    };
    let done = room.and_then(|()| (0..pairs.len() / 2).try_for_each(&mut put));
    locked.guards.iter_mut().for_each(|guard| guard.store().end_all());
    done
}

/// Makes space in a shard for everything it will receive.
fn make_sure(locked: &mut Locked<'_, '_>, shard: usize, pairs: Args<'_>) -> Result<(), Full> {
    let Locked { engine, guards, keys, when, .. } = locked;
    let Some(store) = guards.get_mut(shard).map(|guard| guard.store()) else { return Ok(()) };
    if !keys.iter().any(|key| engine.shard_of(key) == shard) {
        return Ok(());
    }
    let mut steps = 0;
    loop {
        let mut needs = store.no_needs();
        for (i, key) in keys.iter().enumerate().filter(|(_, key)| engine.shard_of(key) == shard) {
            store.add_up(&mut needs, key, pairs.value(2 * i + 1));
        }
        if store.make_room_for_all(&needs, &mut steps, when.now)? == SeveralRoom::Enough {
            return Ok(());
        }
    }
}

/// The keys and values of these arguments.
pub(in crate::engine) fn each(pairs: Args<'_>) -> impl Iterator<Item = (&[u8], Value<'_>)> + Clone {
    (0..pairs.len()).step_by(2).map(move |i| (pairs.get(i), pairs.value(i + 1)))
}

/// Approximate size of all pairs together.
fn total<'v>(pairs: impl Iterator<Item = (&'v [u8], Value<'v>)>) -> u64 {
    let bytes = |(name, value): (&[u8], Value<'_>)| (name.len() + value.bytes().len()) as u64;
    pairs.map(|pair| bytes(pair) + Needs::ITEM_BYTES).sum()
}

/// Approximate size of a pair.
fn bytes_of(engine: &Engine, name: &[u8], value: Value<'_>) -> u64 {
    let (len, own) = (value.bytes().len(), name.len() as u64 + Needs::ITEM_BYTES);
    let small = len < SHARED_VALUE_BYTES_MIN;
    own + if small { len as u64 } else { engine.extents.value_bytes_of(len) }
}
