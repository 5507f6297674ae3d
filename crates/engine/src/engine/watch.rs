//! Watched keys: a watch reports whether one of its keys may have changed since it was added.
//!
//! A change only stamps its key, and a watch compares the stamps with its own. So neither a write
//! nor the end of a watch depends on how many clients watch the key. Writes pay nothing while no
//! key is watched.

use super::{
    Change, Charge, Duty, Engine, HashSeed, Key, Listener, MemoryClass, Reach, Transaction,
    Unserved, When,
};
use crate::limits::WATCHED_KEY_BYTES;
use cluster::database::Database;
use cluster::slot::Group;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Keys that are watched until this is dropped.
#[derive(Debug)]
pub struct Watch {
    watches: Arc<Watches>,
    database: Database,
    keys: BTreeMap<Arc<[u8]>, Watched>,
    charge: Charge,
}

/// A key of a watch.
#[derive(Clone, Copy, Debug)]
struct Watched {
    /// The latest stamp when it was added.
    since: u64,
    group: Group,
    /// Whether it existed then.
    lived: bool,
    /// Whether emptying its group counts as a change. In a cluster that may mean that the group is
    /// now served by another node, so that later changes are unknown.
    ends_with_group: bool,
}

/// All watches of an engine.
#[derive(Debug)]
pub(super) struct Watches {
    seed: HashSeed,
    /// Number of watched keys by their hash, so that most changes need no lock.
    counts: Box<[AtomicU32]>,
    table: Mutex<Table>,
    /// Number of watches.
    watches: AtomicU32,
    /// This as the engine's listener, while it is one.
    listener: Mutex<Option<Arc<dyn Listener>>>,
}

#[derive(Debug, Default)]
struct Table {
    groups: BTreeMap<Group, WatchedGroup>,
    /// Number of distinct keys.
    keys: usize,
    /// Grows with each change that is stamped.
    last_stamp: u64,
}

#[derive(Debug, Default)]
struct WatchedGroup {
    keys: BTreeMap<Arc<[u8]>, Stamps>,
    emptied: u64,
}

/// When a key has last changed.
#[derive(Debug, Default)]
struct Stamps {
    watches: u32,
    changed: u64,
    /// This is no change for a watch that began after the key's deadline.
    expired: u64,
}

const COUNTS: usize = 1024;

impl Engine {
    /// Watches keys from now on.
    ///
    /// # Errors
    /// When the node does not have the required role for the group of a key.
    pub fn watch<'n>(
        &self,
        names: impl Iterator<Item = &'n [u8]> + Clone,
        when: When,
    ) -> Result<Watch, Unserved> {
        let mut watch = self.begin_watch();
        self.extend_watch(&mut watch, names, when)?;
        Ok(watch)
    }

    /// Adds keys to a watch of this handle's database. Those that it has already do not change.
    ///
    /// # Errors
    /// When the node does not have the required role for the group of a key.
    pub fn extend_watch<'n>(
        &self,
        watch: &mut Watch,
        names: impl Iterator<Item = &'n [u8]> + Clone,
        when: When,
    ) -> Result<(), Unserved> {
        debug_assert_eq!(watch.database, self.database);
        let groups = names.clone().map(|name| self.database.group_of(name)).collect();
        self.transact(Reach::Groups(&groups), when, |transaction| {
            for name in names {
                if !watch.contains(name) {
                    let lived = transaction.has(self.database, name);
                    watch.add(name, lived, lived || when.duty != Duty::Any);
                }
            }
        })
    }

    /// Number of distinct watched keys in all databases. Locks no shard.
    pub fn watched_keys(&self) -> usize {
        self.watches.table.lock().keys
    }

    /// Creates a watch without keys, and makes sure that changes are reported.
    fn begin_watch(&self) -> Watch {
        let watches = self.watches.clone();
        let mut listener = watches.listener.lock();
        watches.watches.fetch_add(1, Ordering::Relaxed);
        if listener.is_none() {
            let new: Arc<dyn Listener> = watches.clone();
            self.add_listener(&new);
            *listener = Some(new);
        }
        drop(listener);
        let charge = self.charges().charge(MemoryClass::Watches);
        Watch { watches, database: self.database, keys: BTreeMap::new(), charge }
    }

    /// Ends the reports of changes if nobody watches. Not done with the last watch, since the next
    /// one often follows at once.
    pub(super) fn rest_watches(&self) {
        let mut listener = self.watches.listener.lock();
        if self.watches.watches.load(Ordering::Relaxed) == 0
            && let Some(old) = listener.take()
        {
            self.remove_listener(&old);
        }
    }
}

