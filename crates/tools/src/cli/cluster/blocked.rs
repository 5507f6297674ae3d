//! Detects that the groups of a change have stopped moving because nodes lack memory.

use super::document::{Move, Status};
use crate::cli::client::CallError;
use crate::limits::operators::ADMIN_BLOCKED_MS_MAX;
use crabcache_common::clock;
use crabcache_common::vitals::{Finding, REPLICAS_DO_NOT_FIT};

/// Follows whether a change waits for memory.
#[derive(Default)]
pub(super) struct Blocked {
    /// The topology version at which it began to wait, and when, in monotonic milliseconds.
    since: Option<(u64, u64)>,
}

impl Blocked {
    /// Fails once nothing has moved for a while for lack of memory. `undo` says how to cancel.
    pub(super) fn check(&mut self, status: &Status, undo: &str) -> Result<(), CallError> {
        let Some(finding) = blocking_finding(status) else {
            self.since = None;
            return Ok(());
        };
        let now_ms = clock::monotonic_nanos() / 1_000_000;
        self.since.take_if(|(version, _)| *version != status.version);
        let (_, since_ms) = *self.since.get_or_insert((status.version, now_ms));
        if now_ms - since_ms < ADMIN_BLOCKED_MS_MAX {
            return Ok(());
        }
        Err(CallError::Other(format!(
            "stopped: {}. No data was lost, and the operation continues when there is memory{undo}",
            finding.line()
        )))
    }
}

/// The finding of a node without memory, if no group is being copied to another node.
fn blocking_finding(status: &Status) -> Option<Finding> {
    let mut full = status.findings();
    full.retain(|finding| finding.code == REPLICAS_DO_NOT_FIT);
    let is_full = |node: &u64| full.iter().any(|finding| finding.node == Some(*node));
    let is_copied =
        |one: &Move| one.target.iter().any(|node| !one.holders.contains(node) && !is_full(node));
    if status.all_moves().any(is_copied) { None } else { full.into_iter().next() }
}
