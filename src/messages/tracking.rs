//! Tracked keys, for CLIENT TRACKING: who may keep copies of which values, and is told when they
//! change. A key is forgotten once its change was reported, so a client that reads it again is
//! registered again.
//!
//! Keys are registered before they are read, and messages follow complete replies. So a client that
//! reads an old value always receives the invalidation after it.

mod broadcast;
mod elsewhere;
mod hold;
mod keys;
mod sweep;
mod tracker;

pub(super) use broadcast::send_broadcasts;
pub use hold::Hold;
pub use sweep::Sweep;
pub use tracker::{REMOTE_CLIENT, Remote, Target, Tracker, TrackingOptions, Who};

use super::cause::Cause;
use crate::limits::{TRACKED_PREFIX_BYTES, TRACKED_PREFIXES_PART};
use broadcast::Prefixes;
use bytes::Bytes;
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_engine::engine::{Change, Charge, Charges, Engine, Listener, MemoryClass};
use keys::{Added, KeyTable, TrackedKey};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use tracker::{Writer, report};

/// A tracker in force: tracking ends when this is dropped, unless another one has replaced it.
#[derive(Debug)]
pub struct Tracked {
    tracking: Arc<Tracking>,
    tracker: Arc<Tracker>,
    _prefixes: Charge,
    /// The argument of CLIENT CACHING, for the next command.
    pub caching: Option<bool>,
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let (tracking, tracker) = (&self.tracking, &self.tracker);
        let mut trackers = tracking.trackers.write();
        if trackers.all.get(&tracker.who).is_some_and(|current| Arc::ptr_eq(current, tracker)) {
            trackers.remove(tracker.who);
            let registered = tracker.registered.load(Ordering::Relaxed);
            tracking.stale_items.fetch_add(registered, Ordering::Relaxed);
        }
        drop(trackers);
        tracking.listen();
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
        self.tracking.table.contains(database.group_of(key), key, self.tracker.who)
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
            tracker.send(&super::Message::invalidation(Some(&keys)));
        }
    }

    /// Registers a key that is about to be read.
    pub fn remember(&self, database: Database, key: &[u8]) {
        self.tracking.remember(&self.tracker, database, key);
    }
}

/// How much the table may hold. Beyond that, keys are invalidated before they change.
#[derive(Clone, Copy, Debug)]
pub struct TrackingLimits {
    /// Most registered keys; 0: no limit.
    pub keys: usize,
    /// Most memory of keys and prefixes.
    pub bytes: u64,
}

/// All tracked keys of a node.
pub struct Tracking {
    engine: Arc<Engine>,
    /// It is locked before a group of `table`.
    trackers: RwLock<Trackers>,
    table: KeyTable,
    /// At most so many registrations are of trackers that have ended since the last sweep began.
    stale_items: AtomicUsize,
    keys_max: AtomicUsize,
    bytes_max: AtomicU64,
    /// Whether changes are reported.
    is_listening: Mutex<bool>,
    /// Whether the node has a lease, in a cluster.
    is_served: AtomicBool,
}

#[derive(Debug, Default)]
struct Trackers {
    all: BTreeMap<Who, Arc<Tracker>>,
    /// How many of them are clients of this node.
    clients: usize,
    /// Those in BCAST mode.
    broadcast: BTreeMap<Who, Arc<Tracker>>,
    prefixes: Prefixes,
    prefix_bytes: usize,
}

impl Trackers {
    fn add(&mut self, tracker: &Arc<Tracker>) {
        self.all.insert(tracker.who, tracker.clone());
        self.clients += usize::from(matches!(tracker.who, Who::Client(_)));
        if tracker.options.broadcast.is_some() {
            self.broadcast.insert(tracker.who, tracker.clone());
            self.prefixes.add(tracker);
            self.prefix_bytes += prefix_bytes(&tracker.options);
        }
    }

    fn remove(&mut self, who: Who) -> Option<Arc<Tracker>> {
        let tracker = self.all.remove(&who)?;
        self.clients -= usize::from(matches!(who, Who::Client(_)));
        self.broadcast.remove(&who);
        self.prefixes.remove(&tracker);
        self.prefix_bytes -= prefix_bytes(&tracker.options);
        Some(tracker)
    }
}

/// The memory that a tracker's prefixes are counted with.
fn prefix_bytes(options: &TrackingOptions) -> usize {
    options.broadcast.iter().flatten().map(|prefix| prefix.len() + TRACKED_PREFIX_BYTES).sum()
}

impl Tracking {
    /// Creates an empty table for the keys of an engine.
    pub fn new(engine: Arc<Engine>, limits: TrackingLimits) -> Tracking {
        Tracking {
            table: KeyTable::new(engine.charges().clone()),
            engine,
            trackers: RwLock::default(),
            stale_items: AtomicUsize::new(0),
            keys_max: AtomicUsize::new(limits.keys),
            bytes_max: AtomicU64::new(limits.bytes),
            is_listening: Mutex::new(false),
            is_served: AtomicBool::new(false),
        }
    }

    /// Changes the limits, and invalidates the keys that exceed them.
    pub fn set_limits(&self, limits: TrackingLimits) {
        self.keys_max.store(limits.keys, Ordering::Relaxed);
        self.bytes_max.store(limits.bytes, Ordering::Relaxed);
        let mut groups = Group::with_pinned().cycle();
        while self.is_over_limit() && groups.next().is_some_and(|group| self.evict(group, b"")) {}
    }

    /// Number of registered keys.
    pub fn keys(&self) -> usize {
        self.table.keys()
    }

    /// Number of registrations of keys, one for each client.
    pub fn items(&self) -> usize {
        self.table.items()
    }

