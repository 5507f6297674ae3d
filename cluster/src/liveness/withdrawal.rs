//! Decides whether a node whose disk is stalled gives up its lease, so that its groups fail over.
//! A handover would not work, because the node may be unable to write its Raft log.

use crate::control::GroupConfig;
use crate::node::{Member, NodeId};
use crate::published::Published;
use crate::slot::Group;
use crate::time::Millis;

/// How long a node waits for the failover. The other disks may be stalled too, so it then requests
/// its lease again. It gets none if there was a failover that it could not apply.
const ATTEMPT_HEARTBEATS: u64 = 50;
/// The time from one attempt to the next.
const RETRY_HEARTBEATS: u64 = 600;

/// A node's attempts to withdraw during one stall.
#[derive(Clone, Copy, Debug, Default)]
pub struct Withdrawal {
    attempted: Option<Millis>,
}

impl Withdrawal {
    /// Returns whether the node should be without a lease now.
    pub fn update(&mut self, is_stalled: bool, cluster: &Published, now: Millis) -> bool {
        let heartbeat_ms = u64::from(cluster.state.settings.heartbeat_ms);
        self.attempted
            .take_if(|at| !is_stalled || now.since(*at) >= RETRY_HEARTBEATS * heartbeat_ms);
        let Some(me) = cluster.me.filter(|me| is_stalled && is_replaceable(cluster, *me)) else {
            return false;
        };
        now.since(*self.attempted.get_or_insert(now)) < ATTEMPT_HEARTBEATS * heartbeat_ms
            || cluster.state.groups_with_pinned().all(|(_, config)| config.primary != Some(me))
    }
}

/// Whether the other nodes have a majority, and enough in-sync replicas of all groups of `me`.
fn is_replaceable(cluster: &Published, me: Member) -> bool {
    let Published { state, voters, down, .. } = cluster;
    let remains = |node: NodeId| node != me.node && !down.contains(&node);
    let is_covered = |(group, config): (Group, &GroupConfig)| {
        let others = config.in_sync.iter().filter(|it| remains(it.node) && state.is_current(**it));
        !config.in_sync.contains(&me) || others.count() >= state.settings.floor(group.database())
    };
    2 * voters.iter().filter(|voter| remains(**voter)).count() > voters.len()
        && state.groups_with_pinned().all(is_covered)
}

#[cfg(test)]
mod tests {
    use super::{Millis, NodeId, Published, Withdrawal};
    use crate::control::{ControlCommand, ControlState, Settings};
    use crate::node::{ClusterId, Registration};

    /// A new cluster as node 1 sees it.
    fn cluster(count: u64, factor: u8) -> Published {
        let ids = (1..=count).filter_map(NodeId::new);
        let nodes = ids.clone().map(|id| Registration::new(id, id.number())).collect();
        let (mut state, settings) =
            (ControlState::blank(), Settings { factor, ..Settings::default() });
        state.apply(&ControlCommand::Form { cluster: ClusterId(1), settings, nodes });
        let me = state.member(NodeId::new(1).unwrap());
        Published { me, voters: ids.collect(), ..Published::of(state) }
    }

    #[test]
    fn node_withdraws_only_if_others_can_take_over() {
        let withdraws = |cluster| Withdrawal::default().update(true, &cluster, Millis(0));
        assert!(withdraws(cluster(3, 2)));
        assert!(!withdraws(cluster(1, 2)));
        assert!(!withdraws(cluster(3, 1)), "it has the only copies");
        let one_down = |it| Published { down: NodeId::new(2).into_iter().collect(), ..it };
        assert!(!withdraws(one_down(cluster(3, 3))), "no majority would remain");
        assert!(!withdraws(one_down(cluster(5, 2))), "some of its replicas are down");
        assert!(withdraws(one_down(cluster(5, 3))));
    }

    #[test]
    fn node_returns_without_a_failover_and_tries_again_later() {
        let (cluster, mut withdrawal) = (cluster(3, 2), Withdrawal::default());
        let times = [0, 4999, 5000, 59_999, 60_000];
        let withdrawn = times.map(|ms| withdrawal.update(true, &cluster, Millis(ms)));
        assert_eq!(withdrawn, [true, true, false, false, true]);
        assert!(!withdrawal.update(false, &cluster, Millis(60_001)));
    }
}
