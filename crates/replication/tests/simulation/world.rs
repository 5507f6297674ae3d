//! The world of a seed: time, chance, processes and clients.

use super::checks::Checks;
use super::data_plane::{OPEN_MS_MAX, Purpose};
use super::disk::Disk;
use super::network::{Network, Port, StreamKind};
use super::process::Process;
use super::raft::Raft;
use cluster::control::{ControlCommand, Position, Settings};
use cluster::database::Database;
use cluster::node::{ClusterId, Incarnation, Member, NodeId, Registration};
use cluster::replication::{ReplyState, TICK_MS};
use cluster::slot::{GROUPS, Group};
use cluster::time::Millis;
use crabcache_replication::replication::Host;
use std::collections::BTreeMap;

/// The world moves in steps of so many milliseconds.
const STEP_MS: u64 = 5;
/// How often a node judges its links.
const JUDGE_MS: u64 = 50;
/// How long things happen, and how long it then may take until all is well.
pub(crate) const FAULTS_MS: u64 = 12_000;
const HEAL_MS_MAX: u64 = 20_000;
/// An operator acts so long after the last fault.
const OPERATOR_MS: u64 = 10_000;
/// Groups that clients write to.
const GROUPS_USED: u64 = 10;
/// The pinned databases among them.
pub(crate) const DATABASES_USED: [u8; 3] = [1, 2, 16];

/// A client's write, and the node that it was sent to.
#[derive(Clone, Copy)]
struct Write {
    entry: NodeId,
    group: Group,
    key: u64,
}

pub(crate) struct World {
    rng: fastrand::Rng,
    pub(crate) now: Millis,
    pub(crate) tells: bool,
    /// Whether the leader expects that nodes return with their data.
    pub(crate) has_disks: bool,
    pub(crate) processes: BTreeMap<NodeId, Process>,
    pub(crate) paused: BTreeMap<NodeId, Millis>,
    pub(crate) network: Network,
    /// Until when processes suffer internal errors.
    pub(crate) errors_until: Millis,
    /// When something last happened to a node.
    pub(crate) disturbed: BTreeMap<NodeId, Millis>,
    /// Until when something may have cost a copy of this node's.
    pub(crate) strikes: Vec<(Millis, NodeId)>,
    forwards: Vec<(Millis, NodeId, Write)>,
    /// The writes to synchronous groups whose replies wait, with their times and positions.
    uncommitted: Vec<(Millis, Member, Write, Position)>,
    /// When a write through each node to each group was last acknowledged.
    pub(crate) served: BTreeMap<(NodeId, Group), Millis>,
    /// The place of each executed write in its log.
    pub(crate) written: BTreeMap<u64, Position>,
    /// The receivers and groups of all resyncs.
    pub(crate) resyncs: Vec<(NodeId, Group)>,
    pub(crate) raft: Raft,
    pub(crate) groups: Vec<Group>,
    pub(crate) key_next: u64,
    pub(crate) checks: Checks,
    pub(crate) faults: super::faults::Faults,
}

pub(crate) fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

pub(crate) fn pinned_group(database: u8) -> Group {
    Database::new(database).and_then(Database::group).unwrap()
}

pub(crate) fn registration(node: NodeId, start: u64, restored: bool) -> Registration {
    let mut registration = Registration { restored, ..Registration::current(node, start) };
    registration.addresses.data = format!("node{}:7301", node.number());
    registration
}

impl World {
    pub(crate) fn new(seed: u64) -> World {
        let mut world = World {
            rng: fastrand::Rng::with_seed(seed),
            now: Millis(1),
            tells: super::seeds::is_traced(),
            has_disks: false,
            processes: BTreeMap::new(),
            paused: BTreeMap::new(),
            network: Network::default(),
            errors_until: Millis(FAULTS_MS),
            disturbed: BTreeMap::new(),
            strikes: Vec::new(),
            forwards: Vec::new(),
            uncommitted: Vec::new(),
            served: BTreeMap::new(),
            written: BTreeMap::new(),
            resyncs: Vec::new(),
            raft: Raft::new(),
            groups: Vec::new(),
            key_next: 1,
            checks: Checks::default(),
            faults: super::faults::Faults::default(),
        };
        world.groups.extend(DATABASES_USED.map(pinned_group));
        for _ in DATABASES_USED.len() as u64..GROUPS_USED {
            let group = Group::new(world.below(u64::from(GROUPS)) as u16).unwrap();
            world.groups.push(group);
        }
        world
    }

