//! Removes the registrations of trackers that have ended. Until then they only take memory.

use super::Tracking;
use crate::limits::{TRACKING_STALE_PART, TRACKING_SWEEP_ITEMS, TRACKING_SWEEP_STEPS_MAX};
use cluster::slot::Group;
use std::sync::atomic::Ordering;

/// Where a sweep of the table continues, if one has begun.
#[derive(Debug, Default)]
pub struct Sweep(Option<(Group, u64)>);

impl Tracking {
    /// Continues a sweep for a bounded time, or begins one if enough registrations may be stale.
    /// Call it a few times per second.
    pub fn sweep(&self, Sweep(position): &mut Sweep) {
        let (stale, items) = (self.stale_items.load(Ordering::Relaxed), self.table.items());
        if position.is_none() && stale > items / TRACKING_STALE_PART {
            self.stale_items.fetch_sub(stale, Ordering::Relaxed);
            *position = Group::from_number(0).filter(|_| items > 0).map(|group| (group, 0));
        }
        for _ in 0..TRACKING_SWEEP_STEPS_MAX {
            let Some((group, from)) = *position else { return };
            let trackers = self.trackers.read();
            let exists = |who| trackers.all.contains_key(&who);
            *position = match self.table.retain_some(group, (from, TRACKING_SWEEP_ITEMS), exists) {
                Some(next) => Some((group, next)),
                None => Group::from_number(group.number() + 1).map(|next| (next, 0)),
            };
        }
    }
}
