//! Commands on several keys. They are atomic, because all of their shards are locked, in ascending
//! order.

mod lcs;
pub(super) mod mset;
mod transfer;

use mset::MsetMode;

use super::ItemValue;
use super::execute::{Access, Held, Target};
use super::guards::Guards;
use super::long::{self, Rest};
use super::store::Origin;
use super::working::{self, HeldShards};
use super::{
    Change, Duty, Engine, Full, Key, Prefetcher, Store, Unserved, Waits, Working, log, types,
};
use crate::limits::commands::WORKING_PINNED_KEYS_MAX;
use crate::limits::{PREFETCHED_KEYS_MIN, WORKING_STEP_BYTES};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::SeveralOp;
use crabcache_protocol::command::{KeysOp, Time};
use smallvec::SmallVec;
use values::{Collection, Kind, View};

const SAME_OBJECT: &str = "ERR source and destination objects are the same";

/// The hashed keys of a command. Most commands have so few that they need no allocation.
pub(super) type KeyList<'k> = SmallVec<Key<'k>, 4>;

/// Executes `op` and writes its one reply, if the node may; what is left when there is no room.
pub(super) fn execute<W: ReplyWriter>(
    engine: &Engine,
    op: &KeysOp<'_>,
    when: When,
    out: &mut W,
) -> Result<Option<Rest>, Unserved> {
    match *op {
        KeysOp::MGet(names) => return long::values(engine, names, 0, when, out),
        KeysOp::MSet(pairs) => {
            let done = mset::mset(engine, pairs, MsetMode::ALL, when)?;
            mset::write_all_set(done, engine, out);
        }
        KeysOp::MSetNx(pairs) => {
            mset::write_set(mset::mset(engine, pairs, MsetMode::ABSENT, when)?, engine, out);
        }
        KeysOp::MSetEx { pairs, condition, expiry } => {
            let mode = MsetMode::of(condition, expiry);
            mset::write_set(mset::mset(engine, pairs, mode, when)?, engine, out);
        }
        KeysOp::Delete(_) | KeysOp::Exists(_) | KeysOp::Touch(_) | KeysOp::Rename { .. } => {
            execute_locked(&mut Locked::new(engine, op.keys(), when)?, op, out);
        }
        KeysOp::Copy { from, to, replace } => {
            let room = engine.make_room_for_copy(
                [from, to].map(|name| engine.key(name)),
                replace,
                when.now,
            );
            copy(&mut Locked::new(engine, [from, to].into_iter(), when)?, replace, out);
            drop(room);
        }
        KeysOp::Transfer(ref op) => {
            let keys = transfer::keys(engine, op);
            let room = engine.make_room_for_copy(keys, op.replace, when.now);
            let keys = KeyList::from(&keys);
            transfer::execute(&mut Locked::of_keys(engine, keys, when)?, op, out);
            drop(room);
        }
        KeysOp::Lcs(ref op) => lcs::lcs(engine, op, when, out)?,
        KeysOp::Typed(_, SeveralOp::Sort(ref sort)) if sort.reads_others() => {
            execute_locked(&mut Locked::with_all(engine, op.keys(), when)?, op, out);
        }
        KeysOp::Typed(..) => {
            let mut locked = Locked::new(engine, op.keys(), when)?;
            execute_locked(&mut locked, op, out);
            if let Some(waits) = locked.waits.take() {
                return Ok(Some(Rest::Waits(waits)));
            }
            return Ok(locked.take_rest());
        }
    }
    Ok(None)
}

