//! Keeps a long command on one shard from blocking the data thread. While a shard is busy, the
//! thread leaves it alone: full syncs pause, and role changes wait here in order.

use super::inner::Inner;
use crate::engine::Engine;
use crate::limits::{REPLICATION_SHARD_WAIT_MS_MAX, WAL_HELD_SHARD_WAIT_MS};
use cluster::replication::Output;
use cluster::slot::Group;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A shard that stays locked for this long is busy.
pub(super) const SHARD_WAIT: Duration = Duration::from_millis(REPLICATION_SHARD_WAIT_MS_MAX);

/// The held shard of a group. A script may hold all shards of its database, so the others that are
/// locked now are included, instead of waiting for each.
pub(super) fn held_with(engine: &Engine, group: Group) -> impl Iterator<Item = usize> {
    let locked = engine.shards_of(group.database()).filter(|it| engine.peek(*it).is_none());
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
    /// Any busy shard.
    fn first(&self) -> Option<usize> {
        self.shards.keys().next().copied()
    }

    /// Whether the group's shard is known to be busy.
    fn contains(&self, engine: &Engine, group: Group) -> bool {
        self.shards.contains_key(&engine.shard_of_group(group))
    }

    /// Whether the group's shard is known to be busy, or stays locked for too long.
    pub(super) fn blocks(&mut self, engine: &Engine, group: Group) -> bool {
        let shard = engine.shard_of_group(group);
        if !self.contains(engine, group) && engine.lock_soon(shard, SHARD_WAIT).is_none() {
            for shard in held_with(engine, group) {
                self.shards.entry(shard).or_default();
            }
        }
        self.contains(engine, group)
    }

    /// Keeps an action until the group's shard is released.
    pub(super) fn postpone(&mut self, engine: &Engine, group: Group, action: Output) {
        let waiting = self.shards.entry(engine.shard_of_group(group)).or_default();
        // An outdated `Stop` would report the end of a log that continues.
        waiting.retain(
            |earlier| !matches!(earlier, Output::Stop(of) | Output::Resume(of) if *of == group),
        );
        waiting.push(action);
    }

    /// The next action that can run now: a released one, or else one from `poll`.
    fn next_action(
        &mut self,
        engine: &Engine,
        mut poll: impl FnMut() -> Option<Output>,
    ) -> Option<Output> {
        loop {
            let action = self.released.pop_front().or_else(&mut poll)?;
            match action {
                Output::Lead(group, ..)
                | Output::Stop(group)
                | Output::Resume(group)
                | Output::Drop(group)
                    if self.blocks(engine, group) =>
                {
                    self.postpone(engine, group, action);
                }
                _ => return Some(action),
            }
        }
    }

    /// Releases the shards that are free again, and returns whether there were any.
    fn release(&mut self, engine: &Engine) -> bool {
        let before = self.shards.len();
        let free = self.shards.extract_if(.., |shard, _| engine.peek(*shard).is_some());
        self.released.extend(free.flat_map(|(_, actions)| actions));
        self.shards.len() < before
    }
}

impl Inner {
    /// The next action of the state machine that does not have to wait for a shard.
    pub(super) fn next_action(&mut self) -> Option<Output> {
        self.busy.next_action(&self.engine, || self.shared.poll())
    }

    /// A shard for which work or uncollected records are waiting.
    pub(super) fn awaited_shard(&self) -> Option<usize> {
        let state = self.shared.lock();
        self.busy.first().or(state
            .held_shards
            .iter()
            .chain(state.uncollected.keys())
            .next()
            .copied())
    }

    /// Tries the awaited shards again, and returns whether busy ones were released.
    pub(super) fn retry_shards(&mut self) -> bool {
        if let Some(shard) = self.awaited_shard() {
            // Only a waiting thread gets a turn between two long commands.
            drop(self.engine.lock_soon(shard, Duration::from_millis(WAL_HELD_SHARD_WAIT_MS)));
        }
        let has_released = self.busy.release(&self.engine);
        self.shared.lock().held_shards.retain(|shard| self.engine.peek(*shard).is_none());
        self.shared.send_batch_from_pool();
        has_released
    }

    /// Requests skipped records again, as far as their shards and the log can take them.
    pub(super) fn resume_skipped(&mut self) {
        let mut state = self.shared.lock();
        let ready = self.shared.ready_groups(&state);
        state.core.iter_mut().for_each(|core| core.resume(|group| ready.contains(group)));
    }
}

#[cfg(test)]
mod tests {
    use super::{BusyShards, Engine, Group};
    use crate::engine::EngineOptions;
    use cluster::record::Epoch;
    use cluster::replication::Output::{Lead, Resume, Stop};

    #[test]
    fn actions_wait_for_their_own_shard_and_outdated_ones_are_dropped() {
        let (engine, mut busy) = (Engine::new(&EngineOptions::default()), BusyShards::default());
        let [held, free] = [0, 1].map(|number| Group::new(number).unwrap());
        let lead = Lead(held, Epoch(2), None);
        let guard = engine.lock(engine.shard_of_group(held));
        let mut actions = [lead.clone(), Stop(held), Resume(held), Stop(free)].into_iter();
        assert_eq!(busy.next_action(&engine, || actions.next()), Some(Stop(free)));
        assert!(!busy.release(&engine));
        drop(guard);
        assert!(busy.release(&engine));
        let released: Vec<_> = std::iter::from_fn(|| busy.next_action(&engine, || None)).collect();
        assert_eq!(released, [lead, Resume(held)]);
    }
}
