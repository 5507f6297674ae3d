//! The clients of this node to which clients of other nodes redirect their invalidations.

use super::{Inbox, Message};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// Receivers by client ID. A client stays one until it disconnects.
#[derive(Debug, Default)]
pub struct Receivers {
    by_id: Mutex<BTreeMap<u64, Weak<dyn Inbox>>>,
    /// Their number at which those that have disconnected are removed.
    prune_at: AtomicUsize,
}

impl Receivers {
    /// Adds a client.
    pub fn add(&self, id: u64, inbox: Weak<dyn Inbox>) {
        let mut all = self.by_id.lock();
        if all.insert(id, inbox).is_none() && all.len() >= self.prune_at.load(Ordering::Relaxed) {
            all.retain(|_, inbox| inbox.strong_count() > 0);
            self.prune_at.store(2 * all.len(), Ordering::Relaxed);
        }
    }

    /// The inbox of a client, if it is a receiver and still connected.
    pub fn get(&self, id: u64) -> Option<Arc<dyn Inbox>> {
        let inbox = self.by_id.lock().get(&id)?.upgrade();
        inbox.filter(|inbox| inbox.is_open())
    }

    /// Invalidates the whole cache of each receiver, because invalidations were lost.
    pub fn invalidate_all(&self) {
        let all: Vec<_> = self.by_id.lock().values().filter_map(Weak::upgrade).collect();
        let message = Message::invalidation(None);
        all.iter().for_each(|inbox| inbox.push(&message));
    }
}