/// Executes `op` on its keys, in their order, and writes its whole reply. Space that other callers
/// make before they lock the shards is made under the locks if necessary.
pub(super) fn execute_locked<W: ReplyWriter>(
    locked: &mut Locked<'_, '_>,
    op: &KeysOp<'_>,
    out: &mut W,
) {
    match *op {
        KeysOp::MGet(_) if !long::fit(locked, out.room()) => out.error(errors::LONG_TRANSACTION),
        KeysOp::MGet(_) if long::check_repeats(locked, out).is_err() => {
            out.error(errors::MANY_REPEATS);
        }
        KeysOp::MGet(names) => {
            out.array(names.len());
            (0..locked.len()).for_each(|i| long::write_found(locked.at(i).get(), out));
        }
        KeysOp::MSet(pairs) => {
            mset::write_all_set(mset::set(locked, pairs, MsetMode::ALL), locked.engine, out);
        }
        KeysOp::MSetNx(pairs) => {
            mset::write_set(mset::set(locked, pairs, MsetMode::ABSENT), locked.engine, out)
        }
        KeysOp::MSetEx { pairs, condition, expiry } => {
            mset::write_set(
                mset::set(locked, pairs, MsetMode::of(condition, expiry)),
                locked.engine,
                out,
            );
        }
        KeysOp::Delete(_) => out.integer(locked.count(|mut at| at.remove())),
        KeysOp::Exists(_) => out.integer(locked.count(|at| at.peek().is_some())),
        KeysOp::Touch(_) => out.integer(locked.count(|mut at| at.touch())),
        KeysOp::Rename { if_absent, .. } => {
            rename_key(locked, if_absent, ["rename_from", "rename_to"], out)
        }
        KeysOp::Copy { replace, .. } => copy(locked, replace, out),
        KeysOp::Transfer(ref op) => transfer::execute(locked, op, out),
        KeysOp::Lcs(ref op) => lcs::lcs_locked(locked, op, out),
        KeysOp::Typed(_, ref several) => types::execute_several(locked, several, out),
    }
}

/// Hashes the keys of a command, in their order.
pub(super) fn hashed_keys<'k>(engine: &Engine, op: &KeysOp<'k>) -> KeyList<'k> {
    match op {
        KeysOp::Transfer(op) => KeyList::from(&transfer::keys(engine, op)),
        _ => op.keys().map(|name| engine.key(name)).collect(),
    }
}

/// Keys whose shards are all locked.
pub(super) struct Locked<'e, 'k> {
    pub(super) engine: &'e Engine,
    guards: Guards<'e>,
    keys: KeyList<'k>,
    when: When,
    /// Set by a command that found nothing to take and has written no reply.
    pub(super) waits: Option<Waits>,
}

/// Time of execution, whether accesses count, and the role that the node needs.
#[derive(Clone, Copy, Debug)]
pub struct When {
    /// The time.
    pub now: Time,
    /// Whether accesses count for eviction.
    pub access: Access,
    /// The role that the node needs for the groups of all keys.
    pub duty: Duty,
}

impl<'e, 'k> Locked<'e, 'k> {
    /// Hashes the keys, then locks each of their shards once, in ascending order.
    pub(super) fn new(
        engine: &'e Engine,
        names: impl Iterator<Item = &'k [u8]>,
        when: When,
    ) -> Result<Self, Unserved> {
        Locked::of_keys(engine, names.map(|name| engine.key(name)).collect(), when)
    }

    fn of_keys(engine: &'e Engine, keys: KeyList<'k>, when: When) -> Result<Self, Unserved> {
        if keys.len() >= PREFETCHED_KEYS_MIN {
            let mut prefetcher = Prefetcher::new(engine);
            keys.iter().for_each(|key| prefetcher.add(key, 0));
            prefetcher.start();
            prefetcher.finish();
        }
        let guards = Guards::of(engine, keys.iter().map(Key::group));
        Locked::begin(engine, keys, guards, when)
    }

    /// Like [`Locked::new`], with all shards, for a command that also reads other keys.
    fn with_all(
        engine: &'e Engine,
        names: impl Iterator<Item = &'k [u8]>,
        when: When,
    ) -> Result<Self, Unserved> {
        let keys = names.map(|name| engine.key(name)).collect();
        Locked::begin(engine, keys, Guards::all(engine), when)
    }

    fn begin(
        engine: &'e Engine,
        keys: KeyList<'k>,
        mut guards: Guards<'e>,
        when: When,
    ) -> Result<Self, Unserved> {
        guards.check(engine, keys.iter().map(Key::group), when.duty)?;
        log::defer(guards.iter_mut(), when.now);
        Ok(Locked { engine, guards, keys, when, waits: None })
    }

    /// Keys of shards that are already locked, until [`Locked::give_back`].
    pub(super) fn lent(
        engine: &'e Engine,
        keys: KeyList<'k>,
        guards: Guards<'e>,
        when: When,
    ) -> Self {
        Locked { engine, guards, keys, when, waits: None }
    }

