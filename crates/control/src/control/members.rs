//! Manages the membership of the Raft group. The planner decides who should vote.

use super::core::{Core, leader};
use super::fence::FENCED;
use super::message::{Join, Joined, Layout, Proposed};
use super::pulse::now;
use super::refusal::{NO_TOKEN, told};
use super::types::{MemberStore, Metrics, Raft, node};
use crate::limits::{CONTROL_WRITE_MS_MAX, VOTER_LAG_ENTRIES_MAX};
use cluster::control::{
    ControlCommand, ControlState, Credential, Join as Admission, Outcome, Rejection,
};
use cluster::node::{Node, NodeId, Phase, is_majority};
use crabcache_common::clock;
use crabcache_common::logging;
use openraft::ChangeMembers;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

type Change = ChangeMembers<u64, MemberStore>;

impl Core {
    /// Adds a node's store to the Raft group, then admits and registers the node. If the node lost
    /// its store, the old one is removed from the group first, so that its forgotten votes and
    /// acknowledgements no longer count.
    pub(super) async fn seat(self: &Arc<Core>, join: Join) -> Joined {
        let _one = self.seating.lock().await;
        let (Some(raft), Some(metrics)) = (self.raft(), self.metrics()) else {
            return Joined::Refused("the control plane is starting".into());
        };
        if self.has_resigned() {
            return Joined::NotLeader(None);
        }
        if leader(&metrics) != Some(self.me()) {
            return Joined::NotLeader(leader(&metrics));
        }
        if !self.state().is_formed() {
            return Joined::Refused("the cluster is being formed".into());
        }
        let credential = match self.credential(&join).await {
            Ok(credential) => credential,
            Err(reason) => return Joined::Refused(reason),
        };
        if let Some(address) = self.runs_at(&join.registration).await {
            return Joined::Elsewhere(address);
        }
        if let Err(reason) = self.reseat(&raft, &metrics, &join).await {
            return Joined::Refused(reason);
        }
        let registration = join.registration.clone();
        match self.write(ControlCommand::Join { registration, credential }).await {
            Proposed::Done(Outcome::Registered(_) | Outcome::Done, _) => Joined::Welcome,
            Proposed::Done(other, _) => {
                Joined::Refused(told(&other, &join.registration, self.state().protocol))
            }
            Proposed::NotLeader(leader) => Joined::NotLeader(leader),
            Proposed::Refused(reason) => Joined::Refused(reason),
            Proposed::Elsewhere(address) => Joined::Elsewhere(address),
            Proposed::Unknown => Joined::Refused("the outcome of the change is unknown".into()),
        }
    }

    /// Why the node may join: it is a member that lost its store, it is a seed, or it has a token.
    /// Its certificate was already verified. Checked before it becomes a member of the Raft group.
    async fn credential(self: &Arc<Core>, join: &Join) -> Result<Credential, String> {
        let (state, node) = (self.state(), join.registration.node);
        if state.is_excluded(node) && join.registration.restored {
            return Err(FENCED.into());
        }
        if let Some(how) = Layout::new(state.settings.hash_seed).difference(join.layout) {
            return Err(format!("node {} cannot join the cluster: {how}", node.number()));
        }
        self.check_version(&join.registration)?;
        let protocol = join.registration.protocol;
        if !(protocol.min..=protocol.max).contains(&state.protocol) {
            let rejected = Outcome::Rejected(Rejection::Protocol);
            return Err(told(&rejected, &join.registration, state.protocol));
        }
        let is_known = state.nodes.get(&node).is_some_and(Node::is_member);
        if is_known || state.settings.join == Admission::Certificate {
            return Ok(Credential::Seed);
        }
        let shown_at_ms = clock::now().0;
        match join.token.filter(|hash| state.admits(hash, node, shown_at_ms)) {
            Some(hash) => Ok(Credential::Token { hash, shown_at_ms }),
            None if self.is_seed(node).await => Ok(Credential::Seed),
            None => Err(NO_TOKEN.into()),
        }
    }

    /// Whether the node is at the address of a seed in this node's settings.
    async fn is_seed(self: &Arc<Core>, node: NodeId) -> bool {
        let mut asked = JoinSet::new();
        for seed in self.options.seeds.clone() {
            let core = self.clone();
            asked.spawn(async move { core.who(&seed).await });
        }
        let answers = asked.join_all().await;
        answers.into_iter().flatten().any(|iam| iam.registration.node == node)
    }

    async fn reseat(&self, raft: &Raft, metrics: &Metrics, join: &Join) -> Result<(), String> {
        let (id, seat) = (join.registration.node.number(), join.seat.clone());
        let config = metrics.membership_config.membership();
        match config.get_node(&id) {
            Some(before) if *before == seat => return Ok(()),
            Some(_) if self.hears(join.registration.node, now()) => {
                // The node does not answer at its old address, and will soon count as dead.
                return Err(format!(
                    "node {id} was seen a moment ago with a different control store"
                ));
            }
            Some(_) => {
                if !self.has_just_left(join.registration.node) {
                    logging::warn!(
                        node = id,
                        "a node came back without its control store: re-adding it to the Raft group"
                    );
                }
                change(raft, leave(metrics, id), false).await?;
            }
            None => {}
        }
        change(raft, Change::AddNodes(BTreeMap::from([(id, seat)])), true).await
    }

