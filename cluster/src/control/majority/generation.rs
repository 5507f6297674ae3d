//! Orders the Raft groups that recoveries create, without a clock.

use crate::node::NodeId;
use serde::{Deserialize, Serialize};

/// The bits of a log index that count the entries of one generation.
const ENTRY_BITS: u32 = 40;
/// The bits of a generation that tell two recoveries from the same state apart.
const COORDINATOR_BITS: u32 = 8;

/// The Raft group between two recoveries; 0 before the first. It is the upper part of every log
/// index, so the stores, Raft messages and heartbeats of all releases carry it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation(u64);

impl Generation {
    /// The generation to which an index of the control log belongs.
    pub fn of(index: u64) -> Generation {
        Generation(index >> ENTRY_BITS)
    }

    /// The index with which its log begins.
    pub fn first_index(self) -> u64 {
        self.0 << ENTRY_BITS
    }

    /// The generation after a recovery that gives up `lost` nodes, unless none is left.
    ///
    /// It grows by their number. If the coordinator fails before another survivor has heard of its
    /// recovery, the next attempt gives up the coordinator too, and so supersedes the first.
    pub fn next(self, lost: usize, coordinator: NodeId) -> Option<Generation> {
        let count = (self.0 >> COORDINATOR_BITS) + lost.max(1) as u64;
        let next = (count << COORDINATOR_BITS) + coordinator.number() % (1 << COORDINATOR_BITS);
        (next < u64::MAX >> ENTRY_BITS).then_some(Generation(next))
    }
}
