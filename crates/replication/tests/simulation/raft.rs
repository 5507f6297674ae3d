//! A log in total order that needs a leader with a majority of the voters: all that Raft promises,
//! and how it comes about pretended.

use super::checks::check_failovers;
use super::network::Port;
use super::world::World;
use cluster::control::{
    ControlCommand, ControlState, Health, Outcome, Silences, plan, positions_wanted,
};
use cluster::node::NodeId;
use cluster::replication::TICK_MS;
use cluster::time::Millis;
use crabcache_replication::replication::replicas;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// How long the leader waits for positions.
const ASK_MS_MAX: u64 = 150;
/// Time between two looks at who is dead, and between two plans while nobody is.
const PLAN_MS: u64 = 50;
const PLAN_CALM_MS: u64 = 200;
/// Time without a plan while nothing changes.
const PLAN_IDLE_MS: u64 = 500;

/// What an entry led to.
#[derive(Default)]
pub(crate) struct Entry {
    pub(crate) state: Arc<ControlState>,
}

pub(crate) struct Raft {
    /// The state after each entry; the first is blank.
    pub(crate) states: Vec<Rc<Entry>>,
    pub(crate) leader: Option<NodeId>,
    pub(crate) elect_at: Option<Millis>,
    /// What is on its way to the leader.
    pub(crate) proposed: Vec<(Millis, NodeId, ControlCommand)>,
    pub(crate) plan_at: Millis,
    planned: Option<(usize, Health, Millis)>,
    silences: Silences,
}

impl Raft {
    pub(crate) fn new() -> Raft {
        Raft {
            states: vec![Rc::default()],
            leader: None,
            elect_at: None,
            proposed: Vec::new(),
            plan_at: Millis(0),
            planned: None,
            silences: Silences::default(),
        }
    }

    pub(crate) fn state(&self) -> &ControlState {
        &self.states.last().unwrap().state
    }
}

impl World {
    /// Appends an entry: from now on it holds.
    pub(crate) fn commit(&mut self, command: &ControlCommand) -> Outcome {
        let before = Rc::clone(self.raft.states.last().unwrap());
        let mut state = ControlState::clone(&before.state);
        let outcome = state.apply(command);
        if self.tells {
            self.print(command);
        }
        self.raft.states.push(Rc::new(Entry { state: state.into() }));
        self.check_commit(command, &before.state);
        self.spoil_next(command);
        outcome
    }

    /// Prints a command, without the changes of groups that have no keys.
    fn print(&self, command: &ControlCommand) {
        let ControlCommand::Change(changes) = command else {
            return println!("{:>6} {:.200}", self.now.0, format!("{command:?}"));
        };
        let used = changes.iter().filter(|change| self.groups.contains(&change.group));
        used.for_each(|change| println!("{:>6} {change:?}", self.now.0));
    }

    fn leads(&self, node: NodeId) -> bool {
        let is_voter = self.raft.state().nodes.get(&node).is_some_and(|known| known.voter);
        let is_fit = || !self.processes[&node].reports.own.fitness.is_withdrawn();
        is_voter && self.talk(node, node) && is_fit() && self.reaches_majority(node)
    }

    /// A candidate that lacks a committed entry cannot win.
    fn has_whole_log(&self, node: NodeId) -> bool {
        self.processes[&node].published.applied_index as usize + 1 == self.raft.states.len()
            || self.raft.leader.is_some_and(|leader| self.talk(leader, node))
    }

    /// A node that has started takes part in Raft before it is registered.
    pub(crate) fn reaches_majority(&self, node: NodeId) -> bool {
        let voters: BTreeSet<NodeId> = self.raft.state().voters().collect();
        let takes_part = |voter: NodeId| self.talk(voter, voter) || self.is_starting(voter);
        let reaches = |voter: &&NodeId| {
            takes_part(**voter) && self.network.works(node, **voter, Port::Control)
        };
        voters.iter().filter(reaches).count() > voters.len() / 2
    }

