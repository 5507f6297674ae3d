//! Acknowledges the stored records of synchronous groups, and publishes their commit positions.

use super::{Host, State};

/// Queues acknowledgements and lease requests, and wakes the clients whose replies are ready.
pub(super) fn advance_commits<H: Host>(host: &H, state: &mut State<H::Link>) {
    let (Some(core), now) = (&mut state.core, host.now()) else { return };
    let needs_log = core.report_stored(|group| host.stored(group));
    if needs_log && !std::mem::replace(&mut state.awaits_log, true) {
        host.request_sync();
    }
    core.request_leases(now);
    core.poll_commits(now, |group, commit| {
        let before = host.commit(group);
        if before != commit {
            state.wakes_clients = true;
            state.has_opened |= !before.is_open(commit.epoch, now) && now < commit.lease;
            host.set_commit(group, commit);
        }
    });
}
