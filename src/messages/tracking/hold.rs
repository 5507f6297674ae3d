//! Keeps invalidations behind the reply to a forwarded blocking command. A blocked client receives
//! messages while it waits, so the invalidation for its own change could overtake that reply.

use super::{Tracker, Tracking, Who};
use crate::limits::HELD_MESSAGES_MAX;
use crate::messages::Message;
use std::sync::Arc;

/// A client's invalidations wait until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Hold(Arc<Tracker>);

impl Tracking {
    /// Holds back the invalidations of a client; `None` if it does not track.
    pub fn hold(&self, client: u64) -> Option<Hold> {
        let tracker = self.tracker(Who::Client(client))?;
        tracker.held.lock().get_or_insert_default();
        Some(Hold(tracker))
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let held = self.0.held.lock().take();
        held.iter().flatten().for_each(|message| self.0.send(message));
    }
}

impl Tracker {
    /// Keeps a message for later, and returns whether it does.
    pub(super) fn hold_back(&self, message: &Message) -> bool {
        let mut held = self.held.lock();
        let held = held.as_mut().filter(|held| held.len() < HELD_MESSAGES_MAX);
        held.map(|held| held.push(message.clone())).is_some()
    }
}
