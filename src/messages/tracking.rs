//! Tracked keys, for CLIENT TRACKING: who may keep copies of which values, and is told when they
//! change. A key is forgotten once its change was reported, so a client that reads it again is
//! registered again.
//!
//! Keys are registered before they are read, and messages follow complete replies. So a client that
//! reads an old value always receives the invalidation after it.

mod elsewhere;
mod hold;

pub use hold::Hold;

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

/// This bit is set in the IDs that stand for clients of other nodes.
pub const REMOTE_CLIENT: u64 = 1 << 63;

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
}

/// Receives the keys that other nodes have registered.
pub trait Remote: fmt::Debug + Send + Sync {
    /// These keys of a database have changed. `writer` is the ID of the client that did it, or 0.
    fn forget(&self, database: Database, keys: &[&[u8]], writer: u64);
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
    /// Whether the client has used READONLY while tracking.
    reads_replicas: AtomicBool,
    /// Whether the client has forwarded commands while tracking, so that BCAST covers all nodes.
    reads_other_nodes: AtomicBool,
    /// Messages that wait for a reply; see [`Hold`].
    held: Mutex<Option<Vec<Message>>>,
}

/// What has changed a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    /// The client with this ID; 0 if it is unknown or there is none.
    Client(u64),
    /// The primary, whose change a replica has repeated.
    Primary,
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

    /// Whether the client may have cached values of a replica.
    pub fn reads_replicas(&self) -> bool {
        self.tracker.reads_replicas.load(Ordering::Relaxed)
    }

    /// Has changes of replicas reported too. Call it before the client reads from one.
    pub fn follow_replicas(&self) {
        self.tracker.reads_replicas.store(true, Ordering::Relaxed);
    }

    /// Whether the client may have cached values of other nodes.
    pub fn reads_other_nodes(&self) -> bool {
        self.tracker.reads_other_nodes()
    }

    /// Extends BCAST to the keys of all nodes. Call it before the client forwards a read.
    pub fn follow_other_nodes(&self) {
        self.tracker.reads_other_nodes.store(true, Ordering::Relaxed);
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
            tracker.forget_keys(Database::SPREAD, &keys, 0);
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

    /// Notes that this many keys and registrations were taken out of the table.
    fn count_taken(&self, keys: usize, items: usize) {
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
        let (reads_replicas, reads_other_nodes, held) = Default::default();
        let tracker =
            Arc::new(Tracker { who, options, target, reads_replicas, reads_other_nodes, held });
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
        key.inspect(|key| self.invalidate(group.database(), key, Writer::Client(0))).is_some()
    }

    fn keys_of(&self, group: Group) -> &Mutex<Keys> {
        &self.table()[usize::from(group.number())]
    }

    fn table(&self) -> &[Mutex<Keys>] {
        self.groups.get_or_init(|| Group::with_pinned().map(|_| Mutex::default()).collect())
    }

    /// Reports a change to those who have registered the key, and to those in BCAST mode.
    fn invalidate(&self, database: Database, key: &[u8], writer: Writer) {
        let trackers = self.trackers.read();
        let registered = self.unregister(&trackers, database, key, writer);
        if registered.is_empty() && trackers.broadcast.is_empty() {
            return;
        }
        let (message, id) = (Message::invalidation(Some(&[key])), writer.id());
        registered.iter().for_each(|tracker| tracker.forget(database, &[key], id, &message));
        for tracker in trackers.broadcast.iter().filter(|tracker| tracker.hears(writer)) {
            // Only other nodes are told the database.
            let named = if let Who::Relay(_) = tracker.who { database } else { Database::SPREAD };
            match tracker.prefix_of(key).filter(|_| tracker.may_know(Some(database), key)) {
                Some(prefix) if Cause::is_known() => {
                    together::add(tracker, (prefix, named, id), key)
                }
                Some(_) => tracker.forget(database, &[key], id, &message),
                None => {}
            }
        }
    }

    /// Removes the registrations that a change uses up, and returns the trackers to be told.
    ///
    /// A writer with NOLOOP may have sent a read of the key behind its change, so it stays
    /// registered. If it is a client of another node, nodes stay registered for the same reason.
    fn unregister<'t>(
        &self,
        trackers: &'t Trackers,
        database: Database,
        key: &[u8],
        writer: Writer,
    ) -> Vec<&'t Tracker> {
        let (mut keys, mut told) = (self.keys_of(database.group_of(key)).lock(), Vec::new());
        let Some(all) = keys.get_mut(key) else { return told };
        let before = all.len();
        all.retain(|who| match trackers.all.get(who) {
            Some(tracker) if tracker.hears(writer) => {
                if tracker.options.broadcast.is_none() && tracker.may_know(Some(database), key) {
                    told.push(&**tracker);
                }
                writer.id() & REMOTE_CLIENT != 0 && matches!(who, Who::Node(_))
            }
            tracker => tracker.is_some(),
        });
        self.count_taken(usize::from(all.is_empty()), before - all.len());
        if all.is_empty() {
            keys.remove(key);
        }
        told
    }

    /// Reports that all keys of these groups may have changed.
    pub fn forget_groups(&self, groups: impl IntoIterator<Item = Group>) {
        self.invalidate_groups(groups, Writer::Client(0));
    }

    fn invalidate_groups(&self, groups: impl IntoIterator<Item = Group>, writer: Writer) {
        let (trackers, mut groups) = (self.trackers.read(), groups.into_iter().peekable());
        if groups.peek().is_none() || !trackers.all.values().any(|one| one.hears(writer)) {
            return;
        }
        let mut by_who: BTreeMap<(Who, Database), Vec<Box<[u8]>>> = BTreeMap::new();
        for group in groups {
            self.retain(self.keys_of(group), |key, who| {
                let Some(tracker) = trackers.all.get(&who) else { return false };
                if tracker.hears(writer) && tracker.may_know(Some(group.database()), key) {
                    by_who.entry((who, group.database())).or_default().push(key.into());
                }
                !tracker.hears(writer)
            });
        }
        for ((who, database), keys) in by_who {
            let keys: Vec<&[u8]> = keys.iter().map(|key| &**key).collect();
            if let Some(tracker) = trackers.all.get(&who) {
                tracker.forget_keys(database, &keys, 0);
            }
        }
        trackers.broadcast.iter().filter(|one| one.hears(writer)).for_each(|one| one.forget_all());
    }

    /// Removes the registrations of a group that `keeps` rejects.
    fn retain(&self, group: &Mutex<Keys>, mut keeps: impl FnMut(&[u8], Who) -> bool) {
        let (mut keys, mut items) = (group.lock(), 0);
        let before = keys.len();
        keys.retain(|key, all| {
            items += all.len();
            all.retain(|who| keeps(key, *who));
            items -= all.len();
            !all.is_empty()
        });
        keys.shrink_to_fit();
        self.count_taken(before - keys.len(), items);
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
            self.count_taken(keys.len(), keys.values().map(Vec::len).sum());
        }
        self.trackers.read().all.values().for_each(|tracker| tracker.forget_all());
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
        // NOLOOP does not hide an expiry or eviction that happens during the client's command.
        if matches!(change, Change::Expired | Change::Evicted) {
            self.invalidate(database, key, Writer::Client(0));
        } else if change.is_of_value() {
            self.invalidate(database, key, Writer::Client(Cause::current().client));
        }
    }

    fn changed_in_replica(&self, database: Database, key: &[u8], change: Change) {
        if change.is_of_value() {
            self.invalidate(database, key, Writer::Primary);
        }
    }

    fn emptied_replica(&self, group: Group) {
        self.invalidate_groups([group], Writer::Primary);
    }

    fn emptied(&self, group: Group) {
        // After FLUSHALL a single message covers all groups.
        if !matches!(Cause::current().command, "flushall" | "flushdb") {
            self.forget_groups([group]);
        }
    }
}

