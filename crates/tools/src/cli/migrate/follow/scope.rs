//! The part of the target that mirrors one primary of the source. Nothing outside it is changed.

use super::topology::Shard;
use crate::cli::SharedCheck;
use crate::cli::client::{ClientError, Reply};
use crate::cli::migrate::large::is_staging_name;
use crate::cli::migrate::loader::{Loader, WrittenKeys};
use crate::cli::migrate::outcome::Outcome;
use crate::cli::migrate::server::Side;
use crate::cli::migrate::source::Scan;
use crate::cli::migrate::target::Offer;
use crate::cli::migrate::{MigrateError, MigrateOptions};
use crabcache_engine::engine::glob_match;
use crabcache_wal::wal::backup::{DatabaseMap, quoted};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

/// What all primaries of a run have in common.
pub(super) struct Selection<'a> {
    pub(super) options: &'a MigrateOptions,
    pub(super) map: DatabaseMap,
    pub(super) offer: Offer,
    /// The source's databases whose place on the target was empty, or may be emptied.
    pub(super) claimed: Mutex<BTreeSet<u64>>,
    /// The quoted names of the target's function libraries that are copies of the source's.
    pub(super) libraries: Mutex<BTreeSet<String>>,
    /// Whether the source's search indexes may have changed since they were last copied.
    pub(super) have_indexes_changed: AtomicBool,
    pub(super) load: SharedCheck<'a>,
}

pub(super) struct Scope<'a> {
    pub(super) selection: &'a Selection<'a>,
    shard: &'a Shard,
    /// The target's number of each database that this copy has used.
    routes: BTreeMap<u64, u64>,
}

impl Selection<'_> {
    pub(super) fn note_index_change(&self) {
        self.have_indexes_changed.store(true, Ordering::Relaxed);
    }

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
            self.scan(to, loader, |loader, names| match names.first() {
                Some(name) => Err(MigrateError::Fatal(format!(
                    "database {to} of the target already has keys, such as {}. --follow makes it \
                     equal to the source: use --replace to delete them, or --map or --prefix",
                    quoted(&loader.writer.name(name))
                ))),
                None => Ok(()),
            })?;
        }
        claimed.insert(database);
        Ok(to)
    }

    /// Visits the target's keys that `--prefix` and `--match` select, without the prefix.
    fn scan(
        &self,
        database: u64,
        loader: &mut Loader,
        mut visit: impl FnMut(&mut Loader, Vec<Vec<u8>>) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        loader.select(database)?;
        let prefix = self.options.prefix.as_bytes();
        for primary in 0..loader.writer.target.server.primaries().len() {
            let mut scan = Scan::new(None);
            while let Some(names) =
                scan.next_page(&mut loader.writer.target.server.primaries()[primary])?
            {
                // Another follower may be building a key. One that was abandoned expires.
                let names = names.iter().filter(|name| !is_staging_name(name));
                let names = names.filter_map(|name| name.strip_prefix(prefix));
                visit(loader, names.filter(|name| self.matches(name)).map(Vec::from).collect())?;
            }
        }
        Ok(())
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

    /// The target's number of a database. The first call empties it, unless the loader records
    /// its keys for [`Scope::end_full_copy`].
    pub(super) fn route(
        &mut self,
        database: u64,
        loader: &mut Loader,
    ) -> Result<u64, MigrateError> {
        if let Some(to) = self.routes.get(&database) {
            return Ok(*to);
        }
        let to = self.selection.claim(database, loader)?;
        if loader.written.is_none() {
            self.delete_except(&WrittenKeys::default(), database, loader)?;
        }
        self.routes.insert(database, to);
        Ok(to)
    }

    /// Deletes the keys of earlier copies that this one has not overwritten. Returns whether there
    /// were any.
    pub(super) fn end_full_copy(&mut self, loader: &mut Loader) -> Result<bool, MigrateError> {
        loader.flush()?;
        let Some(written) = loader.written.take() else { return Ok(false) };
        let mut has_deleted = false;
        for database in self.routes.keys() {
            has_deleted |= self.delete_except(&written, *database, loader)?;
        }
        Ok(has_deleted)
    }

    fn delete_except(
        &self,
        kept: &WrittenKeys,
        database: u64,
        loader: &mut Loader,
    ) -> Result<bool, MigrateError> {
        let (to, mut has_deleted) = (self.selection.claim(database, loader)?, false);
        self.selection.scan(to, loader, |loader, names| {
            let mut obsolete = Vec::new();
            for name in names {
                if self.shard.owns(&name) && !kept.contains(database, &name)? {
                    obsolete.push(name);
                }
            }
            has_deleted |= !obsolete.is_empty();
            delete(loader, database, &obsolete)
        })?;
        Ok(has_deleted)
    }

    /// Deletes the keys of one database, or of all, at the time that [`Scope::route`] describes.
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

/// Deletes keys of the source's `database` from the target's selected one.
pub(super) fn delete(
    loader: &mut Loader,
    database: u64,
    keys: &[Vec<u8>],
) -> Result<(), MigrateError> {
    let names: Vec<_> = keys.iter().map(|key| loader.writer.name(key)).collect();
    let commands: Vec<_> = names.iter().map(|name| [b"UNLINK".as_slice(), name]).collect();
    let server = &mut loader.writer.target.server;
    for (key, reply) in keys.iter().zip(server.read(&commands)?) {
        let Reply::Error(text) = reply else { continue };
        let Outcome::Failed(reason) = Outcome::of_error(Side::Target, &text) else {
            return Err(server.refused("UNLINK", ClientError::Refused(text)));
        };
        loader.report.database = database;
        loader.report.fail(key, "key", &reason);
    }
    Ok(())
}
