//! Divides the node's limits between its shards, and makes space for large values before they are
//! stored, in bounded steps between which others can use the shard. Values outside of the shards,
//! being received or waiting in unsent replies, are set aside first.

mod ahead;

pub use ahead::Room;

use super::store::{BigRoom, Led};
use super::{BigBuffer, Engine, budget};
use crate::command::{Time, Value};
use crate::limits::{
    CEILING_LOOSE_PART, GIANT_PART, GIANTS_LEAVE_PART, LOOSE_AHEAD_BYTES_MAX, LOOSE_AHEAD_PART,
    LOOSE_PART, ROOM_STEPS_MAX, SHARED_VALUE_BYTES_MIN, TIGHT_PART,
};
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicU64, Ordering};

/// Amounts that are set aside from the memory limit.
#[derive(Debug, Default)]
pub(super) struct Aside {
    /// Limit for values outside of the shards.
    loose_bytes: AtomicU64,
    /// What a single command may use of it, if that is more than all others may use together.
    own_bytes: AtomicU64,
    /// Values that shards are about to store.
    reservations: Mutex<Vec<Reserved>>,
    /// Last result of the ceiling on led groups, with the replicas beside them; 0: none.
    ceiling_bytes: AtomicU64,
}

/// Values that a shard is about to store, or must keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reserved {
    shard: usize,
    bytes: u64,
    from: From,
}

/// Where the values are now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum From {
    /// Not received yet.
    Nowhere,
    /// In this engine's buffers, so that they already count.
    Here,
    /// In their shard, which must keep them.
    Shard,
}

/// Space for values that a shard is about to store. Its part of the limit is larger until this is
/// dropped, after they were stored or given up.
#[must_use = "to be dropped when the command is done"]
#[derive(Debug)]
pub struct Reservation<'a> {
    aside: &'a Aside,
    reserved: Reserved,
}

impl<'a> Reservation<'a> {
    fn new(aside: &'a Aside, reserved: Reserved) -> Reservation<'a> {
        aside.reservations.lock().push(reserved);
        Reservation { aside, reserved }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if self.reserved.from == From::Here {
            // The shard has received this space for them.
            let less = |bytes: u64| Some(bytes.saturating_sub(self.reserved.bytes));
            let room = &self.aside.loose_bytes;
            let _ = room.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
        }
        let mut reservations = self.aside.reservations.lock();
        if let Some(at) = reservations.iter().position(|reserved| *reserved == self.reserved) {
            reservations.swap_remove(at);
        }
    }
}

impl Engine {
    /// Claims the first `filled` bytes of `buffer`, after making space for them, and returns
    /// whether there is enough. `before` is the size of earlier values of the same command. Only
    /// the claimed part may be filled, so that the memory limit also holds for values being
    /// received.
    pub fn claim(&self, buffer: &mut BigBuffer, filled: usize, before: u64, now: Time) -> bool {
        let old = buffer.claimed_bytes();
        if !buffer.claim(filled) || self.max_memory().is_none() {
            return true;
        }
        let loose = self.extents.loose_bytes();
        let fits = loose <= self.aside.loose_bytes.load(Ordering::Relaxed)
            || self.make_loose_room(buffer.claimed_bytes() + before, now);
        if !fits {
            buffer.set_claimed(old);
            self.divide(None);
        }
        fits
    }

    /// Makes space for values outside of the shards, `own` bytes of it for the caller, and returns
    /// whether there is enough.
    #[cold]
    fn make_loose_room(&self, own: u64, now: Time) -> bool {
        let max = self.bound();
        // Memory that is about to be freed does not count.
        let loose = self.extents.staying_bytes();
        let largest = own.max(self.aside.own_bytes.load(Ordering::Relaxed));
        if loose > max || loose > own && loose > loose_most(max, largest) {
            return false;
        }
        if own > max / LOOSE_PART {
            self.aside.own_bytes.fetch_max(own, Ordering::Relaxed);
        }
        self.divide(None);
        let used: u64 = self.give_up_all(now).map(|used| used.held).sum();
        used + self.extents.loose_bytes() <= max + max / LOOSE_AHEAD_PART
    }