    /// Returns the locks that were lent.
    pub(super) fn give_back(mut self) -> Guards<'e> {
        std::mem::take(&mut self.guards)
    }

    /// What is left of the reply to the command that was just executed.
    fn take_rest(&mut self) -> Option<Rest> {
        self.guards.iter_mut().find_map(|shard| shard.take_rest())
    }

    /// How many keys there are, repeated ones included.
    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether other keys of the database may be on other nodes.
    pub(super) fn is_distributed(&self) -> bool {
        self.when.duty != Duty::Any && !self.engine.database.is_pinned()
    }

    /// The string of a key that is not among those of the command, or of a field of its hash;
    /// `None` if its shard is not locked.
    pub(super) fn look_up(
        &self,
        name: &[u8],
        field: Option<&[u8]>,
    ) -> Option<Option<ItemValue<'_>>> {
        let key = self.engine.key(name);
        let shard = self.guards.get(self.engine.shard_of(&key))?;
        let item = shard.store.peek(&key, self.when.now);
        Some(item.and_then(|item| match (field, item.value.elements()) {
            (None, None) => Some(item.value),
            (Some(field), Some(view)) if view.kind() == Kind::Hash => {
                view.field(field).map(|field| ItemValue::Inline(field.value))
            }
            (None | Some(_), _) => None,
        }))
    }

    /// The `i`-th key.
    pub(super) fn name(&self, i: usize) -> &'k [u8] {
        self.keys[i].bytes
    }

    /// Reports an event of the `i`-th key after its change, in the order that Redis has.
    pub(super) fn announce(&mut self, i: usize, name: &'static str) {
        let at = self.at(i);
        at.store.tell(at.key.bytes, Change::Named(name));
    }

    /// Whether two keys are the same.
    pub(super) fn are_same(&self, i: usize, j: usize) -> bool {
        self.keys[i].bytes == self.keys[j].bytes && self.keys[i].slot == self.keys[j].slot
    }

    /// What decides the order of large sets and hashes.
    pub(super) fn seed(&self) -> u64 {
        self.guards.first().map_or(0, |shard| shard.store.elements_seed())
    }

    /// The collection of the `i`-th key; `None` if there is no item, `Some(None)` for a string.
    pub(super) fn elements(&self, i: usize) -> Option<Option<View<'_>>> {
        let key = &self.keys[i];
        let shard = self.guards.get(self.engine.shard_of(key))?;
        shard.store.peek(key, self.when.now).map(|item| item.value.elements())
    }

    /// The string of the `i`-th key, empty if there is no item; `None` for a collection.
    pub(super) fn string(&self, i: usize) -> Option<ItemValue<'_>> {
        let key = &self.keys[i];
        let shard = self.guards.get(self.engine.shard_of(key))?;
        let value = shard.store.peek(key, self.when.now).map_or(ItemValue::EMPTY, |it| it.value);
        value.is_string().then_some(value)
    }

    /// The `i`-th key in its store.
    pub(super) fn at(&mut self, i: usize) -> Target<'_> {
        let (key, When { now, access, .. }) = (&self.keys[i], self.when);
        let guard = self.guards.get_mut(self.engine.shard_of(key));
        let shard = guard.expect("the shards of all keys are locked");
        Target { store: &mut shard.store, key, now, access }
    }

    /// See [`Store::working`].
    pub(super) fn working(&self, bytes: usize) -> Result<Working, Full> {
        self.guards.first().ok_or(Full)?.store.working(bytes, self.when.now)
    }

    /// See [`Target::reserve`].
    #[inline]
    pub(super) fn reserve(&self, bytes: usize) -> Result<Option<Working>, Full> {
        if bytes > WORKING_STEP_BYTES { self.working(bytes).map(Some) } else { Ok(None) }
    }

    /// Number of keys for which `test` is true, evaluated in order.
    fn count(&mut self, mut test: impl FnMut(Target<'_>) -> bool) -> i64 {
        (0..self.len()).map(|i| i64::from(test(self.at(i)))).sum()
    }
}

impl HeldShards for Locked<'_, '_> {
    fn store(&mut self, shard: usize) -> Option<&mut Store> {
        self.guards.get_mut(shard).map(|guard| guard.store())
    }

