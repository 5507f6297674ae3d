//! What this node is to each group of the shard, and what follows for the group's items: copies
//! stand in a region of their own, which eviction leaves alone, and go when their time has come by
//! this machine's clock and by their primary's log. Knows neither epochs nor who else keeps a
//! group.

use super::evict::Hand;
use super::room::SPARE_BLOCKS;
use super::segments::Region;
use super::{Full, Store};
use crate::engine::store::item::Draft;
use crate::limits::{ROLE_CHANGE_MS, ROLE_ITEMS_MAX};
use cluster::slot::Group;
use cluster::standby::{self, Pairing};
use crabcache_protocol::command::Time;

/// A promoted group's items are moved one by one if they are at most this part of the replicas, …
const SMALL_GROUP_PART: u64 = 8;
/// … and at least this part of the memory limit is free.
const SMALL_GROUP_FREE_PART: u64 = 4;

/// Role of a node for a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It executes the group's commands.
    Primary,
    /// It has a replica that follows the primary's log.
    Replica,
    /// It stores nothing of the group.
    Absent,
}

/// Roles for the groups of a shard.
#[derive(Debug)]
pub(super) struct Roles {
    groups: Box<[GroupRole]>,
    /// Number of replicas.
    replicas: usize,
    /// Whether no group accepts writes, because of `pairing`.
    is_read_only: bool,
    /// Groups whose items may be in the wrong region.
    retags: Vec<Retag>,
    /// The next item to move out of the replicas' region.
    evacuating: Hand,
    /// When a role changed last, by the time of maintenance.
    changed: Option<Time>,
    pairing: Pairing,
}

#[derive(Clone, Copy, Debug)]
struct GroupRole {
    role: Role,
    fenced: bool,
    /// Whether a copy of the group is being received.
    copying: bool,
    /// Time of the group's last record, if the node has a replica.
    clock: Time,
}

/// Progress of moving items out of the replicas' region, in a group that this node now leads.
#[derive(Clone, Copy, Debug)]
struct Retag {
    local: usize,
    /// Position at which to continue, in hash order.
    at: u32,
}

impl Roles {
    /// Creates roles in which the node leads all groups.
    pub(super) fn new(groups: usize) -> Roles {
        let role = Role::Primary;
        let primary = GroupRole { role, fenced: false, copying: false, clock: Time(0) };
        Roles {
            groups: vec![primary; groups].into(),
            replicas: 0,
            is_read_only: false,
            retags: Vec::new(),
            evacuating: Hand::default(),
            changed: None,
            pairing: Pairing::default(),
        }
    }

    /// Whether the node has replicas in this shard.
    pub(super) fn has_replicas(&self) -> bool {
        self.replicas > 0
    }

    /// Whether items of groups that the node leads may still be in the replicas' region.
    pub(super) fn is_promoting(&self) -> bool {
        !self.retags.is_empty()
    }

    /// Whether commands on any group are paused.
    pub(super) fn has_fenced(&self) -> bool {
        self.groups.iter().any(|group| group.fenced)
    }

    /// Whether a group has come, gone or changed its role in the last few seconds.
    pub(super) fn has_changed_recently(&self, now: Time) -> bool {
        self.changed.is_some_and(|time| time.0.abs_diff(now.0) < ROLE_CHANGE_MS)
    }

    /// Whether an item with this deadline may be removed, and not only hidden. Of a replica it may
    /// when the log of its primary has passed the deadline, too: if the primary changes it after
    /// that, it writes the whole item. The log alone is no clock: it stays ahead once one was.
    #[inline]
    pub(super) fn is_due(&self, local: usize, deadline: Option<Time>, now: Time) -> bool {
        let now = if self.follows_log(local) { now.min(self.groups[local].clock) } else { now };
        deadline.is_some_and(|deadline| deadline <= now)
    }

    /// Whether only another node's log changes the group: that of its primary or, in a standby,
    /// that of the active cluster.
    #[inline]
    pub(super) fn follows_log(&self, local: usize) -> bool {
        self.is_read_only || self.is_replica(local)
    }

    /// Whether the node keeps a copy of the group.
    #[inline]
    pub(super) fn is_replica(&self, local: usize) -> bool {
        self.replicas > 0 && self.groups[local].role == Role::Replica
    }
}

