//! Watched keys: whoever watches some learns whether one of them may have changed since. Writes
//! notice nothing of it while no key is watched. Knows no client.

use super::{Change, Duty, Engine, HashSeed, Key, Listener, Reach, Transaction, Unserved, When};
use cluster::database::Database;
use cluster::slot::Group;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// Keys that are watched until this is dropped.
#[derive(Debug)]
pub struct Watch {
    watches: Arc<Watches>,
    database: Database,
    is_touched: Arc<AtomicBool>,
    keys: Vec<Watched>,
}

/// A key of a watch.
#[derive(Debug)]
struct Watched {
    name: Box<[u8]>,
    /// Whether it existed when the watch began.
    lived: bool,
}

/// All watches of an engine.
#[derive(Debug)]
pub(super) struct Watches {
    seed: HashSeed,
    /// Number of watched keys by their hash, so that most changes need no lock.
    counts: Box<[AtomicU32]>,
    groups: Mutex<BTreeMap<Group, Marks>>,
    /// Number of watches.
    watches: AtomicU32,
    /// This as the engine's listener, while it is one.
    listener: Mutex<Option<Arc<dyn Listener>>>,
}

/// The watched keys of a group, with their watches.
type Marks = HashMap<Box<[u8]>, Vec<Mark>>;

/// A watch of a key.
#[derive(Debug)]
struct Mark {
    is_touched: Arc<AtomicBool>,
    lived: bool,
    /// Whether it ends when the group is emptied. In a cluster that may mean that the group is now
    /// served by another node, so that later changes are unknown.
    ends_with_group: bool,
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
        let groups = names.clone().map(|name| self.database.group_of(name)).collect();
        self.transact(Reach::Groups(&groups), when, |transaction| {
            for name in names {
                let lived = transaction.has(self.database, name);
                watch.add(name, lived, lived || when.duty != Duty::Any);
            }
        })?;
        Ok(watch)
    }

    /// Number of distinct watched keys in all databases. Locks no shard.
    pub fn watched_keys(&self) -> usize {
        self.watches.groups.lock().values().map(Marks::len).sum()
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
        Watch { watches, database: self.database, is_touched: Arc::default(), keys: Vec::new() }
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
        self.keys.iter().map(|key| self.database.group_of(&key.name))
    }

    /// Adds a key whose shard is locked.
    fn add(&mut self, name: &[u8], lived: bool, ends_with_group: bool) {
        let watches = &self.watches;
        watches.count_of(name).fetch_add(1, Ordering::Relaxed);
        let mark = Mark { is_touched: self.is_touched.clone(), lived, ends_with_group };
        let mut groups = watches.groups.lock();
        let group = groups.entry(self.database.group_of(name)).or_default();
        group.entry(name.into()).or_default().push(mark);
        self.keys.push(Watched { name: name.into(), lived });
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut groups = self.watches.groups.lock();
        for Watched { name, .. } in &self.keys {
            self.watches.count_of(name).fetch_sub(1, Ordering::Relaxed);
            let group = self.database.group_of(name);
            let Some(keys) = groups.get_mut(&group) else { continue };
            if let Some(marks) = keys.get_mut(name) {
                marks.retain(|mark| !Arc::ptr_eq(&mark.is_touched, &self.is_touched));
                if marks.is_empty() {
                    keys.remove(name);
                }
            }
            if keys.is_empty() {
                groups.remove(&group);
            }
        }
        drop(groups);
        self.watches.watches.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Transaction<'_> {
    /// Whether a key of a watch may have changed since the watch began. The groups of the watch
    /// must be within reach.
    pub fn has_changed(&mut self, watch: &Watch) -> bool {
        // An item past its deadline is removed later.
        watch.is_touched.load(Ordering::Relaxed)
            || watch.keys.iter().any(|key| key.lived && !self.has(watch.database, &key.name))
    }
}

impl Watches {
    pub(super) fn new(seed: HashSeed) -> Watches {
        Watches {
            seed,
            counts: (0..COUNTS).map(|_| AtomicU32::new(0)).collect(),
            groups: Mutex::default(),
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
        let groups = self.groups.lock();
        let marks = groups.get(&database.group_of(key)).and_then(|keys| keys.get(key));
        for mark in marks.into_iter().flatten() {
            // What was dead when the watch began is only removed now.
            if mark.lived || change != Change::Expired {
                mark.is_touched.store(true, Ordering::Relaxed);
            }
        }
    }

    fn emptied(&self, group: Group) {
        let groups = self.groups.lock();
        for mark in groups.get(&group).into_iter().flat_map(|keys| keys.values().flatten()) {
            if mark.ends_with_group {
                mark.is_touched.store(true, Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::command::reply::ReplyBuilder;
    use crate::command::{Command, ExpiryChange, KeyOp, SpaceOp, Time, Value};
    use crate::engine::{Access, Duty, Engine, EngineOptions, Reach, Role, When};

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