    pub(crate) fn form(&mut self) {
        let count = 3 + self.below(3);
        let settings = Settings {
            lost_group_after_ms: 2_000,
            down_to_lost_ms: 4_000,
            moves_max: if self.chance(25) { 64 } else { 1024 },
            ..Settings::default()
        };
        self.form_with(count, settings);
    }

    pub(crate) fn form_with(&mut self, count: u64, settings: Settings) {
        let nodes = (1..=count).map(|n| registration(id(n), n, false)).collect();
        self.commit(&ControlCommand::form(ClusterId(1), settings, nodes));
        for number in 1..=count {
            self.start(Member { node: id(number), incarnation: Incarnation(1) }, &Disk::default());
        }
        self.raft.leader = Some(id(1));
    }

    /// Starts a process that has just registered.
    pub(crate) fn start(&mut self, me: Member, disk: &Disk) {
        let mut process = Process::new(me, disk, self.below(u64::MAX), self.now);
        let index = self.raft.states.len() - 1;
        process.host().errors_until.set(self.errors_until);
        process.apply(index, &self.raft.states[index], self.now);
        self.processes.insert(me.node, process);
    }

    pub(crate) fn run(&mut self) {
        self.form();
        self.run_faults();
    }

    pub(crate) fn run_faults(&mut self) {
        while self.now.0 < FAULTS_MS {
            self.step_faults();
            self.step(true);
        }
        self.recover();
    }

    pub(crate) fn run_for(&mut self, ms: u64) {
        (0..ms / STEP_MS).for_each(|_| self.step(true));
    }

    /// Ends all faults, waits until all is well, and checks the acknowledged writes.
    pub(crate) fn recover(&mut self) {
        self.heal();
        let from = self.now;
        while !self.is_well() {
            assert!(self.now.since(from) < HEAL_MS_MAX, "not well again: {}", self.ailment());
            self.step(false);
            if self.now.since(from) == OPERATOR_MS {
                self.recover_databases();
            }
        }
        self.check_end();
    }

    pub(crate) fn step(&mut self, writes: bool) {
        self.now = self.now.after(STEP_MS);
        let now = self.now;
        self.paused.retain(|_, until| *until > now);
        self.processes.values().for_each(|process| process.host().now.set(now));
        self.step_starts();
        self.step_raft();
        self.step_network();
        self.ids().into_iter().for_each(|node| self.step_process(node));
        if writes {
            self.step_clients();
        }
        self.step_replies();
        if now.0 % 100 < STEP_MS {
            self.check_copies();
        }
    }

    fn step_process(&mut self, node: NodeId) {
        let now = self.now;
        let Some(process) = self.running_mut(node) else { return };
        let is_due = |interval_ms| (now.0 + node.number() * STEP_MS) % interval_ms < STEP_MS;
        process.step(is_due(TICK_MS), is_due(JUDGE_MS), now);
        let (datagrams, proposals) =
            (std::mem::take(&mut process.datagrams), std::mem::take(&mut process.proposals));
        let (closing, begun) =
            (std::mem::take(&mut process.data.closing), std::mem::take(&mut process.data.begun));
        let host = process.data.host.clone();
        if host.has_failed.take() {
            self.strikes.push((now, node));
            // A resync with a wrong digest costs the receiver its copy.
            self.strikes.extend(self.resyncs.iter().rev().take(1).map(|(to, _)| (now, *to)));
        }
        // So may one that makes up for missed records.
        let is_cause =
            |group| host.missed.borrow().get(&group).is_some_and(|at| now.since(*at) < 500);
        self.strikes.extend(begun.iter().filter(|it| is_cause(it.1)).map(|it| (now, it.0)));
        self.resyncs.extend(begun.into_iter().map(|(to, group, _)| (to, group)));
        datagrams.into_iter().for_each(|(to, datagram)| self.send_datagram(node, to, datagram));
        proposals.into_iter().for_each(|it| self.propose(node, ControlCommand::Change(it)));
        closing.into_iter().for_each(|other| self.disconnect(node, other));
        self.open_streams(node);
    }

