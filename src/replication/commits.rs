//! The data thread's part in synchronous replication: acknowledges stored records and publishes
//! commit positions.

use super::busy::SHARD_WAIT;
use super::inner::{Inner, now};
use crate::clock;
use cluster::database::DatabaseSet;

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
            // The mode must reach every shard before anything else happens, but records keep
            // leaving meanwhile. A broken stream is noticed again afterwards.
            for shard in self.engine.all_shards() {
                while self.engine.lock_soon(shard, SHARD_WAIT).is_none() {
                    self.take_log();
                    self.send_records();
                }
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
        let Some(core) = &self.core else { return };
        self.commits.set_lag_ms(core.commit_lag_ms(now()));
        // Lets held replies time out.
        self.commits.end_round();
    }
}
