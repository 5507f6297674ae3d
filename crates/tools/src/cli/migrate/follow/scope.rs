//! The part of the target that mirrors one primary of the source. Nothing outside it is changed.

use super::topology::Shard;
use crate::cli::client::Reply;
use crate::cli::migrate::loader::Loader;
use crate::cli::migrate::source::scan_page;
use crate::cli::migrate::target::Offer;
use crate::cli::migrate::{MigrateError, MigrateOptions};
use crate::engine::glob_match;
use crate::limits::operators::MIGRATE_SCAN_KEYS;
use crate::wal::backup::{DatabaseMap, quoted};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// What all primaries of a run have in common.
pub(super) struct Selection<'a> {
    pub(super) options: &'a MigrateOptions,
    pub(super) map: DatabaseMap,
    pub(super) offer: Offer,
    /// The source's databases whose place on the target was empty, or may be emptied.
    pub(super) claimed: Mutex<BTreeSet<u64>>,
}

pub(super) struct Scope<'a> {
    pub(super) selection: &'a Selection<'a>,
    shard: &'a Shard,
    /// The target's number of each database that has been emptied for this copy.
    routes: BTreeMap<u64, u64>,
}

impl Selection<'_> {
    fn matches(&self, name: &[u8]) -> bool {
        self.options.pattern.as_ref().is_none_or(|pattern| glob_match(pattern.as_bytes(), name))
    }

    /// Checks, once, that a database may be overwritten. Returns its number on the target.
    pub(super) fn claim(&self, database: u64, loader: &mut Loader) -> Result<u64, MigrateError> {
        let (to, mut claimed) = (self.offer.route(&self.map, database)?, self.claimed.lock());
        if claimed.contains(&database) {
            return Ok(to);
        }
        self.map.sources(claimed.iter().copied().chain([database]), self.offer.numbering.zero)?;
        if !self.options.replace {
            self.scan(to, loader, |_, names| match names.first() {
                Some(name) => Err(MigrateError::Fatal(format!(
                    "database {to} of the target already has keys, such as {}. --follow makes it \
                     equal to the source: use --replace to delete them, or --map or --prefix",
                    quoted(name)
                ))),
                None => Ok(()),
            })?;
        }
        claimed.insert(database);
        Ok(to)
    }

    /// Visits the target's keys that `--prefix` and `--match` select, a page at a time.
    fn scan(
        &self,
        database: u64,
        loader: &mut Loader,
        mut visit: impl FnMut(&mut Loader, Vec<Vec<u8>>) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        loader.select(database)?;
        let (mut cursor, count) = (b"0".to_vec(), MIGRATE_SCAN_KEYS.to_string());
        let prefix = self.options.prefix.as_bytes();
        loop {
            let server = &mut loader.target.server;
            let words = [b"SCAN".as_slice(), &cursor, b"COUNT", count.as_bytes()];
            let reply = server.read(&[words])?.pop().unwrap_or(Reply::Null);
            let (next, mut names) = scan_page(reply).map_err(|e| server.refused("SCAN", e))?;
            names.retain(|name| name.strip_prefix(prefix).is_some_and(|name| self.matches(name)));
            visit(loader, names)?;
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }
}

impl<'a> Scope<'a> {
    pub(super) fn new(selection: &'a Selection<'a>, shard: &'a Shard) -> Scope<'a> {
        Scope { selection, shard, routes: BTreeMap::new() }
    }

    /// Whether a key of the source is copied.
    pub(super) fn contains(&self, database: u64, name: &[u8]) -> bool {
        self.selection.map.chosen().is_none_or(|chosen| chosen == database)
            && self.selection.matches(name)
            && self.shard.owns(name)
    }

    /// The target's number of a database. The first call removes what an earlier copy left there.
    pub(super) fn route(
        &mut self,
        database: u64,
        loader: &mut Loader,
    ) -> Result<u64, MigrateError> {
        if let Some(to) = self.routes.get(&database) {
            return Ok(*to);
        }
        let to = self.selection.claim(database, loader)?;
        let prefix = self.selection.options.prefix.len();
        self.selection.scan(to, loader, |loader, mut names| {
            names.retain(|name| self.shard.owns(&name[prefix..]));
            delete(loader, &names)
        })?;
        self.routes.insert(database, to);
        Ok(to)
    }

    /// Deletes the keys of one database, or of all.
    pub(super) fn clear(
        &mut self,
        only: Option<u64>,
        loader: &mut Loader,
    ) -> Result<(), MigrateError> {
        let claimed = self.selection.claimed.lock().clone();
        for database in claimed.into_iter().filter(|it| only.is_none_or(|only| only == *it)) {
            self.routes.remove(&database);
            self.route(database, loader)?;
        }
        Ok(())
    }
}

/// Deletes keys of the target's selected database.
pub(super) fn delete(loader: &mut Loader, names: &[Vec<u8>]) -> Result<(), MigrateError> {
    let server = &mut loader.target.server;
    let commands: Vec<_> = names.iter().map(|name| [b"UNLINK".as_slice(), name]).collect();
    for reply in server.read(&commands)? {
        reply.into_integer().map_err(|error| server.refused("UNLINK", error))?;
    }
    Ok(())
}