    fn open_streams(&mut self, node: NodeId) {
        loop {
            let (network, now) = (&mut self.network, self.now);
            let data = &mut self.processes.get_mut(&node).unwrap().data;
            let is_over = |(since, to, _): &(Millis, NodeId, Purpose)| {
                network.is_connected(node, *to) || now.since(*since) >= OPEN_MS_MAX
            };
            let Some(index) = data.opening.iter().position(is_over) else { return };
            let (_, to, purpose) = data.opening.remove(index);
            let (stream, receiver) =
                network.is_connected(node, to).then(|| network.open(node, to)).unzip();
            data.opened(to, purpose, stream);
            let kind = match purpose {
                Purpose::Records(_) => StreamKind::Records,
                Purpose::Resync(..) => StreamKind::Resync,
            };
            if let Some((receiver, other)) = receiver.zip(self.processes.get_mut(&to)) {
                other.data.accept(node, kind, receiver);
            }
        }
    }

    fn step_clients(&mut self) {
        let ids = self.ids();
        for _ in 0..self.below(3) {
            let entry = ids[self.below(ids.len() as u64) as usize];
            let group = self.below(GROUPS_USED) as usize;
            self.write(entry, self.groups[group]);
        }
    }

    /// Sends a write to a node, which forwards it to the primary.
    pub(crate) fn write(&mut self, entry: NodeId, group: Group) {
        let write = Write { entry, group, key: self.key_next };
        self.key_next += 1;
        let Some(state) = self.running_mut(entry).map(|it| &it.published.state) else { return };
        match state.group(group).primary.filter(|primary| state.is_current(*primary)) {
            Some(primary) if primary.node == entry => self.execute(entry, write),
            Some(primary) => {
                let at = self.now.after(self.below(20));
                self.forwards.push((at, primary.node, write));
            }
            None => {}
        }
    }

    fn step_replies(&mut self) {
        let now = self.now;
        let due: Vec<_> = self.forwards.extract_if(.., |(at, ..)| *at <= now).collect();
        due.into_iter().for_each(|(_, owner, write)| self.execute(owner, write));
        for waiting @ (began, by, write, at) in std::mem::take(&mut self.uncommitted) {
            let Some(process) = self.processes.get(&by.node).filter(|it| it.me == by) else {
                continue;
            };
            match process.host().commit(write.group).judge(at, began) {
                ReplyState::Ready => self.reply(by, write, at),
                ReplyState::Waiting => self.uncommitted.push(waiting),
                ReplyState::Lost => {}
            }
        }
    }

    fn execute(&mut self, owner: NodeId, write: Write) {
        let (now, is_reached) = (self.now, self.network.works(write.entry, owner, Port::Data));
        let Some(process) = self.running_mut(owner).filter(|_| is_reached) else { return };
        let Some(at) = process.execute(write.group, write.key, now) else { return };
        let (by, is_sync) = (process.me, process.published.state.is_sync(write.group));
        self.written.insert(write.key, at);
        if is_sync {
            self.uncommitted.push((now, by, write, at));
        } else {
            self.reply(by, write, at);
        }
    }

    fn reply(&mut self, by: Member, Write { entry, group, key }: Write, at: Position) {
        self.served.insert((entry, group), self.now);
        self.acknowledged(by, group, key, at);
    }

    /// Every node that ever was.
    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.raft.state().nodes.keys().copied().collect()
    }

    pub(crate) fn runs(&self, node: NodeId) -> bool {
        self.processes.contains_key(&node) && !self.paused.contains_key(&node)
    }

    pub(crate) fn running_mut(&mut self, node: NodeId) -> Option<&mut Process> {
        self.processes.get_mut(&node).filter(|_| !self.paused.contains_key(&node))
    }

    /// Whether the control planes of two nodes work and reach each other.
    pub(crate) fn talk(&self, a: NodeId, b: NodeId) -> bool {
        let works = |node| self.runs(node) && self.processes[&node].has_raft();
        self.network.works(a, b, Port::Control) && works(a) && works(b)
    }

    /// A number below `end`.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.rng.u64(..end.max(1))
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}
