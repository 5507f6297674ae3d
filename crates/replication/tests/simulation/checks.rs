//! What must hold, whatever happens.

use super::disk;
use super::world::World;
use cluster::control::{Change, ControlCommand, ControlState, GroupConfig, Health, Position};
use cluster::database::Database;
use cluster::node::{Incarnation, Member, NodeId};
use cluster::record::Epoch;
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A deposed primary may acknowledge for a lease, and until it has heard of it.
const DEPOSED_ACK_MS_MAX: u64 = 1_000 + 400;
/// A node to which nothing has happened for so long should be known to be well.
const CALM_MS: u64 = 2_500;

/// What was proposed before something happened takes effect within this time, if at all.
const LATE_MS: u64 = 3_000;

#[derive(Default)]
pub(crate) struct Checks {
    /// Acknowledged writes of each group, in the order of their acknowledgements.
    writes: BTreeMap<Group, Vec<u64>>,
    /// How many of these were in two complete copies at least, and when that was seen last.
    replicated: BTreeMap<Group, (usize, Millis)>,
    /// Those that were lost in a way that is documented.
    excused: BTreeSet<u64>,
    /// The excused writes that were missing at the end.
    lost: Vec<u64>,
    /// The replicas that were complete and in sync at the last check, with their epochs.
    complete: BTreeSet<(Member, Group, Epoch)>,
    /// How many groups have restarted empty.
    pub(crate) recreated: usize,
    acting: BTreeMap<(Group, Epoch), Member>,
    /// When an epoch of a group began, and whether by a hand-over.
    begun: BTreeMap<(Group, Epoch), (Millis, bool)>,
}

impl Checks {
    pub(crate) fn acked(&self) -> usize {
        self.writes.values().map(Vec::len).sum()
    }

    pub(crate) fn lost(&self) -> usize {
        self.lost.len()
    }

    pub(crate) fn lost_keys(&self) -> &[u64] {
        &self.lost
    }

    pub(crate) fn epochs(&self) -> usize {
        self.begun.len()
    }
}

impl World {
    /// One acting primary per group and epoch; one that was deposed stops soon, one that handed
    /// over at once.
    pub(crate) fn acknowledged(&mut self, by: Member, group: Group, key: u64, at: Position) {
        let acting = *self.checks.acting.entry((group, at.epoch)).or_insert(by);
        assert_eq!(acting, by, "two primaries of {group:?} in {:?}", at.epoch);
        let state = self.raft.state();
        // The reply to a committed write may leave at any time.
        if state.group(group).epoch > at.epoch && !state.is_sync(group) {
            let next = (group, Epoch(at.epoch.0 + 1));
            let (when, handed_over) = self.checks.begun[&next];
            assert!(!handed_over, "{by:?} acknowledged for {group:?} after its hand-over");
            let late_ms = self.now.since(when);
            assert!(late_ms <= DEPOSED_ACK_MS_MAX, "{by:?} acknowledged {late_ms} ms too late");
            self.checks.excused.insert(key);
        }
        self.checks.writes.entry(group).or_default().push(key);
    }

    /// Epochs never go back; a failover takes a copy with everything that is still to be had.
    pub(crate) fn check_commit(&mut self, command: &ControlCommand, before: &ControlState) {
        let after = Rc::clone(self.raft.states.last().unwrap());
        let after = &after.state;
        let used: BTreeSet<Group> = self.groups.iter().copied().collect();
        for group in used {
            let (old, new) = (before.group(group), after.group(group));
            assert!(old.epoch <= new.epoch && old.version <= new.version, "{group:?} goes back");
            let is = |wanted: fn(&Change) -> bool| match command {
                ControlCommand::Change(list) => {
                    list.iter().any(|one| one.group == group && wanted(&one.change))
                }
                _ => false,
            };
            let is_recreated = is(|change| matches!(change, Change::Recreate { .. }));
            self.checks.recreated += usize::from(is_recreated && old.epoch < new.epoch);
            // Not the trace of a copy that is lost.
            let is_new = |member: &&Member| {
                !old.in_sync.contains(member) && member.incarnation != Incarnation(0)
            };
            for member in new.in_sync.iter().filter(is_new) {
                assert!(after.is_current(*member), "{member:?} is over and enters {group:?}");
                let process = self.processes.get(&member.node).filter(|p| p.me == *member);
                let complete = self.was_struck(member.node)
                    || process.is_none_or(|p| p.position(group).is_some());
                let expands = matches!(command, ControlCommand::Change(_)) && !is_recreated;
                assert!(complete || !expands, "{member:?} enters {group:?} without a copy");
                let empty = matches!(command, ControlCommand::Register(r) if !r.restored);
                assert!(!empty, "{member:?} came back with nothing and is in sync");
            }
            if old.epoch == new.epoch || !before.is_formed() {
                continue;
            }
            let is_handover = is(|change| matches!(change, Change::Handover { .. }));
            self.checks.begun.insert((group, new.epoch), (self.now, is_handover));
            if !is_handover {
                let to = new.primary.unwrap().node;
                self.check_failover((group, old), after, to, is_recreated);
            }
        }
    }

