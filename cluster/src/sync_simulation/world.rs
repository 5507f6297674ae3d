//! Time, the network, the control log and its leader.

use super::checks::{Checked, History, check};
use super::flows::Route;
use super::node::{Packet, Process, Store};
use super::{Bug, Random};
use crate::control::{
    Change, ControlCommand, ControlState, GroupChange, GroupConfig, Health, Settings, fail_over,
    next_steps,
};
use crate::database::Database;
use crate::node::{ClusterId, NodeId, Registration};
use crate::replication::{Input, TICK_MS};
use crate::slot::Group;
use crate::time::Millis;
use std::rc::Rc;

pub(super) const NODES: usize = 4;
const STEP_MS: u64 = 10;
const FAULTS_MS: u64 = 3000;
/// How long the group may take to serve again, fully replicated, after the last fault.
const RECOVERY_MS_MAX: u64 = 15_000;

pub(super) fn group() -> Group {
    Database::STANDALONE.group().expect("pinned")
}

pub(super) fn id(index: usize) -> NodeId {
    NodeId::new(index as u64 + 1).expect("not 0")
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Scenario {
    /// Only moves and clean restarts, which must lose no reply.
    Planned,
    /// The primary dies once, which must cause no resync among the survivors.
    OneCrash,
    #[default]
    Chaos,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) process: Option<Process>,
    pub(super) store: Store,
    /// Whether its disk has all that its last run acknowledged.
    pub(super) is_intact: bool,
    /// Milliseconds of its clock per real second.
    rate: u64,
    pub(super) stopped_at: u64,
    pub(super) leaves_by: Option<u64>,
    pub(super) paused_until: u64,
    pub(super) lags_until: u64,
    pub(super) suspected_until: u64,
    pub(super) disk_stalls_until: u64,
    pub(super) applier_stalls_until: u64,
    pub(super) replies_stall_until: u64,
}

impl Node {
    pub(super) fn clock(&self, now: u64) -> Millis {
        Millis((now + 100_000) * self.rate / 1000)
    }
}

#[derive(Default)]
pub(super) struct World {
    pub(super) now: u64,
    pub(super) random: Random,
    pub(super) bug: Option<Bug>,
    pub(super) scenario: Scenario,
    pub(super) write_odds: u64,
    pub(super) fault_odds: u64,
    pub(super) fault_kinds: u64,
    /// Of four runs, how many have `wal.policy = sync`.
    gating_runs: u64,
    pub(super) nodes: [Node; NODES],
    pub(super) routes: [[Route; NODES]; NODES],
    /// The control state after each command that changed it.
    pub(super) states: Vec<Rc<ControlState>>,
    proposals: Vec<(u64, GroupChange)>,
    pub(super) proposals_stall_until: u64,
    pub(super) planned_at: u64,
    pub(super) history: History,
}

fn registration(index: usize, start: u64, restored: bool) -> Registration {
    Registration { restored, ..Registration::current(id(index), start) }
}

fn formed() -> ControlState {
    let (heartbeat_ms, in_sync_timeout_ms) = (60, 200);
    let settings = Settings { factor: 3, heartbeat_ms, in_sync_timeout_ms, ..Settings::default() };
    let nodes = (0..NODES).map(|index| registration(index, 0, false)).collect();
    let mut state = ControlState::blank();
    state.apply(&ControlCommand::form(ClusterId(1), settings, nodes));
    state.keep_only(group());
    state
}

impl World {
    pub(super) fn new(seed: u64, bug: Option<Bug>) -> World {
        thread_local!(static FORMED: ControlState = formed());
        let (mut random, mut state) = (Random(seed), FORMED.with(ControlState::clone));
        let scenario = match seed % 16 {
            0 => Scenario::Planned,
            1 => Scenario::OneCrash,
            _ => Scenario::Chaos,
        };
        let sizes = [(3, 2), (3, 2), (3, 2), (2, 2), (2, 1), (3, 1), (3, 3)];
        let (factor, min_isr) = sizes[random.below(7) as usize];
        let extended = &mut state.settings.extended;
        (state.settings.factor, extended.sync_factor, extended.min_isr) = (2, factor, min_isr);
        let mut world = World {
            bug,
            scenario,
            write_odds: [1, 2, 8, 40][random.below(4) as usize],
            fault_odds: 5 + random.below(30),
            fault_kinds: random.next() | random.next(),
            gating_runs: [0, 3, 4, 4][random.below(4) as usize],
            states: vec![Rc::new(state)],
            random,
            ..World::default()
        };
        let drift = if bug == Some(Bug::ExcessiveDrift) { 400 } else { 90 };
        // After a crash, a survivor that lacks a value larger than the backlog does need a resync.
        let has_large_values = scenario != Scenario::OneCrash && world.random.one_in(3);
        for index in 0..NODES {
            world.nodes[index].store.has_large_values = has_large_values;
            world.nodes[index].store.is_large = world.random.one_in(2);
            world.nodes[index].rate = 1000 - drift * world.random.below(2);
            world.start(index);
        }
        if scenario != Scenario::Chaos || !world.random.one_in(4) {
            world.make_synchronous();
        }
        world
    }