/// Data of the groups in a shard that the node leads.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct Led {
    pub(in crate::engine) groups: u64,
    /// Approximate size of their items with their part of the index, …
    pub(in crate::engine) bytes: u64,
    /// … and of those among them that are not state, …
    pub(in crate::engine) cache_bytes: u64,
    /// … out of the size of all items in the shard.
    pub(in crate::engine) of: u64,
}

impl Store {
    /// The node's role for a group.
    pub(in crate::engine) fn role(&self, group: Group) -> Role {
        self.roles.groups[self.local(group)].role
    }

    /// Whether any of its groups is a replica.
    pub(in crate::engine) fn has_replicas(&self) -> bool {
        self.roles.replicas > 0
    }

    /// Whether commands on the group are executed here now.
    #[inline]
    pub(in crate::engine) fn serves(&self, group: Group) -> bool {
        let group = &self.roles.groups[self.local(group)];
        group.role == Role::Primary && !group.fenced
    }

    /// Whether commands that write to the group are executed here now.
    #[inline]
    pub(in crate::engine) fn accepts_writes(&self, group: Group) -> bool {
        self.serves(group) && !self.roles.is_read_only
    }

    /// Whether reads can be answered here, by the primary or a complete replica.
    pub(in crate::engine) fn serves_reads(&self, group: Group) -> bool {
        let state = &self.roles.groups[self.local(group)];
        (state.role == Role::Replica && !state.copying || self.serves(group))
            && !self.is_copying_from_active(group)
    }

    /// Whether this node is the group's primary and has all its keys, even during a handover.
    pub(super) fn leads_whole(&self, group: Group) -> bool {
        self.role(group) == Role::Primary && !self.is_copying_from_active(group)
    }

    fn is_copying_from_active(&self, group: Group) -> bool {
        self.roles.is_read_only
            && self.journal.as_ref().is_some_and(|journal| journal.upstream(group).is_copying)
    }

    /// See [`Roles::follows_log`].
    pub(in crate::engine) fn follows_log(&self, group: Group) -> bool {
        self.roles.follows_log(self.local(group))
    }

    /// The cluster's role in its pair, as far as this shard knows it.
    pub(in crate::engine) fn pairing(&self) -> Pairing {
        self.roles.pairing
    }

    /// Changes that role.
    pub(in crate::engine) fn set_pairing(&mut self, pairing: Pairing) {
        let is_read_only = pairing.role != standby::Role::Active;
        (self.roles.pairing, self.roles.is_read_only) = (pairing, is_read_only);
        self.journal().into_iter().for_each(|journal| journal.set_read_only(is_read_only));
    }

    /// Number of items in the groups that the node is the primary of.
    pub(in crate::engine) fn primary_items(&self) -> u64 {
        let groups = self.roles.groups.iter().enumerate();
        let led = groups.filter(|(_, group)| group.role == Role::Primary);
        led.map(|(local, _)| u64::from(self.index.count(local))).sum()
    }

    /// Whether the whole group is here.
    pub(in crate::engine) fn is_whole(&self, group: Group) -> bool {
        let state = &self.roles.groups[self.local(group)];
        state.role != Role::Absent && !state.copying
    }

    /// A copy of the group is being received, or is whole.
    pub(in crate::engine) fn set_copying(&mut self, group: Group, copying: bool) {
        let local = self.local(group);
        let state = &mut self.roles.groups[local];
        state.copying = copying;
        if copying {
            // Until the copy is whole it is not known how far the log is that it belongs to.
            state.clock = Time(0);
        }
    }

    /// Stops commands on a group, or lets them in again. Nothing is recorded of it meanwhile, be it
    /// an eviction or an expiry: whoever leads next goes on where the log has ended.
    pub(in crate::engine) fn set_fenced(&mut self, group: Group, fenced: bool) {
        let local = self.local(group);
        let state = &mut self.roles.groups[local];
        let was_fenced = std::mem::replace(&mut state.fenced, fenced);
        let leads = state.role == Role::Primary;
        if let Some(journal) = self.journal.as_mut().filter(|_| leads && was_fenced != fenced) {
            journal.set_followed(group, fenced);
            if !fenced {
                // Expiries during the pause are recorded now.
                journal.expired(local);
            }
        }
    }

