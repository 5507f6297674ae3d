//! The data thread's part in synchronous replication: acknowledges stored records, publishes commit
//! positions, and keeps a long command on one shard from delaying both.

use super::inner::{Inner, now};
use crate::clock;
use crate::engine::Engine;
use crate::limits::REPLICATION_SHARD_WAIT_MS_MAX;
use cluster::database::DatabaseSet;
use cluster::slot::Group;
use std::collections::BTreeSet;
use std::time::Duration;

/// The shards that a long command holds.
#[derive(Default)]
pub(super) struct BusyShards(BTreeSet<usize>);

impl BusyShards {
    /// Whether the group's shard is known to be busy, or stays locked for too long.
    pub(super) fn blocks(&mut self, engine: &Engine, group: Group) -> bool {
        let (shard, wait) = (engine.shard_of_group(group), REPLICATION_SHARD_WAIT_MS_MAX);
        self.0.contains(&shard)
            || engine.lock_soon(shard, Duration::from_millis(wait)).is_none()
                && self.0.insert(shard)
    }
}

impl Inner {
    pub(super) fn apply_modes(&mut self, synchronous: DatabaseSet) {
        if self.world.is_none() || self.synchronous != synchronous {
            self.synchronous = synchronous;
            // Clients of synchronous databases wait for this thread.
            if synchronous.is_empty() {
                clock::give_way()
            } else {
                clock::restore_priority()
            }
            self.engine.log_commands_whole(synchronous);
            (self.on_modes)(synchronous);
        }
    }

    /// Acknowledges what is stored, and returns whether the rest needs a round of the log.
    pub(super) fn report_stored(&mut self) -> bool {
        let core = self.core.as_mut().filter(|_| !self.synchronous.is_empty());
        core.is_some_and(|core| core.report_stored(|group| self.source.stored(group)))
    }

    /// Publishes commit positions, and wakes the clients that wait for them or for a lease.
    pub(super) fn publish_commits(&mut self) {
        let Some(core) = &mut self.core else { return };
        let (now, mut has_changed, mut has_opened) = (now(), false, false);
        core.poll_commits(now, |group, commit| {
            let before = self.commits.get(group);
            if before != commit {
                has_changed = true;
                has_opened |= !before.is_open(commit.epoch, now) && now < commit.lease;
                self.commits.set(group, commit);
            }
        });
        if has_changed {
            self.commits.end_round();
        }
        if has_opened {
            (self.on_roles)();
        }
    }

    pub(super) fn tick_commits(&mut self) {
        let (Some(core), engine) = (&mut self.core, &self.engine) else { return };
        self.busy.0.retain(|shard| engine.try_lock(*shard).is_none());
        core.resume(|group| !self.busy.0.contains(&engine.shard_of_group(group)));
        self.commits.set_lag_ms(core.commit_lag_ms(now()));
        // Lets held replies time out.
        self.commits.end_round();
    }
}
