//! One view of which nodes run and which of them reach each other. Failover, placement, the choice
//! of the leader, readiness and findings all read it.

use super::impairment::{Impairment, Impairments, heartbeat_ms};
use crate::control::ControlState;
use crate::database::Database;
use crate::mutant::Mutant;
use crate::node::NodeId;
use crate::published::Published;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// Nodes are sidelined only once a link has been broken for this many heartbeats, so that faults
/// with a common cause have all been reported.
pub(super) const CONFIRM_HEARTBEATS: u64 = 10;
/// A control link is reported once it has been broken for this many heartbeats.
const LASTING_HEARTBEATS: u64 = 30;
/// Among this many nodes with broken links, all choices of sidelined nodes are compared.
const SEARCHED_NODES_MAX: usize = 8;
/// The heartbeats between two elections against the same leader, beyond the time of the votes.
const CHALLENGE_RETRY_HEARTBEATS: u64 = 3;

/// A set of links between nodes. A link that fails in one direction is useless in both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links(BTreeSet<(NodeId, NodeId)>);

impl Links {
    /// The broken data links in these reports. Either end may report a link.
    pub fn reported(reports: &Impairments) -> Links {
        let ends = reports.iter().map(|(from, report)| (*from, &report.broken_links));
        ends.flat_map(|(from, links)| links.iter().map(move |(to, _)| (from, *to))).collect()
    }

    /// Whether the link between these nodes is in the set.
    pub fn contains(&self, a: NodeId, b: NodeId) -> bool {
        self.0.contains(&(a.min(b), a.max(b)))
    }

    /// The links, each with its lower node first.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, NodeId)> + Clone {
        self.0.iter().copied()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn count_at(&self, node: NodeId) -> usize {
        self.iter().filter(|(a, b)| *a == node || *b == node).count()
    }

    fn among(&self, includes: impl Fn(NodeId) -> bool) -> Links {
        self.iter().filter(|(a, b)| includes(*a) && includes(*b)).collect()
    }

    fn ends(&self) -> BTreeSet<NodeId> {
        self.iter().flat_map(|(a, b)| [a, b]).collect()
    }
}

impl FromIterator<(NodeId, NodeId)> for Links {
    fn from_iter<I: IntoIterator<Item = (NodeId, NodeId)>>(links: I) -> Links {
        Links(links.into_iter().map(|(a, b)| (a.min(b), a.max(b))).collect())
    }
}

/// What one node knows about the connections in its cluster. The default means that all is well.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reachability {
    /// The broken data links between nodes that are up.
    pub data: Links,
    /// The links between running nodes on which no heartbeats arrive.
    pub control: Links,
    /// Those of them that have been broken for seconds; see [`LinkAges`].
    pub lasting_control: Links,
    /// The nodes that count as down, but still run and so still have their data.
    pub running: BTreeSet<NodeId>,
    /// The fewest nodes without which all others have working data links. They give up their
    /// groups. It is empty if the others would be no majority.
    pub sidelined: BTreeSet<NodeId>,
    /// The nodes that cannot write their logs, but keep their leases for groups that no other node
    /// can serve. Their other groups fail over one by one.
    pub failing: BTreeSet<NodeId>,
    /// The nodes that report any fault of their own.
    pub faulty: BTreeSet<NodeId>,
    /// Those of them that have just given up their leases, and do not count as down yet.
    pub withdrawn: BTreeSet<NodeId>,
    /// Whether no majority of the voters has answered this node's last heartbeats.
    pub is_unanswered: bool,
}

impl Reachability {
    /// The view of the data plane, given the nodes that are up and their reports.
    pub fn of_data(state: &ControlState, up: &BTreeSet<NodeId>, reports: &Impairments) -> Self {
        let data = Links::reported(reports).among(|node| up.contains(&node));
        let confirm_ms = CONFIRM_HEARTBEATS * heartbeat_ms(state);
        let reports = reports.iter().filter(|(node, _)| up.contains(node));
        let reporting = |holds: fn(&Impairment) -> bool| {
            reports.clone().filter(|(_, report)| holds(report)).map(|(node, _)| *node).collect()
        };
        let failing = reporting(|report| report.keeps_failing);
        let faulty: BTreeSet<NodeId> = reporting(|report| report.fitness.fault().is_some());
        let withdrawn = reporting(|report| report.fitness.is_withdrawn());
        let mut links = reports.flat_map(|(_, report)| &report.broken_links);
        let is_confirmed = links.any(|(node, ms)| up.contains(node) && *ms >= confirm_ms)
            && !Mutant::PlacementIgnoresLinks.is_on();
        let sidelined = is_confirmed.then(|| fewest_to_sideline(state, &data, &faulty));
        let sidelined = sidelined.filter(|nodes| 2 * nodes.len() < up.len()).unwrap_or_default();
        Reachability { data, sidelined, failing, faulty, withdrawn, ..Reachability::default() }
    }

