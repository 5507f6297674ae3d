//! Notices evictions on any node of a source or a target, by comparing their counters.

use super::report::Report;
use super::server::{Server, Side};
use crate::cli::client::Endpoint;
use std::collections::BTreeMap;

/// The evicted keys of each node, where they are known.
#[derive(Clone)]
pub(super) struct Evictions(BTreeMap<String, Option<u64>>);

impl Evictions {
    /// Reads the counters of all nodes whose keys a server serves.
    pub(super) fn of(server: &mut Server) -> Evictions {
        if !server.is_crabcache {
            let count = |node: &mut Server| {
                let info = node.info(&[b"stats"]).unwrap_or_default();
                (node.endpoint.address.clone(), info.number("evicted_keys"))
            };
            return Evictions(server.primaries().iter_mut().map(count).collect());
        }
        let nodes = server.info(&[b"evictions"]).unwrap_or_default().0;
        if nodes.is_empty() && server.side == Side::Source {
            // An older version reports only its own count, and only in database 0.
            let mut node =
                Server::new(server.side, Endpoint { database: None, ..server.endpoint.clone() });
            let own = node.info(&[b"stats"]).unwrap_or_default().number("evicted_keys");
            return Evictions([(String::new(), own)].into());
        }
        Evictions(nodes.into_iter().map(|(node, count)| (node, count.parse().ok())).collect())
    }

    /// The `earlier` counters, with 0 for those that were unknown or have been reset since.
    pub(super) fn since(earlier: Option<Evictions>, server: &mut Server) -> Evictions {
        let Evictions(mut counters) = Evictions::of(server);
        for (node, count) in &mut counters {
            let before = earlier.as_ref().and_then(|it| *it.0.get(node)?);
            *count = before.filter(|before| count.is_none_or(|now| now >= *before)).or(Some(0));
        }
        Evictions(counters)
    }

    /// Reports the evictions since they were read. Returns whether it knows those of all nodes.
    pub(super) fn check(&self, server: &mut Server, report: &mut Report) -> bool {
        let (Evictions(before), Evictions(now)) = (self, Evictions::of(server));
        if before.is_empty() {
            return false;
        }
        let growth = |(node, count): (&String, &Option<u64>)| {
            (*count)?.checked_sub(before.get(node).copied().unwrap_or(Some(0))?)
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
                 evicted"
            )),
            false => report.note("not checked: evictions on the source, which needs INFO".into()),
        }
    }
}
