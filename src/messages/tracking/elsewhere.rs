//! Applies what other nodes report about their keys to the tracking clients of this one.

use super::{Tracker, Trackers, Tracking, Who, Writer};
use bytes::Bytes;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use std::collections::{BTreeMap, BTreeSet};

impl Trackers {
    /// The clients in BCAST mode that forward commands.
    fn forwarding(&self) -> impl Iterator<Item = &Tracker> {
        self.broadcast.iter().map(|one| &**one).filter(|one| one.reads_other_nodes())
    }
}

impl Tracking {
    /// Registers a key that a forwarded script reads for this client.
    pub fn read_elsewhere(&self, client: u64, database: Database, key: &[u8]) {
        if self.tracker(Who::Client(client)).is_some() {
            self.remember(Who::Client(client), database, key);
        }
    }

    /// Reports that a registered key of another node has changed. `writer` is the ID of the client
    /// of this node that did it, or 0. Clients in BCAST mode get a report of their own.
    pub fn changed_elsewhere(&self, database: Database, key: &[u8], writer: u64) {
        let trackers = self.trackers.read();
        for tracker in self.unregister(&trackers, database, key, Writer::Client(writer)) {
            tracker.forget_keys(database, &[key], 0);
        }
    }

    /// Invalidates a key for the clients that read replicas, before its replica repeats a change.
    /// The primary does not know that they have read it.
    pub(crate) fn forget_replica_key(&self, database: Database, key: &[u8]) {
        if self.keys() > 0 {
            let trackers = self.trackers.read();
            for tracker in self.unregister(&trackers, database, key, Writer::Primary) {
                tracker.forget_keys(database, &[key], 0);
            }
        }
    }

    /// Invalidates all keys of these groups for the clients that read replicas.
    pub(crate) fn forget_replicas(&self, groups: &GroupSet) {
        self.invalidate_groups(groups.iter(), Writer::Primary);
    }

    /// The prefixes for which clients in BCAST mode need the changes of other nodes.
    pub fn prefixes_elsewhere(&self) -> BTreeSet<Bytes> {
        let trackers = self.trackers.read();
        let prefixes = trackers.forwarding().flat_map(|one| one.options.broadcast.iter().flatten());
        prefixes.cloned().collect()
    }

    /// Tells these clients that keys of another node have changed, with one message per prefix.
    /// Without a database, a client must be allowed to read the keys in all of them.
    pub fn broadcast_elsewhere(&self, database: Option<Database>, keys: &[Bytes], writer: u64) {
        let trackers = self.trackers.read();
        for tracker in trackers.forwarding().filter(|one| one.hears(Writer::Client(writer))) {
            let mut by_prefix: BTreeMap<usize, Vec<&[u8]>> = BTreeMap::new();
            for key in keys.iter().filter(|key| tracker.may_know(database, key)) {
                if let Some(prefix) = tracker.prefix_of(key) {
                    by_prefix.entry(prefix).or_default().push(key);
                }
            }
            by_prefix.values().for_each(|keys| tracker.forget_keys(Database::SPREAD, keys, 0));
        }
    }

    /// Tells these clients that any key of another node may have changed.
    pub fn broadcast_all_elsewhere(&self) {
        self.trackers.read().forwarding().for_each(Tracker::forget_all);
    }

    /// Reports that all keys of other nodes may have changed. Only clients are told: nodes that
    /// told each other would never end.
    pub fn all_changed_elsewhere(&self) {
        for group in self.groups.get().into_iter().flat_map(|table| table.iter()) {
            self.retain(group, |_, who| matches!(who, Who::Node(_)));
        }
        let trackers = self.trackers.read();
        let clients = trackers.all.values().filter(|one| matches!(one.who, Who::Client(_)));
        clients.for_each(|tracker| tracker.forget_all());
    }
}
