//! One run of a node: the real failure detection, replication driver and engine.

use super::data_plane::DataPlane;
use super::disk::{self, Disk, Replica};
use super::host::{DiskState, SimHost};
use super::network::Datagram;
use super::raft::Entry;
use cluster::control::{GroupChange, Position};
use cluster::liveness::{
    Challenge, Fault, ImpairmentReports, Input, Liveness, Output, Reachability, Withdrawal,
};
use cluster::message::Message;
use cluster::node::{Member, NodeId};
use cluster::published::Published;
use cluster::replication::DELAY_MS_STOPPED;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_engine::engine::{Engine, Role};
use crabcache_replication::replication::{Host, World};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

/// How long votes take.
const VOTE_MS: u64 = 20;

pub(crate) struct Process {
    pub(crate) me: Member,
    pub(crate) data: DataPlane,
    pub(crate) liveness: Liveness,
    pub(crate) published: Published,
    pub(crate) view: Reachability,
    pub(crate) reports: ImpairmentReports,
    withdrawal: Withdrawal,
    challenge: Challenge,
    /// Whether it wants to replace the leader.
    pub(crate) challenges: bool,
    pub(crate) probe_replies: BTreeMap<NodeId, u64>,
    pub(crate) datagrams: Vec<(NodeId, Datagram)>,
    pub(crate) proposals: Vec<Vec<GroupChange>>,
}

impl Process {
    pub(crate) fn new(me: Member, disk: &Disk, seed: u64, now: Millis) -> Process {
        Process {
            me,
            data: DataPlane::new(disk, seed, now),
            liveness: Liveness::new(me, now),
            published: Published::of(Default::default()),
            view: Reachability::default(),
            reports: ImpairmentReports::default(),
            withdrawal: Withdrawal::default(),
            challenge: Challenge::default(),
            challenges: false,
            probe_replies: BTreeMap::new(),
            datagrams: Vec::new(),
            proposals: Vec::new(),
        }
    }

    pub(crate) fn host(&self) -> &SimHost {
        &self.data.host
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.host().shared().engine
    }

    /// Whether its control plane runs, which needs the Raft store.
    pub(crate) fn has_raft(&self) -> bool {
        self.host().disk.get() != DiskState::Full
    }

    pub(crate) fn apply(&mut self, index: usize, entry: &Entry, now: Millis) {
        let (state, me) = (entry.state.clone(), self.me);
        self.liveness.handle(Input::Applied(index as u64, &state), now);
        let published = &mut self.published;
        (published.voters, published.me) = (state.voters().collect(), Some(me));
        (published.state, published.applied_index) = (state.clone(), index as u64);
        self.withdrawal.follow(published);
        self.data.driver.applied(World { me, state });
        self.data.start_tasks();
    }

    pub(crate) fn hear(&mut self, message: Message<'_>, now: Millis) {
        match message {
            _ if !self.has_raft() => {}
            Message::Heartbeat(beat) => self.liveness.handle(Input::Heartbeat(beat), now),
            Message::HeartbeatAck(ack) => self.liveness.handle(Input::Ack(ack), now),
            Message::Impairment(from, report) => self.reports.receive(from, report, now),
            other => panic!("{other:?} is no datagram"),
        }
    }

    /// `ticks`: whether the timers of replication are due. `judges`: whether those of fitness are.
    pub(crate) fn step(&mut self, ticks: bool, judges: bool, now: Millis) {
        if self.has_raft() {
            self.liveness.handle(Input::Tick, now);
        }
        self.data.step(ticks);
        for changes in std::mem::take(&mut self.data.proposals) {
            self.proposals.push(self.withdrawal.hold_back(changes, &self.published));
        }
        if judges && self.published.me.is_some() {
            self.judge(now);
        }
        self.proposals.retain(|changes| !changes.is_empty());
        while let Some(output) = self.liveness.poll() {
            let (to, message) = match output {
                Output::Heartbeat(to, beat) => (to, Message::Heartbeat(beat)),
                Output::Ack(to, ack) => (to, Message::HeartbeatAck(ack)),
            };
            self.datagrams.push((to, Datagram::Control(message.to_bytes())));
        }
    }

