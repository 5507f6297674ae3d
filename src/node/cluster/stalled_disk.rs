//! Applies `wal.on_error` to a node of a cluster whose disk has stopped responding.

use super::Glue;
use crate::clock;
use crate::config::OnError;
use cluster::time::Millis;

impl Glue {
    /// Checks the disk, and gives up the lease, the log or the process while it is stalled.
    pub(super) fn check_disk(&self) {
        let Some(log) = &self.shared.log else { return };
        log.check_disk();
        let (is_stalled, now) = (log.is_stalled(), Millis(clock::boot_millis()));
        if log.on_error() == OnError::ContinueWithoutWal {
            // This cannot be undone, so it happens only once clients have to wait.
            if is_stalled && (log.is_gating() || log.is_full()) {
                log.give_up(log.stall_reason());
            }
            return;
        }
        let published = self.control.published();
        let withdraws = self.withdrawal.borrow_mut().update(is_stalled, &published, now);
        if !self.control.set_withdrawn(withdraws) && withdraws {
            tracing::warn!("the disk is stalled: letting other nodes take over this node's groups");
        }
        let is_leased = self.shared.views.get().is_some_and(|view| view.is_leased());
        log.set_offline(is_stalled && !is_leased);
        if withdraws
            && !is_leased
            && log.on_error() == OnError::Stop
            && !self.shared.status.flags().is_ending()
        {
            tracing::error!("stopping: wal.on_error = \"stop\"");
            self.server.end();
        }
    }
}
