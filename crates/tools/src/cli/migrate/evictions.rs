//! Notices evictions on a source or on any node of a target, by comparing `evicted_keys`.

use super::MigrateError;
use super::report::Report;
use super::server::{Server, Side};
use crate::cli::client::{Endpoint, Reply};
use std::collections::BTreeSet;

/// The eviction counters of one side at the start of a run.
pub(super) struct Evictions {
    /// The connections stay in database 0. In a pinned one, INFO has the figures of its primary.
    nodes: Vec<(Server, u64)>,
    /// Whether `nodes` are all nodes.
    is_complete: bool,
    /// For a target, the named node and the addresses of the others.
    cluster: Option<(Server, Option<BTreeSet<String>>)>,
}

impl Evictions {
    /// Watches one server of the source.
    pub(super) fn of_source(endpoint: &Endpoint) -> Evictions {
        let mut all = Evictions { nodes: Vec::new(), is_complete: true, cluster: None };
        all.add(Server::new(Side::Source, Endpoint { database: None, ..endpoint.clone() }));
        all
    }

    /// Watches a server and the other nodes of its cluster.
    pub(super) fn of_cluster(side: Side, endpoint: &Endpoint) -> Evictions {
        let endpoint = Endpoint { database: None, ..endpoint.clone() };
        let mut seed = Server::new(side, endpoint.clone());
        let others = other_nodes(&mut seed);
        let (is_complete, cluster) = (others.is_some(), Some((seed, others.clone())));
        let mut all = Evictions { nodes: Vec::new(), is_complete, cluster };
        all.add(Server::new(side, endpoint.clone()));
        for address in others.into_iter().flatten() {
            // From outside a cluster's network, each further node would cost another timeout.
            if all.is_complete {
                all.add(Server::probe(side, Endpoint { address, ..endpoint.clone() }));
            }
        }
        all
    }

    fn add(&mut self, mut server: Server) {
        match counter(&mut server) {
            Some(count) => self.nodes.push((server, count)),
            None => self.is_complete = false,
        }
    }

    /// Reports the evictions since the start. Returns whether it knows those of all nodes.
    pub(super) fn check(&mut self, report: &mut Report) -> bool {
        let mut is_known = self.is_complete;
        for (server, before) in &mut self.nodes {
            let evicted = counter(server).and_then(|now| now.checked_sub(*before));
            let advice = match server.side {
                _ if server.is_crabcache => "raise its memory.max_memory or memory.max_items",
                Side::Source => "raise its maxmemory, or copy from a replica",
                Side::Target => "raise its maxmemory",
            };
            is_known &= evicted.is_some();
            if let Some(count @ 1..) = evicted {
                report.problem(format!("{server} evicted {count} keys during the copy: {advice}"));
            }
        }
        is_known && self.cluster.as_mut().is_none_or(|(seed, others)| other_nodes(seed) == *others)
    }

    /// Like [`Evictions::check`] for a source. Keys that it has lost for an unknown reason count as
    /// evicted.
    pub(super) fn check_source(
        &mut self,
        source: &Server,
        has_lost_keys: bool,
        report: &mut Report,
    ) {
        match self.check(report) {
            true => {}
            false if has_lost_keys => report.problem(format!(
                "{source} lost keys during the copy: allow INFO on all of its nodes, which shows \
                 whether they were evicted"
            )),
            false => report.note("not checked: evictions on the source, which needs INFO".into()),
        }
    }
}

fn counter(server: &mut Server) -> Option<u64> {
    let info = server.info(&[b"stats"]);
    server.disconnect();
    info.ok()?.number("evicted_keys")
}

/// The other primaries of a server's cluster; `None` if the port or the user hides them.
fn other_nodes(seed: &mut Server) -> Option<BTreeSet<String>> {
    let commands: [&[&[u8]]; 2] = [&[b"CLIENT", b"ROUTING", b"REDIRECT"], &[b"CLUSTER", b"NODES"]];
    let replies: Result<_, MigrateError> = seed.pipeline(commands);
    seed.disconnect();
    let nodes = match <[Reply; 2]>::try_from(replies.ok()?).ok()? {
        [Reply::Error(text), _] if seed.is_crabcache || text.starts_with("NOPERM") => return None,
        [_, Reply::Error(text)] if text.contains("support disabled") => String::new(),
        [_, nodes] => nodes.into_text().ok()?,
    };
    let address = |line: &str| {
        let mut words = line.split(' ').skip(1);
        let (host, port) = words.next()?.split('@').next()?.rsplit_once(':')?;
        let flags = words.next()?;
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        (flags.contains("master") && !flags.contains("myself")).then(|| format!("{host}:{port}"))
    };
    Some(nodes.lines().filter_map(address).collect())
}
