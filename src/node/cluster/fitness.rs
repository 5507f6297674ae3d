//! Passes the state of this node's log and data links to `cluster::liveness::Withdrawal`, and
//! carries out its decisions and `wal.on_error`.

use super::Glue;
use cluster::control::{ControlCommand, GroupChange};
use cluster::liveness::{Fault, Fitness, Impairment};
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_common::config::OnError;
use crabcache_wal::wal::log::{Log, LogState};

impl Glue {
    /// Checks the log and the data links, and gives up the lease while they do not work.
    pub(super) fn check_fitness(&self) {
        let (published, now) = (self.control.published(), Millis(clock::boot_millis()));
        let (mut withdrawal, endpoint) = (self.withdrawal.borrow_mut(), &self.copies.endpoint);
        for node in withdrawal.probes(|node| endpoint.probe_replies(node), &published, now) {
            endpoint.probe(node);
        }
        self.control.set_responsive(withdrawal.responsive());
        let log = self.shared.log.as_deref();
        let (log_fault, reports) = (log.and_then(check_log), self.control.impairments());
        let report = withdrawal.update(log_fault, &reports, &published, now);
        log_change(&self.control.set_impairment(report.clone()), &report);
        self.copies.followers.set_impairments(reports);
        let view = self.control.reachability();
        withdrawal.watch_successors(self.control.lease_ok(), &view, &published, now);
        self.submit(withdrawal.release(&published, now));

        let Some(log) = log else { return };
        let is_leased = self.shared.views.get().is_some_and(|view| view.is_leased());
        log.set_offline(log_fault.is_some() && !is_leased);
        if report.fitness.is_withdrawn()
            && log.is_offline()
            && log.on_error() == OnError::Stop
            && !self.shared.status.flags().is_ending()
        {
            tracing::error!("stopping: wal.on_error = \"stop\"");
            self.server.end();
        }
    }

    /// Proposes changes of this node's groups. Some have to wait for [`Glue::check_fitness`].
    pub(super) fn propose(&self, changes: Vec<GroupChange>) {
        self.submit(self.withdrawal.borrow_mut().hold_back(changes, &self.control.published()));
    }

    fn submit(&self, changes: Vec<GroupChange>) {
        if changes.is_empty() {
            return;
        }
        let control = self.control.clone();
        tokio::spawn(async move {
            if let Err(error) = control.propose(ControlCommand::Change(changes)).await {
                tracing::debug!(%error, "a cluster change was not committed");
            }
        });
    }
}

/// Returns why the log makes no progress, unless the node may continue without it.
fn check_log(log: &Log) -> Option<Fault> {
    log.check_disk();
    if log.on_error() == OnError::ContinueWithoutWal {
        // This cannot be undone, so it happens only once clients have to wait.
        if log.is_stalled() && log.delays_clients() {
            log.give_up(log.stall_reason());
        }
        return None;
    }
    if log.is_stalled() {
        return Some(Fault::DiskStalled);
    }
    matches!(log.state(), LogState::Failing(_)).then_some(Fault::LogFailing)
}

fn log_change(before: &Impairment, report: &Impairment) {
    for (node, _) in &report.broken_links {
        if before.broken_links.iter().all(|(known, _)| known != node) {
            tracing::warn!(node = node.number(), "a node is up, but the data link to it is down");
        }
    }
    match report.fitness {
        unchanged if unchanged == before.fitness => {}
        Fitness::Faulty(fault) => tracing::warn!("this node is impaired: {}", fault.description()),
        Fitness::Withdrawn(fault) => {
            tracing::warn!("this node gives up its groups: {}", fault.description());
        }
        Fitness::Recovering => tracing::info!("this node works again, and rejoins as a replica"),
        Fitness::Fit => tracing::info!("this node is fit to be a primary again"),
    }
}
