//! What happens to a cluster: kills with and without data, pauses, cuts, joins, drains, removals.

use super::disk::Disk;
use super::host::DiskState;
use super::network::{Loss, Port};
use super::world::{DATABASES_USED, World, id, pinned_group, registration};
use cluster::control::{Change, ControlCommand, Credential, GroupChange, GroupConfig, Outcome};
use cluster::node::{Member, NodeId, Phase};
use cluster::slot::Group;
use cluster::time::Millis;

/// Time between two things that happen.
const PAUSE_BETWEEN_MS: u64 = 1_500;

#[derive(Default)]
pub(crate) struct Faults {
    next: Millis,
    /// Nodes that are about to start, with what their disks hold.
    starting: Vec<(Millis, NodeId, Disk)>,
    start_number: u64,
}

impl World {
    pub(crate) fn step_faults(&mut self) {
        if self.now < self.faults.next.max(Millis(500)) {
            return;
        }
        self.faults.next = self.now.after(200 + self.below(2 * PAUSE_BETWEEN_MS));
        let ids = self.ids();
        let node = ids[self.below(ids.len() as u64) as usize];
        let other = ids[self.below(ids.len() as u64) as usize];
        let for_ms = 50 + self.below(3_000);
        let until = self.now.after(for_ms);
        match self.below(10) {
            0 | 1 => self.kill(node, for_ms),
            2 if self.runs(node) => {
                self.happens(&[node], until);
                self.paused.insert(node, until);
            }
            3 if node != other => {
                self.happens(&[node, other], until);
                self.cut(node, other, until);
            }
            4 => self.isolate(node, until),
            5 => {
                let new = id(ids.len() as u64 + 1);
                if ids.len() < 7 {
                    self.faults.starting.push((self.now, new, Disk::default()));
                }
            }
            6 => self.ask_phase(node, Phase::Draining),
            7 => self.ask_phase(node, Phase::Active),
            8 => self.ask_phase(node, Phase::Leaving),
            9 => {
                let database = DATABASES_USED[self.below(DATABASES_USED.len() as u64) as usize];
                let (group, primary) = (pinned_group(database), self.chance(80).then_some(other));
                self.propose(node, ControlCommand::PlaceDatabase { group, primary });
            }
            _ => {}
        }
    }

    fn ask_phase(&mut self, node: NodeId, phase: Phase) {
        self.propose(node, ControlCommand::SetPhase { node, phase, at: None });
    }

    /// Drops all packets from one node to another.
    fn cut(&mut self, from: NodeId, to: NodeId, until: Millis) {
        for port in [Port::Control, Port::Data] {
            self.network.losses.insert((from, to, port), Loss { percent: 100, until });
        }
    }

    pub(crate) fn happens(&mut self, nodes: &[NodeId], until: Millis) {
        if self.tells {
            println!("{:>6} something happens to {nodes:?} until {}", self.now.0, until.0);
        }
        for node in nodes {
            let at = self.disturbed.entry(*node).or_default();
            *at = until.max(*at);
            self.strikes.push((until, *node));
        }
    }

    fn isolate(&mut self, node: NodeId, until: Millis) {
        let both = self.chance(60);
        let ids = self.ids();
        self.happens(&[node], until);
        // The only voter is a majority by itself, so it is the others that lose their leases.
        let is_majority = self.raft.state().voters().eq([node]);
        for other in ids.into_iter().filter(|other| *other != node) {
            if is_majority {
                let at = self.disturbed.entry(other).or_default();
                *at = until.max(*at);
            }
            self.cut(node, other, until);
            if both {
                self.cut(other, node, until);
            }
        }
    }

    /// At least two processes stay, so that something goes on.
    fn kill(&mut self, node: NodeId, for_ms: u64) {
        if self.processes.len() > 2 && self.processes.contains_key(&node) {
            let records_lost = [None, Some(self.below(5)), Some(0)][self.below(3) as usize];
            self.restart(node, for_ms, records_lost);
        }
    }

