//! Notices writes to the source during a copy, by comparing the counters in INFO. A write to a key
//! that was already copied leaves no other trace, unless the key is in the compared sample.
//!
//! The counters also include changes that the target does not lack, such as expiries and writes to
//! other keys. Only what must have been a write to a selected key makes the copy incomplete.

use super::MigrateError;
use super::recheck::Rechecked;
use super::report::Report;
use super::server::{Info, Keyspace, Server, Side, info_part};
use super::source::Source;
use crate::cli::client::Endpoint;
use crate::cli::cluster::document::{Node, Status};
use crate::cli::completeness::Evidence;
use crabcache_common::config::plural;
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{Flag, Spec, lookup_full};
use std::collections::BTreeMap;
use std::thread;

/// The keys that are copied.
#[derive(Clone, Copy)]
pub(super) enum Selected {
    All,
    /// The database that the named port serves under this number.
    Database(u64),
    /// Those that match a pattern, about which INFO says nothing.
    Pattern,
}

/// The counters of all nodes of a source when its copy began.
pub(super) struct Writes {
    nodes: Vec<(Server, Counters)>,
    /// The counters of the selected database, if a CrabCache cluster has pinned it.
    pinned: Option<(Server, Counters)>,
    selected: Selected,
    /// Whether the source may have databases in use that the INFO of a node does not list.
    has_unlisted_databases: bool,
    /// Whether the writes of some node are not counted.
    has_unknown_node: bool,
}

/// What a node's INFO shows at one moment.
struct Counters {
    kind: Kind,
    run_id: Option<String>,
    /// The changes of the data, if the server counts them.
    changes: Option<u64>,
    /// Identifies the snapshot at which that count began.
    snapshot: [Option<u64>; 2],
    /// The successful calls of each command.
    calls: BTreeMap<String, u64>,
    databases: BTreeMap<u64, Keyspace>,
    expired_fields: u64,
}

/// How a node shows its writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A primary of Redis or Valkey counts changes, without expiries.
    Primary,
    /// Its replica receives each expiry as a deletion.
    Replica,
    /// A CrabCache counts calls, including those that change nothing.
    Calls,
    /// A standby or a pinned database counts the records of its log, including those of expiries.
    Records,
}

/// The changes between two readings.
#[derive(Clone, Copy, Default)]
struct Count {
    all: u64,
    /// Those that cannot be anything but writes to the selected keys.
    certain: u64,
}

impl Selected {
    pub(super) fn of(pattern: Option<&str>, database: Option<u64>) -> Selected {
        match pattern {
            None | Some("*") => database.map_or(Selected::All, Selected::Database),
            Some(_) => Selected::Pattern,
        }
    }
}

impl Writes {
    /// For a source whose counters are of no use, so that all keys are compared again.
    pub(super) fn uncounted(selected: Selected) -> Writes {
        let (nodes, pinned) = Default::default();
        Writes { nodes, pinned, selected, has_unlisted_databases: false, has_unknown_node: true }
    }

    /// `status` is that of a CrabCache cluster, whose nodes each count their own writes.
    pub(super) fn of(source: &Source, status: Option<&Status>, selected: Selected) -> Writes {
        let seed = Endpoint { database: None, ..source.seed.endpoint.clone() };
        let mut addresses: Vec<_> = source.addresses().map(Some).collect();
        // A port that serves a pinned database as 0 reports that database instead of its node.
        let hides_node = status.is_some() && source.zero != 0;
        if let Some(status) = status {
            let is_needed = |it: &&Node| it.up && (hides_node || Some(it.id) != status.asked);
            let (others, is_tls) = (status.nodes.iter().filter(is_needed), seed.tls.is_some());
            addresses.extend(others.map(|node| node.address_for(is_tls).map(str::to_owned)));
        }
        let is_standby =
            status.and_then(|it| it.standby.as_ref()).is_some_and(|it| it.role == "standby");
        let read = |address: &Option<String>| {
            Counters::begin(Endpoint { address: address.clone()?, ..seed.clone() }, is_standby)
        };
        // The addresses that a cluster advertises may be unreachable, so their timeouts overlap.
        let mut nodes: Vec<_> = thread::scope(|scope| {
            let reads = Vec::from_iter(addresses.iter().map(|it| scope.spawn(move || read(it))));
            reads.into_iter().filter_map(|read| read.join().ok()?).collect()
        });
        let has_unknown_node = nodes.len() < addresses.len();
        if hides_node && !has_unknown_node {
            nodes.remove(0);
        }
        let in_use = status.map_or(&[][..], |status| &status.databases);
        let is_pinned = |number| in_use.iter().any(|it| u64::from(it.database) == number);
        let pinned = match (selected, source.zero) {
            (Selected::Database(0), zero) if is_pinned(zero) => Counters::begin(seed, true),
            (Selected::Database(number), 0) if is_pinned(number) => {
                Counters::begin(Endpoint { database: Some(number), ..seed }, true)
            }
            _ => None,
        };
        let has_unlisted_databases = source.zero != 0 || in_use.iter().any(|it| it.keys != Some(0));
        Writes { nodes, pinned, selected, has_unlisted_databases, has_unknown_node }
    }

