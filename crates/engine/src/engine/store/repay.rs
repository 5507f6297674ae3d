//! Returns memory to the pool while the node is in debt, in steps between which others can use the
//! shard.

use super::Store;
use super::room::{Eviction, SHRINK_STEPS, SPARE_BLOCKS};
use crabcache_protocol::command::Time;

/// How a shard obtains the memory that it returns, from the cheapest way to the most expensive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Source {
    /// It frees deleted, expired and dead items.
    Unused,
    /// It compresses cold strings.
    Compression,
    /// It evicts.
    Eviction,
    /// It cleans nearly full segments, and gives up its spare blocks.
    Remains,
}

impl Store {
    /// Performs a bounded step towards returning `wanted` bytes. Returns how many the pool has
    /// received, or `None` if the shard has no more from this source.
    pub(in crate::engine) fn repay_step(
        &mut self,
        wanted: u64,
        source: Source,
        now: Time,
    ) -> Option<u64> {
        if !self.has_memory_limit() {
            return None;
        }
        let now = self.own_time(now);
        if let Some(journal) = self.journal() {
            journal.begin(now);
        }
        self.segments.begin_step();
        if source == Source::Eviction {
            self.release_hand();
        }
        let (granted, evictions) = (self.granted_bytes, self.counters.evictions);
        let has_worked = self.free_surplus(wanted, source, Eviction::Chosen, now);
        self.segments.work().assert_bounded();
        let is_exhausted = !has_worked && source == Source::Remains;
        self.balance_account(if is_exhausted { 0 } else { SPARE_BLOCKS });
        let returned = granted.saturating_sub(self.granted_bytes);
        let is_blocked = source == Source::Eviction && self.is_blocked_since(evictions);
        if returned > 0 || has_worked && !is_blocked {
            return Some(returned);
        }
        if source == Source::Eviction {
            self.skip_turn();
            self.publish_offer();
        }
        None
    }

    /// Whether the hand may be passing over the items of a group that is being handed over, which
    /// would not end. `evictions` is their count before the step.
    fn is_blocked_since(&self, evictions: u64) -> bool {
        self.counters.evictions == evictions && self.roles.has_fenced()
    }

    /// Frees about `bytes` by cleaning, in at most `steps` steps, keeps them, and returns how many
    /// it has freed.
    pub(in crate::engine) fn free_without_eviction(
        &mut self,
        bytes: u64,
        steps: usize,
        now: Time,
    ) -> u64 {
        let before = self.used_bytes();
        for _ in 0..steps {
            self.segments.begin_step();
            if self.used_bytes() + bytes <= before
                || !(self.free_unused(now) || self.free_remains(now))
            {
                break;
            }
            self.settle_later(now);
        }
        before.saturating_sub(self.used_bytes())
    }

    /// Works towards a surplus of `wanted` bytes, and returns whether there was anything to do.
    fn free_surplus(&mut self, wanted: u64, source: Source, eviction: Eviction, now: Time) -> bool {
        if self.compact_step() {
            return true;
        }
        self.account.shortage = self.share().eviction_cause();
        let mut has_worked = false;
        for _ in 0..SHRINK_STEPS {
            if self.surplus_bytes() >= wanted || self.segments.work().is_enough() {
                break;
            }
            let did_work = match source {
                Source::Unused => self.free_unused(now),
                Source::Compression => self.compress_step(now),
                Source::Eviction => self.relieve(eviction, now),
                Source::Remains => self.free_unused(now) || self.free_remains(now),
            };
            if !did_work {
                break;
            }
            has_worked = true;
        }
        has_worked
    }

    /// Performs a step of this shard's part in repaying the node's debt, as maintenance. Returns
    /// whether there is more to do.
    pub(super) fn repay_debt_step(&mut self, now: Time) -> bool {
        let debt = if self.has_memory_limit() { self.share().debt() } else { 0 };
        if debt == 0 || self.granted_bytes == 0 && self.used_bytes() == 0 {
            return false;
        }
        let is_below_share = self.share().is_below_share();
        let (is_due, evictions) =
            (self.compare_hands() && !is_below_share, self.counters.evictions);
        let source = if is_below_share { Source::Unused } else { Source::Eviction };
        let has_worked = self.free_surplus(debt, source, Eviction::InTurn, now)
            && !self.is_blocked_since(evictions);
        // Spare blocks are returned only when no shard can evict any more.
        let offers_nothing = self.share().obtainable() == self.share().free();
        self.balance_account(if !has_worked && offers_nothing { 0 } else { SPARE_BLOCKS });
        if is_due && !has_worked && self.share().debt() > 0 {
            self.skip_turn();
        }
        has_worked
    }
}