    fn visit_keys(&mut self, visit: &mut dyn FnMut(&mut Target<'_>)) {
        (0..self.len().min(WORKING_PINNED_KEYS_MAX)).for_each(|i| visit(&mut self.at(i)));
    }

    fn first(&mut self) -> Target<'_> {
        self.at(0)
    }
}

impl Drop for Locked<'_, '_> {
    fn drop(&mut self) {
        log::join_deferred(self.guards.iter_mut());
    }
}

/// Evicts for logging the value of the first key under the second one, since a record cannot refer
/// to another group. If there is not enough memory, it writes the error and returns `false`.
/// `is_paid`: the second key takes the place of the first.
fn make_room_for_record(
    locked: &mut Locked<'_, '_>,
    (value, is_paid): (&Held, bool),
    out: &mut dyn ReplyWriter,
) -> bool {
    let Held::Elements(Collection::Large(large)) = value else { return true };
    let is_within_group = locked.keys[0].group() == locked.keys[1].group();
    let to = locked.at(1).store;
    let will_be_refused =
        !is_paid && !to.unit.is_admitted() && to.share().obtainable() < large.bytes() as i64;
    if is_within_group || will_be_refused {
        return true;
    }
    let mut has_room = false;
    types::run(locked, out, |locked, _| {
        working::begin_command();
        let Target { store, key, now, .. } = locked.at(0);
        store.make_room_for_record(key, now)?;
        has_room = true;
        Ok(())
    });
    has_room
}

/// RENAME, RENAMENX of the first key to the second, with these events. The deadline goes along.
fn rename_key<W: ReplyWriter>(
    locked: &mut Locked<'_, '_>,
    if_absent: bool,
    events: [&'static str; 2],
    out: &mut W,
) {
    let same = locked.are_same(0, 1);
    let to = locked.at(1);
    to.store.prefetch_slot(to.key);
    let from = locked.at(0);
    let Some(item) = from.peek() else { return out.error(errors::NO_SUCH_KEY) };
    let (value, deadline, marks) = (Held::of(item.value), item.deadline, from.marks());
    if if_absent && locked.at(1).peek().is_some() {
        return out.integer(0);
    }
    if !same {
        let origin = Origin { key: locked.keys[0], is_move: true };
        // Within a database the old key pays for the new one. Another database must have space.
        let is_paid = origin.key.group().database() == locked.keys[1].group().database();
        if !make_room_for_record(locked, (&value, is_paid), out) {
            return;
        }
        let done = match is_paid && value.is_large() {
            // Store it like any other value if there is space.
            false => locked.at(1).put_held(&value, origin, deadline, marks),
            true => Err(Full),
        };
        if done.is_err()
            && (!is_paid || locked.at(1).move_in(&value, origin, deadline, marks).is_err())
        {
            return out.error(locked.at(1).store.out_of_memory());
        }
        let Target { store, key, now, .. } = locked.at(0);
        store.remove_moved(key, now);
        locked.announce(0, events[0]);
        locked.announce(1, events[1]);
    }
    if if_absent { out.integer(1) } else { out.simple("OK") }
}

/// COPY of the first key to the second, including the deadline: 1 if it was copied.
fn copy<W: ReplyWriter>(locked: &mut Locked<'_, '_>, replace: bool, out: &mut W) {
    if locked.are_same(0, 1) {
        return out.error(SAME_OBJECT);
    }
    let taken = locked.at(1).peek().is_some();
    let Some(item) = locked.at(0).get().map(|item| (Held::of(item.value), item.deadline)) else {
        return out.integer(0);
    };
    if taken && !replace {
        return out.integer(0);
    }
    if let Held::Shared(value) = &item.0
        && !locked.at(1).store.unit.is_admitted()
        && !locked.engine.may_copy(value.len())
    {
        return out.error(locked.at(1).store.out_of_memory());
    }
    if !make_room_for_record(locked, (&item.0, false), out) {
        return;
    }
    let marks = locked.at(0).marks();
    let origin = Origin { key: locked.keys[0], is_move: false };
    match locked.at(1).put_held(&item.0, origin, item.1, marks) {
        Ok(()) => out.integer(1),
        Err(Full) => out.error(locked.at(1).store.out_of_memory()),
    }
}
