//! Search indexes in transfers. `import` creates those of a backup with the ordinary commands, and
//! `migrate` and `export` name the ones that they leave behind.

use super::MigrateError;
use super::loader::Loader;
use super::server::{Server, Side};
use crate::cli::client::Reply;
use cluster::control::{IndexEntry, Indexes};
use cluster::database::DATABASES;
use crabcache_protocol::resp::split_command;
use crabcache_wal::wal::backup::{DatabaseMap, quoted};
use crabcache_wal::wal::indexes::decode;
use std::collections::BTreeMap;

/// The line that names indexes which are not transferred, given with their databases.
pub(in crate::cli) fn indexes_left_behind<'a>(
    indexes: impl Iterator<Item = (u64, &'a [u8])>,
) -> Option<String> {
    let names = Vec::from_iter(indexes.map(|(database, name)| label(database, name))).join(", ");
    let advice = "create them on the target with FT.CREATE";
    (!names.is_empty()).then(|| format!("search indexes left behind: {names}; {advice}"))
}

fn label(database: u64, name: &[u8]) -> String {
    match database {
        0 => quoted(name),
        _ => format!("{} in database {database}", quoted(name)),
    }
}

/// Names the indexes of a source, if it supports search and the user may list them.
pub(super) fn of_source(source: &mut Server, map: &DatabaseMap) -> Option<String> {
    // Redis indexes only database 0, but lists those indexes in every database.
    let databases = if source.is_crabcache { DATABASES as u64 } else { 1 };
    let mut found = Vec::new();
    for number in (0..databases).filter(|number| map.target(*number).is_some()) {
        match source.call(&[b"SELECT", number.to_string().as_bytes()]) {
            Ok(Reply::Error(_)) if number > 0 => continue,
            Ok(_) => {}
            Err(_) => break,
        }
        let Ok(Reply::Array(names)) = source.call(&[b"FT._LIST"]) else { break };
        found.extend(names.into_iter().filter_map(|name| Some((number, name.into_text().ok()?))));
    }
    source.disconnect();
    indexes_left_behind(found.iter().map(|(number, name)| (*number, name.as_bytes())))
}

/// Creates the indexes and aliases of the databases that have a route. Call this before the keys
/// are written, so that the check for evictions covers the memory of the indexes.
pub(super) fn import(
    indexes: &Indexes,
    routes: &BTreeMap<u64, u64>,
    loader: &mut Loader,
) -> Result<(), MigrateError> {
    let Loader { writer, report, .. } = loader;
    let numbering = writer.target.databases()?.numbering;
    let mut server = Server::new(Side::Target, writer.target.server.endpoint.clone());
    let (aliases, definitions): (Vec<_>, Vec<_>) =
        indexes.entries.iter().partition(|(_, entry)| matches!(entry, IndexEntry::Alias(_)));
    for (what, entries) in [("search indexes", definitions), ("index aliases", aliases)] {
        // Read twice, because replacing an index removes its aliases.
        let dump = server.call(&[b"BACKUP", b"INDEXES"])?.into_bulk();
        let present = dump.ok().and_then(|bytes| decode(&bytes).ok()).unwrap_or_default();
        let mut count = 0;
        for ((database, name), entry) in entries {
            let from = u64::from(database.number());
            let Some(&to) = routes.get(&from) else { continue };
            let real = u8::try_from(to).ok().and_then(|shown| numbering.real(shown));
            let existing = real.and_then(|real| present.entries.get(&(real, name.clone())));
            let mut refusal = None;
            if existing != Some(entry) && !writer.options.is_dry_run {
                server.select(to)?;
                refusal = create(&mut server, name, entry, writer.options.replace)?;
            }
            match refusal {
                Some(text) => report.omit(&format!("{what}: {}: {text}", label(from, name))),
                None => count += 1,
            }
        }
        if count > 0 {
            report.note(format!("{what}: {count}"));
        }
    }
    Ok(())
}

/// Creates an index or alias. Returns the target's refusal, if any.
fn create(
    server: &mut Server,
    name: &[u8],
    entry: &IndexEntry,
    replace: bool,
) -> Result<Option<String>, MigrateError> {
    let mut send = |words: &[&[u8]]| match server.read(&[words])?.pop() {
        Some(Reply::Error(text)) => Ok::<_, MigrateError>(Some(text)),
        _ => Ok(None),
    };
    let words: Vec<&[u8]> = match entry {
        IndexEntry::Alias(index) if replace => return send(&[b"FT.ALIASUPDATE", name, index]),
        IndexEntry::Alias(index) => vec![b"FT.ALIASADD", name, index],
        IndexEntry::Definition(_) => match split_command(entry.text()) {
            // A file must not be able to run any other command.
            Some(words) if words.starts_with(&[b"FT.CREATE", name]) => words,
            _ => return Ok(Some("its definition is invalid".into())),
        },
    };
    match send(&words)? {
        Some(text) if text.contains("already exists") && replace => {
            // Dropping an alias's name would drop the index to which it refers.
            if send(&[b"FT.ALIASDEL", name])?.is_some()
                && let Some(refusal) = send(&[b"FT.DROPINDEX", name])?
            {
                return Ok(Some(refusal));
            }
            send(&words)
        }
        Some(text) if text.contains("already exists") => {
            Ok(Some("the target's definition may differ; --replace overwrites it".into()))
        }
        refusal => Ok(refusal),
    }
}