    /// Makes each shard evict what exceeds its part of the limit, and returns the remaining use.
    fn give_up_all(&self, now: Time) -> impl Iterator<Item = budget::Use> {
        (0..self.shards.len()).map(move |shard| {
            let mut steps = 0;
            while steps < ROOM_STEPS_MAX && self.lock(shard).store().give_up_step(now) {
                steps += 1;
            }
            self.lock(shard).store().uses().memory
        })
    }

    /// The current memory limit.
    fn bound(&self) -> u64 {
        let max = self.max_memory.load(Ordering::Relaxed);
        match self.aside.ceiling_bytes.load(Ordering::Relaxed) {
            0 => max,
            ceiling => max.min(ceiling),
        }
    }

    /// The current memory limit if replicas take `of_copy` more bytes, and what remains above it.
    fn bound_with(&self, of_copy: u64) -> (u64, u64) {
        let max = self.max_memory.load(Ordering::Relaxed);
        let bound = self.bound().saturating_add(of_copy).min(max);
        (bound, max - bound)
    }

    /// Computes the effect of the ceiling again, since groups and replicas may have come or gone.
    /// Led groups count with their share of the memory in use, as they do on nodes with replicas of
    /// them, but without what moved items or dropped replicas leave behind. Returns whether there
    /// was a ceiling before.
    fn raise_ceiling(&self) -> bool {
        let each = self.ceiling.load(Ordering::Relaxed);
        let ceiling = if each == u64::MAX {
            0
        } else {
            let (mut all, mut used) = (Led::default(), 0);
            for shard in 0..self.shard_count() {
                let mut shard = self.lock(shard);
                let led = shard.store().led();
                all.groups += led.groups;
                all.bytes += led.bytes;
                all.of += led.of;
                used += shard.store().used_bytes();
            }
            let part = u128::from(used) * u128::from(all.bytes) / u128::from(all.of.max(1));
            let most = all.bytes + all.bytes / CEILING_LOOSE_PART;
            let led_used = u64::try_from(part).unwrap_or(most).min(most);
            let led_most = each.saturating_mul(all.groups).max(self.max_memory_min());
            // Values outside of the shards do not count either, since they are set aside from the
            // limit.
            let loose = match self.extents.loose_bytes() {
                0 => 0,
                loose => loose + LOOSE_AHEAD_BYTES_MAX,
            };
            used.saturating_sub(led_used).saturating_add(led_most).saturating_add(loose)
        };
        self.aside.ceiling_bytes.swap(ceiling, Ordering::Relaxed) != 0
    }

    /// Moves unused parts of the limits to shards that need them. Call it a few times per second.
    /// The node's limits always hold.
    pub fn rebalance(&self) {
        self.rest_watches();
        let several = self.shards.len() > 1;
        let loose = self.aside.loose_bytes.load(Ordering::Relaxed) > 0;
        let ceiling = self.ceiling.load(Ordering::Relaxed) != u64::MAX
            || self.aside.ceiling_bytes.load(Ordering::Relaxed) != 0;
        // Others who need space would wait too, as long as a script has the lock of a shard.
        let all_free = self.publish_all();
        if (several || loose || ceiling) && all_free {
            self.divide(None);
        }
    }

    /// Gives a shard a larger part of the limits, because a collection in it grows.
    pub fn widen(&self, shard: usize) {
        if let Some(max) = self.max_memory() {
            self.divide(Some((shard, max / self.shards.len() as u64 / TIGHT_PART)));
        }
    }

    /// Divides the limits again. `wanting` is a shard that needs this many more bytes at once.
    pub(super) fn divide(&self, wanting: Option<(usize, u64)>) {
        self.divide_with(wanting, 0);
    }

    /// Divides the limits again for a replica in a shard that needs `bytes` more at once. The
    /// ceiling, which comes from other nodes' memory, does not apply to it.
    pub(super) fn divide_for_copy(&self, shard: usize, bytes: u64) {
        self.divide_with(Some((shard, bytes)), bytes);
    }

