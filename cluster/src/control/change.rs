//! Applies a change to a group: compare-and-set by version, then the rules of the in-sync set.
//! Knows neither node health nor desired placement.

use super::command::{Change, GroupChange, Rejection};
use super::settings::FACTOR_MAX;
use super::state::{Continuity, ControlState, GroupConfig};
use crate::mutant::Mutant;
use crate::node::{Incarnation, Member, Node, NodeId};
use crate::slot::Group;
use std::sync::Arc;

impl ControlState {
    /// Changes one group, or returns the rejection and changes nothing.
    pub(super) fn change(&mut self, one: &GroupChange) -> Result<(), Rejection> {
        let at = usize::from(one.group.number());
        // A group of version 0 has not been created yet.
        if self.groups[at].version != one.version || one.version == 0 {
            return Err(Rejection::Version);
        }
        self.note_proposal(one);
        let mut config = self.changed(one.group, &one.change)?;
        if config.epoch != self.groups[at].epoch {
            if one.group.is_pinned() {
                config.prefer_primary();
            }
            self.mark_learners_stale(one.group);
        }
        config.version += 1;
        self.groups[at] = Arc::new(config);
        self.groups_lost += u64::from(matches!(one.change, Change::Recreate { .. }));
        Ok(())
    }

    /// Increments the group's version after a rejected handover or synchronous `Expand`, and
    /// returns whether it did. The primary must act as if these had succeeded until it knows
    /// better. The new version releases it, and ensures that the proposal cannot succeed later.
    pub(super) fn close_proposal(&mut self, one: &GroupChange) -> bool {
        let by = match one.change {
            Change::Handover { by, .. } => by,
            Change::Expand { by, .. } if self.is_sync(one.group) => by,
            _ => return false,
        };
        let config = &mut self.groups[usize::from(one.group.number())];
        let refused = config.version == one.version && config.primary == Some(by);
        if refused {
            Arc::make_mut(config).version += 1;
        }
        refused
    }

    fn changed(&self, group: Group, change: &Change) -> Result<GroupConfig, Rejection> {
        let before = self.group(group);
        let mut config = before.clone();
        match change {
            Change::Shrink { by, remove, clear } => {
                self.check_by(before, *by)?;
                config.leave_in_sync(*remove)?;
                config.learners.push(*remove);
                config.released(*clear);
            }
            Change::Expand { by, add, clear } => {
                self.check_by(before, *by)?;
                self.enter_in_sync(&mut config, *add)?;
                config.released(*clear);
            }
            Change::Swap { by, remove, add, clear } => {
                self.check_by(before, *by)?;
                self.enter_in_sync(&mut config, *add)?;
                config.leave_in_sync(*remove)?;
                config.learners.push(*remove);
                config.released(*clear);
            }
            Change::Handover { by, to, clear } => {
                self.check_by(before, *by)?;
                self.check_handover(before, *by, *to)?;
                config.begin_epoch(*to);
                config.released(*clear);
            }
            Change::Failover { from, to } => self.fail_over(group, &mut config, *from, *to)?,
            Change::Target(target) => config.target = self.check_target(target)?,
            Change::AddLearner(node) => {
                self.check_active(*node)?;
                if before.is_holder(*node) {
                    return Err(Rejection::AlreadyHolder);
                }
                config.learners.push(*node);
            }
            Change::RemoveReplica(node) => {
                if before.learners.contains(node) {
                    config.learners.retain(|learner| learner != node);
                } else {
                    config.leave_in_sync(*node)?;
                }
            }
            Change::Recreate { to } => self.recreate(&mut config, *to)?,
            Change::Resign { by } => {
                self.check_by(before, *by)?;
                config.resign(*by);
            }
            Change::Demote { by, remove } => {
                self.check_by(before, *by)?;
                if !before.learners.contains(remove) {
                    config.leave_in_sync(*remove)?;
                    config.learners.push(*remove);
                }
            }
        }
        let is_loss = matches!(
            change,
            Change::Resign { .. } | Change::Recreate { .. } | Change::Demote { .. }
        );
        let floor = self.settings.floor(group.database()).min(before.in_sync.len());
        if config.in_sync.len() < floor && !is_loss {
            return Err(Rejection::Floor);
        }
        Ok(config)
    }

    /// Checks that `by` is the group's primary and its node's current incarnation.
    fn check_by(&self, config: &GroupConfig, by: Member) -> Result<(), Rejection> {
        if config.primary != Some(by) {
            return Err(Rejection::NotPrimary);
        }
        self.is_current(by).then_some(()).ok_or(Rejection::Incarnation)
    }

    pub(super) fn check_active(&self, node: NodeId) -> Result<(), Rejection> {
        let known = self.nodes.get(&node).ok_or(Rejection::UnknownNode)?;
        known.takes_copies().then_some(()).ok_or(Rejection::NotActive)
    }

