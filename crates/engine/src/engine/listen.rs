//! Reports changes of keys to whoever listens: watched keys, tracked keys, events, and commands
//! that wait for a key. Without listeners, a write pays one branch.

use super::{Engine, Role, Store};
use arc_swap::ArcSwap;
use cluster::database::Database;
use cluster::slot::Group;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It did not exist before. Another report follows.
    Added,
    /// It has another value, and perhaps another deadline.
    Value,
    /// The consumer groups of its stream have changed, but not the entries.
    Groups,
    /// A command created a consumer that it needed. Another report follows or precedes.
    Consumer,
    /// It has another deadline.
    Deadline,
    /// A command deleted it.
    Deleted,
    /// It was evicted.
    Evicted,
    /// Its deadline passed, which may be noticed late.
    Expired,
    /// It was removed, and the event is reported separately: by the primary, if a replica's copy
    /// has expired or was evicted.
    Dropped,
    /// A read did not find it.
    Missed,
    /// Redis's name for the event, where the name of the command does not tell it. The change has a
    /// report of its own.
    Named(&'static str),
}

/// Names of events, for [`Change::Named`].
pub(super) type Names = &'static [&'static str];

impl Change {
    /// A pending entry of a stream may have been idle for as long as a blocked client requires.
    /// There is no keyspace notification for it.
    pub const CLAIMABLE: Change = Change::Named("");

    /// Whether it changes what readers of the key find.
    pub fn is_of_value(self) -> bool {
        use Change::{Deadline, Deleted, Dropped, Evicted, Expired, Value};
        matches!(self, Value | Deadline | Deleted | Evicted | Expired | Dropped)
    }
}

/// Receives changes while their shard is locked: it must be fast and must not call the engine.
pub trait Listener: fmt::Debug + Send + Sync {
    /// A key of database 0 has changed.
    fn changed(&self, key: &[u8], change: Change);
    /// A key of any database has changed. By default, those of pinned databases are ignored.
    fn changed_in(&self, database: Database, key: &[u8], change: Change) {
        if !database.is_pinned() {
            self.changed(key, change);
        }
    }
    /// A replica has repeated a change of its primary.
    fn changed_in_replica(&self, database: Database, key: &[u8], change: Change) {
        self.changed_in(database, key, change);
    }
    /// All keys of a group were deleted, or dropped because the group is served elsewhere.
    fn emptied(&self, group: Group);
    /// A replica has repeated a flush of its primary. By default, this is ignored.
    fn emptied_replica(&self, group: Group) {
        let _ = group;
    }
}

/// Who receives the changes of an engine; all its shards share it. Whoever begins to listen and
/// then locks a shard sees each change of it, or receives it.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    /// Whether there are any.
    any: AtomicBool,
    all: ArcSwap<Vec<Arc<dyn Listener>>>,
    /// Locked while `all` is replaced.
    changing: Mutex<()>,
}

impl Listeners {
    #[inline]
    pub(super) fn any(&self) -> bool {
        self.any.load(Ordering::Relaxed)
    }

    fn change(&self, change: impl FnOnce(&mut Vec<Arc<dyn Listener>>)) {
        let _changing = self.changing.lock();
        let mut all = Vec::clone(&self.all.load());
        change(&mut all);
        let any = !all.is_empty();
        self.all.store(Arc::new(all));
        self.any.store(any, Ordering::Relaxed);
    }
}

impl Engine {
    /// `listener` receives all changes of shards that are locked from now on. No lock is needed for
    /// this: a script may hold one for long.
    pub fn add_listener(&self, listener: &Arc<dyn Listener>) {
        self.listeners.change(|all| all.push(listener.clone()));
    }

    /// Whether anybody receives changes.
    #[inline]
    pub fn has_listeners(&self) -> bool {
        self.listeners.any()
    }

    /// `listener` receives no more changes, except of shards that are locked at the moment.
    pub fn remove_listener(&self, listener: &Arc<dyn Listener>) {
        self.listeners.change(|all| all.retain(|one| !Arc::ptr_eq(one, listener)));
    }
}

impl Store {
    /// Reports the change of a key.
    #[inline]
    pub(in crate::engine) fn tell(&self, key: &[u8], change: Change) {
        if self.listeners.any() {
            self.tell_all(key, change);
        }
    }

    #[inline(never)]
    fn tell_all(&self, key: &[u8], change: Change) {
        let names =
            if matches!(change, Change::Value | Change::Deleted) { self.naming } else { &[] };
        let (listeners, database) = (self.listeners.all.load(), self.database());
        if self.has_replicas() && self.role(database.group_of(key)) == Role::Replica {
            return listeners.iter().for_each(|it| it.changed_in_replica(database, key, change));
        }
        for change in names.iter().map(|name| Change::Named(name)).chain([change]) {
            listeners.iter().for_each(|listener| listener.changed_in(database, key, change));
        }
    }

    /// Reports these names before each change of a value that `act` makes.
    #[inline]
    pub(in crate::engine) fn named<T>(
        &mut self,
        names: Names,
        act: impl FnOnce(&mut Store) -> T,
    ) -> T {
        self.naming = names;
        let done = act(self);
        self.naming = &[];
        done
    }

    /// Reports that the item at an offset has expired or is evicted.
    #[inline]
    pub(in crate::engine) fn tell_at(&self, offset: u64, change: Change) {
        if self.listeners.any() {
            let key = self.name_at(offset);
            let is_copy = self.role(self.database().group_of(key)) == Role::Replica;
            self.tell_all(key, if is_copy { Change::Dropped } else { change });
        }
    }

    /// Reports that a group was flushed, if it is a replica.
    pub(in crate::engine) fn tell_replica_flushed(&self, group: Group) {
        if self.listeners.any() && self.role(group) == Role::Replica {
            self.listeners.all.load().iter().for_each(|listener| listener.emptied_replica(group));
        }
    }

    /// Reports that a group was emptied.
    pub(in crate::engine) fn tell_emptied(&self, group: Group) {
        self.listeners.all.load().iter().for_each(|listener| listener.emptied(group));
    }
}
