//! Measures the memory that a node has taken since it was idle.

use crate::limits::CLUSTER_IDLE_BYTES;
use crabcache_common::metrics::Process;
use crabcache_engine::engine::Engine;

/// The memory of the idle process, as a baseline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resident {
    idle_bytes: u64,
}

impl Resident {
    /// Call it while the node starts, before it has joined its cluster.
    pub(super) fn new(engine: &Engine, is_clustered: bool) -> Resident {
        let so_far = Process::anonymous_bytes().saturating_sub(engine.accounted_bytes());
        Resident { idle_bytes: so_far + if is_clustered { CLUSTER_IDLE_BYTES } else { 0 } }
    }

    /// Anonymous resident memory beyond that of the idle process.
    pub(super) fn bytes(self) -> u64 {
        Process::anonymous_bytes().saturating_sub(self.idle_bytes)
    }
}