    /// Changes the Raft group to match the control state, one step at a time: its voters, as far as
    /// they have caught up, and the removal of others.
    pub(super) async fn follow_voters(&self) {
        let Ok(_one) = self.seating.try_lock() else { return };
        let (Some(raft), Some(metrics)) = (self.raft(), self.metrics()) else { return };
        if let Some(place) = self.acknowledged.set_back() {
            self.seat_again(&raft, &metrics, place).await;
            return;
        }
        let ending = self.shared.ending();
        let ends = |id| node(id).is_some_and(|id| ending.contains(&id));
        let may_vote = |id| self.is_there(id) && !ends(id);
        let state = self.state();
        let Some(mut step) = step(&state, &metrics, may_vote) else { return };
        if let Change::RemoveNodes(gone) = &mut step {
            // Otherwise a node could miss the commit of its removal, and report an outage.
            gone.retain(|id| !node(*id).is_some_and(|id| self.has_just_left(id)));
            if gone.is_empty() {
                return;
            }
        }
        if state.is_large() && matches!(step, Change::ReplaceAllVoters(_)) {
            let mut signs = self.signs.lock();
            if now().since(signs.changed_voters) < 5 * u64::from(state.settings.heartbeat_ms) {
                return;
            }
            signs.changed_voters = now();
        }
        logging::info!(?step, "changing Raft membership");
        if let Err(reason) = change(&raft, step, true).await {
            logging::warn!(reason, "cannot change Raft membership");
        }
    }
}

impl Core {
    /// Adds the seeds that do not vote as learners, so that the first placement includes them.
    /// Returns whether any was missing.
    pub(super) async fn add_founders(&self, metrics: &Metrics) -> bool {
        let mut missing = self.founders.lock().clone();
        missing.retain(|id, _| metrics.membership_config.membership().get_node(id).is_none());
        let Some(raft) = self.raft().filter(|_| !missing.is_empty()) else { return false };
        if let Err(reason) = change(&raft, Change::AddNodes(missing), true).await {
            logging::warn!(reason, "cannot add the other seeds to the Raft group");
        }
        true
    }

    /// Whether a node of the Raft group was heard a moment ago, or is this one.
    fn is_there(&self, id: u64) -> bool {
        node(id).is_some_and(|id| self.hears(id, now()))
    }

    /// Removes a store that was rolled back from the Raft group and adds it again. Its forgotten
    /// votes and acknowledgements then no longer count, and it catches up like any new member.
    async fn seat_again(&self, raft: &Raft, metrics: &Metrics, (id, store): (u64, u64)) {
        let seat = MemberStore { store };
        if metrics.membership_config.membership().get_node(&id) != Some(&seat) {
            self.acknowledged.forget((id, store));
            return;
        }
        if !can_leave(metrics, id, |voter| self.is_there(voter)) {
            logging::warn!(
                node = id,
                "a node's control store was rolled back, and the node cannot be removed from the \
                 Raft group yet"
            );
            return;
        }
        logging::warn!(
            node = id,
            "a node's control store was rolled back: re-adding the node to the Raft group"
        );
        let left = change(raft, leave(metrics, id), false).await;
        if left.is_ok() {
            self.acknowledged.forget((id, store));
        }
        let seated = match left {
            Ok(()) => change(raft, Change::AddNodes(BTreeMap::from([(id, seat)])), true).await,
            refused => refused,
        };
        if let Err(reason) = seated {
            logging::warn!(reason, node = id, "cannot re-add the node to the Raft group");
        }
    }
}

/// The change by which a node leaves the Raft group.
fn leave(metrics: &Metrics, id: u64) -> Change {
    let is_voter = metrics.membership_config.membership().voter_ids().any(|voter| voter == id);
    let of = BTreeSet::from([id]);
    if is_voter { Change::RemoveVoters(of) } else { Change::RemoveNodes(of) }
}

/// Whether the other voters can decide that a node leaves: begun without a majority, the change
/// would be in the way of everything else.
fn can_leave(metrics: &Metrics, id: u64, hears: impl Fn(u64) -> bool) -> bool {
    let config = metrics.membership_config.membership();
    let is_heard = |voter: &u64| *voter != id && hears(*voter);
    config.get_joint_config().iter().all(|voters| is_majority(voters, is_heard))
}

