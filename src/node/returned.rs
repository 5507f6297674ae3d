//! Tracks whether a started node has complete replicas of all its groups. Until then the next node
//! must not be restarted: it may have the only replica. Knows no clock and no health page.

use crate::limits::{ALONE_MS, SETTLE_MS_MAX};
use cluster::control::{ControlState, GroupConfig};
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_control::control::Published;

/// The node's progress since it started. It never regresses: later moves of groups and the loss of
/// another node do not make a node unready.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Returned {
    /// When the node began to follow the cluster.
    started_ms: u64,
    /// Since when no other node could serve in its place.
    alone_ms: Option<u64>,
    /// Whether the node has had complete replicas of all its groups, or the wait has timed out.
    pub(super) is_settled: bool,
    /// Whether clients may be sent here.
    pub(super) admits: bool,
}

impl Returned {
    /// The state of a node that begins to follow the cluster now.
    pub(super) fn of_start(started_ms: u64) -> Returned {
        Returned { started_ms, ..Returned::default() }
    }

    /// Updates the state from the current view of the cluster. `leased`: a majority answers this
    /// node, so it knows which nodes are down.
    ///
    /// Clients are sent to a node that has not caught up only if no other node has: after all nodes
    /// were lost at once, a load balancer must still find one.
    pub(super) fn look(self, published: &Published, leased: bool, now_ms: u64) -> Returned {
        let Some(me) = published.me.map(|me| me.node) else { return self };
        if self.is_settled {
            return self;
        }
        let state = &published.state;
        let is_there = |node: &NodeId| *node != me && !published.down.contains(node);
        let has_copies = |node: &NodeId| keeps_any(state, *node) && is_complete(published, *node);
        let is_late = now_ms.saturating_sub(self.started_ms) >= SETTLE_MS_MAX;
        let is_settled = is_complete(published, me) && votes(published, me) || is_late;
        let is_alone = leased && !state.nodes.keys().filter(|node| is_there(node)).any(has_copies);
        let alone_ms = self.alone_ms.or(Some(now_ms)).filter(|_| is_alone);
        let is_needed = alone_ms.is_some_and(|since| now_ms.saturating_sub(since) >= ALONE_MS);
        let admits = self.admits || is_settled || is_needed;
        Returned { is_settled, admits, alone_ms, ..self }
    }
}

/// Whether some group has a primary, and no other is about to get one. A group that waits for an
/// operator or a node may wait for ever, and must not take the others out of service.
pub(super) fn is_served(published: &Published) -> bool {
    let state = &published.state;
    let is_settled = |(group, config): (Group, &GroupConfig)| {
        config.primary.is_some() || is_stranded(published, config) || needs_recovery(state, group)
    };
    state.groups_with_pinned().any(|(_, config)| config.primary.is_some())
        && state.groups_with_pinned().all(is_settled)
}

/// Whether a synchronous group has no intact replica, so that it waits for `cluster recover`.
fn needs_recovery(state: &ControlState, group: Group) -> bool {
    state.is_sync(group) && !state.group(group).in_sync.iter().any(|it| state.is_current(*it))
}

/// Whether a group has no live primary, and one of its nodes is down.
fn is_stranded(published: &Published, config: &GroupConfig) -> bool {
    let is_down = |node: NodeId| published.down.contains(&node);
    config.primary.is_none_or(|primary| is_down(primary.node)) && config.nodes().any(is_down)
}

/// Whether the node has complete replicas of all groups that it should hold. A group that is moving
/// here does not count while it has all its replicas elsewhere: the move may wait for memory.
fn is_complete(published: &Published, node: NodeId) -> bool {
    let state = &published.state;
    let has = |config: &GroupConfig| {
        let copy = || config.in_sync(node).is_some_and(|member| state.is_current(member));
        let replicas = config.in_sync.iter().filter(|member| state.is_current(**member));
        !config.target.contains(&node) || copy() || replicas.count() >= config.target.len()
    };
    state.groups_with_pinned().all(|(group, config)| {
        has(config)
            || needs_recovery(state, group)
            || group.is_pinned() && is_stranded(published, config)
    })
}

/// Whether the node is to keep any group.
fn keeps_any(state: &ControlState, node: NodeId) -> bool {
    state.groups().any(|(_, config)| config.target.contains(&node))
}

/// Whether the node votes in the Raft group, if it should: without a disk its vote was lost with
/// its last start, and until it is back the others may need all of theirs.
fn votes(published: &Published, node: NodeId) -> bool {
    let should = published.state.nodes.get(&node).is_some_and(|known| known.voter);
    !should || published.voters.contains(&node)
}

