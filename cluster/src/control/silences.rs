//! Remembers since when nodes have left the leader's requests for their positions unanswered.

use super::health::Health;
use super::state::ControlState;
use crate::node::{Member, NodeId};
use crate::slot::Group;
use crate::time::Millis;
use std::collections::BTreeMap;

/// How long a failover that has an in-sync candidate waits for the position of a node that is up
/// but does not answer, as when its link to the leader is broken. A node that answers that it is
/// busy is awaited without a limit.
pub const POSITION_WAIT_MS: u64 = 3000;

/// For each process that the leader asks in vain, the time of the first unanswered request.
#[derive(Clone, Debug, Default)]
pub struct Silences(BTreeMap<Member, Millis>);

impl Silences {
    /// Notes which of the nodes in `asked` have no answer in `health`, and sets
    /// [`Health::unresponsive`]. Call it before each plan, also if no node was asked.
    pub fn update(
        &mut self,
        state: &ControlState,
        asked: &BTreeMap<NodeId, Vec<Group>>,
        health: &mut Health,
        now: Millis,
    ) {
        let is_busy = |node| health.busy.iter().any(|(busy, _)| *busy == node);
        let silent = asked.keys().filter(|it| !health.answered.contains(it) && !is_busy(**it));
        let since = |member| (member, self.0.get(&member).copied().unwrap_or(now));
        self.0 = silent.filter_map(|node| state.member(*node)).map(since).collect();
        let overdue = self.0.iter().filter(|(_, since)| now.since(**since) >= POSITION_WAIT_MS);
        health.unresponsive = overdue.map(|(member, _)| member.node).collect();
    }
}
