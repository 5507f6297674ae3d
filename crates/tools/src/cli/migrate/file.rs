//! A verified file as a source, and what a target must do to receive its keys.

use super::MigrateError;
use super::indexes;
use super::progress::Meter;
use super::report::Report;
use crabcache_engine::engine::glob_match;
use crabcache_wal::wal::backup::{Contents, KeyFile, StoredKey};
use std::collections::BTreeMap;

pub(super) const UNDECODED_INDEXES: &str = "search indexes left behind: all in the RDB data, whose \
    definitions cannot be read; create them on the target with FT.CREATE, or copy from the running \
    server with `crabcache migrate`";

/// A target of whole keys: a running server, a data directory or a file. It counts every key and
/// library that it receives in its report.
pub(in crate::cli) trait Sink {
    /// Writes or queues a key for this database of the target.
    fn add(&mut self, database: u64, key: StoredKey) -> Result<(), MigrateError>;

    /// Writes a function library.
    fn add_library(&mut self, code: &[u8]) -> Result<(), MigrateError>;

    /// Reports the search indexes in a file of Redis, which only a running server can receive.
    fn skip_redis_indexes(&mut self, contents: &Contents) {
        let named = indexes::left_behind(&indexes::catalog::of_file(contents));
        let undecoded = contents.redis_indexes.has_undecoded.then(|| UNDECODED_INDEXES.to_owned());
        named.into_iter().chain(undecoded).for_each(|line| self.report().problem(line));
    }

    fn report(&mut self) -> &mut Report;
}

/// The selected part of a file.
pub(in crate::cli) struct FileSource<'a> {
    pub(in crate::cli) file: &'a KeyFile,
    /// The target's number of each selected database.
    pub(in crate::cli) routes: BTreeMap<u64, u64>,
    /// Selects only the keys that match, and no libraries.
    pub(in crate::cli) pattern: Option<&'a str>,
    /// MiB per second; 0 means no limit.
    pub(in crate::cli) rate: u64,
    pub(in crate::cli) quiet: bool,
}

impl FileSource<'_> {
    /// Sends the keys and libraries to a target, and reports what cannot be read.
    pub(in crate::cli) fn send(&self, sink: &mut dyn Sink) -> Result<(), MigrateError> {
        let contents = &self.file.contents;
        for (database, line) in &contents.left_behind {
            if database.is_none_or(|number| self.routes.contains_key(&number)) {
                sink.report().omit(line);
            }
        }
        if self.file.is_rdb() {
            sink.skip_redis_indexes(contents);
        }
        let mut meter = Meter::new(self.quiet, self.rate, contents.keys);
        self.file.read::<MigrateError>(&mut |key| {
            meter.keys += 1;
            let Some(database) = self.route(&key) else {
                meter.add(0);
                sink.report().skipped += 1;
                return Ok(());
            };
            meter.add(key.name.len() + key.payload.as_ref().map_or(0, Vec::len));
            sink.add(database, key)
        })?;
        // Replaying an append-only file removes the keys that have expired.
        sink.report().gone += contents.keys.saturating_sub(meter.keys);
        sink.report().bytes += meter.bytes;
        let libraries = if self.pattern.is_none() { &contents.libraries[..] } else { &[] };
        libraries.iter().try_for_each(|code| sink.add_library(code))
    }

    /// The target's database for a key; `None` if the key is not selected.
    pub(super) fn route(&self, key: &StoredKey) -> Option<u64> {
        let matches = self.pattern.is_none_or(|it| glob_match(it.as_bytes(), &key.name));
        self.routes.get(&key.database).copied().filter(|_| matches)
    }
}