    /// Whether no broken data link is known between these nodes.
    pub fn connects(&self, a: NodeId, b: NodeId) -> bool {
        !self.data.contains(a, b)
    }

    /// Whether clients should be sent to this node. It cannot forward commands to a primary that
    /// it does not reach, but it stays in service if no other node would do better.
    pub fn admits_clients(&self, cluster: &Published) -> bool {
        let Some(me) = cluster.me.filter(|me| self.data.count_at(me.node) > 0) else { return true };
        let configs = cluster.state.groups_with_pinned();
        let primaries: BTreeSet<_> = configs.filter_map(|(_, it)| Some(it.primary?.node)).collect();
        let reaches_all = |node| primaries.iter().all(|primary| self.connects(node, *primary));
        let is_up = |node| cluster.state.member(node).is_some() && !cluster.down.contains(&node);
        let has_lease = |node| !self.withdrawn.contains(&node) || Mutant::WithdrawnIsReady.is_on();
        let is_better = |&node: &NodeId| is_up(node) && has_lease(node) && reaches_all(node);
        let has_better = cluster.state.nodes.keys().any(is_better);
        reaches_all(me.node)
            || !(has_better || self.sidelined.contains(&me.node))
            || Mutant::ReadyWithBrokenLink.is_on()
    }

    /// Whether broken control links may cost this node its lease: it may reach too few voters, or
    /// the leader may be replaced by one that does not reach it.
    pub fn threatens_lease(&self, cluster: &Published) -> bool {
        let mut nodes = cluster.me.map(|me| me.node).into_iter().chain(cluster.leader);
        self.is_unanswered || nodes.any(|node| self.control.count_at(node) > 1)
    }

    /// The voters that should lead instead of `leader`, the best first. They have fewer broken
    /// links, or equally many and no fault. A node that the leader does not reach cannot follow the
    /// control log, and so loses its lease.
    pub fn better_leaders(&self, cluster: &Published, leader: NodeId) -> Vec<NodeId> {
        let Some(me) = cluster.me else { return Vec::new() };
        let cost = |node: &NodeId| {
            let broken = self.control.count_at(*node);
            (broken, broken > 0 && self.faulty.contains(node) && !Mutant::FaultyLeaderStays.is_on())
        };
        let is_better = |voter: &NodeId| {
            !cluster.down.contains(voter)
                && [me.node, leader].iter().all(|other| !self.control.contains(*voter, *other))
                && cost(voter) < cost(&leader)
        };
        let mut voters: Vec<NodeId> = cluster.voters.iter().copied().filter(is_better).collect();
        voters.sort_by_key(cost);
        voters
    }
}

/// The fewest nodes that include one end of each link. Ties go to nodes that are faulty or
/// being emptied anyway, and spare the primary of database 16, whose clients would have to
/// reconnect.
fn fewest_to_sideline(
    state: &ControlState,
    links: &Links,
    faulty: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let (mut chosen, mut links) = (BTreeSet::new(), links.clone());
    while links.ends().len() > SEARCHED_NODES_MAX
        && let Some(worst) = links.ends().into_iter().max_by_key(|node| links.count_at(*node))
    {
        chosen.insert(worst);
        links = links.among(|node| node != worst);
    }
    let standalone = Database::STANDALONE.group().and_then(|group| state.group(group).primary);
    let cost = |nodes: &BTreeSet<NodeId>| {
        let active = nodes
            .difference(faulty)
            .filter(|it| state.nodes.get(it).is_some_and(|n| n.takes_copies()));
        (nodes.len(), active.count(), standalone.is_some_and(|it| nodes.contains(&it.node)))
    };
    let ends = links.ends();
    let subset = |bits: u32| -> BTreeSet<NodeId> {
        (0..).zip(&ends).filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, node)| *node).collect()
    };
    let covers =
        |it: &BTreeSet<NodeId>| links.iter().all(|(a, b)| it.contains(&a) || it.contains(&b));
    let best = (0..1 << ends.len()).rev().map(subset).filter(covers).min_by_key(cost);
    chosen.extend(best.unwrap_or_default());
    chosen
}

