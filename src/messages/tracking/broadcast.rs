//! BCAST mode: finds the trackers of a key by its prefixes. As in Redis, the keys that a command,
//! transaction or batch changes are one message for each prefix.

use super::tracker::{ChangedKey, Tracker, Who, Writer, report};
use crate::limits::BROADCAST_KEYS_MAX;
use bytes::Bytes;
use cluster::database::Database;
use std::cell::{Cell, RefCell};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The trackers of a prefix. Keys that wait to be reported keep those of the time of their change.
pub(super) type PrefixTrackers = Arc<BTreeMap<Who, Arc<Tracker>>>;

/// The prefixes of all trackers in BCAST mode.
#[derive(Debug, Default)]
pub(super) struct Prefixes {
    by_name: BTreeMap<Bytes, PrefixTrackers>,
    /// How many prefixes have each length.
    lengths: BTreeMap<usize, usize>,
}

/// The prefixes of a tracker without those that begin with another one, so that a key has one.
fn shortest_prefixes(tracker: &Tracker) -> Vec<&Bytes> {
    let mut prefixes: Vec<&Bytes> = tracker.options.broadcast.iter().flatten().collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|next, kept| next.starts_with(kept));
    prefixes
}

impl Prefixes {
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&Bytes, &PrefixTrackers)> {
        self.by_name.iter()
    }

    pub(super) fn add(&mut self, tracker: &Arc<Tracker>) {
        for name in shortest_prefixes(tracker) {
            let trackers = self.by_name.entry(name.clone()).or_insert_with(|| {
                *self.lengths.entry(name.len()).or_default() += 1;
                Arc::default()
            });
            Arc::make_mut(trackers).insert(tracker.who, tracker.clone());
        }
    }

    pub(super) fn remove(&mut self, tracker: &Tracker) {
        for name in shortest_prefixes(tracker) {
            let Some(trackers) = self.by_name.get_mut(name) else { continue };
            Arc::make_mut(trackers).remove(&tracker.who);
            if trackers.is_empty()
                && let Entry::Occupied(mut count) = self.lengths.entry(name.len())
            {
                self.by_name.remove(name);
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }

    /// The prefixes of a key, with their trackers.
    pub(super) fn of(&self, key: &[u8]) -> impl Iterator<Item = (&Bytes, &PrefixTrackers)> {
        let starts = self.lengths.keys().map_while(|len| key.get(..*len));
        starts.filter_map(|start| self.by_name.get_key_value(start))
    }
}

/// Reports keys to those trackers of their prefix that hear of this writer.
pub(super) fn send(trackers: &PrefixTrackers, keys: &[ChangedKey<'_>], writer: Writer) {
    let hearing = trackers.values().map(|it| &**it).filter(|it| it.hears(writer));
    report(hearing, keys, writer.id());
}

/// Changed keys with one prefix and one writer.
struct Collected {
    /// Prefixes are reported in the order of their first change.
    order: usize,
    trackers: PrefixTrackers,
    keys: BTreeSet<(Box<[u8]>, Database)>,
}

/// A prefix, the address of its trackers, and a writer.
type Subject = (Bytes, usize, Writer);

thread_local! {
    static COLLECTED: RefCell<BTreeMap<Subject, Collected>> = RefCell::default();
    static IS_EMPTY: Cell<bool> = const { Cell::new(true) };
}

/// Adds a key to the next message for the trackers of a prefix.
pub(super) fn collect(
    (prefix, trackers): (&Bytes, &PrefixTrackers),
    (database, key): (Database, &[u8]),
    writer: Writer,
) {
    IS_EMPTY.set(false);
    let subject = (prefix.clone(), Arc::as_ptr(trackers).addr(), writer);
    COLLECTED.with_borrow_mut(|all| {
        let order = all.len();
        let new = || Collected { order, trackers: trackers.clone(), keys: BTreeSet::new() };
        let collected = all.entry(subject).or_insert_with(new);
        collected.keys.insert((key.into(), database));
        if collected.keys.len() >= BROADCAST_KEYS_MAX {
            collected.send(writer);
        }
    });
}

/// Sends what this thread has collected.
#[inline]
pub(in crate::messages) fn send_broadcasts() {
    if !IS_EMPTY.replace(true) {
        send_collected();
    }
}

#[cold]
fn send_collected() {
    let mut all = Vec::from_iter(COLLECTED.take());
    all.sort_unstable_by_key(|(_, collected)| collected.order);
    for ((_, _, writer), mut collected) in all {
        collected.send(writer);
    }
}

impl Collected {
    fn send(&mut self, writer: Writer) {
        let keys = std::mem::take(&mut self.keys);
        let keys: Vec<_> = keys.iter().map(|(key, database)| (&**key, Some(*database))).collect();
        send(&self.trackers, &keys, writer);
    }
}
