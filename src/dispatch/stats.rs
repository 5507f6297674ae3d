//! Counts commands for INFO commandstats and `/metrics`. The commands of a batch share its
//! duration, except those that are timed on their own.

use super::load::Sample;
use super::{Answer, Dispatch, Origin};
use crabcache_common::clock;
use crabcache_common::metrics::{CommandIndex, WorkerMetrics};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::Spec;

/// The counts of a batch. A worker reuses its memory for all batches.
#[derive(Default)]
pub(crate) struct Tally {
    commands: Vec<(CommandIndex, u32)>,
    /// Each shard that was locked, with the number of commands that ran under the lock.
    runs: Vec<(usize, u32)>,
    calls: u32,
    /// The total duration of the commands that were timed on their own.
    timed_nanos: u64,
    /// When the last of those ended.
    timed_until: u64,
    pub(super) sample: Sample,
}

impl Tally {
    /// Begins to count commands under the lock of this shard.
    #[inline]
    pub(super) fn begin_run(&mut self, shard: usize) {
        self.runs.push((shard, 0));
    }

    #[inline]
    fn add(&mut self, index: CommandIndex) {
        self.calls += 1;
        match self.commands.iter_mut().find(|(known, _)| *known == index) {
            Some((_, calls)) => *calls += 1,
            None => self.commands.push((index, 1)),
        }
    }

    #[inline]
    fn clear(&mut self) {
        self.commands.clear();
        self.runs.clear();
        self.calls = 0;
        self.timed_nanos = 0;
    }
}

/// The index of a command in the metrics.
#[inline]
pub(crate) fn command_index(spec: &Spec) -> CommandIndex {
    CommandIndex(spec.id.index() as u16)
}

/// Whether a command counts in the outcomes of its database. Commands about the connection or the
/// node do not, so that probes and operators neither raise nor hide a problem.
#[inline]
pub(crate) fn uses_database(spec: &Spec) -> bool {
    matches!(
        spec.session_op(),
        None | Some(SessionOp::Run(_) | SessionOp::Transaction(_) | SessionOp::Search(_))
    )
}

impl Dispatch<'_> {
    /// Counts a command whose reply was just written. It is timed on its own if it began at
    /// `since`.
    #[inline]
    pub(crate) fn count(&mut self, spec: &Spec, since: Option<u64>, out: &mut Answer<'_>) {
        if out.take_failed() {
            self.count_error(spec, out);
        }
        match since {
            // A blocking command is one call, however often it looks at its keys.
            _ if self.is_unblocking => {}
            Some(since) if self.caller.origin == Origin::Client => self.count_timed(spec, since),
            Some(_) | None => self.tally.add(command_index(spec)),
        }
    }

    /// Counts a command on one key under the shard lock that was taken last.
    #[inline]
    pub(super) fn count_in_run(&mut self, spec: &Spec, out: &mut Answer<'_>) {
        if let Some((_, operations)) = self.tally.runs.last_mut() {
            *operations += 1;
        }
        self.tally.add(command_index(spec));
        if out.take_failed() {
            self.count_error(spec, out);
        }
    }

    /// Writes the error for a command that is not executed, and counts the command as rejected.
    #[cold]
    pub(crate) fn reject(&self, spec: Option<&Spec>, text: &str, out: &mut Answer<'_>) {
        out.error(text);
        out.take_failed();
        self.with_counters(|counters| counters.rejected(spec.map(command_index)));
        self.count_failure(spec, out);
    }

    /// The number of commands so far that share the duration of the batch.
    #[inline]
    pub(crate) fn calls(&self) -> u32 {
        self.tally.calls
    }

    /// How long the batch had run when its last separately timed command ended.
    #[inline]
    pub(crate) fn timed_elapsed(&self) -> u64 {
        self.tally.timed_until.saturating_sub(self.began)
    }

    fn count_timed(&mut self, spec: &Spec, since: u64) {
        let ended = clock::monotonic_nanos();
        let nanos = ended.saturating_sub(since);
        self.tally.timed_nanos += nanos;
        self.tally.timed_until = ended;
        self.with_counters(|counters| counters.calls(command_index(spec), 1, nanos));
    }

    #[cold]
    fn count_error(&self, spec: &Spec, out: &Answer<'_>) {
        self.with_counters(|counters| counters.failed(command_index(spec)));
        self.count_failure(Some(spec), out);
    }

    /// Counts the last error for the client's database, if it was the server's fault.
    fn count_failure(&self, spec: Option<&Spec>, out: &Answer<'_>) {
        if let (Origin::Client, Some(worker)) = (self.caller.origin, self.worker)
            && let Some(failure) = out.failure().filter(|_| spec.is_none_or(uses_database))
        {
            worker.metrics.outcomes(self.caller.database).fail(failure, 1);
        }
    }

    /// Adds the counts of a batch that ends at this time to the metrics.
    #[inline]
    pub(super) fn publish_stats(&mut self, ended_nanos: u64) {
        let tally = &*self.tally;
        let shared_nanos = ended_nanos.saturating_sub(self.began + tally.timed_nanos);
        let mean = shared_nanos / u64::from(tally.calls.max(1));
        match (self.caller.origin, self.worker) {
            _ if tally.calls == 0 && tally.timed_nanos == 0 => {}
            (Origin::Client, Some(worker)) => {
                worker.metrics.batch(&tally.commands, mean);
                let (shards, mut time) = (self.node.engine.shard_count(), Some(mean));
                for &(shard, operations) in &tally.runs {
                    // A run is empty if its first command had to take the slow path. Pinned
                    // databases are not listed among the shards.
                    if operations > 0 && shard < shards {
                        worker.metrics.shard_run(shard, shards, operations, time.take());
                    }
                }
            }
            _ => self.with_counters(|counters| {
                tally.commands.iter().for_each(|(index, n)| counters.calls(*index, *n, mean));
                counters.commands_of_others.add(u64::from(tally.calls));
            }),
        }
        self.tally.clear();
    }

    /// Calls `count` with the counters for this caller's commands, if they are counted here.
    #[inline]
    pub(super) fn with_counters(&self, count: impl FnOnce(&WorkerMetrics)) {
        match (self.caller.origin, self.worker) {
            (Origin::Client, Some(worker)) => count(worker.metrics),
            (Origin::Peer, _) => self.node.metrics.count_for_peers(count),
            (Origin::Client | Origin::Loopback, _) => {}
        }
    }
}
