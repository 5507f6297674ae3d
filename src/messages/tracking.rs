//! Tracked keys, for CLIENT TRACKING: who may keep copies of which values, and is told when they
//! change. A key is forgotten once its change was reported, so a client that reads it again is
//! registered again.
//!
//! Keys are registered before they are read, and messages follow complete replies. So a client that
//! reads an old value always receives the invalidation after it.

use super::cause::Cause;
use super::{Inbox, Message, together};
use crate::engine::{Change, Engine, Listener};
use bytes::Bytes;
use cluster::database::Database;
use cluster::node::NodeId;
use cluster::slot::Group;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// Who keeps copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// The client with this ID.
    Client(u64),
    /// Another node, for clients whose reads it forwards here.
    Node(NodeId),
    /// Another node, for its clients in BCAST mode; each registration has a number of its own.
    Relay(u64),
}

/// The options of CLIENT TRACKING.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrackingOptions {
    /// BCAST: report all changes of keys with these prefixes, without registering reads. An empty
    /// prefix stands for all keys.
    pub broadcast: Option<Vec<Bytes>>,
    /// OPTIN: register only reads after CLIENT CACHING YES.
    pub opt_in: bool,
    /// OPTOUT: register all reads except after CLIENT CACHING NO.
    pub opt_out: bool,
    /// NOLOOP: do not report the client's own changes.
    pub no_loop: bool,
    /// REDIRECT: the client that receives the messages.
    pub redirect: Option<u64>,
    /// Whether the client forwards commands, so that BCAST covers the keys of all nodes.
    pub forwards: bool,
}

/// Receives the keys that other nodes have registered.
pub trait Remote: fmt::Debug + Send + Sync {
    /// These keys of a database have changed.
    fn forget(&self, database: Database, keys: &[&[u8]]);
    /// All keys may have changed.
    fn forget_all(&self);
}

/// Where invalidations go.
#[derive(Clone, Debug)]
pub enum Target {
    /// To the client that keeps the copies.
    Client(Arc<dyn Inbox>),
    /// To another client, of which the first one learns when it has disconnected.
    Redirected {
        /// The other client.
        to: Arc<dyn Inbox>,
        /// Its ID.
        id: u64,
        /// The client that keeps the copies.
        from: Arc<dyn Inbox>,
    },
    /// To another node.
    Node(Arc<dyn Remote>),
}

/// Someone who keeps copies.
#[derive(Debug)]
pub struct Tracker {
    who: Who,
    /// What the client asked for.
    pub options: TrackingOptions,
    target: Target,
}

/// A tracker in force: tracking ends when this is dropped. Registered keys are forgotten when they
/// change.
#[derive(Debug)]
pub struct Tracked {
    tracking: Arc<Tracking>,
    tracker: Arc<Tracker>,
    /// The argument of CLIENT CACHING, for the next command.
    pub caching: Option<bool>,
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let who = self.tracker.who;
        let mut trackers = self.tracking.trackers.write();
        trackers.all.remove(&who);
        trackers.broadcast.retain(|tracker| tracker.who != who);
        drop(trackers);
        self.tracking.listen();
    }
}

impl Tracked {
    /// The options.
    pub fn options(&self) -> &TrackingOptions {
        &self.tracker.options
    }

    /// Whether a read is registered, after CLIENT CACHING with this argument.
    pub fn registers(&self, caching: Option<bool>) -> bool {
        self.tracker.registers(caching)
    }

    /// Whether a key is registered for it.
    pub fn has(&self, database: Database, key: &[u8]) -> bool {
        let keys = self.tracking.keys_of(database.group_of(key)).lock();
        keys.get(key).is_some_and(|all| all.contains(&self.tracker.who))
    }

    /// See [`Tracker::is_broken`].
    pub fn is_broken(&self) -> bool {
        self.tracker.is_broken()
    }