    fn divide_with(&self, wanting: Option<(usize, u64)>, of_copy: u64) {
        let _dividing = self.dividing();
        let was_below = self.raise_ceiling();
        let (max_memory, spare) = self.bound_with(of_copy);
        let max_items = self.max_items.load(Ordering::Relaxed);
        if max_memory == u64::MAX && max_items == u64::MAX && !was_below {
            return;
        }
        // Do this first: what is stored while the shards are examined then counts twice instead of
        // not at all.
        let loose = self.extents.loose_bytes();
        let count = self.shards.len();
        let giant_from = max_memory / count as u64 / GIANT_PART;
        let (mut uses, mut giants) = self.uses_and_giants(giant_from);
        let reservations = self.aside.reservations.lock().clone();
        let (mut aside, mut kept) = (vec![0; count], vec![0; count]);
        for &Reserved { shard, bytes, from } in &reservations {
            match from {
                From::Here => {}
                From::Nowhere if bytes < giant_from => uses[shard].memory.held += bytes,
                From::Nowhere => aside[shard] += bytes,
                From::Shard => {
                    let stays = bytes.min(giants[shard]);
                    giants[shard] -= stays;
                    aside[shard] += stays;
                    kept[shard] += stays;
                }
            }
        }
        if let Some((shard, bytes)) = wanting {
            uses[shard].memory.held += bytes;
        }
        let held =
            loose + uses.iter().map(|u| u.memory.held).sum::<u64>() + aside.iter().sum::<u64>();
        let most = max_memory - max_memory / GIANTS_LEAVE_PART;
        self.free.set(most.saturating_sub(held), &self.arena, &self.extents);
        let bytes = match max_memory {
            u64::MAX => vec![u64::MAX; count],
            max => {
                leave_enough(&mut aside, most);
                // Values that must be kept are set aside, or else counted with the very large ones.
                for ((used, kept), (giants, aside)) in
                    uses.iter_mut().zip(kept).zip(giants.iter_mut().zip(&aside))
                {
                    if *aside > 0 { used.set_aside(kept) } else { *giants += kept }
                }
                leave_enough(&mut giants, most - aside.iter().sum::<u64>());
                for ((used, giants), aside) in uses.iter_mut().zip(&giants).zip(&mut aside) {
                    used.set_aside(*giants);
                    *aside += giants;
                }
                let loose = self.set_aside(loose, max, &reservations, &mut aside);
                let left = max.saturating_sub(loose + aside.iter().sum::<u64>());
                let parts = budget::divide(left, uses.iter().map(|u| u.memory));
                parts.iter().zip(&aside).map(|(part, aside)| part + aside).collect()
            }
        };
        let items = match max_items {
            u64::MAX => vec![u64::MAX; count],
            max => budget::divide(max, uses.iter().map(|u| u.items)),
        };
        for (shard, (bytes, items)) in bytes.into_iter().zip(items).enumerate() {
            let mut shard = self.lock(shard);
            let bytes = bytes.saturating_add(shard.store().loans.borrowed_bytes);
            shard.store().move_limits(bytes, items);
            shard.store().set_spare(spare / count as u64);
        }
    }

    /// What each shard uses, and how much of it is in values of at least `giant_from` bytes.
    fn uses_and_giants(&self, giant_from: u64) -> (Vec<budget::Uses>, Vec<u64>) {
        let of_shard = |shard| {
            let mut shard = self.lock(shard);
            let store = shard.store();
            store.loans.borrowed_bytes = 0;
            (store.uses(), store.giant_bytes(giant_from))
        };
        (0..self.shards.len()).map(of_shard).unzip()
    }

    /// Computes what is set aside from `max`, in addition to very large values, before the rest is
    /// divided: for values outside of the shards, which is returned, and for shards that are about
    /// to store something.
    fn set_aside(&self, loose: u64, max: u64, reservations: &[Reserved], aside: &mut [u64]) -> u64 {
        if loose <= max / LOOSE_PART {
            self.aside.own_bytes.store(0, Ordering::Relaxed);
        }
        // Unsent replies must not take all of the node's memory.
        let most = loose_most(max, self.aside.own_bytes.load(Ordering::Relaxed));
        let ahead = (max / LOOSE_AHEAD_PART).min(LOOSE_AHEAD_BYTES_MAX);
        let mut left = if loose > 0 { loose.min(most) + ahead } else { 0 };
        self.aside.loose_bytes.store(left, Ordering::Relaxed);
        let here = reservations.iter().filter(|reserved| reserved.from == From::Here);
        let count = here.clone().count() as u64;
        for reserved in here {
            // Together with blocks that are in use but not full.
            let bytes = (reserved.bytes + ahead / count).min(left);
            aside[reserved.shard] += bytes;
            left -= bytes;
        }
        left
    }

