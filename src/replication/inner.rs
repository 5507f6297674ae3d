//! The state of the data thread, which gives the engine the roles that `cluster::replication` has
//! decided. This file makes no decisions and starts no tasks.

use super::apply::Exclusion;
use super::busy::{BusyShards, SHARD_WAIT};
use super::drive::ResyncId;
use super::incoming::Placing;
use super::outgoing::Outgoing;
use super::outlets::Outlets;
use super::pace::{Conditions, Pace, Traffic};
use super::shared::{Core, Shared, State, now};
use super::staging::Staging;
use super::standby::AppliedPairing;
use super::{Followers, Lags, SaveCopy, World};
use crate::clock;
use crate::engine::{Collect, Engine, Role};
use crate::limits;
use crate::peer::Endpoint;
use bytes::Bytes;
use cluster::control::{GroupChange, Position};
use cluster::database::DatabaseSet;
use cluster::group_set::GroupSet;
use cluster::message::{Hello, Message, Plane, ResyncEnd};
use cluster::node::{ClusterId, NodeId};
use cluster::replication::{Digester, Input, Intake, Output};
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state shared by the tasks of the data thread.
pub(super) struct Inner {
    pub(super) shared: Arc<Shared>,
    pub(super) world: Option<World>,
    pub(super) restored: Vec<(Group, Position)>,
    pub(super) backlog_bytes: u64,
    pub(super) engine: Arc<Engine>,
    pub(super) endpoint: Endpoint,
    pub(super) resyncs: BTreeMap<ResyncId, Outgoing>,
    pub(super) pace: Pace,
    pub(super) traffic: Box<dyn Fn() -> Traffic + Send>,
    /// Groups whose last resync could not be sent completely.
    pub(super) unsent: GroupSet,
    /// When the last copy was received that is not in the log on disk.
    pub(super) copied: Option<Millis>,
    pub(super) propose: Box<dyn Fn(Vec<GroupChange>) + Send>,
    pub(super) on_roles: Box<dyn Fn() + Send>,
    pub(super) save_copy: SaveCopy,
    pub(super) on_copied: Box<dyn Fn() + Send>,
    /// Copies being received.
    pub(super) staging: Staging,
    /// Complete copies that are being applied.
    pub(super) placing: BTreeMap<Group, Placing>,
    /// When the node's free memory was last measured for staging, and the result.
    pub(super) free_memory: Option<(Millis, u64)>,
    /// Decides whether copies fit into memory.
    pub(super) intake: Intake,
    /// When that was last checked and published.
    pub(super) measured: Option<Millis>,
    /// Groups that were damaged on disk and have not been resynced yet.
    pub(super) damaged: GroupSet,
    pub(super) followers: Arc<Followers>,
    pub(super) synchronous: DatabaseSet,
    pub(super) on_modes: Box<dyn Fn(DatabaseSet) + Send>,
    pub(super) pairing: AppliedPairing,
    pub(super) busy: BusyShards,
    /// When the lag of the replicas was last computed.
    pub(super) looked: Option<Millis>,
    /// Whether this node ends soon.
    pub(super) leaving: bool,
}

impl Inner {
    pub(super) fn handle(&mut self, input: Input<'_>) {
        self.note_resync_event(&input);
        self.shared.with_core(|core| core.handle(input, now()));
    }

    /// Whether there is a state machine, and it meets the condition.
    pub(super) fn core_is(&self, condition: impl FnOnce(&Core) -> bool) -> bool {
        self.shared.with_core(|core| condition(core)).unwrap_or(false)
    }

    /// See [`Shared::exclude`].
    pub(super) fn exclude(&self, group: Group) -> Exclusion {
        self.shared.exclude(&[group].into_iter().collect())
    }

    pub(super) fn apply_modes(&mut self, synchronous: DatabaseSet) {
        if self.world.is_none() || self.synchronous != synchronous {
            self.synchronous = synchronous;
            self.shared.lock().sync_flows = synchronous.iter().flat_map(|it| it.groups()).collect();
            // The mode must reach every shard before anything else happens, but records keep
            // leaving meanwhile.
            for shard in self.engine.all_shards() {
                while self.engine.lock_soon(shard, SHARD_WAIT).is_none() {
                    self.shared.send_batch();
                }
            }
            self.engine.log_commands_whole(synchronous);
            (self.on_modes)(synchronous);
        }
    }

    pub(super) fn hello(&self) -> Option<Bytes> {
        let world = self.world.as_ref()?;
        let hello = Hello {
            cluster: world.state.cluster,
            from: world.me,
            protocol: world.state.nodes.get(&world.me.node)?.protocol,
            plane: Plane::Data,
        };
        Some(Message::Hello(hello).to_bytes().into())
    }

