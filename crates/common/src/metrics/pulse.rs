//! The few numbers that are followed over time. Reading them takes less than a
//! [`Snapshot`](super::Snapshot).

use super::{CommandIndex, Distribution, Metrics, Outcomes, Totals, WorkerMetrics};
use crate::limits::COMMAND_LATENCY_GROUPING;
use cluster::database::DATABASES;
use std::collections::BTreeMap;

/// Sums over all workers since the start.
#[derive(Clone, Debug)]
pub struct PulseTotals {
    /// Executed commands.
    pub commands: u64,
    /// Counters of connections and traffic.
    pub totals: Totals,
    /// Open connections.
    pub connections: u64,
    /// Error replies by code.
    pub errors: BTreeMap<Box<str>, u64>,
    /// Calls of each command with their time in nanoseconds, in the order of the command table.
    /// Commands executed for other nodes add only their time, so that sums over nodes are right.
    pub calls: Vec<(u64, u64)>,
    /// Durations of reads and writes of strings. Commands on all keys may take long by nature.
    pub latency: Distribution,
    /// The times from request to reply in all databases.
    pub client_latency: Distribution,
    /// The outcomes of each database, by its index.
    pub databases: Vec<Outcomes>,
}

impl Metrics {
    /// Sums the numbers that are followed over time.
    pub fn pulse(&self) -> PulseTotals {
        let mut sums = PulseTotals {
            commands: 0,
            totals: Totals::default(),
            connections: 0,
            errors: BTreeMap::new(),
            calls: vec![(0, 0); self.commands.count],
            latency: Distribution::new(COMMAND_LATENCY_GROUPING),
            client_latency: Distribution::new(COMMAND_LATENCY_GROUPING),
            databases: vec![Outcomes::default(); DATABASES],
        };
        let is_quick = |i: usize| {
            let index = CommandIndex(i as u16);
            matches!((self.commands.family)(index), "get" | "set" | "counter")
        };
        let quick: Vec<usize> = (0..self.commands.count).filter(|i| is_quick(*i)).collect();
        let mut add = |worker: &WorkerMetrics, has_clients: bool| {
            sums.commands += worker.commands.get();
            sums.totals.add(&worker.counters);
            sums.connections += worker.connections_open.get();
            sums.databases.iter_mut().zip(&worker.by_database).for_each(|(to, from)| to.add(from));
            worker.errors.add_to(&mut sums.errors);
            for (sum, command) in sums.calls.iter_mut().zip(&worker.by_command) {
                sum.0 += if has_clients { command.calls.get() } else { 0 };
                sum.1 += command.nanos.get();
            }
            for command in quick.iter().filter_map(|i| worker.by_command.get(*i)) {
                if let Some(latency) = command.latency.get() {
                    latency.add_to(&mut sums.latency);
                }
            }
        };
        self.workers.iter().for_each(|worker| add(worker, true));
        add(&self.for_others.lock(), false);
        sums.databases.iter().for_each(|database| sums.client_latency.merge(&database.latency));
        sums
    }
}

#[cfg(test)]
mod tests {
    use crate::metrics::tests::TABLE;
    use crate::metrics::{CommandIndex, Metrics};

    #[test]
    fn long_commands_do_not_count_as_slow_reads() {
        let metrics = Metrics::new(2, TABLE);
        metrics.worker(0).calls(CommandIndex(0), 5, 100);
        metrics.worker(1).calls(CommandIndex(1), 5, 200);
        metrics.worker(1).calls(CommandIndex(3), 1, 9_000_000);
        metrics.count_for_peers(|counters| {
            counters.calls(CommandIndex(0), 1, 50);
            counters.commands_of_others.add(1);
        });
        metrics.worker(0).error("OOM");
        let sums = metrics.pulse();
        assert_eq!((sums.commands, sums.latency.count(), sums.errors["OOM"]), (12, 11, 1));
        assert!(sums.latency.quantile(1.0) < 1_000);
        assert_eq!(sums.calls[0], (5, 550), "a forwarded command is a call on its client's node");
    }
}
