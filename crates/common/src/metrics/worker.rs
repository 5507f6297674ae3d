//! Counters of one worker. Only this worker writes them, so that counting takes plain loads and
//! stores on cache lines that nobody else writes.

use super::CommandIndex;
use super::counter::Counter;
use super::errors::ErrorCodes;
use super::histogram::Recorder;
use super::outcomes::OutcomeCounters;
use crate::limits::{COMMAND_LATENCY_GROUPING, SHARD_LATENCY_GROUPING};
use cluster::database::{DATABASES, Database};
use std::ops::Deref;
use std::sync::OnceLock;

/// Declares counters once: as fields that a worker writes, and as sums over workers.
macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// Counters of one worker that only grow.
        #[derive(Debug, Default)]
        pub struct WorkerCounters {
            $($(#[$doc])* pub $name: Counter,)+
        }

        /// Sums of these counters over all workers.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Totals {
            $($(#[$doc])* pub $name: u64,)+
        }

        impl Totals {
            /// Adds the counters of a worker.
            pub(super) fn add(&mut self, worker: &WorkerCounters) {
                $(self.$name += worker.$name.get();)+
            }

            /// Subtracts an earlier state.
            pub(super) fn subtract(&mut self, earlier: &Totals) {
                $(self.$name = self.$name.saturating_sub(earlier.$name);)+
            }
        }
    };
}

counters! {
    /// Connections accepted.
    connections_accepted,
    /// Connections received from another worker.
    connections_moved,
    /// Connections refused because there were too many.
    connections_rejected,
    /// Connections closed because they were idle, slow to send, slow to read or unauthenticated.
    connections_timed_out,
    /// Connections closed because their unexecuted input grew too large.
    query_overflows,
    /// Connections closed because their unread replies grew too large.
    output_overflows,
    /// Bytes read from clients.
    bytes_in,
    /// Bytes written to clients.
    bytes_out,
    /// Reads that returned bytes.
    reads,
    /// Writes that sent bytes.
    writes,
    /// Commands forwarded to other nodes, including those sent along with them.
    commands_forwarded,
    /// Commands executed for other nodes.
    commands_of_others,
    /// Reads served from this node's replicas.
    replica_reads,
    /// Reads that went to the primary, although this node has a replica and the client may use it.
    replica_reads_to_primary,
    /// Batches of commands executed together.
    batches,
    /// Connections closed because of a protocol error.
    protocol_errors,
    /// Wrong tokens.
    auth_failures,
    /// Commands that their user may not run.
    denied_commands,
    /// Commands on a key or database that their user may not access.
    denied_keys,
    /// Commands on a channel that their user may not access.
    denied_channels,
    /// Nanoseconds for which rate limits have suspended connections.
    throttled_nanos,
    /// Commands refused by their user's rate limit.
    throttled_by_user,
    /// Commands refused by their address's rate limit.
    throttled_by_address,
    /// Logins refused by their user's connection limit.
    logins_over_limit,
    /// Maintenance steps.
    upkeep_steps,
}

/// All metrics of one worker.
#[derive(Debug)]
#[repr(align(128))]
pub struct WorkerMetrics {
    /// Number of executed commands, so that a sample need not visit each command.
    pub(super) commands: Counter,
    pub(super) counters: WorkerCounters,
    /// Number of open connections. Connections in transfer to another worker are not counted.
    pub connections_open: Counter,
    /// Number of connections that wait, for example because of a pause or a busy shard.
    pub connections_blocked: Counter,
    /// Those of them that only wait for another node to execute a command that does not block.
    pub connections_forwarding: Counter,
    /// Bytes in the query and output buffers of its connections.
    pub buffer_bytes: Counter,
    /// Longest query buffer so far.
    pub input_bytes_max: Counter,
    /// Longest output buffer so far.
    pub output_bytes_max: Counter,
    beat_nanos: Counter,
    pub(super) by_command: Box<[CommandCell]>,
    pub(super) by_shard: OnceLock<Box<[ShardCell]>>,
    pub(super) by_database: [OutcomeCounters; DATABASES],
    pub(super) errors: ErrorCodes,
}

/// Counters of one command on one worker.
#[derive(Debug, Default)]
pub(super) struct CommandCell {
    pub(super) calls: Counter,
    pub(super) nanos: Counter,
    pub(super) failed: Counter,
    pub(super) rejected: Counter,
    /// Allocated on first use, since most commands are never called.
    pub(super) latency: OnceLock<Recorder<COMMAND_LATENCY_GROUPING>>,
}

/// Counters of one shard on one worker.
#[derive(Debug, Default)]
pub(super) struct ShardCell {
    pub(super) operations: Counter,
    pub(super) latency: OnceLock<Recorder<SHARD_LATENCY_GROUPING>>,
}

impl Deref for WorkerMetrics {
    type Target = WorkerCounters;

    #[inline]
    fn deref(&self) -> &WorkerCounters {
        &self.counters
    }
}

impl WorkerMetrics {
    /// Creates empty counters for a command table of this size.
    pub(super) fn new(commands: usize) -> WorkerMetrics {
        WorkerMetrics {
            commands: Counter::default(),
            counters: WorkerCounters::default(),
            connections_open: Counter::default(),
            connections_blocked: Counter::default(),
            connections_forwarding: Counter::default(),
            buffer_bytes: Counter::default(),
            input_bytes_max: Counter::default(),
            output_bytes_max: Counter::default(),
            beat_nanos: Counter::default(),
            by_command: (0..commands).map(|_| CommandCell::default()).collect(),
            by_shard: OnceLock::new(),
            by_database: Default::default(),
            errors: ErrorCodes::default(),
        }
    }

    /// The outcomes of its clients' commands on a database.
    #[inline]
    pub fn outcomes(&self, database: Database) -> &OutcomeCounters {
        &self.by_database[database.index()]
    }

    /// Counts a batch: how often each command was executed, with the mean duration for each.
    #[inline]
    pub fn batch(&self, counts: &[(CommandIndex, u32)], nanos_per_command: u64) {
        for (command, calls) in counts {
            self.calls(*command, *calls, nanos_per_command);
        }
        self.batches.add(1);
    }

    /// Counts calls of one command that took `nanos` each.
    #[inline]
    pub fn calls(&self, command: CommandIndex, calls: u32, nanos: u64) {
        let calls = u64::from(calls);
        let Some(cell) = self.by_command.get(usize::from(command.0)) else { return };
        cell.calls.add(calls);
        cell.nanos.add(nanos.wrapping_mul(calls));
        cell.latency.get_or_init(Recorder::default).record(nanos, calls);
        self.commands.add(calls);
    }

    /// Counts commands that were executed on a shard under a single lock. Call it for every such
    /// run or never, since STATS shows the sums as operations of the shard. `shards` is the number
    /// of shards and must be the same in all calls. Only the duration of a whole batch is known, so
    /// one run of each batch reports it.
    #[inline]
    pub fn shard_run(
        &self,
        shard: usize,
        shards: usize,
        operations: u32,
        nanos_per_command: Option<u64>,
    ) {
        let make = || (0..shards).map(|_| ShardCell::default()).collect();
        let Some(cell) = self.by_shard.get_or_init(make).get(shard) else { return };
        cell.operations.add(u64::from(operations));
        if let Some(nanos) = nanos_per_command {
            let latency = cell.latency.get_or_init(Recorder::default);
            latency.record(nanos, u64::from(operations));
        }
    }

    /// Counts an executed command that returned an error.
    pub fn failed(&self, command: CommandIndex) {
        if let Some(cell) = self.by_command.get(usize::from(command.0)) {
            cell.failed.add(1);
        }
    }

    /// Counts a command that was refused before execution; `None` if it does not exist.
    pub fn rejected(&self, command: Option<CommandIndex>) {
        if let Some(cell) = command.and_then(|c| self.by_command.get(usize::from(c.0))) {
            cell.rejected.add(1);
        }
    }

    /// Counts an error reply; `text` is its code, or begins with it.
    pub fn error(&self, text: &str) {
        self.errors.count(text);
    }

    /// Records a sign of life of the worker at this monotonic time.
    #[inline]
    pub fn beat(&self, nanos: u64) {
        self.beat_nanos.set(nanos);
    }

    /// Time of the last sign of life; 0 if there was none.
    pub(super) fn last_beat(&self) -> u64 {
        self.beat_nanos.get()
    }
}

#[cfg(test)]
mod tests {
    use super::WorkerMetrics;
    use crate::metrics::CommandIndex;

    #[test]
    fn workers_do_not_share_cache_lines() {
        assert_eq!(align_of::<WorkerMetrics>(), 128);
        assert_eq!(size_of::<WorkerMetrics>() % 128, 0);
    }

    #[test]
    fn what_is_not_in_the_table_is_not_counted() {
        let worker = WorkerMetrics::new(2);
        worker.batch(&[(CommandIndex(7), 3)], 100);
        worker.failed(CommandIndex(7));
        worker.rejected(None);
        worker.shard_run(9, 4, 1, Some(100));
        assert_eq!(worker.commands.get(), 0);
        assert_eq!(worker.batches.get(), 1);
    }
}