    /// Number of different prefixes whose keys are broadcast.
    pub fn prefixes(&self) -> usize {
        self.trackers.read().prefixes.iter().len()
    }

    /// Whether the prefixes of these options fit, in place of those that the client has now.
    pub fn admits(&self, who: Who, options: &TrackingOptions) -> bool {
        let (trackers, own) = (self.trackers.read(), prefix_bytes(options));
        let replaced = trackers.all.get(&who).map_or(0, |old| prefix_bytes(&old.options));
        let bytes_max = self.bytes_max.load(Ordering::Relaxed) / TRACKED_PREFIXES_PART;
        Charges::admits(own, (trackers.prefix_bytes - replaced + own) as u64, bytes_max)
    }

    /// Begins to track until the returned value is dropped. If the client tracks already, the new
    /// options replace the old ones without a gap, and its keys stay registered.
    pub fn begin(
        self: &Arc<Tracking>,
        who: Who,
        options: TrackingOptions,
        target: Target,
    ) -> Tracked {
        let mut charge = self.engine.charges().charge(MemoryClass::Tracking);
        charge.set(prefix_bytes(&options));
        let mut tracker = Tracker::new(who, options, target);
        let mut trackers = self.trackers.write();
        if let Some(old) = trackers.remove(who) {
            tracker.registered = old.registered.load(Ordering::Relaxed).into();
            tracker.reads_replicas = old.reads_replicas.load(Ordering::Relaxed).into();
            tracker.reads_other_nodes = old.reads_other_nodes().into();
        }
        let tracker = Arc::new(tracker);
        trackers.add(&tracker);
        drop(trackers);
        self.listen();
        Tracked { tracking: self.clone(), tracker, _prefixes: charge, caching: None }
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
        self.trackers.read().clients
    }

    /// Registers a key that is about to be read.
    fn remember(&self, tracker: &Tracker, database: Database, key: &[u8]) {
        let group = database.group_of(key);
        match self.table.add(group, key, tracker.who) {
            Added::Nothing => return,
            Added::Reader => {}
            Added::InsteadOf(displaced) => self.report_removed(group, &displaced),
        }
        tracker.registered.fetch_add(1, Ordering::Relaxed);
        while self.is_over_limit() && self.evict(group, key) {}
    }

    /// Prefixes beyond their part of the limit displace no keys.
    fn is_over_limit(&self) -> bool {
        let (keys_max, bytes_max) =
            (self.keys_max.load(Ordering::Relaxed), self.bytes_max.load(Ordering::Relaxed));
        let bytes = self.engine.charges().bytes(MemoryClass::Tracking);
        let excess = || {
            let prefix_bytes = self.trackers.read().prefix_bytes as u64;
            prefix_bytes.saturating_sub(bytes_max / TRACKED_PREFIXES_PART)
        };
        keys_max > 0 && self.keys() > keys_max || bytes > bytes_max && bytes > bytes_max + excess()
    }

    /// Invalidates a key other than `spared` for its readers, and returns whether there was one.
    fn evict(&self, group: Group, spared: &[u8]) -> bool {
        let taken = (self.keys() > 0).then(|| self.table.take_any(group, spared)).flatten();
        taken.inspect(|(group, key)| self.report_removed(*group, key)).is_some()
    }

    /// Invalidates a key that has left the table without a change.
    fn report_removed(&self, group: Group, key: &TrackedKey) {
        let trackers = self.trackers.read();
        let readers = key.readers().filter_map(|who| trackers.all.get(&who)).map(|it| &**it);
        let readers = readers.filter(|tracker| tracker.options.broadcast.is_none());
        report(readers, &[(&key.name, Some(group.database()))], 0);
    }

    /// Reports a change to those who have registered the key, and to those in BCAST mode.
    fn invalidate(&self, database: Database, key: &[u8], writer: Writer) {
        let trackers = self.trackers.read();
        self.invalidate_registered(&trackers, database, key, writer);
        for prefix in trackers.prefixes.of(key) {
            match Cause::is_known() {
                true => broadcast::collect(prefix, (database, key), writer),
                false => broadcast::send(prefix.1, &[(key, Some(database))], writer),
            }
        }
    }

    /// Reports a change to those who have registered the key, and removes their registrations.
    ///
    /// A writer with NOLOOP may have sent a read of the key behind its change, so it stays
    /// registered. If it is a client of another node, nodes stay registered for the same reason.
    fn invalidate_registered(
        &self,
        trackers: &Trackers,
        database: Database,
        key: &[u8],
        writer: Writer,
    ) {
        if self.keys() == 0 {
            return;
        }
        let mut told = Vec::new();
        self.table.retain_of(database.group_of(key), key, |who| match trackers.all.get(&who) {
            Some(tracker) if tracker.hears(writer) => {
                told.extend(tracker.options.broadcast.is_none().then_some(&**tracker));
                writer.id() & REMOTE_CLIENT != 0 && matches!(who, Who::Node(_))
            }
            tracker => tracker.is_some(),
        });
        report(told.into_iter(), &[(key, Some(database))], writer.id());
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
            self.table.retain(group, |key, who| {
                let Some(tracker) = trackers.all.get(&who) else { return false };
                if tracker.hears(writer) {
                    by_who.entry((who, group.database())).or_default().push(key.into());
                }
                !tracker.hears(writer)
            });
        }
        for ((who, database), keys) in by_who {
            let keys: Vec<_> = keys.iter().map(|key| (&**key, Some(database))).collect();
            report(trackers.all.get(&who).map(|it| &**it).into_iter(), &keys, 0);
        }
        trackers.broadcast.values().filter(|it| it.hears(writer)).for_each(|it| it.forget_all());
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
        Group::with_pinned().for_each(|group| self.table.retain(group, |_, _| false));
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

#[cfg(test)]
mod tests;
