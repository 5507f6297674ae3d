//! Reports what the source has besides the keys of the copied database: other databases and
//! function libraries.

use super::report::Report;
use super::server::{Info, Server};
use super::source::Source;
use super::target::Target;
use super::{MigrateError, MigrateOptions};
use crate::cli::client::Reply;
use crate::limits::IMPORT_DATABASES_MAX;
use crate::wal::backup::quoted;
use std::collections::{BTreeMap, BTreeSet};

/// What is left behind makes the migration incomplete, unless the user asked for only a part.
pub(super) fn check(
    options: &MigrateOptions,
    source: &mut Source,
    target: &mut Target,
    report: &mut Report,
) -> Result<(), MigrateError> {
    let (mut databases, mut libraries) = (BTreeMap::<u64, u64>::new(), BTreeSet::new());
    source.for_each_node(report, |node, report| {
        let info = node.server.info(&[])?;
        match library_names(&mut node.server)? {
            Ok(names) => libraries.extend(names),
            Err(text) => match info.number("number_of_libraries") {
                Some(count @ 1..) => drop(libraries.insert(format!("({count}, names unknown)"))),
                None if text.starts_with("NOPERM") => report
                    .note("not checked: function libraries, which needs FUNCTION LIST".to_owned()),
                _ => {}
            },
        }
        for (number, keys) in key_counts(&mut node.server, &info, report)? {
            *databases.entry(number).or_default() += keys;
        }
        Ok(())
    })?;
    databases.retain(|_, keys| *keys > 0);
    let is_empty = databases.remove(&source.database().unwrap_or(0)).is_none();
    if !databases.is_empty() {
        let names =
            databases.iter().map(|(number, keys)| format!("database {number} ({keys} keys)"));
        let names = names.collect::<Vec<_>>().join(", ");
        match source.database() {
            Some(_) if !is_empty => report.note(format!("ignored: {names}")),
            _ => report.problem(format!(
                "not copied: {names}: CrabCache has one database; choose one with --db N"
            )),
        }
    }
    let loaded = library_names(&mut target.server)?.unwrap_or_default();
    let names: Vec<_> = libraries.into_iter().filter(|name| !loaded.contains(name)).collect();
    let line = format!("function libraries {}", names.join(", "));
    match options.pattern {
        _ if names.is_empty() => {}
        Some(_) => report.note(format!("ignored: {line}")),
        None => report.problem(format!("not copied: {line}: load them with FUNCTION LOAD")),
    }
    Ok(())
}

/// The quoted names of a server's function libraries, or its error reply.
fn library_names(server: &mut Server) -> Result<Result<Vec<String>, String>, MigrateError> {
    let name = |library: Reply| Some(quoted(&library.field("library_name")?.into_bulk().ok()?));
    Ok(match server.call(&[b"FUNCTION", b"LIST"])? {
        Reply::Error(text) => Err(text),
        reply => Ok(reply.into_array().into_iter().flatten().filter_map(name).collect()),
    })
}

/// The number of keys in each database. Without INFO this leaves another database selected.
fn key_counts(
    server: &mut Server,
    info: &Info,
    report: &mut Report,
) -> Result<Vec<(u64, u64)>, MigrateError> {
    if !info.0.is_empty() {
        let count = |(name, value): (&String, &String)| {
            let keys = value.split(',').find_map(|field| field.strip_prefix("keys="))?;
            Some((name.strip_prefix("db")?.parse().ok()?, keys.parse().ok()?))
        };
        return Ok(info.0.iter().filter_map(count).collect());
    }
    let mut counts = Vec::new();
    for number in 0..IMPORT_DATABASES_MAX as u64 {
        let keys = match server.call(&[b"SELECT", number.to_string().as_bytes()])? {
            Reply::Error(text) if text.starts_with("ERR") => break,
            Reply::Error(_) => None,
            _ => server.key_count()?,
        };
        let Some(keys) = keys else {
            report.note("not checked: other databases, which needs INFO".to_owned());
            break;
        };
        counts.push((number, keys));
    }
    Ok(counts)
}