#[cfg(test)]
mod tests {
    use super::{Returned, is_served};
    use crate::limits::{ALONE_MS, SETTLE_MS_MAX};
    use cluster::control::{Change, ControlCommand, ControlState, GroupChange, Settings};
    use cluster::database::DatabaseSet;
    use cluster::node::{ClusterId, NodeId, Registration};
    use crabcache_control::control::Published;
    use std::collections::BTreeSet;
    use std::sync::Arc;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("not 0")
    }

    fn formed() -> ControlState {
        let mut state = ControlState::blank();
        let nodes = (1..=3).map(|number| Registration::current(node(number), number)).collect();
        let (cluster, settings) = (ClusterId(7), Settings::default());
        state.apply(&ControlCommand::Form { cluster, settings, nodes });
        state
    }

    /// The cluster as node 1 knows it.
    fn seen(state: &ControlState, voters: &[u64]) -> Published {
        Published {
            topology: Arc::new(state.topology()),
            state: Arc::new(state.clone()),
            applied_index: 1,
            voters: voters.iter().copied().map(node).collect(),
            me: state.member(node(1)),
            down: BTreeSet::new(),
            leader: None,
            trouble: None,
            must_end: None,
        }
    }

    fn looks(state: &ControlState, voters: &[u64], ms: u64) -> [bool; 2] {
        let found = Returned::default().look(&seen(state, voters), true, ms);
        [found.is_settled, found.admits]
    }

    #[test]
    fn a_node_that_came_back_empty_is_ready_once_it_has_its_copies_and_its_vote() {
        let mut state = formed();
        assert_eq!(looks(&state, &[1, 2, 3], 0), [true, true], "just formed");
        state.apply(&ControlCommand::Register(Registration::current(node(1), 77)));
        assert_eq!(looks(&state, &[1, 2, 3], 0), [false, false]);
        assert_eq!(looks(&state, &[1, 2, 3], SETTLE_MS_MAX), [true, true], "not for ever");
        // Other nodes have taken over its groups and resynced all of them to it.
        let member = |number| state.member(node(number)).expect("a member");
        let mut changes = Vec::new();
        for (group, config) in state.groups_with_pinned().filter(|(_, it)| it.is_holder(node(1))) {
            let mut version = config.version..;
            let mut push = |change| {
                let version = version.next().expect("a version");
                changes.push(GroupChange { group, version, change });
            };
            let others = [2, 3].map(member);
            let by = others.into_iter().find(|m| config.in_sync.contains(m)).expect("another");
            if config.primary != Some(by) {
                push(Change::Failover { from: config.primary, to: by });
            }
            push(Change::Expand { by, add: member(1), clear: true });
        }
        state.apply(&ControlCommand::Change(changes));
        assert_eq!(looks(&state, &[2, 3], 0), [false, false], "it does not vote yet");
        assert_eq!(looks(&state, &[1, 2, 3], 0), [true, true]);
    }

    #[test]
    fn nodes_that_all_came_back_empty_are_ready() {
        let mut state = formed();
        for number in 1..=3 {
            state.apply(&ControlCommand::Register(Registration::current(node(number), 77)));
        }
        let seen = seen(&state, &[1, 2, 3]);
        let first = Returned::default().look(&seen, true, 5);
        assert!(!first.is_settled && !first.admits);
        assert!(!first.look(&seen, false, 5 + ALONE_MS).admits, "it hears nobody");
        let later = first.look(&seen, true, 5 + ALONE_MS);
        assert!(!later.is_settled && later.admits);
    }

    #[test]
    fn a_database_that_needs_recovery_leaves_the_node_ready() {
        let start = |run| Registration { restored: true, ..Registration::current(node(1), run) };
        for databases in ["0", "16"] {
            let (mut state, mut settings) = (ControlState::blank(), Settings::default());
            settings.extended.sync_databases = DatabaseSet::parse(databases).unwrap();
            state.apply(&ControlCommand::form(ClusterId(7), settings, vec![start(1)]));
            state.apply(&ControlCommand::Register(start(2)));
            assert!(!is_served(&seen(&state, &[1])));
            let change = Change::Failover { from: None, to: state.member(node(1)).unwrap() };
            let changes = state.groups_with_pinned().map(|(group, config)| GroupChange {
                group,
                version: config.version,
                change: change.clone(),
            });
            state.apply(&ControlCommand::Change(changes.collect()));
            assert!(state.groups_with_pinned().any(|(_, config)| config.primary.is_none()));
            assert!(is_served(&seen(&state, &[1])));
            assert_eq!(looks(&state, &[1], 0), [true, true]);
        }
    }

    #[test]
    fn nothing_is_taken_back() {
        let mut state = formed();
        let settled = Returned::default().look(&seen(&state, &[1, 2, 3]), true, 0);
        state.apply(&ControlCommand::Register(Registration::current(node(1), 77)));
        let later = settled.look(&seen(&state, &[2, 3]), true, 0);
        assert!(later.is_settled && later.admits);
    }
}
