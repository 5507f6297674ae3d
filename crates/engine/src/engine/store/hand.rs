//! Keeps the eviction hands of a database's shards turning at the same speed, so that together they
//! act as one CLOCK. A shard whose hand is ahead stops evicting, and takes memory from the shards
//! whose hands are behind.

use super::Store;
use super::segments::Region;
use crate::engine::pool::Offer;

/// One pass of a hand over all evictable items of its shard.
const TURN: u64 = 1 << 28;
/// How far a hand may be ahead of the slowest one. Keys that are spread evenly stay within this, so
/// that a write normally evicts under the lock that it holds.
const LEAD_MAX: u64 = TURN / 4;
/// How far a hand advances when its shard is chosen to repay a debt.
const LEAD_WHEN_CHOSEN: u64 = TURN / 32;

/// The progress of a shard's hand.
#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// Turns so far.
    turns: u64,
    /// The position up to which the hand may advance.
    allowed: u64,
    /// Whether the last comparison found the hand ahead.
    is_waiting: bool,
    /// Whether the shard had evictable items when it last published its offer.
    is_member: bool,
}

impl Store {
    /// The position of the hand after the next item.
    fn next_turn(&self) -> u64 {
        let items = match self.policy.only_volatile() {
            true => self.segments.with_deadline[0],
            false => {
                self.segments.sums(Region::Window).items + self.segments.sums(Region::Main).items
            }
        };
        self.rotation.turns.saturating_add(TURN.div_ceil(items.max(1)))
    }

    /// Whether other shards should free memory before this one evicts.
    pub(super) fn is_ahead(&self) -> bool {
        self.has_memory_limit() && self.next_turn() > self.rotation.allowed
    }

    /// Counts an item that the hand evicts or spares.
    pub(super) fn advance_hand(&mut self) {
        if self.has_memory_limit() {
            self.rotation.turns = self.next_turn();
        }
    }

    /// Compares the hand with those of the other shards, and returns whether it may advance.
    pub(super) fn compare_hands(&mut self) -> bool {
        self.publish_offer();
        self.rotation.allowed = match self.share().is_unused_elsewhere(self.account.shard) {
            true => 0,
            false => self.slowest_hand().unwrap_or(self.next_turn()).saturating_add(LEAD_MAX),
        };
        self.rotation.is_waiting = self.is_ahead();
        !self.rotation.is_waiting
    }

    /// Whether the hand may advance. One that is waiting is compared again only when the shard
    /// needs a block, since a comparison reads a cache line of every shard.
    pub(super) fn may_advance_hand(&mut self) -> bool {
        !self.is_ahead() || !self.rotation.is_waiting && self.compare_hands()
    }

    /// Lets the hand advance a little, wherever the others are.
    pub(super) fn release_hand(&mut self) {
        self.rotation.allowed = self.next_turn().saturating_add(LEAD_WHEN_CHOSEN);
        self.rotation.is_waiting = false;
    }

    /// Skips a turn, so that a shard that cannot evict now does not hold back the others.
    pub(super) fn skip_turn(&mut self) {
        let last = self.slowest_hand().unwrap_or(0).saturating_add(LEAD_MAX);
        self.rotation.turns = self.rotation.turns.max(last);
    }

    /// Notes whether the shard has evictable items, and returns the positions to publish. A shard
    /// that had none starts level with the others, or its first items would pay for all of them.
    pub(super) fn join_rotation(&mut self, is_member: bool) -> (u64, u64) {
        if is_member && !self.rotation.is_member {
            let level = self.other_members().map(|offer| offer.turns).max().unwrap_or(0);
            self.rotation.turns = self.rotation.turns.max(level);
        }
        self.rotation.is_member = is_member;
        (self.rotation.turns, self.next_turn())
    }

    /// The earliest position at which another shard would evict.
    fn slowest_hand(&self) -> Option<u64> {
        self.other_members().map(|offer| offer.next_turn).min()
    }

    /// The offers of the database's other shards that can evict.
    fn other_members(&self) -> impl Iterator<Item = Offer> {
        let others = self.share().offers().filter(|(shard, _)| *shard != self.account.shard);
        others.map(|(_, offer)| offer).filter(|offer| offer.evictable_bytes > 0)
    }
}
