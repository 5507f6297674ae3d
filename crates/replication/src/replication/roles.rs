//! Gives the engine the roles that `cluster::replication` has decided.

use super::messages::note_acked;
use super::{Driver, Host};
use crate::logging::log;
use cluster::control::Position;
use cluster::record::Epoch;
use cluster::replication::{Input, Output};
use cluster::slot::Group;
use crabcache_engine::engine::Role;

impl<H: Host> Driver<H> {
    /// Makes this node the primary. Without a position, no node has a complete replica.
    pub(super) fn lead(&mut self, group: Group, epoch: Epoch, position: Option<Position>) {
        self.staging.forget(group);
        if position.is_none() {
            self.begin_empty(group);
        }
        note_acked(self.shared(), [group].into_iter());
        self.prepare_lead(group, epoch);
        self.engine.succeed_primary(group, epoch, self.succession(group), self.host.wall_time());
        self.set_role(group, Role::Primary);
    }

    fn begin_empty(&mut self, group: Group) {
        self.engine.begin_copy(group);
        if self.options.damaged.contains(group) {
            log!(
                ERROR,
                group = group.number(),
                "data lost: a group was damaged on this disk and no other node has a replica; \
                 recreating it empty"
            );
        }
    }

    /// Stops commands on these groups, and reports the ends of their logs.
    pub(super) fn stop(&mut self, groups: &[Group]) {
        let end = |&group: &Group| {
            if self.is_blocked(group) {
                return (group, None);
            }
            self.engine.set_fenced(group, true);
            (group, self.engine.try_log_position(group))
        };
        let ends: Vec<_> = groups.iter().map(end).collect();
        let held = self.host.collect_all();
        for (group, end) in ends {
            let shard = self.engine.shard_of_group(group);
            let Some((epoch, seq)) = end.filter(|_| !held.contains(&shard)) else {
                self.busy.postpone(shard, group, Output::Stop(group));
                continue;
            };
            self.handle(Input::Stopped(group, Position { epoch, seq }));
            self.apply_role(group);
        }
        self.host.transmit(&mut self.host.lock(), true);
        (self.options.on_roles)();
    }

    pub(super) fn resume(&mut self, group: Group) {
        self.engine.set_fenced(group, false);
        (self.options.on_roles)();
    }

    pub(super) fn drop_group(&mut self, group: Group) {
        self.staging.forget(group);
        self.engine.drop_group(group);
        self.set_role(group, Role::Absent);
    }

    /// Empties a group to receive a copy of it.
    pub(super) fn begin_copy(&mut self, group: Group) {
        self.engine.begin_copy(group);
        self.set_role(group, Role::Replica);
        self.measure();
        self.intake.begin(group);
    }

    fn set_role(&mut self, group: Group, role: Role) {
        match role {
            Role::Replica => self.host.lock().replicas.insert(group),
            Role::Primary | Role::Absent => self.host.lock().replicas.remove(group),
        }
        (self.options.on_roles)();
    }

    /// Turns groups into replicas that this node no longer leads, or that were loaded from disk.
    pub(super) fn apply_roles(&mut self) {
        Group::with_pinned().for_each(|group| self.apply_role(group));
    }

    fn apply_role(&mut self, group: Group) {
        let Some(world) = &self.world else { return };
        let config = world.state.group(group);
        if config.primary == Some(world.me) || !config.is_holder(world.me.node) {
            return;
        }
        let is_replica = self.shared().state.lock().replicas.contains(group);
        let is_due = !is_replica && self.core_is(|core| core.position(group).is_some());
        if is_due && !self.is_blocked(group) {
            self.engine.become_replica(group);
            self.set_role(group, Role::Replica);
        }
    }
}
