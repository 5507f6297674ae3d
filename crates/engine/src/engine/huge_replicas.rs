//! Frees a cache that the replicas of a few huge keys have filled. Only primaries evict, and they
//! may have plenty of memory, so this node names the keys that they must evict. A write that needs
//! the memory borrows it until then. Only for database 0: a pinned database has a ceiling instead.

use super::Engine;
use super::pool::{NO_LIMIT, Pool};
use crate::limits::{HUGE_KEY_PART, HUGE_REPLICAS_PART, LOAN_ROUNDS_MAX, OVERDRAFT_PART};
use cluster::database::Database;
use crabcache_protocol::command::Time;
use std::cmp::Reverse;

/// The state of the memory that writes have borrowed from huge replicas.
#[derive(Debug, Default)]
pub(super) struct Loan {
    /// The size of the huge replicas in the last round; 0 unless they dominate the node.
    huge_bytes: u64,
    /// The size of all replicas when the loan began.
    replica_bytes: u64,
    /// Rounds since the loan last grew.
    rounds: u32,
}

impl Pool {
    /// The size of the replicas of database 0 that their primaries may evict.
    pub(super) fn replica_bytes(&self) -> u64 {
        self.offers(Database::SPREAD).map(|(_, offer)| offer.replica_bytes).sum()
    }

    /// Raises the limit for a moment by `missing` bytes, if evicting huge replicas will free them.
    #[cold]
    pub(super) fn borrow(&self, missing: u64) -> bool {
        let (mut loan, overdraft) = (self.loan.lock(), self.limit() / OVERDRAFT_PART);
        let most = loan.huge_bytes.min(overdraft.saturating_add(self.headroom()));
        let needed = self.borrowed().saturating_add(missing);
        if needed > most {
            return false;
        }
        if self.borrowed() == 0 {
            loan.replica_bytes = self.replica_bytes();
        }
        loan.rounds = 0;
        // Without a margin, the new value would have to displace every other key that is led here.
        self.set_borrowed((needed + overdraft).min(most));
        true
    }

    /// Ends a loan that is repaid or overdue, and returns by how much the replicas must shrink.
    fn review_loan(&self, huge_bytes: u64) -> u64 {
        let (mut loan, replicas) = (self.loan.lock(), self.replica_bytes());
        (loan.huge_bytes, loan.rounds) = (huge_bytes, loan.rounds.saturating_add(1));
        let mut owed = self.borrowed().saturating_sub(loan.replica_bytes.saturating_sub(replicas));
        if owed == 0 || loan.rounds > LOAN_ROUNDS_MAX {
            self.set_borrowed(0);
            owed = 0;
        }
        owed.max(replicas.saturating_sub(self.limit()))
    }
}

impl Engine {
    /// The keys of database 0 that their primaries should evict for this node. Call it regularly:
    /// it names the same keys until they are gone. Never blocks.
    pub fn replicas_to_evict(&self) -> Vec<Vec<u8>> {
        let (limit, mut huge) = (self.pool.limit(), Vec::new());
        let dominant = if self.pool.borrowed() > 0 { 0 } else { limit / HUGE_REPLICAS_PART };
        if limit != NO_LIMIT && self.pool.replica_bytes() > dominant {
            for shard in 0..self.shard_count() {
                let Some(mut guard) = self.try_lock(shard) else { return Vec::new() };
                guard.store().find_replicas_above(limit / HUGE_KEY_PART, &mut huge);
            }
        }
        let size = |keys: &[(u64, Vec<u8>)]| keys.iter().map(|(bytes, _)| bytes).sum::<u64>();
        if size(&huge) <= dominant {
            huge.clear();
        }
        let mut excess = self.pool.review_loan(size(&huge));
        huge.sort_unstable_by_key(|key| Reverse(key.clone()));
        let victims = huge.into_iter().map_while(|(bytes, name)| {
            let is_needed = excess > 0;
            excess = excess.saturating_sub(bytes);
            is_needed.then_some(name)
        });
        victims.collect()
    }

    /// Evicts a cache entry for a node that has its replica, if this node leads it.
    /// Does nothing while a long command holds the shard.
    pub fn evict_for_replica(&self, name: &[u8], now: Time) {
        let key = self.key(name);
        if let Some(mut guard) = self.try_lock(self.shard_of(&key)) {
            guard.store().evict_key(&key, now);
        }
    }
}
