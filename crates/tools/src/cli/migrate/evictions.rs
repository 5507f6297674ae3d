//! Notices evictions on any node of a source or a target, by comparing their counters.

use super::inventory::Route;
use super::report::Report;
use super::server::{Server, Side};
use super::source::{Scan, Source};
use super::{MigrateError, key_hash};
use std::collections::{BTreeMap, HashSet};

/// The hashes of the selected keys of a source. Within one CrabCache, the counters include the
/// evictions of all other keys, so only two listings show whether a selected key is lost.
pub(super) struct Listing(HashSet<u64>);

impl Listing {
    pub(super) fn of(
        source: &mut Source,
        routes: &[Route],
        pattern: Option<&str>,
        report: &mut Report,
    ) -> Result<Listing, MigrateError> {
        let mut hashes = HashSet::new();
        source.for_each_node(report, |node, _| {
            for route in routes {
                node.server.select(route.from)?;
                let mut scan = Scan::new(pattern);
                while let Some(keys) = scan.next_page(&mut node.server)? {
                    hashes.extend(keys.iter().map(|key| key_hash(route.from, key)));
                }
            }
            Ok(())
        })?;
        Ok(Listing(hashes))
    }

    pub(super) fn includes(&self, earlier: &Listing) -> bool {
        self.0.is_superset(&earlier.0)
    }
}

/// The counter of each node, where it is known.
#[derive(Clone)]
pub(super) struct Evictions(BTreeMap<String, Option<Counter>>);

#[derive(Clone, Default)]
struct Counter {
    evicted_keys: u64,
    /// Identifies the process that counts, if the server reports that.
    run_id: Option<String>,
}

impl Counter {
    fn new(evicted_keys: u64) -> Counter {
        Counter { evicted_keys, run_id: None }
    }

    /// The keys evicted since `before`; `None` if a restart or a reset has lost the count.
    fn evicted_since(&self, before: &Counter) -> Option<u64> {
        let is_same_process = before.run_id.is_none() || before.run_id == self.run_id;
        self.evicted_keys.checked_sub(before.evicted_keys).filter(|_| is_same_process)
    }
}

impl Evictions {
    /// Reads the counters of all nodes whose keys a server serves.
    pub(super) fn of(server: &mut Server) -> Evictions {
        if !server.is_crabcache {
            let count = |node: &mut Server| {
                let count = node.info(&[b"stats"]).unwrap_or_default().number("evicted_keys");
                let counter = count.map(|evicted_keys| {
                    let run_id = node.info(&[b"server"]).unwrap_or_default().0.remove("run_id");
                    Counter { evicted_keys, run_id }
                });
                (node.endpoint.address.clone(), counter)
            };
            return Evictions(server.primaries().iter_mut().map(count).collect());
        }
        let nodes = server.info(&[b"evictions"]).unwrap_or_default().0;
        let parse = |(node, count): (String, String)| (node, count.parse().ok().map(Counter::new));
        Evictions(nodes.into_iter().map(parse).collect())
    }

    /// The `earlier` counters, with 0 for those that were unknown or have been reset since.
    pub(super) fn since(earlier: Option<Evictions>, server: &mut Server) -> Evictions {
        let Evictions(mut counters) = Evictions::of(server);
        for (node, counter) in &mut counters {
            let before = earlier.as_ref().and_then(|it| it.0.get(node)?.clone());
            let before = before
                .filter(|it| counter.as_ref().is_none_or(|now| now.evicted_since(it).is_some()));
            let zero = Counter { evicted_keys: 0, ..counter.take().unwrap_or_default() };
            *counter = Some(before.unwrap_or(zero));
        }
        Evictions(counters)
    }

    /// Reports the evictions since they were read. Returns whether it knows those of all nodes.
    pub(super) fn check(&self, server: &mut Server, report: &mut Report) -> bool {
        let (Evictions(before), Evictions(now)) = (self, Evictions::of(server));
        if before.is_empty() {
            return false;
        }
        let growth = |(node, counter): (&String, &Option<Counter>)| {
            let earlier = before.get(node).cloned().unwrap_or(Some(Counter::new(0)))?;
            counter.as_ref()?.evicted_since(&earlier)
        };
        let evicted: Vec<_> = now.iter().map(growth).collect();
        if let count @ 1.. = evicted.iter().flatten().sum::<u64>() {
            let advice = match server.side {
                _ if server.is_crabcache => {
                    "raise its memory.max_memory, memory.max_items or databases.max_memory"
                }
                Side::Source => "raise its maxmemory, or copy from a replica",
                Side::Target => "raise its maxmemory",
            };
            report.problem(format!("{server} evicted {count} keys during the copy: {advice}"));
        }
        !evicted.contains(&None) && before.keys().all(|node| now.contains_key(node))
    }

    /// Mentions evictions that have spared the source's selected keys. Those of copies are found by
    /// looking up every key.
    pub(super) fn note(&self, server: &mut Server, report: &mut Report) {
        let mut found = Report::default();
        self.check(server, &mut found);
        if !found.is_complete() {
            report.note(format!(
                "{server} evicted keys meanwhile, but the source still has all selected keys that \
                 it listed before the copy"
            ));
        }
    }

    /// Like [`Evictions::check`] for a source. Keys that it has lost for an unknown reason count as
    /// evicted.
    pub(super) fn check_source(
        &self,
        source: &mut Server,
        has_lost_keys: bool,
        report: &mut Report,
    ) {
        match self.check(source, report) {
            true => {}
            false if has_lost_keys => report.problem(format!(
                "{source} lost keys during the copy: allow INFO, which shows whether they were \
                 evicted, and do not restart the server"
            )),
            false => report.not_checked("evictions on the source, which needs INFO and no restart"),
        }
    }
}