    /// See [`Tracker::forget_all`].
    pub fn forget_all(&self) {
        self.tracker.forget_all();
    }

    /// A function that tells the client that its copies of these keys are void.
    pub fn voiding(&self, keys: Vec<Bytes>) -> impl FnOnce() + Send + use<> {
        let tracker = self.tracker.clone();
        move || {
            let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
            tracker.forget_names(&keys);
        }
    }

    /// Registers a key that is about to be read.
    pub fn remember(&self, database: Database, key: &[u8]) {
        self.tracking.remember(self.tracker.who, database, key);
    }
}

/// All tracked keys of a node.
pub struct Tracking {
    engine: Arc<Engine>,
    trackers: RwLock<Trackers>,
    /// Registered keys by group; allocated by the first tracker.
    groups: OnceLock<Box<[Mutex<Keys>]>>,
    keys: AtomicUsize,
    /// Registrations of these keys.
    items: AtomicUsize,
    keys_max: AtomicUsize,
    /// Whether changes are reported.
    is_listening: Mutex<bool>,
    /// Whether the node has a lease, in a cluster.
    is_served: AtomicBool,
}

#[derive(Debug, Default)]
struct Trackers {
    all: BTreeMap<Who, Arc<Tracker>>,
    broadcast: Vec<Arc<Tracker>>,
}

impl Trackers {
    /// The clients in BCAST mode that forward commands.
    fn forwarding(&self) -> impl Iterator<Item = &Tracker> {
        self.broadcast.iter().map(|one| &**one).filter(|one| one.options.forwards)
    }
}

type Keys = HashMap<Box<[u8]>, Vec<Who>>;

impl Tracking {
    /// Creates an empty table for the keys of an engine.
    pub fn new(engine: Arc<Engine>, keys_max: usize) -> Tracking {
        Tracking {
            engine,
            trackers: RwLock::default(),
            groups: OnceLock::new(),
            keys: AtomicUsize::new(0),
            items: AtomicUsize::new(0),
            keys_max: AtomicUsize::new(keys_max),
            is_listening: Mutex::new(false),
            is_served: AtomicBool::new(false),
        }
    }

    /// Sets the largest number of registered keys; 0: no limit. Those above it are forgotten.
    pub fn set_keys_max(&self, keys_max: usize) {
        self.keys_max.store(keys_max, Ordering::Relaxed);
        for group in Group::with_pinned() {
            while keys_max > 0 && self.keys() > keys_max && self.evict_from(group) {}
        }
    }

    /// Number of registered keys.
    pub fn keys(&self) -> usize {
        self.keys.load(Ordering::Relaxed)
    }

    /// Number of registrations of keys, one for each client.
    pub fn items(&self) -> usize {
        self.items.load(Ordering::Relaxed)
    }

    /// Number of different prefixes whose keys are broadcast.
    pub fn prefixes(&self) -> usize {
        let trackers = self.trackers.read();
        let prefixes = trackers.broadcast.iter().filter_map(|t| t.options.broadcast.as_ref());
        prefixes.flatten().collect::<BTreeSet<_>>().len()
    }

