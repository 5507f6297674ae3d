//! Acknowledges the stored records of synchronous groups, and publishes their commit positions.

use super::shared::{Locked, Shared, now};
use std::sync::{Arc, Weak};
use std::task::Wake;

impl Shared {
    /// Queues acknowledgements and lease requests, and wakes the clients whose replies are ready.
    pub(super) fn advance_commits(&self, locked: &mut Locked<'_>) {
        let (state, now, mut has_changed) = (&mut **locked, now(), false);
        let Some(core) = &mut state.core else { return };
        let needs_log = core.report_stored(|group| self.source.stored(group));
        if needs_log && !std::mem::replace(&mut state.awaits_log, true) {
            self.source.request_round();
        }
        core.request_leases(now);
        core.poll_commits(now, |group, commit| {
            let before = self.commits.get(group);
            if before != commit {
                has_changed = true;
                state.has_opened |= !before.is_open(commit.epoch, now) && now < commit.lease;
                self.commits.set(group, commit);
            }
        });
        if has_changed {
            locked.end_round();
        }
    }
}

/// Acknowledges records on the log's thread, as soon as it has synced them.
pub(super) struct AfterSync(pub(super) Weak<Shared>);

impl Wake for AfterSync {
    fn wake(self: Arc<AfterSync>) {
        let Some(shared) = self.0.upgrade() else { return };
        let mut state = shared.lock();
        state.awaits_log = false;
        shared.settle(&mut state);
    }
}