/// The next change of the Raft group, if one is due. A change that cannot be committed would be in
/// the way of all others for ever, so only nodes that `may_vote` get a vote: that a store was up to
/// date a moment ago does not mean that it still exists.
fn step(state: &ControlState, metrics: &Metrics, may_vote: impl Fn(u64) -> bool) -> Option<Change> {
    if metrics.membership_config.log_id() > &metrics.last_applied {
        // The last change is not committed yet.
        return None;
    }
    let config = metrics.membership_config.membership();
    let joint = config.get_joint_config();
    let votes = |id: &u64| joint.last().is_some_and(|last| last.contains(id));
    let end = metrics.last_log_index.unwrap_or_default();
    let reached = |id: &u64| {
        let replication = metrics.replication.as_ref()?;
        Some(replication.get(id)?.as_ref()?.index + VOTER_LAG_ENTRIES_MAX >= end)
    };
    let is_ready = |id: &u64| may_vote(*id) && reached(id).unwrap_or_default();
    let able = |id: &u64| config.get_node(id).is_some() && (votes(id) || is_ready(id));
    let mut wanted: BTreeSet<u64> =
        state.voters().map(|voter| voter.number()).filter(able).collect();
    // An even number of voters tolerates no more failures than one less, and of two neither may
    // fail: a new one waits for the next.
    if wanted.len().is_multiple_of(2)
        && let Some(new) = wanted.iter().copied().rfind(|id| !votes(id))
    {
        wanted.remove(&new);
    }
    // Non-voters have no grants from a new voter yet, so replacing several would end their leases.
    if state.is_large()
        && let [voters] = &joint[..]
        && let Some(&new) = wanted.difference(voters).next()
        && let Some(&old) = voters.difference(&wanted).min_by_key(|id| may_vote(**id))
    {
        wanted = voters.iter().map(|&id| if id == old { new } else { id }).collect();
    }
    if !wanted.is_empty() && (joint.len() > 1 || joint.first() != Some(&wanted)) {
        return Some(Change::ReplaceAllVoters(wanted));
    }
    let is_gone = |id: &u64| {
        let known = node(*id).and_then(|id| state.nodes.get(&id));
        let is_retired = node(*id).is_some_and(|id| state.is_retired(id));
        known.map_or(is_retired, |known| known.phase == Phase::Gone) && !votes(id)
    };
    let gone: BTreeSet<u64> = config.nodes().map(|(id, _)| *id).filter(is_gone).collect();
    (!gone.is_empty()).then_some(Change::RemoveNodes(gone))
}

async fn change(raft: &Raft, change: Change, retain: bool) -> Result<(), String> {
    let bound = Duration::from_millis(CONTROL_WRITE_MS_MAX);
    match timeout(bound, raft.change_membership(change, retain)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("timed out waiting for a quorum of voters".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, MemberStore, Metrics, step};
    use crate::control::types::{LogId, Membership};
    use cluster::control::{ControlCommand, ControlState, Settings};
    use cluster::node::{ClusterId, NodeId, Registration};
    use openraft::CommittedLeaderId;
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    /// Three nodes that are all to vote.
    fn state() -> ControlState {
        let nodes = (1..=3).filter_map(NodeId::new).map(|node| Registration::current(node, 1));
        let (cluster, settings, nodes) = (ClusterId(1), Settings::default(), nodes.collect());
        let mut state = ControlState::blank();
        state.apply(&ControlCommand::Form { cluster, settings, nodes });
        state
    }

    /// The metrics of the leader, node 1, with these `voters`, when `reached` have its whole log.
    fn metrics(voters: &[u64], reached: &[u64]) -> Metrics {
        let seats: BTreeMap<u64, MemberStore> =
            (1..=3).map(|id| (id, MemberStore { store: id })).collect();
        let voters = vec![voters.iter().copied().collect::<BTreeSet<_>>()];
        let end = LogId::new(CommittedLeaderId::new(1, 1), 40);
        let mut metrics = Metrics::new_initial(1);
        let config = Membership::new(Some(end), openraft::Membership::new(voters, seats));
        metrics.membership_config = Arc::new(config);
        (metrics.last_log_index, metrics.last_applied) = (Some(40), Some(end));
        let progress = (1..=3).map(|id| (id, reached.contains(&id).then_some(end)));
        metrics.replication = Some(progress.collect());
        metrics
    }

    #[test]
    fn a_vote_goes_only_to_nodes_that_are_there() {
        let (state, three) = (state(), Some(BTreeSet::from([1, 2, 3])));
        // `there`: the nodes that are heard and do not end.
        let voters = |metrics: &Metrics, there: &[u64]| {
            step(&state, metrics, |id| there.contains(&id)).map(|change| match change {
                Change::ReplaceAllVoters(voters) => voters,
                other => panic!("{other:?}"),
            })
        };
        let alone = |reached: &[u64]| metrics(&[1], reached);
        assert_eq!(voters(&alone(&[1, 2, 3]), &[2, 3]), three);
        // The third has ended, perhaps with its store; the second has just come back.
        assert_eq!(voters(&alone(&[1, 3]), &[2]), None);
        assert_eq!(voters(&alone(&[1, 2, 3]), &[2]), None, "two are no better than one");
        assert_eq!(voters(&alone(&[1, 3]), &[2, 3]), None, "the second has not caught up");
        // A voter that is away for a while remains one.
        assert_eq!(voters(&metrics(&[1, 2, 3], &[1, 2]), &[2]), None);
    }
}