    /// Notes that these keys were taken out of the table.
    fn count_taken<'k>(&self, taken: impl Iterator<Item = &'k Vec<Who>>) {
        let (keys, items) = taken.fold((0, 0), |(keys, items), who| (keys + 1, items + who.len()));
        self.keys.fetch_sub(keys, Ordering::Relaxed);
        self.items.fetch_sub(items, Ordering::Relaxed);
    }

    /// Begins to track for someone who does not track yet, until the returned value is dropped.
    pub fn begin(
        self: &Arc<Tracking>,
        who: Who,
        options: TrackingOptions,
        target: Target,
    ) -> Tracked {
        let tracker = Arc::new(Tracker { who, options, target });
        let tracked = Tracked { tracking: self.clone(), tracker: tracker.clone(), caching: None };
        let mut trackers = self.trackers.write();
        if tracker.options.broadcast.is_some() {
            trackers.broadcast.push(tracker.clone());
        }
        trackers.all.insert(who, tracker);
        drop(trackers);
        self.listen();
        tracked
    }

    /// Listens to changes while there are trackers.
    fn listen(self: &Arc<Tracking>) {
        let mut is_listening = self.is_listening.lock();
        let wanted = !self.trackers.read().all.is_empty();
        if wanted != *is_listening {
            let listener: Arc<dyn Listener> = self.clone();
            match wanted {
                true => self.engine.add_listener(&listener),
                false => self.engine.remove_listener(&listener),
            }
            *is_listening = wanted;
        }
    }

    /// The tracker of a client, if it tracks.
    pub fn tracker(&self, who: Who) -> Option<Arc<Tracker>> {
        self.trackers.read().all.get(&who).cloned()
    }

    /// Number of clients of this node that track.
    pub fn clients(&self) -> usize {
        self.trackers.read().all.keys().filter(|who| matches!(who, Who::Client(_))).count()
    }

    /// Registers a key that someone is about to read.
    fn remember(&self, who: Who, database: Database, key: &[u8]) {
        let mut keys = self.keys_of(database.group_of(key)).lock();
        match keys.get_mut(key) {
            Some(all) if all.contains(&who) => return,
            Some(all) => {
                self.items.fetch_add(1, Ordering::Relaxed);
                return all.push(who);
            }
            None => keys.insert(key.into(), vec![who]),
        };
        drop(keys);
        self.items.fetch_add(1, Ordering::Relaxed);
        let count = self.keys.fetch_add(1, Ordering::Relaxed) + 1;
        let most = self.keys_max.load(Ordering::Relaxed);
        if most > 0 && count > most {
            self.evict(database.group_of(key));
        }
    }

    /// Forgets any key, and tells those who have registered it.
    fn evict(&self, from: Group) {
        let behind = (from.number()..).map_while(Group::from_number);
        behind.chain(Group::with_pinned()).any(|group| self.evict_from(group));
    }

    /// Forgets a key of a group, and returns whether there was one.
    fn evict_from(&self, group: Group) -> bool {
        let key = self.keys_of(group).lock().keys().next().cloned();
        key.inspect(|key| self.invalidate(group.database(), key, 0)).is_some()
    }

    fn keys_of(&self, group: Group) -> &Mutex<Keys> {
        &self.table()[usize::from(group.number())]
    }

    fn table(&self) -> &[Mutex<Keys>] {
        self.groups.get_or_init(|| Group::with_pinned().map(|_| Mutex::default()).collect())
    }

    /// Reports a change to those who have registered the key. `client` has changed it.
    fn invalidate(&self, database: Database, key: &[u8], client: u64) {
        let changer = Who::Client(client);
        let is_told = !self.trackers.read().all.get(&changer).is_some_and(|t| t.options.no_loop);
        let mut keys = self.keys_of(database.group_of(key)).lock();
        let who = keys.remove(key);
        // It may have sent a read of the key behind this change, so it stays registered.
        let stays = !is_told && who.as_ref().is_some_and(|who| who.contains(&changer));
        if stays {
            keys.insert(key.into(), vec![changer]);
            self.keys.fetch_add(1, Ordering::Relaxed);
            self.items.fetch_add(1, Ordering::Relaxed);
        }
        drop(keys);
        self.count_taken(who.iter());
        self.tell(&who.unwrap_or_default(), database, key, client);
    }

    fn tell(&self, who: &[Who], database: Database, key: &[u8], client: u64) {
        let trackers = self.trackers.read();
        if who.is_empty() && trackers.broadcast.is_empty() {
            return;
        }
        let registered = who.iter().filter_map(|who| trackers.all.get(who));
        let registered = registered.filter(|tracker| tracker.options.broadcast.is_none());
        let message = Message::invalidation(Some(&[key]));
        let hears = |tracker: &&Arc<Tracker>| {
            (!tracker.options.no_loop || tracker.who != Who::Client(client))
                && tracker.target.may_know(Some(database), key)
        };
        registered
            .filter(hears)
            .for_each(|tracker| tracker.target.forget(database, &[key], &message));
        for tracker in trackers.broadcast.iter().filter(hears) {
            match tracker.prefix_of(key) {
                Some(prefix) if Cause::is_known() => together::add(tracker, prefix, key),
                Some(_) => tracker.target.forget(database, &[key], &message),
                None => {}
            }
        }
    }

    /// Reports that a key of another node has changed.
    pub fn changed_elsewhere(&self, database: Database, key: &[u8]) {
        self.invalidate(database, key, 0);
    }

    /// The prefixes for which clients in BCAST mode need the changes of other nodes.
    pub fn prefixes_elsewhere(&self) -> BTreeSet<Bytes> {
        let trackers = self.trackers.read();
        trackers
            .forwarding()
            .flat_map(|one| one.options.broadcast.iter().flatten())
            .cloned()
            .collect()
    }

    /// Tells these clients that a key of another node has changed; `None`: any may have.
    pub fn broadcast_elsewhere(&self, key: Option<&[u8]>) {
        let keys = key.as_ref().map(std::slice::from_ref);
        let (trackers, message) = (self.trackers.read(), Message::invalidation(keys));
        let wants = |one: &&Tracker| key.is_none_or(|key| one.prefix_of(key).is_some());
        for one in trackers.forwarding().filter(wants) {
            match key {
                Some(key) if !one.target.may_know(None, key) => {}
                _ => one.target.send(&message),
            }
        }
    }

    /// Reports that all keys of other nodes may have changed. Only clients are told: nodes that
    /// told each other would never end.
    pub fn all_changed_elsewhere(&self) {
        let (mut gone, mut items) = (0, 0);
        for group in self.groups.get().into_iter().flat_map(|table| table.iter()) {
            group.lock().retain(|_, who| {
                items += who.len();
                who.retain(|who| matches!(who, Who::Node(_)));
                items -= who.len();
                gone += usize::from(who.is_empty());
                !who.is_empty()
            });
        }
        self.keys.fetch_sub(gone, Ordering::Relaxed);
        self.items.fetch_sub(items, Ordering::Relaxed);
        let trackers = self.trackers.read();
        let clients = trackers.all.values().filter(|one| matches!(one.who, Who::Client(_)));
        clients.for_each(|tracker| tracker.target.forget_all());
    }

    /// Reports that all keys of these groups may have changed.
    pub fn forget_groups(&self, groups: impl IntoIterator<Item = Group>) {
        if self.trackers.read().all.is_empty() {
            return;
        }
        let table = self.table();
        let mut groups = groups.into_iter().peekable();
        if groups.peek().is_none() {
            return;
        }
        let taken = groups.map(|group| {
            let keys = std::mem::take(&mut *table[usize::from(group.number())].lock());
            self.count_taken(keys.values());
            (group.database(), keys)
        });
        let taken: Vec<(Database, Keys)> = taken.collect();
        let mut by_who: BTreeMap<(Who, Database), Vec<&[u8]>> = BTreeMap::new();
        for (database, keys) in &taken {
            for (key, who) in keys {
                who.iter().for_each(|who| by_who.entry((*who, *database)).or_default().push(key));
            }
        }
        let trackers = self.trackers.read();
        for ((who, database), mut keys) in by_who {
            let Some(tracker) = trackers.all.get(&who) else { continue };
            keys.retain(|key| tracker.target.may_know(Some(database), key));
            if !keys.is_empty() {
                tracker.target.forget(database, &keys, &Message::invalidation(Some(&keys)));
            }
        }
        trackers.broadcast.iter().for_each(|tracker| tracker.target.forget_all());
    }

    /// Notes whether the node has a lease. Once it has none, others may change what its clients
    /// have read.
    pub fn set_served(&self, is_served: bool) {
        if self.is_served.swap(is_served, Ordering::Relaxed) && !is_served {
            self.forget_all();
        }
    }

    /// Reports that all keys may have changed.
    pub fn forget_all(&self) {
        for group in self.groups.get().into_iter().flat_map(|table| table.iter()) {
            let keys = std::mem::take(&mut *group.lock());
            self.count_taken(keys.values());
        }
        self.trackers.read().all.values().for_each(|tracker| tracker.target.forget_all());
    }
}