    /// Reports the writes since then. Calls `recheck` if the counters cannot attribute them.
    pub(super) fn check(
        mut self,
        allow_partial: bool,
        report: &mut Report,
        recheck: impl FnOnce(&mut Report) -> Result<Rechecked, MigrateError>,
    ) -> Result<(), MigrateError> {
        let mut total = Count::default();
        for (server, before) in &mut self.nodes {
            let now = Counters::of(server, before.kind == Kind::Records);
            let Some((count, now)) = now.and_then(|now| Some((now.since(before)?, now))) else {
                let address = &server.endpoint.address;
                report.check_source(Evidence::LostCounter { address }, allow_partial);
                continue;
            };
            total.all += count.all;
            total.certain += match self.selected {
                Selected::All => count.certain,
                Selected::Database(_) if self.has_unlisted_databases => 0,
                Selected::Database(number) => now.writes_to(number, before, count),
                Selected::Pattern => 0,
            };
        }
        if let Some((server, before)) = &mut self.pinned
            && let Some(own) = Counters::of(server, true).and_then(|now| now.since(before))
        {
            // A failover adds records too, so the nodes must confirm them.
            total = Count { all: own.all, certain: own.certain.min(total.all) };
        }
        report.check_source(Evidence::Writes(total.certain), allow_partial);
        if allow_partial || total.certain > 0 || total.all == 0 && !self.has_unknown_node {
            return Ok(());
        }
        let Rechecked { equal, changed, failed } = recheck(report)?;
        let changes = match total.all {
            0 => "possible changes".to_owned(),
            all => plural(all, "possible change", "possible changes"),
        };
        report.check_source(Evidence::Writes(changed), allow_partial);
        report.check_source(Evidence::Uncompared(failed), allow_partial);
        match (report.copied + report.existed).saturating_sub(equal + changed) {
            0 => report.note(format!(
                "compared again after {changes} on the source: all copied keys, of which \
                 {changed} differ"
            )),
            rest => report.not_checked(&format!(
                "whether {rest} of the copied keys lack any of {changes} on the source during the \
                 copy; comparing them needs a writable TMPDIR, and +@read on both sides"
            )),
        }
        Ok(())
    }
}

impl Counters {
    fn begin(endpoint: Endpoint, counts_records: bool) -> Option<(Server, Counters)> {
        let mut server = Server::optional(Side::Source, endpoint);
        Counters::of(&mut server, counts_records).map(|counters| (server, counters))
    }

    fn of(server: &mut Server, counts_records: bool) -> Option<Counters> {
        // Older servers take only one section.
        let infos = server.info(&[b"commandstats"]).and_then(|it| Ok((server.info(&[])?, it)));
        server.disconnect();
        let (info, commands) = infos.ok().filter(|(info, _)| !info.0.is_empty())?;
        let saved = || ["rdb_saves", "rdb_last_save_time"].map(|name| info.number(name));
        let changes = info.number("rdb_changes_since_last_save");
        let (kind, changes, snapshot) = match (server.is_crabcache, info.text("role")) {
            (true, _) if counts_records => {
                (Kind::Records, info.number("master_repl_offset"), [None; 2])
            }
            (true, _) => (Kind::Calls, None, [None; 2]),
            (false, Some("slave" | "replica")) => (Kind::Replica, changes, saved()),
            (false, _) => (Kind::Primary, changes, saved()),
        };
        let mut databases = info.keyspaces();
        if let Some(selected) = server.endpoint.database {
            databases.retain(|number, _| *number == selected);
        }
        Some(Counters {
            kind,
            run_id: info.text("run_id").map(str::to_owned),
            changes,
            snapshot,
            calls: successful_calls(&commands),
            databases,
            expired_fields: info.number("expired_subkeys").unwrap_or(0),
        })
    }

