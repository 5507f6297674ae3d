//! Single decisions about primaries that are up, but sidelined or unable to write their logs.

#![allow(clippy::unwrap_used)]

use cluster::control::{
    Change, ControlCommand, ControlState, GroupChange, Health, Position, Settings, plan,
};
use cluster::liveness::{
    Challenge, Fault, Fitness, Impairment, Impairments, Reachability, Withdrawal,
};
use cluster::node::{ClusterId, NodeId, Registration};
use cluster::published::Published;
use cluster::record::Seq;
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeSet;

const NOW: Millis = Millis(1_000_000);

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// A cluster whose nodes are all up, and its first group.
struct Cluster {
    state: ControlState,
    health: Health,
    group: Group,
}

impl Cluster {
    fn new(count: u64, factor: u8) -> Cluster {
        let nodes = (1..=count).map(|it| Registration::current(id(it), 1)).collect();
        let settings = Settings { factor, moves_max: 64, ..Settings::default() };
        let mut state = ControlState::blank();
        state.apply(&ControlCommand::Form { cluster: ClusterId(1), settings, nodes });
        let up: BTreeSet<_> = (1..=count).map(id).collect();
        let health = Health { answered: up.clone(), up, ..Health::default() };
        Cluster { state, health, group: Group::new(0).unwrap() }
    }

    /// The primary of the group, and then its replicas.
    fn holders<const N: usize>(&self) -> [NodeId; N] {
        self.state.group(self.group).target[..].try_into().unwrap()
    }

    fn planned(&self) -> Vec<GroupChange> {
        let changes = plan(&self.state, &self.health, NOW).into_iter().map(|it| match it {
            ControlCommand::Change(changes) => changes,
            _ => Vec::new(),
        });
        changes.flatten().collect()
    }

    fn first_change(&self) -> Option<Change> {
        self.planned().into_iter().find(|it| it.group == self.group).map(|it| it.change)
    }

    /// Which replica takes over from a failing primary, if they have this many records. `spoil`
    /// gets the first replica.
    fn successor(mut self, records: [u64; 2], spoil: fn(&mut Health, NodeId)) -> Option<usize> {
        let [primary, replicas @ ..] = self.holders::<3>();
        let view = &mut self.health.reachability;
        (view.failing, view.faulty) = ([primary].into(), [primary].into());
        for (node, records) in replicas.into_iter().zip(records) {
            let position = Position { seq: Seq(records), ..Position::default() };
            self.health.positions.insert((node, self.group), position);
        }
        spoil(&mut self.health, replicas[0]);
        let Change::Failover { to, .. } = self.first_change()? else { return None };
        replicas.iter().position(|node| *node == to.node)
    }
}

#[test]
fn a_failing_primary_is_replaced_only_by_a_sound_replica_with_the_most_records() {
    let faulty = |health: &mut Health, node| _ = health.reachability.faulty.insert(node);
    let ending = |health: &mut Health, node| _ = health.ending.insert(node);
    assert_eq!(Cluster::new(5, 3).successor([9, 8], |_, _| {}), Some(0));
    for spoil in [faulty, ending] {
        assert_eq!(Cluster::new(5, 3).successor([9, 8], spoil), None);
        assert_eq!(Cluster::new(5, 3).successor([9, 9], spoil), Some(1));
    }
    assert_eq!(Cluster::new(3, 3).successor([9, 9], faulty), None, "no healthy majority");
}

#[test]
fn a_learner_with_more_records_than_the_replica_replaces_a_failing_primary() {
    let mut cluster = Cluster::new(3, 2);
    let [primary, replica] = cluster.holders();
    let learner = id(6 - primary.number() - replica.number());
    let group = cluster.group;
    let (version, change) = (cluster.state.group(group).version, Change::AddLearner(learner));
    cluster.state.apply(&ControlCommand::Change(vec![GroupChange { group, version, change }]));
    let view = &mut cluster.health.reachability;
    (view.failing, view.faulty) = ([primary].into(), [primary].into());
    for (node, records) in [(replica, 8), (learner, 9)] {
        let position = Position { seq: Seq(records), ..Position::default() };
        cluster.health.positions.insert((node, group), position);
    }
    let change = cluster.first_change();
    assert!(
        matches!(change, Some(Change::Failover { to, .. }) if to.node == learner),
        "{change:?}"
    );
}