impl fmt::Debug for Tracking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracking").field("keys", &self.keys()).finish_non_exhaustive()
    }
}

impl Listener for Tracking {
    fn changed(&self, key: &[u8], change: Change) {
        self.changed_in(Database::SPREAD, key, change);
    }

    fn changed_in(&self, database: Database, key: &[u8], change: Change) {
        if change.is_of_value() {
            self.invalidate(database, key, Cause::current().client);
        }
    }

    fn emptied(&self, group: Group) {
        // After FLUSHALL a single message covers all groups.
        if !matches!(Cause::current().command, "flushall" | "flushdb") {
            self.forget_groups([group]);
        }
    }
}

impl Tracker {
    fn registers(&self, caching: Option<bool>) -> bool {
        let TrackingOptions { broadcast, opt_in, opt_out, .. } = &self.options;
        broadcast.is_none()
            && (!opt_in || caching == Some(true))
            && (!opt_out || caching != Some(false))
    }

    /// Whether the client that receives its messages has disconnected.
    pub fn is_broken(&self) -> bool {
        match &self.target {
            Target::Redirected { to, .. } => !to.is_open(),
            Target::Client(_) | Target::Node(_) => false,
        }
    }

    /// Tells the client that none of its copies is valid.
    pub fn forget_all(&self) {
        self.target.forget_all();
    }

