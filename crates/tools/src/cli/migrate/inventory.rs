//! Finds the databases to copy and their places on the target, reports those that are left behind,
//! and copies the function libraries.

use super::loader::Writer;
use super::report::Report;
use super::server::Server;
use super::source::Source;
use super::target::{Offer, RENUMBER, Target};
use super::{MigrateError, MigrateOptions, overlap};
use crate::cli::SharedCheck;
use crate::cli::client::Reply;
use crate::cli::completeness::Evidence;
use cluster::database::DATABASES;
use crabcache_wal::limits::IMPORT_DATABASES_MAX;
use crabcache_wal::wal::backup::{DatabaseMap, describe_size, describe_sources, library_name};
use std::collections::{BTreeMap, BTreeSet};

/// A database to copy, by the numbers that SELECT takes on each side.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) from: u64,
    pub(super) to: u64,
}

/// The databases that are copied.
pub(super) struct Plan {
    pub(super) map: DatabaseMap,
    pub(super) routes: Vec<Route>,
    pub(super) offer: Offer,
    /// The source's databases that receive the copies, if it is the target too.
    receiving: Vec<u64>,
    /// Databases of the source that have no place on the target, with the reason.
    refused: BTreeMap<u64, String>,
    /// Whether the user accepts that the source's port hides the spread database.
    allows_partial: bool,
}

/// Refuses a source with keys in other databases, if only the target's URL has chosen database 0.
pub(super) fn check_implied_choice(
    map: &DatabaseMap,
    key_counts: &BTreeMap<u64, u64>,
) -> Result<(), MigrateError> {
    match map.skipped(key_counts).filter(|_| map.chosen().is_some()) {
        Some(others) => Err(MigrateError::Usage(format!(
            "--to: the URL names one database, but the source also has {others}: choose one with \
             --db N, or remove the number from the URL and use --map FROM=TO"
        ))),
        None => Ok(()),
    }
}

impl Plan {
    /// `relation` is set if both sides are one CrabCache.
    pub(super) fn new(
        options: &MigrateOptions,
        mut map: DatabaseMap,
        (source, target): (&mut Source, &mut Target),
        relation: Option<&str>,
        report: &mut Report,
    ) -> Result<Plan, MigrateError> {
        if relation.is_some() && map == DatabaseMap::default() && options.prefix.is_empty() {
            // All other databases would be copied to themselves.
            map = DatabaseMap::new(Some(0), &[])?;
        }
        if source.is_crabcache() {
            map.keep_standalone();
        }
        let with_keys = key_counts(&map, source, report)?;
        if relation.is_none() && source.seed.endpoint.database.is_none() {
            check_implied_choice(&map, &with_keys)?;
        }
        let offer = target.databases()?;
        let zero = offer.numbering.zero;
        let mut sources = map.sources(with_keys.keys().copied(), zero)?;
        let mut refused = BTreeMap::new();
        sources.retain(|database, from| {
            let refusal = offer.refusals.get(database);
            refused.extend(refusal.map(|text| {
                (
                    *from,
                    format!("{} refuses database {database}: {text}; {RENUMBER}", target.server),
                )
            }));
            refusal.is_none()
        });
        describe_sources(&sources).into_iter().for_each(|line| report.note(line));
        // Some servers do not report their keys, so the default database is always scanned.
        for (database, from) in map.sources([map.chosen().unwrap_or(0)], zero)? {
            if !offer.refusals.contains_key(&database) {
                sources.entry(database).or_insert(from);
            }
        }
        let mut receiving = Vec::new();
        if let Some(relation) = relation {
            overlap::check_databases(options, &sources, (source, target), relation)?;
            let shown = sources.keys().filter_map(|database| source.numbering().shown(*database));
            receiving.extend(shown.map(u64::from));
            receiving.retain(|number| !sources.values().any(|from| from == number));
        }
        let route =
            |(database, from)| Some(Route { from, to: offer.numbering.shown(database)?.into() });
        let routes = sources.into_iter().filter_map(route).collect();
        let allows_partial = options.allow_partial || map.chosen().is_some();
        Ok(Plan { map, routes, offer, receiving, refused, allows_partial })
    }

    /// Reports the databases that have keys now and were not copied.
    pub(super) fn check_databases(
        &self,
        source: &mut Source,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        const LATE: &str = "it was empty when the copy began; run the same command again";
        let mut counts = key_counts(&self.map, source, report)?;
        counts.retain(|number, _| !self.receiving.contains(number));
        if source.zero != 0 && !is_spread_database_empty(&mut source.seed)? {
            report.check_source(Evidence::StandalonePort(source.zero), self.allows_partial);
        }
        match (self.map.omission(&counts), self.map.skipped(&counts)) {
            (Some(omission), _) => report.problem(format!("not copied: {omission}")),
            (None, Some(names)) => report.note(format!("ignored: {names}")),
            (None, None) => {}
        }
        for (number, keys) in counts {
            let is_copied = self.routes.iter().any(|route| route.from == number);
            if !is_copied && self.map.target(number).is_some() {
                let reason = self.refused.get(&number).map_or(LATE, String::as_str);
                report.problem(format!("not copied: {}: {reason}", describe_size(number, keys)));
            }
        }
        Ok(())
    }
}

/// Whether the status of a CrabCache cluster shows that its database 0 has no keys.
fn is_spread_database_empty(server: &mut Server) -> Result<bool, MigrateError> {
    Ok(server.cluster_status()?.and_then(|status| status.database_0.keys) == Some(0))
}

