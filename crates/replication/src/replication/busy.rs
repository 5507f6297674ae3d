//! Keeps a long command on one shard from blocking the driver. While a shard is busy, the driver
//! leaves it alone: full syncs pause, and role changes wait here in order.

use super::apply::ready_groups;
use super::shared::poll;
use super::{Driver, Host};
use crate::limits::{HELD_SHARD_WAIT, REPLICATION_SHARD_WAIT_MS_MAX};
use cluster::replication::Output;
use cluster::slot::Group;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A shard that stays locked for this long is busy.
pub(super) const SHARD_WAIT: Duration = Duration::from_millis(REPLICATION_SHARD_WAIT_MS_MAX);

/// The held shard of a group. A script may hold all shards of its database, so the others that are
/// locked now are included, instead of waiting for each.
pub(super) fn held_with(host: &impl Host, group: Group) -> impl Iterator<Item = usize> {
    let engine = &host.shared().engine;
    let locked = engine.shards_of(group.database()).filter(|shard| host.is_locked(*shard));
    locked.chain([engine.shard_of_group(group)])
}

/// The shards that a long command holds.
#[derive(Default)]
pub(super) struct BusyShards {
    /// Each has the actions that wait for it.
    shards: BTreeMap<usize, Vec<Output>>,
    /// Actions whose shards were released. They must run before anything else uses those shards.
    released: VecDeque<Output>,
}

impl BusyShards {
    /// Keeps an action on a group until its shard is released.
    pub(super) fn postpone(&mut self, shard: usize, group: Group, action: Output) {
        let waiting = self.shards.entry(shard).or_default();
        // An outdated `Stop` would report the end of a log that continues.
        waiting.retain(
            |earlier| !matches!(earlier, Output::Stop(of) | Output::Resume(of) if *of == group),
        );
        waiting.push(action);
    }

    /// Releases the shards that are free again, and returns whether there were any.
    fn release(&mut self, is_locked: impl Fn(usize) -> bool) -> bool {
        let before = self.shards.len();
        let free = self.shards.extract_if(.., |shard, _| !is_locked(*shard));
        self.released.extend(free.flat_map(|(_, actions)| actions));
        self.shards.len() < before
    }
}

impl<H: Host> Driver<H> {
    /// Whether the group's shard is known to be busy, or stays locked for too long. Work on the
    /// group must then wait for [`Driver::retry_shards`].
    pub fn is_blocked(&mut self, group: Group) -> bool {
        let (shard, busy) = (self.engine.shard_of_group(group), &mut self.busy.shards);
        if !busy.contains_key(&shard) && !self.host.await_shard(shard, SHARD_WAIT) {
            for shard in held_with(&*self.host, group) {
                busy.entry(shard).or_default();
            }
        }
        busy.contains_key(&shard)
    }

    /// The next action that can run now: a released one, or else one of the state machine.
    pub(super) fn next_action(&mut self) -> Option<Output> {
        loop {
            let action = self.busy.released.pop_front().or_else(|| poll(&*self.host))?;
            match action {
                Output::Lead(group, ..)
                | Output::Stop(group)
                | Output::Resume(group)
                | Output::Drop(group)
                    if self.is_blocked(group) =>
                {
                    self.busy.postpone(self.engine.shard_of_group(group), group, action);
                }
                _ => return Some(action),
            }
        }
    }

    /// A shard for which work or uncollected records are waiting.
    pub fn awaited_shard(&self) -> Option<usize> {
        let state = self.host.lock();
        let waiting = self.busy.shards.keys().chain(&state.held_shards);
        waiting.chain(state.uncollected.keys()).next().copied()
    }

    /// Catches up on the shards that are free again. Call it often while there is an
    /// [awaited shard](Driver::awaited_shard).
    pub fn retry_shards(&mut self) {
        if let Some(shard) = self.awaited_shard() {
            // Only a waiting thread gets a turn between two long commands.
            self.host.await_shard(shard, HELD_SHARD_WAIT);
        }
        let has_released = self.busy.release(|shard| self.host.is_locked(shard));
        self.host.lock().held_shards.retain(|shard| self.host.is_locked(*shard));
        self.host.flush(true);
        if has_released {
            self.flow();
            self.apply_roles();
        }
        self.resume_skipped();
        self.pump();
    }

    /// Requests skipped records again, as far as their shards and the log can take them.
    pub(super) fn resume_skipped(&mut self) {
        let mut state = self.host.lock();
        let ready = ready_groups(&*self.host, &state);
        state.core.iter_mut().for_each(|core| core.resume(|group| ready.contains(group)));
    }
}

#[cfg(test)]
mod tests {
    use super::{BusyShards, Group};
    use cluster::record::Epoch;
    use cluster::replication::Output::{Lead, Resume, Stop};

    #[test]
    fn actions_wait_for_their_own_shard_and_outdated_ones_are_dropped() {
        let (mut busy, [first, second]) = (BusyShards::default(), [0, 1].map(Group::new));
        let (first, second) = (first.unwrap(), second.unwrap());
        let lead = Lead(first, Epoch(2), None);
        for action in [lead.clone(), Stop(first), Resume(first)] {
            busy.postpone(0, first, action);
        }
        busy.postpone(1, second, Stop(second));
        assert!(!busy.release(|_| true));
        assert!(busy.release(|shard| shard == 1));
        assert_eq!(busy.released, [lead, Resume(first)]);
    }
}
