//! Decides whether a node whose log or data port does not work gives up its lease, so that its
//! groups fail over, and when it is fit to get them back. A handover would not work, because it
//! needs both the data port and the node's Raft log.

use super::data_links::DataLinks;
use super::impairment::{Fault, Fitness, Impairment, Impairments, heartbeat_ms};
use super::reachability::{CONFIRM_HEARTBEATS, Reachability};
use crate::control::{CHANGES_MAX, Change, GroupChange, GroupConfig};
use crate::mutant::Mutant;
use crate::node::{Member, NodeId, is_majority};
use crate::published::Published;
use crate::slot::Group;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// How long a node waits for the failover. The others may be unable to decide one, so it then
/// requests its lease again. It gets none if there was a failover that it could not apply.
const ATTEMPT_HEARTBEATS: u64 = 50;
/// How long the others need to choose a leader, and to fail over the groups of a node that is cut
/// off.
const DECISION_HEARTBEATS: u64 = 3 * CONFIRM_HEARTBEATS;
/// The time from one attempt to the next.
const RETRY_HEARTBEATS: u64 = 600;
/// How long a node must work before it gets its groups back: after its first lasting fault, its
/// second, and so on.
const RECOVERY_HEARTBEATS: [u64; 4] = [10, 50, 200, 600];
/// Earlier faults no longer count after this long without a fault.
const FORGET_HEARTBEATS: u64 = 6000;

/// One node's judgement of itself.
///
/// Pass every new view to [`Withdrawal::follow`], and the node's proposals to
/// [`Withdrawal::hold_back`]. At least once per heartbeat, call [`Withdrawal::probes`],
/// [`Withdrawal::update`], [`Withdrawal::watch_successors`] and [`Withdrawal::release`].
#[derive(Clone, Debug, Default)]
pub struct Withdrawal {
    links: DataLinks,
    fitness: Fitness,
    /// Since when the node has had a fault while the others could take over.
    replaceable_since: Option<Millis>,
    /// Whether the node has a fault, and has to keep its groups nevertheless.
    must_stay: bool,
    last_fault: Millis,
    log_fault: Option<Fault>,
    /// How many recent faults have lasted long enough for a failover, and whether the present one
    /// has.
    lasting_faults: usize,
    is_lasting: bool,
    /// Since when broken control links have threatened the node's lease.
    threatened_since: Option<Millis>,
    /// Whether the node has no lease, or may be about to lose it.
    may_be_replaced: bool,
    /// While this node may be replaced because of its log, the running nodes, except those
    /// that are up and report a fault.
    healthier: BTreeSet<NodeId>,
    /// Proposals that wait until it is clear that this node stays the primary.
    held: BTreeMap<Group, GroupChange>,
}

impl Withdrawal {
    /// Applies a new view of the cluster.
    pub fn follow(&mut self, cluster: &Published) {
        self.links.follow(cluster);
    }

    /// Takes the number of each node's replies to probes, and returns the nodes to probe now.
    pub fn probes(
        &mut self,
        replies: impl Fn(NodeId) -> u64,
        cluster: &Published,
        now: Millis,
    ) -> Vec<NodeId> {
        let awaits_proof = self.is_holding();
        self.links.poll(replies, awaits_proof, heartbeat_ms(&cluster.state), now)
    }

    /// The nodes that count as down, but answer probes.
    pub fn responsive(&self) -> BTreeSet<NodeId> {
        self.links.responsive()
    }

    /// Returns the node's report, given the state of its log and the reports of the others.
    pub fn update(
        &mut self,
        log_fault: Option<Fault>,
        reports: &Impairments,
        cluster: &Published,
        now: Millis,
    ) -> Impairment {
        // The replicas may have caught up while their removal was held back.
        let had_log_fault = std::mem::replace(&mut self.log_fault, log_fault).is_some();
        if had_log_fault && log_fault.is_none() && !Mutant::OutdatedRemovalIsProposed.is_on() {
            self.held.clear();
        }
        let fault = log_fault.or(self.links.isolated_since().map(|_| Fault::DataPortCut));
        let fitness = match fault.zip(cluster.me) {
            Some((fault, me)) => self.with_fault(fault, me, reports, cluster, now),
            None => self.without_fault(now.since(self.last_fault) / heartbeat_ms(&cluster.state)),
        };
        let own = cluster.me.and_then(|me| reports.get(&me.node));
        let may_fail_over = fitness.is_withdrawn()
            || own.is_some_and(|it| it.keeps_failing) && !Mutant::OnlyWithdrawalsBackOff.is_on();
        let was_lasting = self.is_lasting && !Mutant::EachAttemptIsAFault.is_on();
        let is_lasting = fault.is_some() && (may_fail_over || was_lasting);
        self.lasting_faults += usize::from(is_lasting && !self.is_lasting);
        self.is_lasting = is_lasting;
        self.fitness = fitness;
        Impairment { fitness, broken_links: self.links.broken(now), keeps_failing: false }
    }

    fn with_fault(
        &mut self,
        fault: Fault,
        me: Member,
        reports: &Impairments,
        cluster: &Published,
        now: Millis,
    ) -> Fitness {
        let state = &cluster.state;
        self.last_fault = now;
        if !is_replaceable(me, reports, cluster) {
            (self.replaceable_since, self.must_stay) = (None, true);
            return Fitness::Faulty(fault);
        }
        let waited = now.since(*self.replaceable_since.get_or_insert(now)) / heartbeat_ms(state);
        let attempt = waited.checked_sub(CONFIRM_HEARTBEATS);
        self.must_stay = attempt.is_some_and(|age| age % RETRY_HEARTBEATS >= ATTEMPT_HEARTBEATS)
            && state.groups_with_pinned().any(|(_, config)| config.primary == Some(me));
        match attempt.is_some() && !self.must_stay {
            true => Fitness::Withdrawn(fault),
            false => Fitness::Faulty(fault),
        }
    }