    /// Whether a Hello belongs to this cluster. A node that has not joined yet accepts any.
    pub(super) fn is_ours(&self, hello: &Hello) -> bool {
        let cluster = self.world.as_ref().map(|world| world.state.cluster);
        let same = |ours: ClusterId| ours == hello.cluster;
        hello.plane == Plane::Data && cluster.is_none_or(same)
    }

    /// Reports a node to replication when both of its streams exist.
    pub(super) fn greet(&mut self, node: NodeId) {
        let mut state = self.shared.lock();
        let State { core: Some(core), streams, .. } = &mut *state else { return };
        let streams = streams.of(node);
        let (Some(member), false, Some(ours)) = (streams.theirs, streams.up, &streams.ours) else {
            return;
        };
        (streams.up, streams.session.outlets) = (true, Outlets::on_stream(ours.clone()));
        core.handle(Input::PeerUp(member), now());
        drop(state);
        // In a large cluster, a node that is shutting down can still become a partner.
        if self.world.as_ref().is_none_or(|world| !world.state.is_large()) {
            self.followers.set_ends(node, false);
        }
        tracing::debug!(node = node.number(), "replication stream established");
        self.shared.use_lanes();
    }

    /// Computes now and then how far replicas are behind.
    pub(super) fn look_at_lags(&mut self) {
        let now = now();
        if self.looked.is_some_and(|at| now.since(at) < limits::LAG_LOOK_MS) {
            return;
        }
        self.looked = Some(now);
        let state = self.shared.lock();
        let Some(core) = &state.core else { return };
        let up = state.streams.0.iter().filter(|(_, streams)| streams.up);
        let lag_of = |node| {
            let mut lag = core.lag_of(node, now);
            for (shard, since) in &state.uncollected {
                let mut groups =
                    Group::with_pinned().filter(|it| self.engine.shard_of_group(*it) == *shard);
                if groups.any(|group| core.acked_by(node, group).is_some()) {
                    lag.add_uncollected(now.since(*since));
                }
            }
            lag
        };
        let nodes = up.map(|(node, _)| (*node, lag_of(*node))).collect();
        self.followers.set_lags(Lags { records: core.records(), nodes });
        let Some(world) = &self.world else { return };
        let cut_off = Group::with_pinned().filter(|group| {
            let config = world.state.group(*group);
            let mut replicas = config.in_sync.iter().filter(|it| it.node != world.me.node);
            config.primary == Some(world.me)
                && replicas.any(|replica| core.acked_by(replica.node, *group).is_none())
        });
        let last_records = cut_off.filter_map(|group| Some((group, core.position(group)?.seq)));
        self.followers.unsent.lock().observe(last_records, now);
    }

    /// What determines the pace of a resync now. A node that is shutting down has no limit, since
    /// data that it has not sent in time may be lost.
    pub(super) fn pace_conditions(&self, resync: ResyncId) -> Conditions {
        let world = self.world.as_ref().filter(|_| !self.leaving);
        Conditions {
            rate: world.map_or(0, |world| world.state.settings.resync_bytes_per_second),
            traffic: (self.traffic)(),
            is_urgent: self.is_urgent(resync),
        }
    }

    /// How long to wait before producing the next part of a resync.
    pub(super) fn resync_wait_ns(&self, resync: ResyncId, now_ns: u64) -> u64 {
        if self.resyncs.get(&resync).is_some_and(|it| it.has_delayed) {
            return 0;
        }
        self.pace.wait_ns(now_ns, self.pace_conditions(resync))
    }

    /// Whether a resync may use any share of the CPU. That applies to a pinned database without
    /// another replica, which is lost if this node fails first, and to one whose last resync
    /// failed, because its writes may outpace a slow copy for ever. It also applies to a
    /// synchronous group that cannot serve meanwhile.
    fn is_urgent(&self, (to, group, _): ResyncId) -> bool {
        let Some(world) = &self.world else { return false };
        if world.state.is_sync(group) && self.shared.commits.get(group).lease <= now() {
            return true;
        }
        if !group.is_pinned() {
            return false;
        }
        let mut in_sync = world.state.group(group).in_sync.iter();
        self.unsent.contains(group)
            || in_sync.all(|member| *member == world.me || member.node == to)
    }

    /// Ends the selected outgoing resyncs, so that they are tried again later.
    pub(super) fn fail_resyncs(&mut self, fails: impl Fn(NodeId, &Outgoing) -> bool) {
        let failed: Vec<_> = self.resyncs.extract_if(.., |(to, ..), it| fails(*to, it)).collect();
        for ((to, group, id), resync) in failed {
            resync.abort();
            self.handle(Input::ResyncFailed(to, group, id));
        }
    }

    /// Publishes the write delay caused by lagging replicas, if it has changed.
    pub(super) fn tell_delay(&mut self) {
        let mut state = self.shared.lock();
        let of_backlog = state.core.as_ref().map_or(0, Core::delay_ms);
        let of_resync = |it: &mut Outgoing| it.delay_ms(self.backlog_bytes, of_backlog, now());
        state.resync_delay_ms = self.resyncs.values_mut().map(of_resync).max().unwrap_or(0);
        state.publish_delay();
    }