    /// Makes all shards free space for values that one of them will receive, and returns whether
    /// that suffices once this shard has done its part.
    fn others_made_room(&self, shard: usize, bytes: u64, now: Time) -> bool {
        let max = self.bound();
        let used = self.give_up_all(now).enumerate().map(|(other, used)| {
            let most = if other == shard { used.limit.saturating_sub(bytes) } else { u64::MAX };
            used.held.min(most)
        });
        let used: u64 = used.sum();
        used + self.extents.loose_bytes() + bytes <= max + max / LOOSE_AHEAD_PART
    }

    /// Ensures that a shard keeps the large value of a key.
    pub(super) fn keep_in(&self, shard: usize, bytes: u64) -> Reservation<'_> {
        Reservation::new(&self.aside, Reserved { shard, bytes, from: From::Shard })
    }

    /// Prevents others from dividing the limits while it is held. Take it before locking any shard.
    pub(super) fn dividing(&self) -> MutexGuard<'_, ()> {
        crate::nonblocking::assert_may_block();
        self.dividing.lock()
    }

    /// Like [`Engine::dividing`], for a caller that has locked shards and so must not wait.
    pub(super) fn try_dividing(&self) -> Option<MutexGuard<'_, ()>> {
        self.dividing.try_lock()
    }

    /// Memory needed by a value of this length in a buffer of its own.
    pub(super) fn value_bytes_of(&self, len: usize) -> u64 {
        self.extents.value_bytes_of(len)
    }

    /// Whether a large value and a copy of it fit into the node, however much must be evicted.
    pub(super) fn may_copy(&self, len: usize) -> bool {
        let max = self.bound();
        max == u64::MAX || 2 * self.value_bytes_of(len) <= max - max / GIANTS_LEAVE_PART
    }

    /// Whether a value is in one of this engine's buffers, and therefore already counts.
    pub(super) fn is_ours(&self, value: Value<'_>) -> bool {
        matches!(value, Value::Shared(bytes) if self.extents.owns(bytes))
    }

    /// Makes space for large values of `bytes` in a shard, in steps between which others can use
    /// it. `here` bytes are already in this engine's buffers.
    #[cold]
    pub(super) fn reserve(
        &self,
        shard: usize,
        bytes: u64,
        here: u64,
        now: Time,
    ) -> Option<Reservation<'_>> {
        let max = self.bound();
        if max == u64::MAX || bytes < SHARED_VALUE_BYTES_MIN as u64 {
            return None;
        }
        // Small values need no such precision.
        let reserved = |bytes, from| {
            let follow = bytes > max / LOOSE_AHEAD_PART;
            follow.then(|| Reservation::new(&self.aside, Reserved { shard, bytes, from }))
        };
        let mut reservation = reserved(here, From::Here);
        let mut granted = reservation.is_some();
        if granted {
            self.divide(None);
        } else {
            reservation = reserved(bytes, From::Nowhere);
        }
        for _ in 0..ROOM_STEPS_MAX {
            let room = self.lock(shard).store().big_room_step(bytes, granted, now);
            match room {
                BigRoom::Going => {}
                BigRoom::Enough | BigRoom::Full => return reservation,
                BigRoom::LimitTooSmall => {
                    granted = true;
                    let reserved = Reserved { shard, bytes, from: From::Nowhere };
                    reservation.get_or_insert_with(|| Reservation::new(&self.aside, reserved));
                    self.divide(None);
                    if here == 0 && !self.others_made_room(shard, bytes, now) {
                        drop(reservation);
                        self.divide(None);
                        return None;
                    }
                }
            }
        }
        // The caller that stores it will report the lack of space.
        reservation
    }
}

/// What values outside of the shards may use of `max` if a single command uses `own` of it. One
/// command may use everything; of what it leaves, the others get their part.
fn loose_most(max: u64, own: u64) -> u64 {
    let own = if own > max / LOOSE_PART { own.min(max) } else { 0 };
    own + (max - own) / LOOSE_PART
}

/// Removes the largest values until the rest takes at most `most`.
fn leave_enough(giants: &mut [u64], most: u64) {
    while giants.iter().sum::<u64>() > most {
        let Some(largest) = giants.iter_mut().max() else { return };
        *largest = 0;
    }
}