    fn without_fault(&mut self, heartbeats: u64) -> Fitness {
        (self.replaceable_since, self.must_stay) = (None, false);
        if heartbeats >= FORGET_HEARTBEATS {
            self.lasting_faults = 0;
        }
        let mut waits = RECOVERY_HEARTBEATS.iter().take(self.lasting_faults);
        if waits.any(|wait| heartbeats < *wait) { Fitness::Recovering } else { Fitness::Fit }
    }

    /// Finds the replicas that must stay in sync because they may soon take over.
    pub fn watch_successors(
        &mut self,
        has_lease: bool,
        view: &Reachability,
        cluster: &Published,
        now: Millis,
    ) {
        let since = self.threatened_since.unwrap_or(now);
        self.threatened_since = view.threatens_lease(cluster).then_some(since);
        let is_undecided = self.threatened_since.is_some()
            && now.since(since) < DECISION_HEARTBEATS * heartbeat_ms(&cluster.state);
        self.may_be_replaced = !has_lease && !Mutant::LeaselessRemovesReplicas.is_on()
            || is_undecided && !Mutant::PartitionedRemovesReplicas.is_on();

        // A node whose disk hangs accepts writes, which a replica that is held in sync would lack.
        let stays = self.must_stay && !Mutant::StalledPrimaryKeepsReplicas.is_on();
        let is_leaving = self.log_fault.is_some_and(|it| it == Fault::LogFailing || !stays)
            && !Mutant::FailedLogRemovesReplicas.is_on();
        let runs = |node: &NodeId| is_live(*node, cluster) || view.running.contains(node);
        let nodes = cluster.state.nodes.keys().copied().filter(|_| is_leaving);
        self.healthier = nodes.filter(|node| runs(node) && !view.faulty.contains(node)).collect();
    }

    fn may_take_over(&self, node: NodeId) -> bool {
        self.may_be_replaced || self.healthier.contains(&node)
    }

    /// Holds back the proposals that remove a possible successor from an in-sync set, and returns
    /// the rest. A primary that is cut off would otherwise remove all its replicas, and then none
    /// of them could take over.
    pub fn hold_back(
        &mut self,
        mut changes: Vec<GroupChange>,
        cluster: &Published,
    ) -> Vec<GroupChange> {
        if !self.is_holding() {
            self.links.begin_proof();
        }
        let waits = |change: &mut GroupChange| {
            removed_replica(change, cluster)
                .is_some_and(|it| self.may_take_over(it) || is_live(it, cluster))
        };
        let waiting: Vec<_> = changes.extract_if(.., waits).collect();
        self.held.extend(waiting.into_iter().map(|change| (change.group, change)));
        changes
    }

    /// Whether any proposal is held back.
    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// How many links must be proven to work before a live replica is removed.
    fn proofs_needed(&self, cluster: &Published, now: Millis) -> usize {
        // The leader first gets time to fail over the groups of a node that is cut off.
        let wait_ms = DECISION_HEARTBEATS * heartbeat_ms(&cluster.state);
        let broken = self.links.broken(now);
        let has_waited = broken.iter().all(|(_, ms)| *ms >= wait_ms);
        if !self.links.can_locate_fault() || self.must_stay && has_waited {
            0
        } else if has_waited && !broken.is_empty() || Mutant::MinorityRemovesReplicas.is_on() {
            1
        } else {
            self.links.majority()
        }
    }

    /// Returns the held proposals that may be made now, because this node has reached a majority
    /// since, or because it would keep its groups in any case.
    pub fn release(&mut self, cluster: &Published, now: Millis) -> Vec<GroupChange> {
        let lacks_proof = self.links.proven() < self.proofs_needed(cluster, now);
        let (mut held, mut released) = (std::mem::take(&mut self.held), Vec::new());
        let must_keep = |node| self.may_take_over(node) || lacks_proof && is_live(node, cluster);
        held.retain(|group, change| {
            let waits = released.len() == CHANGES_MAX
                || removed_replica(change, cluster).is_some_and(must_keep);
            let is_current = change.version == cluster.state.group(*group).version;
            if is_current && !waits {
                released.push(change.clone());
            }
            is_current && waits
        });
        self.held = held;
        released
    }
}

/// The node that the proposal removes from an in-sync set.
fn removed_replica(proposal: &GroupChange, cluster: &Published) -> Option<NodeId> {
    let Change::Shrink { remove, .. } = proposal.change else { return None };
    cluster.state.group(proposal.group).in_sync(remove).map(|member| member.node)
}

fn is_live(node: NodeId, cluster: &Published) -> bool {
    !cluster.down.contains(&node)
}

/// Whether the nodes without a fault have a majority, and enough in-sync replicas of all groups of
/// `me`.
fn is_replaceable(me: Member, reports: &Impairments, cluster: &Published) -> bool {
    let Published { state, voters, down, .. } = cluster;
    let has_fault = |node| reports.get(&node).is_some_and(|it| it.fitness.fault().is_some());
    let remains = |node: NodeId| node != me.node && !down.contains(&node) && !has_fault(node);
    let is_covered = |(group, config): (Group, &GroupConfig)| {
        let others = config.in_sync.iter().filter(|it| remains(it.node) && state.is_current(**it));
        !config.in_sync.contains(&me) || others.count() >= state.settings.floor(group.database())
    };
    is_majority(voters, |voter| remains(*voter)) && state.groups_with_pinned().all(is_covered)
}