    /// Empties a group to receive a copy of it.
    pub(super) fn begin_copy(&mut self, group: Group) {
        self.engine.begin_copy(group);
        self.set_role(group, Role::Replica);
        self.measure();
        self.intake.begin(group);
    }

    pub(super) fn carry_out(&mut self, output: Output) {
        tracing::debug!(?output, "executing a replication action");
        match output {
            Output::CancelResync(to, group, id) => {
                if let Some(task) = self.resyncs.remove(&(to, group, id)) {
                    task.abort();
                }
            }
            Output::Propose(changes) => (self.propose)(changes),
            Output::Lead(group, epoch, position) => {
                self.staging.forget(group);
                if position.is_none() {
                    self.begin_empty(group);
                }
                self.shared.note_acked([group].into_iter());
                self.prepare_lead(group, epoch);
                self.engine.become_primary(group, epoch, clock::now());
                self.set_role(group, Role::Primary);
            }
            Output::Resume(group) => {
                self.engine.set_fenced(group, false);
                (self.on_roles)();
            }
            Output::Drop(group) => {
                self.staging.forget(group);
                self.engine.drop_group(group);
                self.set_role(group, Role::Absent);
            }
            Output::Discard(group) => {
                if group.is_pinned() {
                    tracing::info!(
                        database = group.database().index(),
                        "dropping an outdated replica: its full sync does not fit beside it"
                    );
                }
                self.discard(group);
            }
            Output::Send(..)
            | Output::StartResync { .. }
            | Output::Verify(_)
            | Output::Save(..)
            | Output::Stop(_) => unreachable!("done by the caller"),
        }
    }

    /// Stops commands on these groups, and reports the ends of their logs.
    pub(super) fn stop(&mut self, groups: &[Group]) {
        let end = |&group: &Group| {
            if self.busy.blocks(&self.engine, group) {
                return (group, None);
            }
            self.engine.set_fenced(group, true);
            (group, self.engine.try_log_position(group))
        };
        let ends: Vec<_> = groups.iter().map(end).collect();
        let held = self.shared.collect(Collect::Waiting).unwrap_or_default();
        for (group, end) in ends {
            let is_collected = !held.contains(&self.engine.shard_of_group(group));
            let Some((epoch, seq)) = end.filter(|_| is_collected) else {
                self.busy.postpone(&self.engine, group, Output::Stop(group));
                continue;
            };
            self.handle(Input::Stopped(group, Position { epoch, seq }));
            self.apply_role(group);
        }
        self.shared.send_records(&mut self.shared.lock(), true);
        (self.on_roles)();
    }

    /// Starts an empty group, because no node has a complete replica.
    fn begin_empty(&mut self, group: Group) {
        self.engine.begin_copy(group);
        if self.damaged.contains(group) {
            tracing::error!(
                group = group.number(),
                "data lost: a group was damaged on this disk and no other node has a replica; \
                 recreating it empty"
            );
        }
    }

    /// Handles the comparison of a copy with its original.
    pub(super) fn verified(&mut self, end: ResyncEnd, matches: bool) {
        // The group may have another role by now.
        if !self.core_is(|core| core.awaits(end.group, end.id)) {
            return;
        }
        if !matches && !self.intake.has_refused(end.group) {
            tracing::error!(
                group = end.group.number(),
                "a replica does not match its primary after a full sync"
            );
            self.engine.begin_copy(end.group);
        }
        self.copied = Some(now());
        self.handle(Input::Verified(end, matches));
    }

    pub(super) fn digester(&self) -> Digester {
        let seed = self.world.as_ref().map_or(0, |world| world.state.settings.hash_seed);
        Digester::new(seed)
    }

    pub(super) fn set_role(&mut self, group: Group, role: Role) {
        match role {
            Role::Replica => self.shared.lock().replicas.insert(group),
            Role::Primary | Role::Absent => self.shared.lock().replicas.remove(group),
        }
        (self.on_roles)();
    }

    /// Turns groups into replicas that this node no longer leads, or that were loaded from disk.
    pub(super) fn apply_roles(&mut self) {
        Group::with_pinned().for_each(|group| self.apply_role(group));
    }

    pub(super) fn apply_role(&mut self, group: Group) {
        let Some(world) = &self.world else { return };
        let config = world.state.group(group);
        let leads = config.primary == Some(world.me);
        let keeps = config.is_holder(world.me.node);
        let is_replica = self.shared.lock().replicas.contains(group);
        if leads || !keeps || is_replica || !self.core_is(|core| core.position(group).is_some()) {
            return;
        }
        if !self.busy.blocks(&self.engine, group) {
            self.engine.become_replica(group);
            self.set_role(group, Role::Replica);
        }
    }
}
