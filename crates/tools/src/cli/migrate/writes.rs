//! Notices writes to the source during a copy, by comparing the counters in INFO. A write to a key
//! that was already copied leaves no other trace, unless the key is in the compared sample.

use super::report::Report;
use super::server::{Info, Server, Side};
use super::source::Source;
use crate::cli::client::Endpoint;
use crate::cli::cluster::document::Status;
use crate::cli::completeness::Evidence;
use crate::command::session::SessionOp;
use crate::command::spec::{Spec, lookup_full};
use std::thread;

/// The counters of all nodes of a source when its copy began.
pub(super) struct Writes {
    nodes: Vec<(Server, Counters)>,
    is_standby: bool,
    /// Whether a node could not be asked.
    has_unknown_node: bool,
}

struct Counters {
    run_id: Option<String>,
    /// The changes of the data since the last snapshot, if the server counts them.
    changes: Option<u64>,
    /// Identifies that snapshot.
    snapshot: [Option<u64>; 2],
    /// Calls of write commands. They include those that have changed nothing.
    calls: u64,
}

impl Writes {
    /// `status` is that of a CrabCache cluster, whose nodes each count their own writes.
    pub(super) fn of(source: &Source, status: Option<&Status>) -> Writes {
        let seed = Endpoint { database: None, ..source.seed.endpoint.clone() };
        let mut addresses: Vec<_> = source.addresses().map(Some).collect();
        if let Some(status) = status {
            let others = status.nodes.iter().filter(|it| it.up && Some(it.id) != status.asked);
            let is_tls = seed.tls.is_some();
            addresses.extend(others.map(|node| node.address_for(is_tls).map(str::to_owned)));
        }
        let is_standby =
            status.and_then(|it| it.standby.as_ref()).is_some_and(|it| it.role == "standby");
        let read = |address: &Option<String>| {
            let endpoint = Endpoint { address: address.clone()?, ..seed.clone() };
            let mut server = Server::optional(Side::Source, endpoint);
            Counters::of(&mut server, is_standby).map(|counters| (server, counters))
        };
        // The addresses that a cluster advertises may be unreachable, so their timeouts overlap.
        let nodes: Vec<_> = thread::scope(|scope| {
            let reads = Vec::from_iter(addresses.iter().map(|it| scope.spawn(move || read(it))));
            reads.into_iter().filter_map(|read| read.join().ok()?).collect()
        });
        Writes { has_unknown_node: nodes.len() < addresses.len(), nodes, is_standby }
    }

    /// Reports the writes since then.
    pub(super) fn check(mut self, allow_partial: bool, report: &mut Report) {
        const UNCHECKED: &str = "not checked: writes to the source during the copy, which needs \
            INFO on all its nodes and no restart";
        let since = |(server, before): &mut (Server, Counters)| {
            Counters::of(server, self.is_standby)?.since(before)
        };
        let counts: Vec<_> = self.nodes.iter_mut().map(since).collect();
        report.check_source(Evidence::Writes(counts.iter().flatten().sum()), allow_partial);
        if self.has_unknown_node || counts.contains(&None) {
            report.note(UNCHECKED.to_owned());
        }
    }
}

impl Counters {
    fn of(server: &mut Server, is_standby: bool) -> Option<Counters> {
        // Older servers take only one section.
        let infos = server.info(&[]).and_then(|it| Ok((it, server.info(&[b"commandstats"])?)));
        server.disconnect();
        let (info, commands) = infos.ok().filter(|(info, _)| !info.0.is_empty())?;
        let (changes, snapshot) = match server.is_crabcache {
            // A standby receives records instead of commands.
            true => (info.number("master_repl_offset").filter(|_| is_standby), [None; 2]),
            false => (
                info.number("rdb_changes_since_last_save"),
                ["rdb_saves", "rdb_last_save_time"].map(|name| info.number(name)),
            ),
        };
        let run_id = info.text("run_id").map(str::to_owned);
        Some(Counters { run_id, changes, snapshot, calls: write_calls(&commands) })
    }

    /// `None` if a restart or a reset has lost the count.
    fn since(&self, before: &Counters) -> Option<u64> {
        match self.changes.zip(before.changes) {
            _ if self.run_id != before.run_id => None,
            Some((now, then)) if self.snapshot == before.snapshot => now.checked_sub(then),
            _ => self.calls.checked_sub(before.calls),
        }
    }
}

/// The successful calls of write commands in `INFO commandstats`.
fn write_calls(info: &Info) -> u64 {
    // A script may only read, and the commands that it calls are counted too.
    let is_write =
        |spec: &&Spec| spec.is_write() && !matches!(spec.session_op(), Some(SessionOp::Run(_)));
    let calls = |(name, fields): (&String, &String)| {
        lookup_full(name.strip_prefix("cmdstat_")?.as_bytes()).filter(is_write)?;
        let field = |name| fields.split(',').find_map(|it| it.strip_prefix(name)?.parse().ok());
        Some(u64::saturating_sub(field("calls=")?, field("failed_calls=").unwrap_or(0)))
    };
    info.0.iter().filter_map(calls).sum()
}