    fn check_failover(
        &mut self,
        (group, old): (Group, &GroupConfig),
        after: &ControlState,
        to: NodeId,
        is_recreated: bool,
    ) {
        // One that has died or lost its copy since it was asked is followed by another.
        let chosen = self.processes.get(&to);
        if chosen.is_none_or(|it| !is_recreated && it.position(group).is_none()) {
            return;
        }
        let from = old.primary.filter(|from| after.is_current(*from)).map(|from| from.node);
        let complete = |node: &NodeId| {
            let process = self.processes.get(node).filter(|_| self.runs(*node));
            let at = process.and_then(|process| process.position(group));
            at.is_some()
        };
        let calm = |node: &NodeId| {
            let disturbed = self.disturbed.get(node).copied().unwrap_or_default();
            disturbed.after(CALM_MS) < self.now
        };
        // One that was given up may be back, and have made a copy at the last moment.
        let is_back = is_recreated && from.is_some_and(|from| !calm(&from));
        let holders: Vec<NodeId> = self
            .ids()
            .into_iter()
            .filter(complete)
            .filter(|node| calm(node) && !is_back)
            // A cache restarts empty rather than from a stale replica.
            .filter(|node| !is_recreated || group.is_pinned() || old.in_sync(*node).is_some())
            // One that has not heard yet that it keeps the group no more is nobody to choose.
            .filter(|node| Some(*node) != from && old.is_holder(*node))
            .collect();
        // What is not whole is given up.
        let whole = self.processes.iter().filter(|(_, it)| it.position(group).is_some());
        let keys: BTreeMap<_, _> = whole.map(|(node, it)| (*node, it.keys(group))).collect();
        let has = |node: &NodeId, key: &u64| keys.get(node).is_some_and(|keys| keys.contains(key));
        let acked = self.checks.writes.get(&group).cloned().unwrap_or_default();
        let (replicated, at) = self.checks.replicated.get(&group).copied().unwrap_or_default();
        let struck: Vec<_> = self.strikes.iter().filter(|(until, _)| *until >= at).collect();
        for (i, key) in acked.into_iter().enumerate() {
            let stays = has(&to, &key) && (!is_recreated || group.is_pinned());
            if self.checks.excused.contains(&key) || stays {
                continue;
            }
            assert!(!after.is_sync(group), "{group:?} went to {to:?} without {key}: {old:?}");
            let better = holders.iter().find(|node| has(node, &key));
            assert_eq!(
                better, None,
                "{group:?} went to {to:?} without {key}, which one has: {old:?}"
            );
            // Who empties all other nodes is left with one copy.
            let excuse = i >= replicated || struck.len() > 1 || old.target.len() < 2;
            assert!(excuse, "{group:?} went to {to:?} without {key}, which two had: {struck:?}");
            self.checks.excused.insert(key);
        }
    }

    /// Copies that end in the same record are the same. What two have is remembered: one thing
    /// that happens to one node does not lose it.
    pub(crate) fn check_copies(&mut self) {
        self.check_discards();
        for group in self.groups.clone() {
            let mut copies: BTreeMap<Position, Vec<NodeId>> = BTreeMap::new();
            for (&node, process) in &self.processes {
                process.copy_at(group).inspect(|at| copies.entry(*at).or_default().push(node));
            }
            for (at, nodes) in copies.iter().filter(|(_, nodes)| nodes.len() > 1) {
                let digest = |node| disk::digest(self.processes[node].engine(), group);
                let digests: BTreeSet<u64> = nodes.iter().map(digest).collect();
                assert_eq!(digests.len(), 1, "{group:?} at {at:?} differs among {nodes:?}");
            }
            self.check_replicated(group);
        }
    }

    /// No member of an in-sync set empties its copy, unless an error has damaged it.
    fn check_discards(&mut self) {
        let (state, before) = (self.raft.state(), std::mem::take(&mut self.checks.complete));
        for (&group, process) in
            self.groups.iter().flat_map(|it| self.processes.values().map(move |p| (it, p)))
        {
            let (config, me) = (state.group(group), process.me);
            let replica = (me, group, config.epoch);
            if !config.in_sync.contains(&me) {
                continue;
            }
            if process.position(group).is_some() {
                self.checks.complete.insert(replica);
            } else if before.contains(&replica) {
                assert!(
                    self.now < self.errors_until.after(LATE_MS) && self.was_struck(me.node),
                    "{me:?} has discarded {group:?}"
                );
            }
        }
    }