    pub(super) fn state(&self) -> &ControlState {
        &self.states[self.states.len() - 1]
    }

    pub(super) fn config(&self) -> &GroupConfig {
        self.state().group(group())
    }

    pub(super) fn is_chaotic(&self) -> bool {
        self.scenario == Scenario::Chaos && self.now < FAULTS_MS
    }

    pub(super) fn run(&mut self) -> Checked {
        while self.now < FAULTS_MS {
            self.disturb();
            if self.random.one_in(200) {
                self.make_synchronous();
            }
            self.step()?;
        }
        self.write_odds = 4;
        while self.history.written_at <= FAULTS_MS || !self.is_replicated() {
            check(self.now < FAULTS_MS + RECOVERY_MS_MAX, "the group has not recovered")?;
            self.make_synchronous();
            let is_calm = self.now > FAULTS_MS + 2000 && self.proposals.is_empty();
            if is_calm && self.config().primary.is_none() && self.promotable().next().is_none() {
                self.accept_loss();
                self.propose(Change::Recreate {
                    to: self.state().member(id(0)).expect("a member"),
                });
            }
            self.step()?;
        }
        Ok(())
    }

    fn is_replicated(&self) -> bool {
        self.config().target.iter().all(|node| self.promotable().any(|index| id(index) == *node))
    }

    fn step(&mut self) -> Checked {
        self.now += STEP_MS;
        if self.now >= self.planned_at {
            self.planned_at = self.now + 50;
            self.plan();
        }
        let is_due = |(at, _): &mut (u64, GroupChange)| *at <= self.now;
        for (_, change) in self.proposals.extract_if(.., is_due).collect::<Vec<_>>() {
            if change.version == self.config().version {
                self.commit(&ControlCommand::Change(vec![change]));
            }
        }
        for index in 0..NODES {
            match &self.nodes[index] {
                node if self.now < node.paused_until => {}
                Node { process: None, .. } => self.restart(index),
                _ => self.step_node(index)?,
            }
        }
        self.check_discards()?;
        self.check_members()
    }

    pub(super) fn commit(&mut self, command: &ControlCommand) {
        let mut state = self.state().clone();
        state.apply(command);
        self.states.push(Rc::new(state));
    }

    /// Proposes a change as the leader.
    pub(super) fn propose(&mut self, change: Change) {
        let change = GroupChange { group: group(), version: self.config().version, change };
        self.proposals.push((self.now + self.random.below(30), change));
    }

    fn plan(&mut self) {
        let (mut health, now) = (Health::default(), Millis(self.now));
        for (index, node) in self.nodes.iter().enumerate() {
            let is_dead = node.process.is_none() && self.now > node.stopped_at + 100;
            if is_dead || self.now < node.suspected_until.max(node.paused_until.saturating_sub(400))
            {
                health.down_since.insert(id(index), now);
                continue;
            }
            health.up.insert(id(index));
            health.ending.extend(node.leaves_by.map(|_| id(index)));
            let Some(process) = &node.process else { continue };
            if !(self.is_chaotic() && self.random.one_in(4)) {
                health.answered.insert(id(index));
                let position = process.core.position(group());
                health.positions.extend(position.map(|at| ((id(index), group()), at)));
            }
        }
        let change = match self.config().primary {
            Some(it) if health.is_up(it.node) => next_steps(self.state(), &health, group()).pop(),
            _ => fail_over(self.state(), &health, now, group()),
        };
        change.into_iter().for_each(|change| self.propose(change));
    }

    fn restart(&mut self, index: usize) {
        let (node, mut start) = (&self.nodes[index], self.random.next());
        if node.is_intact {
            start = Registration::start_after(self.state().nodes[&id(index)].start, start);
        }
        let restored = !node.store.log.is_empty() || self.random.one_in(2);
        self.commit(&ControlCommand::Register(registration(index, start, restored)));
        self.start(index);
    }

    fn start(&mut self, index: usize) {
        let me = self.state().member(id(index)).expect("registered");
        let node = &mut self.nodes[index];
        node.process = Some(Process::new(me, &node.store, self.random.below(4) < self.gating_runs));
        self.apply(index, self.states.len() - 1);
    }

    fn apply(&mut self, index: usize, applied: usize) {
        self.nodes[index].process.iter_mut().for_each(|process| process.applied = applied);
        self.input(index, Input::Applied(&self.states[applied].clone()));
    }

    pub(super) fn input(&mut self, index: usize, input: Input<'_>) {
        let node = &mut self.nodes[index];
        let now = node.clock(self.now);
        if let Some(process) = &mut node.process {
            process.handle(input, &mut node.store, now);
        }
    }

