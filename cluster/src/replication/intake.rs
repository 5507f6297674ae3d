//! Decides whether a node that cannot evict has the memory for the full syncs that it receives.
//! Records of a complete replica are always applied, and never pass through here.
//!
//! The size of a group is not known before it arrives, so each part is admitted on its own. A sync
//! that reaches the ceiling is refused, and the caller discards what it has received. The primary
//! keeps the group and retries.

use crate::control::{ControlState, GroupConfig};
use crate::group_set::GroupSet;
use crate::node::{Incarnation, Member, NodeId};
use crate::slot::{GROUPS, Group};
use crate::time::Millis;
use std::collections::BTreeMap;

/// New replicas leave this part of the memory limit free, so that the node still accepts writes.
const HEADROOM_PART: u64 = 16;
/// Replicas that a node had before may exceed its limit by this part. Scripts and transactions can
/// take a node nearly that far above its limit, and it must get the same data back after a restart.
pub const RESTORE_OVERDRAFT_PART: u64 = 5;
/// A refused group is accepted again once this part of the limit more is free than at the refusal …
const RETRY_GAIN_PART: u64 = 64;
/// … or after this many milliseconds, because the group may have shrunk.
pub const REFUSAL_MS: u64 = 30_000;
/// Memory is measured again after this part of the limit has arrived, since items take several
/// times their encoded size, …
const MEASURE_PART: u64 = 512;
/// … or after this many bytes, if that is less.
const MEASURE_BYTES_MAX: u64 = 1024 * 1024;

/// The memory of a node whose eviction policy cannot always make space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The memory limit.
    pub limit_bytes: u64,
    /// Memory of the data that the node cannot evict.
    pub used_bytes: u64,
}

impl Capacity {
    /// Memory that is available for new replicas.
    pub fn free_bytes(self) -> u64 {
        (self.limit_bytes - self.limit_bytes / HEADROOM_PART).saturating_sub(self.used_bytes)
    }

    /// The limit that a node needs in order to accept this amount of new replicas.
    pub fn limit_for(amount: u64) -> u64 {
        amount.saturating_add(amount.div_ceil(HEADROOM_PART - 1))
    }

    fn restorable_bytes(self, headroom_bytes: u64) -> u64 {
        let ceiling = self.limit_bytes.saturating_add(self.limit_bytes / RESTORE_OVERDRAFT_PART);
        ceiling.saturating_add(headroom_bytes).saturating_sub(self.used_bytes)
    }
}

/// Replicas that a node should receive but has no memory for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// Number of groups that wait.
    pub groups: usize,
    /// The node's memory.
    pub capacity: Capacity,
}

/// The admission of full syncs on one node.
#[derive(Debug, Default)]
pub struct Intake {
    /// The last measurement; `None` if the node can always make space.
    capacity: Option<Capacity>,
    /// See [`Intake::set_headroom`].
    headroom_bytes: u64,
    /// Bytes admitted since the last measurement.
    unmeasured_bytes: u64,
    /// Groups of which this node has had a complete replica; `None` before the first state.
    restorable: Option<GroupSet>,
    /// Free memory when the last sync of each group began.
    free_at_begin: BTreeMap<Group, u64>,
    refused: BTreeMap<Group, Refusal>,
}

#[derive(Clone, Copy, Debug)]
struct Refusal {
    /// Free memory with which the group may fit.
    needed_bytes: u64,
    retry_at: Millis,
}

impl Intake {
    /// Notes a new control state.
    pub fn applied(&mut self, state: &ControlState, me: Member) {
        let before = self.restorable.take();
        let had = |group: Group, config: &GroupConfig| match &before {
            Some(before) => before.contains(group),
            // After a restart, all replicas of a node are learners. Those of moving groups may be
            // new.
            None => {
                me.incarnation > Incarnation(1)
                    && config.nodes().all(|node| config.target.contains(&node))
            }
        };
        let held = state.groups_with_pinned().filter(|(_, config)| config.is_holder(me.node));
        let own =
            held.filter(|(group, config)| config.in_sync.contains(&me) || had(*group, config));
        self.restorable = Some(own.map(|(group, _)| group).collect());
    }

    /// Sets how much scripts may have added beyond the overdraft. The node takes back that much
    /// more of the replicas that it had before.
    pub fn set_headroom(&mut self, bytes: u64) {
        self.headroom_bytes = bytes;
    }