impl Watch {
    /// Number of its keys.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether it has no keys.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The groups of its keys, repeated ones too.
    pub fn groups(&self) -> impl Iterator<Item = Group> {
        self.keys.values().map(|key| key.group)
    }

    /// The database of its keys.
    pub fn database(&self) -> Database {
        self.database
    }

    /// Whether it has this key.
    pub fn contains(&self, name: &[u8]) -> bool {
        self.keys.contains_key(name)
    }

    /// The memory that it is counted with.
    pub fn bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// The memory that a watched key is counted with.
    pub fn bytes_of(name: &[u8]) -> usize {
        // The allocator rounds a size up by an eighth on average.
        name.len() + name.len() / 8 + WATCHED_KEY_BYTES
    }

    /// Adds a new key whose shard is locked.
    fn add(&mut self, name: &[u8], lived: bool, ends_with_group: bool) {
        self.charge.add(Watch::bytes_of(name));
        self.watches.count_of(name).fetch_add(1, Ordering::Relaxed);
        let (group, table) = (self.database.group_of(name), &mut *self.watches.table.lock());
        let keys = &mut table.groups.entry(group).or_default().keys;
        let name = keys.get_key_value(name).map_or_else(|| name.into(), |(known, _)| known.clone());
        let stamps = keys.entry(name.clone()).or_default();
        stamps.watches += 1;
        table.keys += usize::from(stamps.watches == 1);
        self.keys.insert(name, Watched { since: table.last_stamp, group, lived, ends_with_group });
    }

    /// Whether a change of one of its keys was reported.
    fn is_touched(&self) -> bool {
        self.keys.iter().any(|(name, key)| {
            // The lock is taken for each key, so that a large watch delays no write.
            let table = self.watches.table.lock();
            let Some(group) = table.groups.get(&key.group) else { return true };
            let Some(stamps) = group.keys.get(name) else { return true };
            stamps.changed > key.since
                || key.lived && stamps.expired > key.since
                || key.ends_with_group && group.emptied > key.since
        })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        for (name, key) in &self.keys {
            self.watches.count_of(name).fetch_sub(1, Ordering::Relaxed);
            self.watches.table.lock().release(key.group, name);
        }
        self.watches.watches.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Table {
    /// Removes one watch of a key.
    fn release(&mut self, group: Group, name: &[u8]) {
        let Some(WatchedGroup { keys, .. }) = self.groups.get_mut(&group) else { return };
        let Some(stamps) = keys.get_mut(name) else { return };
        stamps.watches -= 1;
        if stamps.watches == 0 {
            keys.remove(name);
            self.keys -= 1;
        }
        if keys.is_empty() {
            self.groups.remove(&group);
        }
    }
}

impl Transaction<'_> {
    /// Whether a key of a watch may have changed since the watch began. The groups of the watch
    /// must be within reach.
    pub fn has_changed(&mut self, watch: &Watch) -> bool {
        // An item past its deadline is removed later.
        watch.is_touched()
            || watch.keys.iter().any(|(name, key)| key.lived && !self.has(watch.database, name))
    }
}

impl Watches {
    pub(super) fn new(seed: HashSeed) -> Watches {
        Watches {
            seed,
            counts: (0..COUNTS).map(|_| AtomicU32::new(0)).collect(),
            table: Mutex::default(),
            watches: AtomicU32::new(0),
            listener: Mutex::new(None),
        }
    }

    fn count_of(&self, name: &[u8]) -> &AtomicU32 {
        &self.counts[Key::position_of(name, &self.seed) as usize % COUNTS]
    }
}

impl Listener for Watches {
    fn changed(&self, key: &[u8], change: Change) {
        self.changed_in(Database::SPREAD, key, change);
    }

    fn changed_in(&self, database: Database, key: &[u8], change: Change) {
        // Keys are added under the lock of their shard, which the caller has now.
        if self.count_of(key).load(Ordering::Relaxed) == 0 || !change.is_of_value() {
            return;
        }
        let (group, table) = (database.group_of(key), &mut *self.table.lock());
        if let Some(stamps) = table.groups.get_mut(&group).and_then(|it| it.keys.get_mut(key)) {
            table.last_stamp += 1;
            match change {
                Change::Expired => stamps.expired = table.last_stamp,
                _ => stamps.changed = table.last_stamp,
            }
        }
    }