impl Writer {
    fn id(self) -> u64 {
        match self {
            Writer::Client(id) => id,
            Writer::Primary => 0,
        }
    }
}

impl Tracker {
    fn reads_other_nodes(&self) -> bool {
        self.reads_other_nodes.load(Ordering::Relaxed)
    }

    /// Whether it is told of this writer's changes. A replica repeats them late, so it tells only
    /// those who read from it or do not hear from the primary.
    fn hears(&self, writer: Writer) -> bool {
        match (writer, self.who) {
            (Writer::Client(id), who) => !self.options.no_loop || who != Who::Client(id),
            (Writer::Primary, Who::Client(_)) => {
                self.reads_replicas.load(Ordering::Relaxed)
                    || self.options.broadcast.is_some() && !self.reads_other_nodes()
            }
            (Writer::Primary, Who::Node(_)) => true,
            (Writer::Primary, Who::Relay(_)) => false,
        }
    }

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
        match &self.target {
            Target::Client(_) | Target::Redirected { .. } => {
                self.send(&Message::invalidation(None));
            }
            Target::Node(node) => node.forget_all(),
        }
    }

    /// Which of its prefixes a key has, if any.
    fn prefix_of(&self, key: &[u8]) -> Option<usize> {
        self.options.broadcast.as_deref()?.iter().position(|prefix| key.starts_with(prefix))
    }

    /// Whether both the tracking client and the recipient may read a key. Without a database, they
    /// must be allowed to in all of them.
    fn may_know(&self, database: Option<Database>, key: &[u8]) -> bool {
        let may_read = |inbox: &Arc<dyn Inbox>| {
            inbox.restricted_user().is_none_or(|user| user.may_read(database, key))
        };
        match &self.target {
            Target::Client(inbox) => may_read(inbox),
            Target::Redirected { to, from, .. } => may_read(to) && may_read(from),
            Target::Node(_) => true,
        }
    }

    /// Reports that these keys have changed. Only other nodes are told the database and writer.
    pub(super) fn forget_keys(&self, database: Database, keys: &[&[u8]], writer: u64) {
        self.forget(database, keys, writer, &Message::invalidation(Some(keys)));
    }

    fn forget(&self, database: Database, keys: &[&[u8]], writer: u64, message: &Message) {
        match &self.target {
            Target::Client(_) | Target::Redirected { .. } => self.send(message),
            Target::Node(node) => node.forget(database, keys, writer),
        }
    }

    /// Sends a message to a client.
    fn send(&self, message: &Message) {
        match &self.target {
            Target::Client(_) if self.hold_back(message) => {}
            Target::Client(inbox) => inbox.push(message),
            Target::Redirected { to, .. } if to.is_open() => to.push(message),
            Target::Redirected { id, from, .. } => from.push(&Message::broken_redirection(*id)),
            Target::Node(_) => {}
        }
    }
}

#[cfg(test)]
mod tests;
