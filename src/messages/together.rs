//! Invalidations for clients in BCAST mode: the keys that a command, transaction or batch changes
//! are one message for each prefix, as in Redis.

use super::tracking::Tracker;
use crate::limits::BROADCAST_KEYS_MAX;
use cluster::database::Database;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the keys of a message have in common: the index of their prefix, their database, and the ID
/// of their writer.
type Subject = (usize, Database, u64);

/// Keys that a client will be told of.
struct Waiting {
    tracker: Arc<Tracker>,
    subject: Subject,
    keys: BTreeSet<Box<[u8]>>,
}

thread_local! {
    static WAITING: RefCell<Vec<Waiting>> = const { RefCell::new(Vec::new()) };
    static IS_EMPTY: Cell<bool> = const { Cell::new(true) };
}

/// Adds a key to the next message of a client.
pub(super) fn add(tracker: &Arc<Tracker>, subject: Subject, key: &[u8]) {
    WAITING.with_borrow_mut(|all| {
        IS_EMPTY.set(false);
        let is_it = |one: &Waiting| one.subject == subject && Arc::ptr_eq(&one.tracker, tracker);
        let at = all.iter().position(is_it).unwrap_or_else(|| {
            all.push(Waiting { tracker: tracker.clone(), subject, keys: BTreeSet::new() });
            all.len() - 1
        });
        all[at].keys.insert(key.into());
        if all[at].keys.len() >= BROADCAST_KEYS_MAX {
            all.swap_remove(at).send();
        }
    });
}

/// Sends what this thread has collected.
#[inline]
pub(super) fn send() {
    if !IS_EMPTY.replace(true) {
        WAITING.take().into_iter().for_each(Waiting::send);
    }
}

impl Waiting {
    #[cold]
    fn send(self) {
        let keys: Vec<&[u8]> = self.keys.iter().map(|key| &**key).collect();
        let (_, database, writer) = self.subject;
        self.tracker.forget_keys(database, &keys, writer);
    }
}