    /// Whether commands on a group are paused.
    #[inline]
    pub(super) fn is_fenced(&self, local: usize) -> bool {
        self.roles.groups[local].fenced
    }

    /// Changes the node's role for the group. Its items are moved in maintenance steps.
    pub(in crate::engine) fn set_role(&mut self, group: Group, role: Role) {
        let local = self.local(group);
        let old = self.roles.groups[local].role;
        if let Some(journal) = &mut self.journal {
            journal.set_followed(group, role != Role::Primary);
        }
        self.roles.groups[local].fenced = false;
        self.roles.groups[local].copying = false;
        self.roles.changed = Some(self.cleaning.last_step());
        self.is_unsettled = true;
        if old == role {
            return;
        }
        self.roles.groups[local].role = role;
        if old == Role::Primary {
            self.tell_emptied(group);
            self.sample_emptied(Some(group));
        }
        self.roles.replicas = self.roles.replicas + usize::from(role == Role::Replica)
            - usize::from(old == Role::Replica);
        if role == Role::Primary && self.index.count(local) > 0 {
            self.roles.retags.retain(|retag| retag.local != local);
            self.roles.retags.push(Retag { local, at: 0 });
        }
    }

    /// The log of a replicated group has reached this time.
    #[inline]
    pub(in crate::engine) fn set_clock(&mut self, group: Group, now: Time) {
        let local = self.local(group);
        let clock = &mut self.roles.groups[local].clock;
        *clock = (*clock).max(now);
    }

    /// What of the group a walk may leave out: items whose time had come by then are dead to all
    /// who have its log up to here.
    pub(in crate::engine) fn time_of(&mut self, group: Group, now: Time) -> Time {
        let position = self.journal().map(|journal| journal.position(group));
        let (_, _, time) = position.unwrap_or_default();
        now.min(Time(time.0))
    }

    /// Where the group's item at `offset` is written again, if it is a cache entry then.
    #[inline]
    pub(super) fn region_of(&self, local: usize, offset: u64) -> Region {
        if self.roles.is_replica(local) {
            return Region::Replica;
        }
        match self.segments.get(self.segments.segment_of(offset)).region {
            Region::Window => Region::Window,
            Region::Main | Region::Replica => Region::Main,
            Region::State => self.default_region(),
        }
    }

    /// Makes space for an item of a replica. A limit is no reason to leave it out: the primary has
    /// the item, and learns from this node's memory use that it must store less.
    #[cold]
    pub(super) fn make_room_for_replica(
        &mut self,
        draft: &Draft<'_>,
        now: Time,
    ) -> Result<bool, Full> {
        self.segments.begin_step();
        let region = self.region_for(draft, Region::Replica);
        let blocks = u64::from(self.segments.needs_block(region, draft, now))
            + u64::from(!self.index.is_ready());
        if self.has_memory_limit() && blocks > 0 {
            let bytes = blocks * self.block_bytes();
            // The spare blocks stay for the groups that the node leads, as long as possible.
            let with_spare = bytes + SPARE_BLOCKS * self.block_bytes();
            self.share().raise_ceiling(self.missing_for(with_spare).max(bytes));
            self.acquire(with_spare);
            let _ = self.free_bytes(bytes, now);
        }
        while !self.index.is_ready() {
            if !self.index.grow() {
                return Err(Full);
            }
        }
        Ok(true)
    }

    /// Moves some items of a group that this node now leads out of the replicas' region, so that
    /// they can be evicted. Returns whether it made progress.
    pub(super) fn promote_step(&mut self, now: Time) -> bool {
        let Some(&Retag { local, at }) = self.roles.retags.last() else { return false };
        if self.has_flushed() {
            return self.segments.work().is_enough() || self.free_flushed_step();
        }
        let leads = self.roles.groups[local].role == Role::Primary;
        let mut words = Vec::new();
        let next = leads.then(|| self.index.leaf_at(local, at, &mut words)).flatten();
        let is_whole_segments = self.promotes_whole_segments(local);
        let mut moved = 0;
        for offset in words.iter().map(|word| word.offset()) {
            let segment = self.segments.segment_of(offset);
            if self.segments.get(segment).region != Region::Replica {
                continue;
            }
            if moved == ROLE_ITEMS_MAX || self.segments.work().is_enough() {
                return true;
            }
            if is_whole_segments {
                // This moves other items of the leaf as well, so the next step reads it again.
                return self.evacuate_step(segment, now);
            }
            if !self.move_within_region(offset, now) {
                return moved > 0;
            }
            moved += 1;
        }
        self.roles.retags.pop();
        let rest = next.and_then(|next| u32::try_from(next).ok());
        self.roles.retags.extend(rest.map(|at| Retag { local, at }));
        true
    }

