//! Records which keys are read in a shard's replicas, and counts the reads that other nodes report
//! for the groups that it leads.

use super::Store;
use crate::engine::key::{Key, hash};
use crate::limits::scale::REPORTED_READS_MAX;
use cluster::freshness::KeyReads;
use cluster::slot::Group;
use std::collections::HashMap;

/// The keys that were read in replicas since the last report.
#[derive(Debug)]
pub(super) struct ReplicaReads {
    counts: HashMap<(Group, u64), u8>,
    /// Reads of further keys are dropped.
    keys_max: usize,
}

impl Store {
    /// Records an access if the key is in a replica whose reads are reported.
    #[inline]
    pub(super) fn note_replica_read(&mut self, key: &Key<'_>) {
        if self.replica_reads.is_some() {
            self.record_replica_read(key);
        }
    }

    #[cold]
    #[inline(never)]
    fn record_replica_read(&mut self, key: &Key<'_>) {
        // The primary has counted the changes that it replicates.
        let is_read = !self.replaying && self.roles.is_replica(self.local(key.group()));
        let Some(reads) = self.replica_reads.as_deref_mut().filter(|_| is_read) else { return };
        let id = (key.group(), key.hash);
        if let Some(count) = reads.counts.get_mut(&id) {
            *count = count.saturating_add(1);
        } else if reads.counts.len() < reads.keys_max {
            reads.counts.insert(id, 1);
        }
    }

    /// Moves the recorded reads to `out`, and records up to `keys_max` keys from now on.
    pub(in crate::engine) fn take_replica_reads(
        &mut self,
        keys_max: usize,
        out: &mut Vec<KeyReads>,
    ) {
        let next = (keys_max > 0).then(|| ReplicaReads { counts: HashMap::new(), keys_max });
        // Reads are recorded where accesses are counted, so that other reads pay nothing for it.
        self.tracking |= next.is_some();
        let Some(reads) = std::mem::replace(&mut self.replica_reads, next.map(Box::new)) else {
            return;
        };
        let reads = reads.counts.into_iter();
        out.extend(reads.map(|((group, hash), count)| KeyReads { group, hash, count }));
    }

    /// Whether accesses are counted for eviction.
    pub(in crate::engine) fn tracks_accesses(&self) -> bool {
        self.tracking
    }

    /// Counts reads at another node's replica as accesses, if this node leads the key.
    pub(in crate::engine) fn count_reported_reads(&mut self, reads: &KeyReads) {
        if !self.tracking || !self.serves(reads.group) {
            return;
        }
        let (segments, seed) = (&self.segments, &self.seed);
        let found = self.index.find(self.local(reads.group), reads.hash, |word| {
            hash(segments.item(word.offset()).key, seed) == reads.hash
        });
        let Some(at) = found else { return };
        for _ in 0..reads.count.min(REPORTED_READS_MAX) {
            self.touch(&at, self.index.get(&at), reads.hash, true);
        }
    }
}