    /// Moves a learner to the in-sync set. Rejects a stale incarnation, since the node may have
    /// restarted empty (KIP-903), and a node that is being drained (KIP-841).
    fn enter_in_sync(&self, config: &mut GroupConfig, add: Member) -> Result<(), Rejection> {
        self.check_active(add.node)?;
        let add =
            self.member(add.node).filter(|_| Mutant::NoIncarnationCheck.is_on()).unwrap_or(add);
        if !self.is_current(add) {
            return Err(Rejection::Incarnation);
        }
        if config.in_sync(add.node).is_some() {
            return Err(Rejection::AlreadyHolder);
        }
        if !config.learners.contains(&add.node) {
            return Err(Rejection::NotHolder);
        }
        config.learners.retain(|node| *node != add.node);
        config.in_sync.push(add);
        Ok(())
    }

    fn check_handover(
        &self,
        config: &GroupConfig,
        by: Member,
        to: Member,
    ) -> Result<(), Rejection> {
        self.check_active(to.node)?;
        if !self.is_current(to) {
            return Err(Rejection::Incarnation);
        }
        if by == to {
            return Err(Rejection::Primary);
        }
        config.in_sync.contains(&to).then_some(()).ok_or(Rejection::NotHolder)
    }

    fn fail_over(
        &self,
        group: Group,
        config: &mut GroupConfig,
        from: Option<Member>,
        to: Member,
    ) -> Result<(), Rejection> {
        if config.primary != from {
            return Err(Rejection::NotPrimary);
        }
        if from == Some(to) {
            return Err(Rejection::Primary);
        }
        if !self.is_current(to) {
            return Err(Rejection::Incarnation);
        }
        if config.in_sync.contains(&to) {
            config.keep_continuity();
            let Continuity { since, after_restart } = config.continuity;
            if !Mutant::RestartKeepsContinuity.is_on() {
                config.continuity.since = since.map(|since| since.max(after_restart));
            }
            let deposed = from.map(|from| from.node);
            let kept = config.in_sync.len() - usize::from(deposed.is_some());
            if let Some(deposed) = deposed.filter(|_| kept >= self.settings.floor(group.database()))
            {
                config.in_sync.retain(|member| member.node != deposed);
                // Even if it is not in the target: it may be alive, and its successor's replica may
                // turn out to be unusable.
                config.learners.push(deposed);
            }
        } else if self.promotes_learners(group) && config.learners.contains(&to.node) {
            self.begin_alone(config, to);
        } else {
            return Err(Rejection::NotHolder);
        }
        // A past incarnation cannot serve clients, so there is no need to wait out its lease.
        if let Some(from) = from.filter(|from| self.is_current(*from))
            && !config.unreleased.contains(&from.node)
        {
            config.unreleased.push(from.node);
        }
        config.begin_epoch(to);
        config.taken_over = config.epoch;
        Ok(())
    }

    fn recreate(&self, config: &mut GroupConfig, to: Member) -> Result<(), Rejection> {
        if !self.is_current(to) {
            return Err(Rejection::Incarnation);
        }
        self.check_active(to.node)?;
        self.begin_alone(config, to);
        config.begin_epoch(to);
        (config.emptied, config.taken_over) = (config.epoch, config.epoch);
        Ok(())
    }

    /// Makes `to` the only in-sync member, and the other target nodes learners.
    fn begin_alone(&self, config: &mut GroupConfig, to: Member) {
        let wanted = config.target.iter().copied();
        let member = |node: &NodeId| self.nodes.get(node).is_some_and(Node::is_member);
        config.learners = wanted.filter(|node| *node != to.node && member(node)).collect();
        (config.in_sync, config.continuity) = (vec![to], Continuity::default());
    }

    pub(super) fn check_target(&self, target: &[NodeId]) -> Result<Vec<NodeId>, Rejection> {
        let twice = (1..target.len()).any(|i| target[..i].contains(&target[i]));
        if target.is_empty() || twice || target.len() > usize::from(FACTOR_MAX) {
            return Err(Rejection::Target);
        }
        target.iter().try_for_each(|node| self.check_active(*node))?;
        Ok(target.to_vec())
    }
}

impl GroupConfig {
    fn leave_in_sync(&mut self, node: NodeId) -> Result<(), Rejection> {
        if self.primary.is_some_and(|primary| primary.node == node) {
            return Err(Rejection::Primary);
        }
        if self.in_sync(node).is_none() {
            return Err(Rejection::NotHolder);
        }
        self.in_sync.retain(|member| member.node != node);
        Ok(())
    }

    /// Whether its last primary has resigned without serving, so a learner has the latest writes.
    pub(super) fn has_resigned(&self) -> bool {
        self.in_sync.iter().any(|member| member.incarnation == Incarnation(0))
    }

    /// Leaves the group without a primary and discounts the replica of `by`. A last replica stays
    /// listed as a marker, which failover does not wait for.
    fn resign(&mut self, by: Member) {
        self.primary = None;
        if self.in_sync.len() > 1 {
            self.in_sync.retain(|member| *member != by);
            self.learners.push(by.node);
        } else {
            let place = self.in_sync.iter_mut().find(|member| **member == by);
            place.into_iter().for_each(|member| member.incarnation = Incarnation(0));
        }
    }

    fn begin_epoch(&mut self, primary: Member) {
        self.primary = Some(primary);
        self.epoch.0 += 1;
    }

    fn released(&mut self, clear: bool) {
        if clear {
            self.unreleased.clear();
        }
    }
}
