//! Faults and planned changes, drawn from the seed.

use super::world::{NODES, Scenario, World, group, id};
use crate::control::{Change, ControlCommand};
use crate::replication::Input;

impl World {
    pub(super) fn disturb(&mut self) {
        let primary = self.config().primary.map(|member| member.node.number() as usize - 1);
        let [any, other] = [(); 2].map(|()| self.random.below(NODES as u64) as usize);
        let index = primary.filter(|_| self.random.one_in(2)).unwrap_or(any);
        let until = self.now + 20 + self.random.below(900);
        if self.random.one_in(10) {
            let breaks = self.random.one_in(2);
            self.move_flow(index, other, breaks);
        }
        match self.scenario {
            Scenario::Planned if self.random.one_in(60) => match self.random.one_in(3) {
                true => self.begin_shutdown(index),
                false => self.retarget(),
            },
            Scenario::OneCrash if self.now == 500 => self.crash(primary.unwrap_or(0), 2000),
            Scenario::Chaos if self.random.one_in(self.fault_odds) => {
                self.inject(index, other, until);
            }
            Scenario::Planned | Scenario::OneCrash | Scenario::Chaos => {}
        }
    }

    fn inject(&mut self, index: usize, other: usize, until: u64) {
        // Each seed has its own mix, because some faults hide others.
        let kind = self.random.below(17);
        match kind {
            _ if self.fault_kinds >> kind & 1 == 0 => {}
            0 => self.crash(index, until),
            1 => self.crash(other, self.now),
            2 if self.random.one_in(3) => (0..NODES).for_each(|index| self.crash(index, until)),
            2 => self.begin_shutdown(index),
            3 => self.nodes[index].paused_until = until,
            4 => self.nodes[index].lags_until = until,
            5 => self.nodes[index].disk_stalls_until = until,
            6 => self.nodes[index].suspected_until = until,
            7 => self.routes[index][other].blocked_until = until,
            8 => self.routes[other][index].blocked_until = until,
            9 => self.disconnect(index, other),
            10 => self.retarget(),
            11 => self.nodes[index].replies_stall_until = until,
            12 => self.proposals_stall_until = until,
            13 => self.nodes[index].store.overruns = true,
            14 => self.routes[index][other].stall(!self.random.one_in(3), until),
            15 => self.nodes[other].applier_stalls_until = until,
            // Deposed without learning of it, while its replicas still hear it.
            _ => (self.nodes[index].lags_until, self.nodes[index].suspected_until) = (until, until),
        }
    }

    /// Sometimes hits the moment between a proposal and its proposer learning the outcome.
    pub(super) fn disturb_proposal(&mut self, index: usize, change: &Change) {
        let until = self.now + 100 + self.random.below(900);
        if !self.is_chaotic() || !self.random.one_in(3) {
            return;
        }
        match (change, self.random.below(6)) {
            (Change::Expand { add, .. }, 0) => self.crash(add.node.number() as usize - 1, self.now),
            (Change::Expand { add, .. }, 1) => {
                self.routes[index][add.node.number() as usize - 1].blocked_until = until;
                self.proposals_stall_until = until - 50;
                self.make_synchronous();
            }
            // Only the new member learns what happens next.
            (Change::Expand { add, .. }, 2) => {
                for other in (0..NODES).filter(|other| id(*other) != add.node) {
                    let node = &mut self.nodes[other];
                    (node.lags_until, node.suspected_until) = (until + 500, until + 500);
                }
                self.planned_at = self.now + 50;
            }
            (Change::Expand { .. }, 3) => {
                self.nodes[index].store.overruns = true;
                self.proposals_stall_until = until;
            }
            _ => self.nodes[index].lags_until = until,
        }
    }

    pub(super) fn make_synchronous(&mut self) {
        if !self.state().is_sync(group()) && self.config().primary.is_some() {
            let mut settings = self.state().settings.clone();
            settings.extended.sync_databases = [group().database()].into_iter().collect();
            self.commit(&ControlCommand::settings(settings, None));
        }
    }

    fn retarget(&mut self) {
        let first = self.random.below(NODES as u64) as usize;
        let factor = self.state().settings.sync_factor();
        self.propose(Change::Target((0..factor).map(|step| id((first + step) % NODES)).collect()));
    }

    fn begin_shutdown(&mut self, index: usize) {
        let is_calm = self.nodes.iter().all(|it| it.process.is_some() && it.leaves_by.is_none());
        if is_calm {
            self.nodes[index].leaves_by = Some(self.now + 1500);
            self.input(index, Input::Leave(true));
        }
    }

    fn crash(&mut self, index: usize, until: u64) {
        let node = &mut self.nodes[index];
        let Some(process) = &node.process else { return };
        let unsynced = (node.store.log.len() - node.store.synced) as u64;
        node.store.truncate(node.store.synced + self.random.below(unsynced + 1) as usize);
        node.is_intact = process.is_gating;
        if self.random.one_in(12) {
            node.store.truncate(0);
        }
        self.stop(index, until);
    }

    pub(super) fn stop(&mut self, index: usize, until: u64) {
        let node = &mut self.nodes[index];
        (node.process, node.leaves_by) = (None, None);
        (node.stopped_at, node.paused_until) = (self.now, until);
        (0..NODES).for_each(|other| self.disconnect(index, other));
    }
}
