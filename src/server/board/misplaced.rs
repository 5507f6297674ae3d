//! Supplies the placement and the nodes' reports for the finding `misplaced_primary`.

use super::super::Operator;
use super::super::admin_cluster::status::Seen;
use cluster::database::{Database, DatabaseSet};
use crabcache_common::clock;
use crabcache_common::limits::board::{MISPLACED_END_OPS, MISPLACED_MS};
use crabcache_common::vitals::{
    Finding, MisplacedTiming, Misplacement, Placement, Series, recent_peak,
};

/// What a primary remembers between two comparisons.
#[derive(Default)]
pub(super) struct Misplaced {
    misplacement: Misplacement,
    /// The monotonic time in milliseconds from which the next comparison is due.
    due_ms: u64,
    pub(super) finding: Option<Finding>,
}

pub(super) fn timing() -> MisplacedTiming {
    MisplacedTiming { report_ms: clock::timeout_ms("MISPLACED_MS", MISPLACED_MS) }
}

impl Operator {
    /// Compares where the clients of this node's pinned databases are connected.
    pub(super) async fn compare_client_rates(&self) {
        let (Some(me), Some(seen)) = (self.number(), self.seen()) else { return };
        let (placement, timing) = (placement(&seen), timing());
        let now_ms = clock::monotonic_nanos() / 1_000_000;
        let is_due = {
            let inner = self.board.inner.lock();
            // The nodes of a large cluster do not otherwise poll each other, nor stay connected.
            let is_busy = recent_peak(&inner.history.line(Series::PeerOps)) >= MISPLACED_END_OPS;
            is_busy && !placement.databases.is_empty() && now_ms >= inner.misplaced.due_ms
        };
        let mut reports = Vec::new();
        if is_due {
            self.board.inner.lock().misplaced.due_ms = now_ms + timing.interval_ms();
            reports = self.reports(Some(&seen)).await;
            reports.push(self.vitals());
        }
        if reports.len() < seen.up.len() {
            // The clients of a node that has not replied could be the majority.
            reports.clear();
        }
        let misplaced = &mut self.board.inner.lock().misplaced;
        misplaced.misplacement.update(&placement, &reports, timing, now_ms);
        misplaced.finding = misplaced.misplacement.finding(me, &placement, timing);
    }
}

fn placement(seen: &Seen) -> Placement {
    let Some(me) = seen.published.me.filter(|_| seen.leased) else { return Placement::default() };
    let state = &seen.published.state;
    let stays = state.pinned_groups().filter(|(_, config)| {
        config.primary == Some(me) && config.target.first() == Some(&me.node)
    });
    let databases: DatabaseSet = stays.map(|(group, _)| group.database()).collect();
    let follows = |it: &Database| it.group().is_some_and(|group| state.follows_standalone(group));
    let receivers = state
        .nodes
        .iter()
        .filter(|(id, node)| **id != me.node && node.takes_copies() && seen.up.contains(*id));
    Placement {
        databases,
        followers: Database::pinned().filter(follows).collect(),
        receivers: receivers.map(|(id, _)| id.number()).collect(),
    }
}