    fn was_struck(&self, node: NodeId) -> bool {
        self.strikes.iter().any(|(until, it)| *it == node && until.after(LATE_MS) >= self.now)
    }

    fn check_replicated(&mut self, group: Group) {
        let state = self.raft.state();
        let config = state.group(group);
        let at = |member: &Member| {
            let known = state.is_current(*member) && self.runs(member.node);
            let process = self.processes.get(&member.node).filter(|_| known)?;
            process.copy_at(group)
        };
        let positions: BTreeSet<_> = config.in_sync.iter().map(at).collect();
        let same = positions.len() == 1 && !positions.contains(&None);
        let Some(primary) = config.primary.filter(|_| same && config.in_sync.len() > 1) else {
            return;
        };
        let acked = self.checks.writes.get(&group).map_or(&[][..], Vec::as_slice);
        let before = self.checks.replicated.get(&group).map_or(0, |(count, _)| *count);
        let engine = self.processes[&primary.node].engine();
        for key in acked[before..].iter().filter(|key| !self.checks.excused.contains(key)) {
            let there = disk::contains(engine, group, *key);
            assert!(there, "{key} of {group:?} was acknowledged and its primary lacks it");
        }
        self.checks.replicated.insert(group, (acked.len(), self.now));
    }

    /// What is not as it should be yet.
    pub(crate) fn ailment(&self) -> String {
        let state = self.raft.state();
        if !self.all_started() {
            return "a node has not started".into();
        }
        let standalone = Database::STANDALONE.group().map(|group| state.group(group)).unwrap();
        for (group, config) in state.groups_with_pinned() {
            if state.follows_standalone(group) && config.primary != standalone.primary {
                return format!("{group:?} is not with database 16: {config:?}, {standalone:?}");
            }
            let Some(primary) = config.primary.filter(|member| state.is_current(*member)) else {
                return format!("nobody leads {group:?}: {config:?}");
            };
            let leads = self.processes.get(&primary.node);
            if !leads.is_some_and(|p| p.leads(group)) {
                return format!("{group:?} is not led by {primary:?}: {config:?}");
            }
            if !leads.is_some_and(|process| process.liveness.lease_ok(self.now)) {
                return format!("{primary:?} has no lease");
            }
        }
        for &group in &self.groups {
            let config = state.group(group);
            let nodes = state.nodes.values().filter(|node| node.takes_copies()).count();
            if config.in_sync.len() < nodes.min(2) || !config.learners.is_empty() {
                let at = |node| {
                    self.processes.get(&node).map(|it| (it.position(group), it.copy_at(group)))
                };
                let positions: Vec<_> = config.nodes().map(at).collect();
                let resyncs = self.resyncs.iter().filter(|(_, of)| *of == group).count();
                return format!(
                    "{group:?} lacks copies after {resyncs} resyncs: {config:?}, {positions:?}"
                );
            }
            let copies: Vec<_> = config
                .in_sync
                .iter()
                .map(|member| {
                    let process = &self.processes[&member.node];
                    (process.position(group), process.keys(group).len())
                })
                .collect();
            if copies.windows(2).any(|two| two[0] != two[1]) {
                return format!("copies of {group:?} differ: {copies:?}");
            }
        }
        String::new()
    }

    pub(crate) fn is_well(&self) -> bool {
        self.now.0 % 100 < 5 && self.ailment().is_empty()
    }

    /// No acknowledged write is lost, but those that a failover lost.
    pub(crate) fn check_end(&mut self) {
        let state = self.raft.state();
        let mut lost = Vec::new();
        for (&group, acked) in &self.checks.writes {
            let keys = self.processes[&state.group(group).primary.unwrap().node].keys(group);
            for key in acked.iter().filter(|key| !keys.contains(key)) {
                assert!(
                    self.checks.excused.contains(key),
                    "{key} of {group:?} was acknowledged and is lost"
                );
                lost.push(*key);
            }
        }
        self.checks.lost = lost;
    }
}

/// A failover takes the copy that has come farthest, of those that the leader was told of.
pub(crate) fn check_failovers(state: &ControlState, health: &Health, commands: &[ControlCommand]) {
    let lists = commands.iter().filter_map(|command| match command {
        ControlCommand::Change(list) => Some(list),
        _ => None,
    });
    for one in lists.flatten() {
        let Change::Failover { from, to } = one.change else { continue };
        let chosen = health.positions.get(&(to.node, one.group));
        let config = state.group(one.group);
        for (&(node, group), position) in &health.positions {
            let member = state.member(node).filter(|member| Some(*member) != from);
            let counts = group == one.group && health.is_up(node) && config.is_holder(node);
            if member.is_some() && counts && !state.is_sync(group) {
                assert!(chosen >= Some(position), "{group:?}: {to:?} lags behind {node:?}");
            }
        }
    }
}