    fn emptied(&self, group: Group) {
        let table = &mut *self.table.lock();
        if let Some(group) = table.groups.get_mut(&group) {
            table.last_stamp += 1;
            group.emptied = table.last_stamp;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::{Access, Duty, Engine, EngineOptions, Reach, Role, When};
    use crabcache_protocol::command::reply::ReplyBuilder;
    use crabcache_protocol::command::{Command, ExpiryChange, KeyOp, SpaceOp, Time, Value};

    const START: When = When { now: Time(1000), access: Access::Counted, duty: Duty::Any };

    /// Whether a watch of `a` notices what the commands do, with time passing.
    fn notices(duty: Duty, before: &[Command<'_>], act: impl FnOnce(&Engine), now: Time) -> bool {
        let engine = Engine::new(&EngineOptions { shards: 4, ..EngineOptions::default() });
        let execute = |command| engine.execute(command, START.now, &mut ReplyBuilder::default());
        before.iter().for_each(execute);
        let when = When { duty, ..START };
        let watch = engine.watch([&b"a"[..]].into_iter(), when).expect("it is primary");
        act(&engine);
        let groups = watch.groups().collect();
        let when = When { now, ..START };
        let changed = engine.transact(Reach::Groups(&groups), when, |t| t.has_changed(&watch));
        drop(watch);
        engine.rest_watches();
        assert!(!engine.listeners.any());
        changed.expect("no role is required")
    }

    fn set(name: &[u8]) -> Command<'_> {
        Command::Key(name, KeyOp::GetSet(Value::Slice(b"1")))
    }

    #[test]
    fn a_change_of_the_key_is_noticed_and_no_other() {
        let soon = Command::Key(b"a", KeyOp::GetEx(ExpiryChange::At(Time(1500))));
        let (delete, flush) = (Command::Key(b"a", KeyOp::Delete), Command::Space(SpaceOp::Flush));
        let cases = [
            (vec![], vec![], false),
            (vec![], vec![set(b"b"), set(b"{a}")], false),
            (vec![], vec![set(b"a")], true),
            (vec![set(b"a")], vec![Command::Key(b"a", KeyOp::Get)], false),
            (vec![set(b"a")], vec![soon], true),
            (vec![set(b"a")], vec![delete], true),
            (vec![], vec![delete], false),
            (vec![set(b"a")], vec![flush], true),
            (vec![set(b"b")], vec![flush], false),
            (vec![set(b"a"), soon], vec![], true),
        ];
        for (i, (before, after, noticed)) in cases.into_iter().enumerate() {
            let act = |engine: &Engine| {
                let mut out = ReplyBuilder::default();
                after.iter().for_each(|command| engine.execute(command, START.now, &mut out));
            };
            assert_eq!(notices(Duty::Any, &before, act, Time(2000)), noticed, "case {i}");
        }
    }

    #[test]
    fn a_key_that_was_dead_already_may_go() {
        let engine = Engine::new(&EngineOptions::default());
        let mut out = ReplyBuilder::default();
        let soon = Command::Key(b"a", KeyOp::GetEx(ExpiryChange::At(Time(1500))));
        for command in [set(b"a"), soon] {
            engine.execute(&command, START.now, &mut out);
        }
        let when = When { now: Time(2000), ..START };
        let watch = engine.watch([&b"a"[..]].into_iter(), when).expect("no role is required");
        engine.execute(&Command::Key(b"a", KeyOp::Get), when.now, &mut out);
        assert_eq!(engine.transact(Reach::All, when, |t| t.has_changed(&watch)), Ok(false));
    }

    #[test]
    fn watching_a_key_again_costs_nothing_and_keeps_its_first_start() {
        let engine = Engine::new(&EngineOptions::default());
        let names = || [&b"a"[..], b"b", b"a"].into_iter();
        let mut early = engine.watch(names(), START).expect("no role is required");
        let bytes = engine.charges().client_state_bytes();
        engine.execute(&set(b"a"), START.now, &mut ReplyBuilder::default());
        engine.extend_watch(&mut early, names(), START).expect("no role is required");
        assert_eq!((early.len(), engine.charges().client_state_bytes()), (2, bytes));
        let late = engine.watch(names(), START).expect("no role is required");
        let has_changed = |watch| engine.transact(Reach::All, START, |t| t.has_changed(watch));
        assert_eq!([&early, &late].map(has_changed), [Ok(true), Ok(false)]);
        assert_eq!(engine.watched_keys(), 2);
        drop((early, late));
        assert_eq!((engine.watched_keys(), engine.charges().client_state_bytes()), (0, 0));
    }

    #[test]
    fn a_group_that_was_elsewhere_counts_as_changed() {
        let leave = |engine: &Engine| {
            let group = engine.key(b"a").group();
            let mut shard = engine.lock(engine.shard_of_group(group));
            shard.store().set_role(group, Role::Replica);
            shard.store().set_role(group, Role::Primary);
        };
        assert!(notices(Duty::Primary, &[], leave, START.now));
    }
}
