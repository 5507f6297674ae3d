//! Measures the memory that a node has taken since it was idle.

use crate::engine::Engine;
use crate::metrics::Process;

/// The memory of the idle process, as a baseline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resident {
    idle_bytes: u64,
}

impl Resident {
    pub(super) fn new(engine: &Engine) -> Resident {
        Resident { idle_bytes: Process::anonymous_bytes().saturating_sub(engine.accounted_bytes()) }
    }

    /// Anonymous resident memory beyond that of the idle process.
    pub(super) fn bytes(self) -> u64 {
        Process::anonymous_bytes().saturating_sub(self.idle_bytes)
    }
}
