//! A cluster that is not active recovers its synchronous groups by itself.

#![allow(clippy::unwrap_used)]

use cluster::control::{
    Change, ControlCommand, ControlState, Health, Position, Replicas, Settings, plan,
    positions_wanted,
};
use cluster::database::Database;
use cluster::node::{ClusterId, NodeId, Registration};
use cluster::record::{Epoch, Seq};
use cluster::standby::Role;
use cluster::time::Millis;

fn node(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// Three nodes with a synchronous database 16, which have all crashed and started again.
fn after_power_cut(role: Role) -> ControlState {
    let mut state = ControlState::blank();
    let mut settings = Settings::default();
    settings.extended.sync_databases = [Database::STANDALONE].into_iter().collect();
    let nodes = (1..=3).map(|number| Registration::current(node(number), 1));
    state.apply(&ControlCommand::form(ClusterId(1), settings, nodes.collect()));
    state.pairing.role = role;
    for number in 1..=3 {
        let started = Registration { restored: true, ..Registration::current(node(number), 2) };
        state.apply(&ControlCommand::Register(started));
    }
    state
}

/// The node from which database 16 is recovered, if `longest` has the longest log.
fn recovered_from(state: &ControlState, up: &[u64], longest: u64) -> Option<NodeId> {
    let mut health = Health { up: up.iter().copied().map(node).collect(), ..Health::default() };
    for (asked, groups) in positions_wanted(state, &health) {
        let at = Position { epoch: Epoch(1), seq: Seq(5 + u64::from(asked == node(longest))) };
        let positions = groups.into_iter().map(|group| (group, at)).collect();
        health.add_answer(asked, Replicas { positions, ..Replicas::default() });
    }
    let changes = plan(state, &health, Millis(0)).into_iter().flat_map(|command| match command {
        ControlCommand::Change(changes) => changes,
        _ => Vec::new(),
    });
    let mut own = changes.filter(|it| it.group.database() == Database::STANDALONE);
    own.next().map(|it| match it.change {
        Change::Recreate { to } => to.node,
        other => panic!("{other:?}"),
    })
}

#[test]
fn the_longest_log_counts_once_all_nodes_are_up() {
    for role in [Role::Standby, Role::Superseded] {
        let state = after_power_cut(role);
        for longest in 1..=3 {
            assert_eq!(recovered_from(&state, &[1, 2, 3], longest), Some(node(longest)));
        }
        for up in [[1, 2], [1, 3], [2, 3]] {
            assert_eq!(recovered_from(&state, &up, up[0]), None, "{up:?}");
        }
    }
}

#[test]
fn an_active_cluster_waits_for_its_operator() {
    assert_eq!(recovered_from(&after_power_cut(Role::Active), &[1, 2, 3], 1), None);
}