    pub(super) fn disconnect(&mut self, a: usize, b: usize) {
        for (from, to) in [(a, b), (b, a)] {
            if std::mem::take(&mut self.routes[from][to]).is_open {
                self.input(from, Input::PeerDown(id(to)));
                let process = self.nodes[from].process.iter_mut();
                process.for_each(|process| process.outbox.retain(|(node, _)| *node != id(to)));
            }
        }
    }

    fn connect(&mut self, a: usize, b: usize) {
        let members = [a, b].map(|index| self.nodes[index].process.as_ref().map(|it| it.me));
        let [Some(first), Some(second)] = members else { return };
        for (from, to, peer) in [(a, b, second), (b, a, first)] {
            self.routes[from][to].is_open = true;
            self.input(from, Input::PeerUp(peer));
        }
    }

    fn step_node(&mut self, index: usize) -> Checked {
        let applied = self.nodes[index].process.as_ref().map_or(0, |process| process.applied);
        let behind = (self.states.len() - 1 - applied) as u64;
        if behind > 0 && self.now >= self.nodes[index].lags_until && self.random.one_in(2) {
            let next = applied + 1 + self.random.below(behind) as usize;
            self.apply(index, next);
        }
        for other in 0..index {
            if !self.routes[index][other].is_open && self.random.one_in(2) {
                self.connect(index, other);
            }
        }
        self.execute(index);
        self.receive(index);
        self.sync_disk(index);
        if self.now.is_multiple_of(TICK_MS) {
            let ending =
                (0..NODES).filter(|it| *it != index && self.nodes[*it].leaves_by.is_some());
            let ending = ending.map(id).collect();
            self.nodes[index].process.as_mut().expect("running").core.set_ending(ending);
            self.input(index, Input::Tick);
        }
        if self.now >= self.nodes[index].replies_stall_until {
            self.release(index)?;
        }
        self.send(index)?;
        self.finish_shutdown(index);
        Ok(())
    }

    fn receive(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let now = node.clock(self.now);
        let Some(process) = &mut node.process else { return };
        let applies = self.now >= node.applier_stalls_until;
        if applies {
            process.finish_applying(&mut node.store, now);
        }
        for (from, routes) in self.routes.iter_mut().enumerate() {
            let Route { streams, blocked_until, .. } = &mut routes[index];
            for stream in
                streams.iter_mut().filter(|it| it.stalls_until.max(*blocked_until) <= self.now)
            {
                while let Some((_, packet)) = stream
                    .packets
                    .pop_front_if(|(at, packet)| *at <= self.now && process.takes(packet))
                {
                    process.receive(id(from), packet, &mut node.store, now);
                    // That scenario fails over at once, and expects the positions to be final.
                    if self.scenario == Scenario::OneCrash || applies && !self.random.one_in(4) {
                        process.finish_applying(&mut node.store, now);
                    }
                }
            }
        }
    }

    fn sync_disk(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let now = node.clock(self.now);
        let (Some(process), store) = (&mut node.process, &mut node.store) else { return };
        let is_due = store.synced < store.log.len() || process.saving.is_some();
        let odds = if process.is_gating { 2 } else { 10 };
        if is_due && self.now >= node.disk_stalls_until && self.random.one_in(odds) {
            (store.synced, store.is_unsaved) = (store.log.len(), false);
            match process.saving.take() {
                Some(id) => process.handle(Input::Saved(group(), id, true), store, now),
                None => process.drive(store, now),
            }
        }
    }

    fn send(&mut self, index: usize) -> Checked {
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        (0..NODES)
            .filter(|to| self.routes[index][*to].takes_records())
            .for_each(|to| process.send_records(id(to)));
        let proposals = std::mem::take(&mut process.proposals);
        for (to, packet) in std::mem::take(&mut process.outbox) {
            let is_resync = !matches!(packet, Packet::Message(_) | Packet::Records(_));
            let is_survivor = || self.config().in_sync(to).is_some_and(|it| it.incarnation.0 == 1);
            let is_needless = is_resync && self.scenario == Scenario::OneCrash && is_survivor();
            check(!is_needless, "a survivor needed a resync")?;
            let at = self.now + self.random.below(if is_resync { 100 } else { 25 });
            self.routes[index][to.number() as usize - 1].push(at, packet);
        }
        for proposal in proposals {
            self.disturb_proposal(index, &proposal.change);
            let at = self.now.max(self.proposals_stall_until) + self.random.below(40);
            if !(self.is_chaotic() && self.random.one_in(10)) {
                self.proposals.push((at, proposal));
            }
        }
        Ok(())
    }

    fn finish_shutdown(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let (Some(process), Some(deadline)) = (&node.process, node.leaves_by) else { return };
        if self.now >= deadline || !process.core.is_required() {
            node.store.truncate(usize::MAX);
            node.is_intact = true;
            let until = self.now + self.random.below(300);
            self.stop(index, until);
        }
    }
}
