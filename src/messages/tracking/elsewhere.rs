//! Applies what other nodes report about their keys to the tracking clients of this one.

use super::tracker::{ChangedKey, Writer, report};
use super::{Tracking, Who};
use bytes::Bytes;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use std::collections::{BTreeMap, BTreeSet};

impl Tracking {
    /// Registers a key that a forwarded script reads for this client.
    pub fn read_elsewhere(&self, client: u64, database: Database, key: &[u8]) {
        if let Some(tracker) = self.tracker(Who::Client(client)) {
            self.remember(&tracker, database, key);
        }
    }

    /// Reports that a registered key of another node has changed. `writer` is the ID of the client
    /// of this node that did it, or 0. Clients in BCAST mode get a report of their own.
    pub fn changed_elsewhere(&self, database: Database, key: &[u8], writer: u64) {
        self.invalidate_registered(&self.trackers.read(), database, key, Writer::Client(writer));
    }

    /// Invalidates a key for the clients that read replicas, before its replica repeats a change.
    /// The primary does not know that they have read it.
    pub(crate) fn forget_replica_key(&self, database: Database, key: &[u8]) {
        if self.keys() > 0 {
            self.invalidate_registered(&self.trackers.read(), database, key, Writer::Primary);
        }
    }

    /// Invalidates all keys of these groups for the clients that read replicas.
    pub(crate) fn forget_replicas(&self, groups: &GroupSet) {
        self.invalidate_groups(groups.iter(), Writer::Primary);
    }

    /// The prefixes for which clients in BCAST mode need the changes of other nodes.
    pub fn prefixes_elsewhere(&self) -> BTreeSet<Bytes> {
        let trackers = self.trackers.read();
        let prefixes = trackers.prefixes.iter();
        let wanted = prefixes.filter(|(_, all)| all.values().any(|it| it.reads_other_nodes()));
        wanted.map(|(prefix, _)| prefix.clone()).collect()
    }

    /// Tells these clients that keys of another node have changed, with one message per prefix.
    /// Without a database, a client must be allowed to read the keys in all of them.
    pub fn broadcast_elsewhere(&self, database: Option<Database>, keys: &[Bytes], writer: u64) {
        let trackers = self.trackers.read();
        let mut by_prefix: BTreeMap<_, (_, Vec<ChangedKey<'_>>)> = BTreeMap::new();
        for key in keys {
            for (prefix, all) in trackers.prefixes.of(key) {
                by_prefix.entry(prefix).or_insert((all, Vec::new())).1.push((key, database));
            }
        }
        for (all, keys) in by_prefix.into_values() {
            let forwarding = all.values().map(|it| &**it).filter(|it| it.reads_other_nodes());
            report(forwarding.filter(|it| it.hears(Writer::Client(writer))), &keys, 0);
        }
    }

    /// Tells these clients that any key of another node may have changed.
    pub fn broadcast_all_elsewhere(&self) {
        let trackers = self.trackers.read();
        let forwarding = trackers.broadcast.values().filter(|it| it.reads_other_nodes());
        forwarding.for_each(|tracker| tracker.forget_all());
    }

    /// Reports that all keys of other nodes may have changed. Only clients are told: nodes that
    /// told each other would never end.
    pub fn all_changed_elsewhere(&self) {
        for group in Group::with_pinned() {
            self.table.retain(group, |_, who| matches!(who, Who::Node(_)));
        }
        let trackers = self.trackers.read();
        let clients = trackers.all.values().filter(|one| matches!(one.who, Who::Client(_)));
        clients.for_each(|tracker| tracker.forget_all());
    }
}