/// Copies the function libraries, unless the user asked for only some keys.
pub(super) fn copy_libraries(
    options: &MigrateOptions,
    source: &mut Source,
    writer: &mut Writer,
    load: SharedCheck<'_>,
    report: &mut Report,
) -> Result<(), MigrateError> {
    const UNLISTED: &str = "the function libraries of the source: the user needs +function|list. \
        To copy only keys, use --match '*'";
    const UNKNOWN: &str = "whether the source has function libraries, which would stay behind; \
        the user needs +function|list";
    let mut libraries = BTreeSet::new();
    source.for_each_node(report, |node, report| {
        match Libraries::of(&mut node.server)? {
            Libraries::Listed(code) => libraries.extend(code),
            _ if options.pattern.is_some() => {}
            Libraries::Unlisted => report.omit(UNLISTED),
            // A user with `+@read +@connection` has no command that would reveal a library.
            Libraries::Unknown => report.not_checked(UNKNOWN),
        }
        Ok(())
    })?;
    if options.pattern.is_some() && !libraries.is_empty() {
        let names: Vec<_> = libraries.iter().map(|code| library_name(code)).collect();
        report.note(format!("ignored: function libraries {}", names.join(", ")));
        return Ok(());
    }
    libraries
        .iter()
        .try_for_each(|code| writer.load_library(code, options.replace, load, report).map(drop))
}

/// What a server reveals about its function libraries.
pub(super) enum Libraries {
    /// The code of each.
    Listed(Vec<Vec<u8>>),
    /// It has some, or has failed to reply properly, and their code is not available.
    Unlisted,
    /// The user may neither list nor count them.
    Unknown,
}

impl Libraries {
    pub(super) fn of(server: &mut Server) -> Result<Libraries, MigrateError> {
        let code = |library: Reply| library.field("library_code")?.into_bulk().ok();
        Ok(match server.read(&[[b"FUNCTION".as_slice(), b"LIST", b"WITHCODE"]])?.pop() {
            Some(Reply::Array(libraries)) => {
                let all: Option<_> = libraries.into_iter().map(code).collect();
                all.map_or(Libraries::Unlisted, Libraries::Listed)
            }
            Some(Reply::Error(text)) => match server.info(&[])?.number("number_of_libraries") {
                Some(0) => Libraries::Listed(Vec::new()),
                // A server without functions has neither the command nor the field.
                None if text.starts_with("ERR") => Libraries::Listed(Vec::new()),
                None if text.starts_with("NOPERM") => Libraries::Unknown,
                _ => Libraries::Unlisted,
            },
            _ => Libraries::Unlisted,
        })
    }
}

/// The number of keys in each database of the source that has any.
fn key_counts(
    map: &DatabaseMap,
    source: &mut Source,
    report: &mut Report,
) -> Result<BTreeMap<u64, u64>, MigrateError> {
    let (mut counts, mut zero, is_crabcache) = (BTreeMap::new(), 0, source.is_crabcache());
    source.for_each_node(report, |node, report| {
        let info = node.server.info(&[])?;
        // A CrabCache node's INFO lacks the databases that only other nodes store.
        let found;
        (found, zero) = match info.0.is_empty() || is_crabcache {
            true => count_by_selecting(map, &mut node.server, is_crabcache, report)?,
            false => (info.keyspaces().into_iter().map(|(n, it)| (n, it.keys)).collect(), 0),
        };
        for (number, keys) in found.into_iter().filter(|(_, keys)| *keys > 0) {
            *counts.entry(number).or_default() += keys;
        }
        Ok(())
    })?;
    source.zero = zero;
    Ok(counts)
}

/// Counts with SELECT and DBSIZE, which leaves another database selected. Also returns the
/// database that the port serves as 0.
fn count_by_selecting(
    map: &DatabaseMap,
    server: &mut Server,
    is_crabcache: bool,
    report: &mut Report,
) -> Result<(Vec<(u64, u64)>, u64), MigrateError> {
    let (mut counts, mut gaps) = (Vec::new(), Vec::new());
    for number in 0..if is_crabcache { DATABASES } else { IMPORT_DATABASES_MAX } as u64 {
        let digits = number.to_string();
        let commands: [&[&[u8]]; 2] = [&[b"SELECT", digits.as_bytes()], &[b"DBSIZE"]];
        match server.read(&commands)?.as_slice() {
            // A listener of CrabCache may leave a gap in the numbers.
            [Reply::Error(text), _] if text.starts_with("ERR") && is_crabcache => gaps.push(number),
            [Reply::Error(text), _] if text.starts_with("ERR") => break,
            [Reply::Error(text), _] | [_, Reply::Error(text)] if server.is_temporary(text) => {
                if map.target(number).is_none() {
                    continue;
                }
                let message = format!("cannot read database {number} of {server}: {text}");
                return Err(MigrateError::Interrupted(server.side, message));
            }
            [Reply::Error(_), _] | [_, Reply::Error(_)] if map.chosen().is_none() => {
                report.omit(
                    "any keys in databases that the user may not select or count: allow that, \
                         or choose a database with --db",
                );
            }
            [_, Reply::Integer(keys)] => counts.push((number, keys.unsigned_abs())),
            _ => {}
        }
    }
    Ok((counts, if let [number] = gaps[..] { number } else { 0 }))
}