    /// Kills a node, and starts it later. Its disk loses some records of each group, or all data.
    pub(crate) fn restart(&mut self, node: NodeId, for_ms: u64, records_lost: Option<u64>) {
        let process = self.processes.remove(&node).unwrap();
        let mut disk = records_lost.map(|_| process.disk()).unwrap_or_default();
        disk.cut(records_lost.unwrap_or(0), &self.written);
        self.happens(&[node], self.now.after(for_ms + 500));
        self.ids().into_iter().for_each(|other| self.disconnect(node, other));
        self.paused.remove(&node);
        self.faults.starting.push((self.now.after(for_ms), node, disk));
    }

    pub(crate) fn step_starts(&mut self) {
        let now = self.now;
        let due: Vec<NodeId> =
            self.faults.starting.iter().filter(|(at, ..)| *at <= now).map(|one| one.1).collect();
        for node in due {
            // It takes part in Raft meanwhile, as do the others that are about to start.
            if !self.reaches_majority(node) {
                continue;
            }
            let at = self.faults.starting.iter().position(|one| one.1 == node).unwrap();
            let (_, _, disk) = self.faults.starting.swap_remove(at);
            let fresh = !self.raft.state().nodes.contains_key(&node);
            self.faults.start_number += 1;
            let restored = !disk.0.is_empty();
            let registration = registration(node, 1000 + self.faults.start_number, restored);
            let credential = Credential::Seed;
            let outcome = self.commit(&if fresh {
                ControlCommand::Join { registration, credential }
            } else {
                ControlCommand::Register(registration)
            });
            let Outcome::Registered(incarnation) = outcome else { continue };
            self.start(Member { node, incarnation }, &disk);
        }
    }

    /// Now and then a copy is lost between the choice of its node as the next primary and the news
    /// of that.
    pub(crate) fn spoil_next(&mut self, command: &ControlCommand) {
        let ControlCommand::Change(changes) = command else { return };
        for one in changes {
            let Change::Failover { to, .. } = one.change else { continue };
            let is_chosen = self.raft.state().group(one.group).primary == Some(to);
            let counts =
                is_chosen && self.groups.contains(&one.group) && self.now < self.errors_until;
            if !counts || !self.chance(10) {
                continue;
            }
            let process = self.processes.get_mut(&to.node).filter(|process| process.me == to);
            if process.is_some_and(|process| process.lose(one.group)) {
                self.strikes.push((self.now, to.node));
            }
        }
    }

    /// Stops injecting faults, and starts the nodes that are down.
    pub(crate) fn heal(&mut self) {
        self.network.losses.clear();
        for process in self.processes.values() {
            process.host().disk.set(DiskState::Working);
            process.host().held.take();
        }
        self.paused.clear();
        let now = self.now;
        self.faults.starting.iter_mut().for_each(|(at, ..)| *at = now);
    }

    /// Ends the absence of a node.
    pub(crate) fn start_now(&mut self, node: NodeId) {
        let now = self.now;
        self.faults.starting.iter_mut().filter(|it| it.1 == node).for_each(|(at, ..)| *at = now);
    }

    /// What `cluster recover` does for asynchronous databases that have only stale replicas.
    pub(crate) fn recover_databases(&mut self) {
        let state = self.raft.state();
        let recovery = |(group, config): (Group, &GroupConfig)| {
            let is_led = config.primary.is_some_and(|it| state.is_current(it));
            if is_led || self.has_disks || state.is_sync(group) {
                return None;
            }
            let position = |node: &NodeId| self.processes.get(node)?.position(group);
            let to = state.member(config.nodes().max_by_key(position)?)?;
            Some(GroupChange { group, version: config.version, change: Change::Recreate { to } })
        };
        let changes: Vec<_> = state.pinned_groups().filter_map(recovery).collect();
        if !changes.is_empty() {
            self.commit(&ControlCommand::Change(changes));
        }
    }

    pub(crate) fn is_starting(&self, node: NodeId) -> bool {
        self.faults.starting.iter().any(|(at, starting, _)| *starting == node && *at <= self.now)
    }

    pub(crate) fn all_started(&self) -> bool {
        self.faults.starting.is_empty()
    }
}