/// Tells links that stay broken from those of a node that has just crashed or paused.
#[derive(Clone, Debug, Default)]
pub struct LinkAges(BTreeMap<(NodeId, NodeId), u64>);

impl LinkAges {
    /// Takes the broken links at every heartbeat, and returns those that have lasted.
    pub fn lasting(&mut self, broken: &Links) -> Links {
        let age = |link| self.0.get(&link).map_or(0, |age| age + 1);
        self.0 = broken.iter().map(|link| (link, age(link))).collect();
        self.0.iter().filter(|(_, age)| **age >= LASTING_HEARTBEATS).map(|(it, _)| *it).collect()
    }
}

/// Decides when this node starts an election against a leader that has broken links.
#[derive(Clone, Copy, Debug, Default)]
pub struct Challenge {
    /// The last known leader. None is known during an election.
    leader: Option<NodeId>,
    due: Option<Millis>,
}

impl Challenge {
    /// Whether to start an election now, in which votes take `vote_ms`. Call it every heartbeat.
    pub fn is_due(
        &mut self,
        view: &Reachability,
        cluster: &Published,
        vote_ms: u64,
        now: Millis,
    ) -> bool {
        if let Some(leader) = cluster.leader.filter(|leader| self.leader != Some(*leader)) {
            *self = Challenge { leader: Some(leader), due: None };
        }
        let better = self.leader.map(|it| view.better_leaders(cluster, it)).unwrap_or_default();
        let rank = better.iter().position(|node| cluster.me.is_some_and(|me| me.node == *node));
        let rank = rank.filter(|rank| *rank == 0 || !Mutant::OnlyBestVoterChallenges.is_on());
        let Some(rank) = rank.filter(|_| !Mutant::LeaderIsNeverChallenged.is_on()) else {
            self.due = None;
            return false;
        };
        // The others stand in turn, because the best may have another view of the links.
        let unit_ms = heartbeat_ms(&cluster.state);
        let retry_ms = CHALLENGE_RETRY_HEARTBEATS * unit_ms + 2 * vote_ms;
        let turn_ms = rank as u64 * 2 * retry_ms;
        let is_due =
            *self.due.get_or_insert(now.after(CONFIRM_HEARTBEATS * unit_ms + turn_ms)) <= now;
        if is_due {
            self.due = Some(now.after(retry_ms + turn_ms));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, ControlState, Links, NodeId, fewest_to_sideline};

    fn links(pairs: impl IntoIterator<Item = (u64, u64)>) -> Links {
        pairs.into_iter().map(|(a, b)| (NodeId::new(a).unwrap(), NodeId::new(b).unwrap())).collect()
    }

    #[test]
    fn every_connected_majority_of_five_nodes_is_found() {
        let pairs = || (1..=5).flat_map(|a| (a + 1..=5).map(move |b| (a, b)));
        for bits in 0..1 << 10 {
            let broken =
                links((0..).zip(pairs()).filter(|(i, _)| bits >> i & 1 == 1).map(|it| it.1));
            let sidelined = fewest_to_sideline(&ControlState::blank(), &broken, &BTreeSet::new());
            assert!(broken.among(|node| !sidelined.contains(&node)).is_empty());
            let suffice = |(a, b)| broken.among(|it| ![a, b].contains(&it.number())).is_empty();
            assert_eq!(sidelined.len() <= 2, pairs().any(suffice), "{broken:?}");
        }
    }

    #[test]
    fn a_node_with_many_broken_links_is_sidelined_alone() {
        let broken = links((2..40).map(|b| (1, b)));
        let sidelined = fewest_to_sideline(&ControlState::blank(), &broken, &BTreeSet::new());
        assert_eq!(sidelined, BTreeSet::from_iter(NodeId::new(1)));
    }
}
