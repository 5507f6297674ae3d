//! Bounds the memory of all commands and replies that wait on a node: unsent replies, incomplete
//! commands, and commands that cannot be executed yet. Each connection may use a part of what is
//! left, so that the memory never runs out and the last connection still gets some. Knows no
//! connection.

use super::NodeContext;
use crate::limits::queries::RESULTS_BYTES_MIN;
use crate::limits::{
    BUFFERS_ANSWER_BYTES_MIN, BUFFERS_ANSWER_PART, BUFFERS_BYTES_UNBOUNDED,
    BUFFERS_COMMAND_BYTES_MIN, BUFFERS_COMMAND_PART, BUFFERS_COMMAND_TIMES, BUFFERS_QUEUE_PART,
    BUFFERS_READ_BYTES_MIN, READ_BYTES, TRACKING_PART,
};
use crate::messages::TrackingLimits;
use crabcache_common::config::Config;
use crabcache_engine::engine::{Charge, Charges, Engine, MemoryClass};
use crabcache_protocol::command::Arg;
use std::sync::Arc;

/// Bytes in the buffers of all connections of a node.
#[derive(Debug, Default)]
pub struct Buffers {
    charges: Arc<Charges>,
}

/// Memory that commands and replies do not use yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Left {
    /// Bytes for commands that are arriving, or queued for a transaction.
    bytes: u64,
    /// Bytes of them for everything else: clients that read nothing leave the rest to others.
    shared: u64,
}

impl Buffers {
    /// Buffers that count in this engine's budget.
    pub(crate) fn of(engine: &Engine) -> Buffers {
        Buffers { charges: engine.charges().clone() }
    }

    /// Most bytes of all connections together, on a node with this limit on memory.
    pub fn bytes_max(max_memory: Option<u64>) -> u64 {
        max_memory.map_or(BUFFERS_BYTES_UNBOUNDED, Engine::allowance_beside)
    }

    /// The limits of the table for client-side caching under these settings.
    pub(crate) fn tracking_limits(config: &Config) -> TrackingLimits {
        let bytes = Buffers::bytes_max(config.memory.max_bytes()) / TRACKING_PART;
        TrackingLimits { keys: config.server.tracking_keys, bytes }
    }

    /// Bytes in use.
    pub fn used(&self) -> u64 {
        self.charges.bytes(MemoryClass::Buffers)
    }

    /// Bytes that are left.
    #[inline]
    pub fn left(&self, max_memory: Option<u64>) -> Left {
        let most = Buffers::bytes_max(max_memory);
        let bytes = most.saturating_sub(self.used());
        Left { bytes, shared: bytes.saturating_sub(most / BUFFERS_COMMAND_PART) }
    }

    /// Counts `new` bytes of a connection instead of its `old` ones.
    pub(crate) fn change(&self, old: u64, new: u64) {
        self.charges.change(MemoryClass::Buffers, bytes(old), bytes(new));
    }

    /// An empty charge, for memory that no connection holds.
    pub(crate) fn charge(&self) -> Charge {
        self.charges.charge(MemoryClass::Buffers)
    }
}

impl Left {
    /// Most bytes of the results of a search query.
    pub(super) fn for_results(self) -> usize {
        bytes(self.shared).max(RESULTS_BYTES_MIN)
    }

    /// Most unsent reply bytes of a connection. It executes no command until the client has
    /// received some.
    #[inline]
    pub fn for_answers(self) -> usize {
        bytes(self.shared / BUFFERS_ANSWER_PART).max(BUFFERS_ANSWER_BYTES_MIN)
    }

    /// Most bytes of one read. A connection holds them if it has to wait, such as for replicas.
    pub(crate) fn for_read(self) -> usize {
        bytes(self.shared / BUFFERS_ANSWER_PART).clamp(BUFFERS_READ_BYTES_MIN, READ_BYTES)
    }

    /// Most bytes of the values that MIGRATE holds at once.
    pub(crate) fn for_migration(self) -> usize {
        bytes(self.shared).max(BUFFERS_ANSWER_BYTES_MIN)
    }

    /// Most bytes of commands that a connection has queued for a transaction.
    pub(crate) fn for_queue(self) -> usize {
        bytes(self.bytes / BUFFERS_QUEUE_PART).max(BUFFERS_COMMAND_BYTES_MIN)
    }

    /// Most bytes of a connection's commands that cannot be executed yet.
    pub(crate) fn for_backlog(self) -> usize {
        bytes(self.shared.saturating_mul(BUFFERS_COMMAND_TIMES))
    }

    /// Most bytes of an incomplete command.
    pub(crate) fn for_command(self) -> usize {
        bytes(self.bytes.saturating_mul(BUFFERS_COMMAND_TIMES)).max(BUFFERS_COMMAND_BYTES_MIN)
    }
}

impl NodeContext {
    /// A command with more arguments than this does not fit even while the buffers are empty.
    pub(crate) fn arguments_max(&self) -> usize {
        Buffers::default().left(self.engine.max_memory()).for_command() / size_of::<Arg>()
    }
}

fn bytes(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::Buffers;
    use crate::limits::BUFFERS_ANSWER_BYTES_MIN;

    #[test]
    fn whoever_comes_last_gets_something_and_the_bound_holds() {
        let (buffers, max_memory) = (Buffers::default(), Some(192 << 20));
        let most = Buffers::bytes_max(max_memory);
        assert_eq!(most, 24 << 20);
        let mut clients = 0;
        while buffers.left(max_memory).for_answers() > BUFFERS_ANSWER_BYTES_MIN {
            buffers.change(0, buffers.left(max_memory).for_answers() as u64);
            clients += 1;
        }
        assert!(buffers.used() < most && clients > 10, "{clients} clients, {buffers:?}");
        let for_command = buffers.left(max_memory).for_command();
        assert!(for_command >= 8 << 20, "{for_command} bytes beside clients that do not read");
        // Commands of one client alone, as they come in.
        let buffers = Buffers::default();
        let mut len = 0;
        while len <= buffers.left(max_memory).for_command() {
            buffers.change(len as u64, len as u64 + 65_536);
            len += 65_536;
        }
        assert!((15 << 20..17 << 20).contains(&len), "{len}");
        buffers.change(len as u64, 0);
        assert_eq!(buffers.used(), 0);
    }
}
