//! The clients of this node to which clients of other nodes redirect their invalidations.

use super::{Inbox, Message};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Receivers by client ID. A client stays one until it disconnects.
#[derive(Debug, Default)]
pub struct Receivers(Mutex<BTreeMap<u64, Weak<dyn Inbox>>>);

impl Receivers {
    /// Adds a client, and removes those that have disconnected.
    pub fn add(&self, id: u64, inbox: Weak<dyn Inbox>) {
        let mut all = self.0.lock();
        all.retain(|_, inbox| inbox.strong_count() > 0);
        all.insert(id, inbox);
    }

    /// The inbox of a client, if it is a receiver and still connected.
    pub fn get(&self, id: u64) -> Option<Arc<dyn Inbox>> {
        let inbox = self.0.lock().get(&id)?.upgrade();
        inbox.filter(|inbox| inbox.is_open())
    }

    /// Invalidates the whole cache of each receiver, because invalidations were lost.
    pub fn invalidate_all(&self) {
        let all: Vec<_> = self.0.lock().values().filter_map(Weak::upgrade).collect();
        let message = Message::invalidation(None);
        all.iter().for_each(|inbox| inbox.push(&message));
    }
}