    /// Notes a measurement of the node's memory; `None` if it can always make space.
    pub fn measured(&mut self, capacity: Option<Capacity>) {
        (self.capacity, self.unmeasured_bytes) = (capacity, 0);
        let mut refused = std::mem::take(&mut self.refused);
        refused.retain(|group, refusal| self.free_bytes(*group) < refusal.needed_bytes);
        self.refused = refused;
    }

    /// Forgets old refusals of groups that this node no longer needs to receive.
    pub fn expire(&mut self, state: &ControlState, me: NodeId, now: Millis) {
        let is_awaited = |group: Group| state.group(group).learners.contains(&me);
        self.refused.retain(|group, refusal| now < refusal.retry_at || is_awaited(*group));
    }

    /// Whether memory must be measured before the next part is admitted.
    pub fn needs_measurement(&self) -> bool {
        self.capacity.is_some_and(|capacity| {
            self.unmeasured_bytes >= (capacity.limit_bytes / MEASURE_PART).min(MEASURE_BYTES_MAX)
        })
    }

    /// A sync of the group begins.
    pub fn begin(&mut self, group: Group) {
        self.free_at_begin.insert(group, self.free_bytes(group));
    }

    /// Whether a part of this size fits, by the last measurement.
    pub fn fits(&self, group: Group, bytes: u64) -> bool {
        bytes <= self.free_bytes(group)
    }

    /// Admits a part of a sync, or refuses the whole sync.
    pub fn admit(&mut self, group: Group, bytes: u64, now: Millis) -> bool {
        let Some(capacity) = self.capacity else { return true };
        if self.refused.get(&group).is_some_and(|refusal| now < refusal.retry_at) {
            return false;
        }
        if self.fits(group, bytes) {
            self.unmeasured_bytes += bytes;
            return true;
        }
        let tried_bytes = self.free_at_begin.get(&group).copied().unwrap_or(0).max(bytes);
        let needed_bytes = tried_bytes.saturating_add(capacity.limit_bytes / RETRY_GAIN_PART);
        self.refused.insert(group, Refusal { needed_bytes, retry_at: now.after(REFUSAL_MS) });
        false
    }

    /// All parts of the group's sync were admitted.
    pub fn complete(&mut self, group: Group) {
        self.refused.remove(&group);
    }

    /// Whether the last sync of the group was refused, and would be again.
    pub fn has_refused(&self, group: Group) -> bool {
        self.refused.contains_key(&group)
    }

    /// Whether the planner should give this node no further replicas.
    pub fn is_full(&self) -> bool {
        !self.refused.is_empty() || self.capacity.is_some_and(|capacity| capacity.free_bytes() == 0)
    }

    /// What waits for memory on this node. A full node that already has its share lacks nothing.
    pub fn shortage(&self, state: &ControlState, me: NodeId) -> Option<Shortage> {
        let capacity = self.capacity.filter(|_| self.is_full())?;
        let takes = |node: &NodeId| state.nodes.get(node).is_some_and(|n| n.takes_copies());
        if !takes(&me) {
            return None;
        }
        let nodes = state.nodes.keys().filter(|node| takes(node)).count();
        let factor = usize::from(state.settings.factor).min(nodes);
        let waits = |(group, config): &(Group, &GroupConfig)| match config.is_holder(me) {
            true => self.has_refused(*group),
            false => {
                config.target.contains(&me)
                    || config.target.iter().filter(|node| takes(node)).count() < factor
            }
        };
        let assigned = state.groups().filter(|(_, config)| config.target.contains(&me)).count();
        let below_share = (usize::from(GROUPS) * factor / nodes).saturating_sub(assigned);
        let groups = state.groups().filter(waits).count().max(below_share)
            + state.pinned_groups().filter(waits).count();
        (groups > 0).then_some(Shortage { groups, capacity })
    }

    fn free_bytes(&self, group: Group) -> u64 {
        let Some(capacity) = self.capacity else { return u64::MAX };
        let is_restored = self.restorable.as_ref().is_some_and(|own| own.contains(group));
        let free = if is_restored {
            capacity.restorable_bytes(self.headroom_bytes)
        } else {
            capacity.free_bytes()
        };
        free.saturating_sub(self.unmeasured_bytes)
    }
}