#[test]
fn a_faulty_replica_replaces_a_primary_that_is_cut_off_only_if_it_has_more_records() {
    let cut_off = |health: &mut Health, ahead| {
        let view = &mut health.reachability;
        let primary = view.failing.pop_first().unwrap();
        view.data = health.up.iter().map(|node| (primary, *node)).collect();
        view.sidelined.insert(primary);
        view.faulty.insert(ahead);
    };
    assert_eq!(Cluster::new(3, 3).successor([9, 8], cut_off), Some(0));
    assert_eq!(Cluster::new(3, 3).successor([9, 9], cut_off), Some(1));
}

#[test]
fn a_sidelined_primary_does_not_wait_for_a_successor_that_is_down() {
    let mut cluster = Cluster::new(5, 3);
    let [primary, down, other] = cluster.holders();
    let (group, change) = (cluster.group, Change::Target(vec![down, primary, other]));
    let version = cluster.state.group(group).version;
    cluster.state.apply(&ControlCommand::Change(vec![GroupChange { group, version, change }]));
    cluster.health.up.remove(&down);
    cluster.health.down_since.insert(down, NOW);
    cluster.health.reachability.sidelined.insert(primary);
    assert_eq!(cluster.first_change(), Some(Change::Target(vec![other, primary, down])));
}

#[test]
fn groups_leave_sidelined_primaries_before_replicas_are_rebuilt() {
    let mut cluster = Cluster::new(5, 2);
    let sidelined = BTreeSet::from([id(1), id(2)]);
    cluster.health.reachability.sidelined.clone_from(&sidelined);
    let mut copies = cluster.planned();
    copies.retain(|it| matches!(it.change, Change::AddLearner(_)));
    let primaries = copies.iter().map(|it| cluster.state.group(it.group).primary.unwrap().node);
    let primaries = BTreeSet::from_iter(primaries);
    assert!(!primaries.is_empty() && primaries.is_subset(&sidelined), "{primaries:?}");
}

#[test]
fn a_faulty_leader_with_a_broken_link_yields_to_an_equal() {
    let state = Cluster::new(5, 2).state;
    let (voters, me) = (state.voters().collect(), state.member(id(2)));
    let cluster = Published { voters, me, ..Published::of(state) };
    let better = |links: &[(u64, u64)], faulty: &[u64]| {
        let control = links.iter().map(|(a, b)| (id(*a), id(*b))).collect();
        let faulty = faulty.iter().copied().map(id).collect();
        Reachability { control, faulty, ..Reachability::default() }.better_leaders(&cluster, id(1))
    };
    let links = [(1, 4), (2, 3), (3, 5)];
    assert_eq!(better(&links, &[1]), [id(2), id(5)]);
    assert_eq!((better(&links, &[]), better(&[], &[1])), (vec![], vec![]));
}

#[test]
fn the_voters_that_are_better_than_the_leader_challenge_it_in_turn() {
    let state = Cluster::new(5, 2).state;
    let control = [(1, 4), (1, 5), (3, 4)].map(|(a, b)| (id(a), id(b))).into_iter().collect();
    let view = Reachability { control, ..Reachability::default() };
    let first_election_ms = |node| {
        let (voters, me) = (state.voters().collect(), state.member(id(node)));
        let cluster = Published { voters, me, leader: Some(id(1)), ..Published::of(state.clone()) };
        let mut challenge = Challenge::default();
        (0..10_000).step_by(100).find(|ms| challenge.is_due(&view, &cluster, 50, NOW.after(*ms)))
    };
    assert_eq!([1, 2, 3].map(first_election_ms), [None, Some(1000), Some(1800)]);
}

/// A primary whose only replica is down, but still runs.
struct Primary {
    cluster: Published,
    view: Reachability,
    withdrawal: Withdrawal,
    shrink: GroupChange,
}

impl Primary {
    fn new() -> Primary {
        let formed = Cluster::new(3, 2);
        let [primary, remove] = formed.holders();
        let (by, group) = (formed.state.member(primary).unwrap(), formed.group);
        let (voters, version) =
            (formed.state.voters().collect(), formed.state.group(group).version);
        let down = BTreeSet::from([remove]);
        Primary {
            view: Reachability { running: down.clone(), ..Reachability::default() },
            cluster: Published { voters, me: Some(by), down, ..Published::of(formed.state) },
            withdrawal: Withdrawal::default(),
            shrink: GroupChange {
                group,
                version,
                change: Change::Shrink { by, remove, clear: true },
            },
        }
    }