    /// Which of its prefixes a key has, if any.
    fn prefix_of(&self, key: &[u8]) -> Option<usize> {
        self.options.broadcast.as_deref()?.iter().position(|prefix| key.starts_with(prefix))
    }

    /// Reports that keys with these names have changed, to a client or in BCAST mode. Neither is
    /// told the database.
    pub(super) fn forget_names(&self, keys: &[&[u8]]) {
        self.target.forget(Database::SPREAD, keys, &Message::invalidation(Some(keys)));
    }
}

impl Target {
    /// Whether both the tracking client and the recipient may read a key. Without a database, they
    /// must be allowed to in all of them.
    fn may_know(&self, database: Option<Database>, key: &[u8]) -> bool {
        let may_read = |inbox: &Arc<dyn Inbox>| {
            inbox.restricted_user().is_none_or(|user| user.may_read(database, key))
        };
        match self {
            Target::Client(inbox) => may_read(inbox),
            Target::Redirected { to, from, .. } => may_read(to) && may_read(from),
            Target::Node(_) => true,
        }
    }

    fn forget(&self, database: Database, keys: &[&[u8]], message: &Message) {
        match self {
            Target::Client(_) | Target::Redirected { .. } => self.send(message),
            Target::Node(node) => node.forget(database, keys),
        }
    }

    fn forget_all(&self) {
        match self {
            Target::Client(_) | Target::Redirected { .. } => {
                self.send(&Message::invalidation(None));
            }
            Target::Node(node) => node.forget_all(),
        }
    }

    /// Sends a message to a client.
    fn send(&self, message: &Message) {
        match self {
            Target::Client(inbox) => inbox.push(message),
            Target::Redirected { to, .. } if to.is_open() => to.push(message),
            Target::Redirected { id, from, .. } => from.push(&Message::broken_redirection(*id)),
            Target::Node(_) => {}
        }
    }
}

#[cfg(test)]
mod tests;