    /// The changes of all keys. `None` if a restart or a reset has lost the count.
    fn since(&self, before: &Counters) -> Option<Count> {
        if self.run_id != before.run_id {
            return None;
        }
        let changes = self.changes.zip(before.changes).filter(|_| self.snapshot == before.snapshot);
        let count = match changes.and_then(|(now, then)| now.checked_sub(then)) {
            Some(all) => Count { all, certain: all },
            None if self.kind == Kind::Records => return None,
            None => Count {
                all: self.write_calls(before, |_, _| true)?,
                // An idle worker repeats a blocking command that finds nothing.
                certain: self.write_calls(before, |_, it| !it.flags.contains(Flag::Blocking))?,
            },
        };
        let earlier = || before.databases.iter();
        let expiries_max = match self.kind {
            _ if self.kind == Kind::Primary && before.kind == Kind::Primary => 0,
            Kind::Calls => 0,
            Kind::Records => {
                let keys: u64 = earlier().map(|(_, then)| then.with_ttl).sum();
                keys + self.expired_fields.saturating_sub(before.expired_fields)
            }
            // One HDEL can report any number of expired fields.
            _ if earlier().any(|(_, then)| then.with_field_ttls > 0) => {
                let is_other = |name: &str, _: &Spec| !matches!(name, "del" | "unlink" | "hdel");
                count.certain.saturating_sub(self.write_calls(before, is_other).unwrap_or(0))
            }
            _ => earlier()
                .map(|(number, then)| then.with_ttl.saturating_sub(self.database(*number).with_ttl))
                .sum(),
        };
        Some(Count { certain: count.certain.saturating_sub(expiries_max), ..count })
    }

    /// Of the certain writes in `count`, those that have changed this database.
    fn writes_to(&self, number: u64, before: &Counters, count: Count) -> u64 {
        if self.databases.keys().chain(before.databases.keys()).all(|it| *it == number) {
            return count.certain;
        }
        let (now, then) = (self.database(number), before.database(number));
        let lasting = |it: Keyspace| it.keys.saturating_sub(it.with_ttl);
        // A hash disappears with its last field.
        let deleted = lasting(then).saturating_sub(lasting(now) + then.with_field_ttls);
        let added = lasting(now).saturating_sub(lasting(then));
        let given_ttl = now.with_ttl.saturating_sub(then.with_ttl);
        (deleted + added).max(given_ttl).min(count.certain)
    }

    fn database(&self, number: u64) -> Keyspace {
        self.databases.get(&number).copied().unwrap_or_default()
    }

    /// The calls of the wanted write commands since then; `None` after a reset.
    fn write_calls(
        &self,
        before: &Counters,
        is_wanted: impl Fn(&str, &Spec) -> bool,
    ) -> Option<u64> {
        // A script may only read, and the commands that it calls are counted too.
        let is_write =
            |spec: &Spec| spec.is_write() && !matches!(spec.session_op(), Some(SessionOp::Run(_)));
        let sum = |counters: &Counters| -> u64 {
            let is_counted = |name: &str| {
                lookup_full(name.as_bytes()).is_some_and(|it| is_write(it) && is_wanted(name, it))
            };
            counters.calls.iter().filter(|(name, _)| is_counted(name)).map(|(_, count)| count).sum()
        };
        let has_kept = |(name, then): (&String, &u64)| self.calls.get(name).unwrap_or(&0) >= then;
        before.calls.iter().all(has_kept).then(|| sum(self) - sum(before))
    }
}

fn successful_calls(commands: &Info) -> BTreeMap<String, u64> {
    let calls = |(name, value): (&String, &String)| {
        let failed = info_part(value, "failed_calls").unwrap_or(0);
        Some((
            name.strip_prefix("cmdstat_")?.into(),
            info_part(value, "calls")?.saturating_sub(failed),
        ))
    };
    commands.0.iter().filter_map(calls).collect()
}