    /// Returns whether it now makes a proposal that it had held back.
    fn update(&mut self, log_fault: Option<Fault>, has_lease: bool) -> bool {
        self.withdrawal.update(log_fault, &Impairments::new(), &self.cluster, NOW);
        self.withdrawal.watch_successors(has_lease, &self.view, &self.cluster, NOW);
        !self.withdrawal.release(&self.cluster, NOW).is_empty()
    }

    fn removes_replica(&mut self, log_fault: Option<Fault>, has_lease: bool) -> bool {
        self.update(log_fault, has_lease);
        !self.withdrawal.hold_back(vec![self.shrink.clone()], &self.cluster).is_empty()
    }
}

#[test]
fn a_primary_keeps_its_replica_in_sync_until_it_is_sure_of_its_lease() {
    for (has_lease, is_unanswered) in [(false, false), (true, true)] {
        let mut primary = Primary::new();
        primary.view.is_unanswered = is_unanswered;
        assert!(!primary.removes_replica(None, has_lease));
        primary.view.is_unanswered = false;
        assert!(primary.update(None, true));
    }
}

#[test]
fn a_primary_keeps_a_running_replica_in_sync_while_it_cannot_accept_writes() {
    let mut primary = Primary::new();
    assert!(!primary.removes_replica(Some(Fault::LogFailing), true));
    assert!(!primary.update(None, true), "the proposal is outdated");
    assert!(primary.removes_replica(Some(Fault::DiskStalled), true));
    primary.view.running.clear();
    assert!(primary.removes_replica(Some(Fault::LogFailing), true));
}

#[test]
fn a_node_with_a_broken_link_stays_ready_once_the_only_better_one_has_withdrawn() {
    let Cluster { state, health, .. } = Cluster::new(3, 2);
    let cluster = Published { me: state.member(id(1)), ..Published::of(state) };
    let is_ready = |fitness| {
        let broken = Impairment { broken_links: vec![(id(2), 0)], ..Impairment::default() };
        let reports = [(id(1), broken), (id(3), Impairment { fitness, ..Impairment::default() })];
        Reachability::of_data(&cluster.state, &health.up, &reports.into()).admits_clients(&cluster)
    };
    let fault = Fault::LogFailing;
    let third_node = [Fitness::Fit, Fitness::Faulty(fault), Fitness::Withdrawn(fault)];
    assert_eq!(third_node.map(is_ready), [false, false, true]);
}

#[test]
#[cfg(debug_assertions)]
fn mutants_of_these_decisions_are_caught() {
    use crate::expect_caught;
    use cluster::mutant::Mutant;
    expect_caught(
        &[Mutant::WithdrawnIsReady],
        a_node_with_a_broken_link_stays_ready_once_the_only_better_one_has_withdrawn,
    );
    expect_caught(
        &[
            Mutant::ShorterLogSucceeds,
            Mutant::FaultyReplicaSucceeds,
            Mutant::FaultyVotersAllowTakeover,
        ],
        a_failing_primary_is_replaced_only_by_a_sound_replica_with_the_most_records,
    );
    expect_caught(
        &[Mutant::TakeoverIgnoresLearners],
        a_learner_with_more_records_than_the_replica_replaces_a_failing_primary,
    );
    expect_caught(
        &[Mutant::CutOffPrimaryAwaitsSoundReplica],
        a_faulty_replica_replaces_a_primary_that_is_cut_off_only_if_it_has_more_records,
    );
    expect_caught(
        &[Mutant::SidelinedPrimaryWaits],
        a_sidelined_primary_does_not_wait_for_a_successor_that_is_down,
    );
    expect_caught(
        &[Mutant::RepairsComeFirst],
        groups_leave_sidelined_primaries_before_replicas_are_rebuilt,
    );
    expect_caught(
        &[Mutant::FaultyLeaderStays],
        a_faulty_leader_with_a_broken_link_yields_to_an_equal,
    );
    expect_caught(
        &[Mutant::OnlyBestVoterChallenges],
        the_voters_that_are_better_than_the_leader_challenge_it_in_turn,
    );
    expect_caught(
        &[Mutant::LeaselessRemovesReplicas],
        a_primary_keeps_its_replica_in_sync_until_it_is_sure_of_its_lease,
    );
    expect_caught(
        &[Mutant::StalledPrimaryKeepsReplicas, Mutant::OutdatedRemovalIsProposed],
        a_primary_keeps_a_running_replica_in_sync_while_it_cannot_accept_writes,
    );
}