    /// Whether a promotion empties one segment after the other, which frees each at once. Moving
    /// only the group's items is less work, but their old copies stay until the next cleaning.
    fn promotes_whole_segments(&self, local: usize) -> bool {
        let replicas = self.segments.sums(Region::Replica).items;
        u64::from(self.index.count(local)) > replicas / SMALL_GROUP_PART
            || self.share().has_less_than(SMALL_GROUP_FREE_PART)
    }

    /// Moves some live items out of a segment of the replicas' region, each to the region of its
    /// role. Returns whether there were blocks for them.
    fn evacuate_step(&mut self, id: u32, now: Time) -> bool {
        self.segments.close(id);
        let segment = self.segments.remember(id);
        if self.roles.evacuating.segment != segment {
            self.roles.evacuating = Hand { segment, at: 0 };
        }
        for _ in 0..ROLE_ITEMS_MAX {
            let at = self.roles.evacuating.at;
            let Some((offset, raw)) = self.segments.item_at(id, at) else { return false };
            let (len, is_dead) = (raw.len as u32, raw.is_dead());
            if !is_dead && !self.move_within_region(offset, now) {
                return false;
            }
            self.roles.evacuating.at = at + len;
            if !self.segments.is_used(segment) || self.segments.work().is_enough() {
                break;
            }
        }
        true
    }

    /// Nothing is left to be moved.
    pub(super) fn forget_moving(&mut self) {
        self.roles.retags.clear();
        self.roles.evacuating = Hand::default();
    }

    /// Data of the groups that the node leads. Items that are still in the replicas' region do not
    /// count.
    pub(in crate::engine) fn led(&self) -> Led {
        let copies = self.segments.sums(Region::Replica);
        let led = self.roles.groups.iter().enumerate();
        let led = led.filter(|(_, group)| group.role == Role::Primary);
        let mut groups = 0;
        let items: u64 = led
            .map(|(local, _)| {
                groups += 1;
                u64::from(self.index.count(local))
            })
            .sum();
        let all = self.segments.live_items();
        let (others, items) = (all - copies.items, items.min(all - copies.items));
        let larges = self.larges.bytes() - self.larges.freeing_bytes();
        let held = self.segments.live_bytes() + self.bigs.bytes() + larges;
        let table = self.index.blocks() * self.arena.block_bytes() + self.index.heap_bytes();
        let index = table as u64 + self.search_bytes();
        let part = |bytes: u64, of: u64| {
            let part = u128::from(bytes) * u128::from(items) / u128::from(of.max(1));
            u64::try_from(part).unwrap_or(bytes)
        };
        let of_items = held.saturating_sub(copies.bytes + copies.big_bytes);
        let bytes = part(of_items, others) + part(index, all);
        let cache_bytes = match self.state_size().0 {
            0 => bytes,
            state => (held + index).saturating_sub(state + copies.total_bytes()),
        };
        Led { groups, bytes, cache_bytes, of: held + index }
    }

    /// Approximate size of all replicas with their part of the index. Items of recently led groups
    /// are still among others, and count with the average size.
    pub(in crate::engine) fn replica_bytes(&self) -> u64 {
        let (all, copies) = (self.segments.live_items(), self.segments.sums(Region::Replica));
        let is_copy = |local: &usize| self.roles.is_replica(*local);
        let locals = (0..self.roles.groups.len()).filter(is_copy);
        let kept: u64 = locals.map(|local| u64::from(self.index.count(local))).sum();
        let (among, others) = (kept.saturating_sub(copies.items), all - copies.items);
        let held = copies.bytes + copies.big_bytes;
        let live = self.segments.live_bytes() + self.bigs.bytes();
        let mean = live.saturating_sub(held) / others.max(1);
        let index = (self.index.blocks() * self.arena.block_bytes()) as u64;
        held + among * mean + index * kept.max(copies.items) / all.max(1)
    }
}