    pub(crate) fn step_raft(&mut self) {
        for node in self.ids() {
            let challenges =
                self.running_mut(node).is_some_and(|it| std::mem::take(&mut it.challenges));
            if challenges && self.leads(node) && self.has_whole_log(node) {
                self.raft.leader = Some(node);
            }
        }
        let leader = self.raft.leader.filter(|&leader| self.leads(leader));
        self.elect(leader);
        let Some(leader) = leader else { return };
        let now = self.now;
        let due: Vec<_> = self.raft.proposed.extract_if(.., |(at, ..)| *at <= now).collect();
        for (_, from, command) in due {
            if self.talk(from, leader) {
                self.commit(&command);
            }
        }
        for node in self.ids() {
            if self.talk(leader, node) && (node == leader || self.chance(60)) {
                self.processes.get_mut(&node).unwrap().published.leader = Some(leader);
                self.catch_up(node);
            }
        }
        if now >= self.raft.plan_at {
            self.raft.plan_at = now.after(PLAN_MS);
            self.lead(leader);
        }
    }

    fn elect(&mut self, leader: Option<NodeId>) {
        if leader.is_some() {
            self.raft.elect_at = None;
            return;
        }
        let wait_ms = 200 + self.below(200);
        let at = *self.raft.elect_at.get_or_insert(self.now.after(wait_ms));
        if self.now < at {
            return;
        }
        let able: Vec<NodeId> = self.ids().into_iter().filter(|&node| self.leads(node)).collect();
        if !able.is_empty() {
            let chosen = able[self.below(able.len() as u64) as usize];
            self.raft.leader = Some(chosen);
            self.raft.silences = Silences::default();
            self.raft.elect_at = None;
        }
    }

    fn catch_up(&mut self, node: NodeId) {
        let end = self.raft.states.len() - 1;
        let from = self.processes[&node].published.applied_index as usize + 1;
        // Who is told only of the newest state misses some.
        let from = if self.chance(30) { from.max(end) } else { from };
        for index in from..=end {
            let entry = Rc::clone(&self.raft.states[index]);
            self.processes.get_mut(&node).unwrap().apply(index, &entry, self.now);
        }
    }

    /// What the leader of the Raft group does: looks who is alive, asks, plans, proposes.
    fn lead(&mut self, leader: NodeId) {
        let now = self.now;
        let process = &self.processes[&leader];
        if process.published.applied_index as usize + 1 != self.raft.states.len() {
            return;
        }
        let state = &process.published.state.clone();
        let reports = process.reports.clone().current(leader, state, now);
        let mut health =
            process.liveness.health(process.liveness.reachability(state, &reports, now));
        health.has_disks = self.has_disks;
        let wanted = positions_wanted(state, &health);
        for (&node, groups) in &wanted {
            let asked = self.processes.get(&node).filter(|it| state.member(node) == Some(it.me));
            match asked.filter(|_| self.talk(node, leader)) {
                Some(asked) => health.add_answer(node, replicas(asked.host(), groups)),
                None => self.raft.plan_at = now.after(ASK_MS_MAX),
            }
        }
        self.raft.silences.update(state, &wanted, &mut health, now);
        let index = self.raft.states.len();
        let same = self.raft.planned.as_ref().is_some_and(|(at, before, when)| {
            let same = *at == index && *before == health;
            let calm_ms = if same { PLAN_IDLE_MS } else { PLAN_CALM_MS };
            (same || wanted.is_empty()) && now.since(*when) < calm_ms
        });
        if same {
            return;
        }
        let commands = plan(state, &health, now);
        check_failovers(state, &health, &commands);
        self.raft.planned = Some((index, health, now));
        for command in commands {
            self.propose(leader, command);
        }
    }

    /// Sends a command to the leader; it may be lost, come twice, or come late.
    pub(crate) fn propose(&mut self, from: NodeId, command: ControlCommand) {
        let copies = match self.below(30) {
            0 => 0,
            1 => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let late_ms = if self.chance(4) { self.below(2_500) } else { 0 };
            let at = self.now.after(2 + self.below(TICK_MS) + late_ms);
            self.raft.proposed.push((at, from, command.clone()));
        }
    }
}