    /// Updates the set of down nodes, probes the data links, and reports the node's faults.
    fn judge(&mut self, now: Millis) {
        let (me, state) = (self.me, self.published.state.clone());
        let down = self.liveness.down(now);
        if std::mem::replace(&mut self.published.down, down) != self.published.down {
            self.withdrawal.follow(&self.published);
        }
        let replies = |node| self.probe_replies.get(&node).copied().unwrap_or(0);
        let probed = self.withdrawal.probes(replies, &self.published, now);
        self.datagrams.extend(probed.into_iter().map(|node| (node, Datagram::Probe)));
        let (reports, cluster) = (self.reports.current(me.node, &state, now), &self.published);
        let fault = self.host().is_log_stuck().then_some(Fault::LogFailing);
        self.reports.own = self.withdrawal.update(fault, &reports, cluster, now);
        self.withdrawal.watch_successors(self.liveness.lease_ok(now), &self.view, cluster, now);
        self.proposals.push(self.withdrawal.release(cluster, now));
        self.liveness.set_withdrawn(self.reports.own.fitness.is_withdrawn());
        self.liveness.set_responsive(self.withdrawal.responsive());
        self.view = self.liveness.reachability(&state, &reports, now);
        self.challenges |= self.challenge.is_due(&self.view, cluster, VOTE_MS, now);
        self.host().shared().followers.set_impairments(reports);
        if let Some(report) = self.reports.poll(&state, now).filter(|_| self.has_raft()) {
            let (bytes, others) = (Message::Impairment(me, report).to_bytes(), state.nodes.keys());
            let others = others.filter(|node| **node != me.node);
            self.datagrams.extend(others.map(|node| (*node, Datagram::Control(bytes.clone()))));
        }
    }

    pub(crate) fn is_ready(&self, now: Millis) -> bool {
        self.liveness.lease_ok(now) && self.view.admits_clients(&self.published)
    }

    /// Whether it executes commands on the group, given a lease.
    pub(crate) fn leads(&self, group: Group) -> bool {
        !self.host().is_locked(self.engine().shard_of_group(group)) && self.engine().serves(group)
    }

    /// Executes a write if the node may, and returns its place in the log.
    pub(crate) fn execute(&mut self, group: Group, key: u64, now: Millis) -> Option<Position> {
        let (host, state) = (self.host(), &self.published.state);
        let is_open =
            !state.is_sync(group) || host.commit(group).is_open(state.group(group).epoch, now);
        let takes_writes =
            host.log_has_space() && host.delay_ms.load(Ordering::Relaxed) < DELAY_MS_STOPPED;
        let may = is_open && takes_writes && self.liveness.lease_ok(now) && self.leads(group);
        may.then(|| disk::write(self.engine(), group, key))
    }

    /// The end of its replica, if the state machine counts that as complete.
    pub(crate) fn position(&self, group: Group) -> Option<Position> {
        self.host().shared().with_core(|core| core.position(group)).flatten()
    }

    /// The same, if the engine is at that position too.
    pub(crate) fn copy_at(&self, group: Group) -> Option<Position> {
        let engine = self.engine();
        self.position(group)
            .filter(|at| engine.is_whole(group) && *at == disk::position(engine, group))
    }

    pub(crate) fn keys(&self, group: Group) -> BTreeSet<u64> {
        disk::keys(self.engine(), group)
    }

    /// Destroys its replica of a group that it does not lead, and returns whether it did.
    pub(crate) fn lose(&mut self, group: Group) -> bool {
        let follows = self.engine().role(group) == Role::Replica;
        if follows {
            self.host().shared().with_core(|core| core.void(group));
            self.engine().begin_copy(group);
        }
        follows
    }

    /// What a disk would have if it missed no record.
    pub(crate) fn disk(&self) -> Disk {
        let engine = self.engine();
        let is_complete =
            |group: &Group| engine.is_whole(*group) && self.position(*group).is_some();
        let replica = |group| {
            (group, Replica { position: disk::position(engine, group), keys: self.keys(group) })
        };
        Disk(Group::with_pinned().filter(is_complete).map(replica).collect())
    }
}
