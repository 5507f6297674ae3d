//! An RDB file as a target. It reports whatever the format cannot hold.

use crate::cli::files::Output;
use crate::cli::migrate::{MigrateError, Outcome, Report, Sink};
use crate::cli::{Product, SharedCheck};
use clap::ValueEnum;
use crabcache_common::clock;
use crabcache_wal::wal::backup::{BackupError, StoredKey};
use rdb::Value;
use std::fs::File;
use std::io::{self, BufWriter};

const FIELD_TTLS: &str = "the fields were exported without them, because Redis and Valkey store \
    them differently: add --for redis or --for valkey";
const DOCUMENTS: &str = "a server without the JSON module refuses a file with documents; if yours \
     has it, add --for redis or --for valkey";
const FILTERS: &str = "a server without RedisBloom refuses a file with Bloom filters; if yours has \
     it, use --for redis";
const HAS_DOCUMENTS: &str = "the file has JSON documents, so its server needs the JSON module";
const HAS_FILTERS: &str = "the file has Bloom filters, so its server needs RedisBloom";
const PRODUCERS: &str = "the entries were exported without them, because only Redis 8.6 and later \
    can load them: add --for redis-8.6";
const UNUSED_SETTINGS: &str = "streams that never had a producer were exported without their IDMP \
    settings; --for redis-8.6 keeps them";
const FLAGS: &str = "the values were exported without them, because RDB files have no flags";
const STALE: &str = "a memcached client has invalidated the value or is refreshing it";

/// The servers that can load a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Flavor {
    /// Redis or Valkey from 7.2 on; hash fields lose their TTLs
    Any,
    /// Redis from 7.4 on
    Redis,
    /// Redis from 8.6 on; streams keep their IDMP settings and IDs
    #[value(name = "redis-8.6", alias = "redis-8.8")]
    Redis86,
    /// Valkey from 9.0 on
    Valkey,
}

pub(super) struct RdbFile<'a> {
    writer: rdb::Writer<BufWriter<&'a File>>,
    output: &'a Output,
    report: &'a mut Report,
    flavor: Flavor,
    load: SharedCheck<'a>,
}

impl<'a> RdbFile<'a> {
    pub(super) fn new(
        output: &'a Output,
        flavor: Flavor,
        report: &'a mut Report,
        load: SharedCheck<'a>,
    ) -> Result<RdbFile<'a>, MigrateError> {
        let version = match flavor {
            Flavor::Any => rdb::VERSION_STREAM,
            Flavor::Redis => rdb::VERSION_DEADLINES,
            Flavor::Redis86 => rdb::VERSION_PRODUCERS,
            Flavor::Valkey => rdb::VERSION_VALKEY,
        };
        let writer = rdb::Writer::new(BufWriter::new(&output.file), version);
        Ok(RdbFile { writer: writer.map_err(failed(output))?, output, report, flavor, load })
    }

    pub(super) fn finish(self) -> Result<(), MigrateError> {
        self.writer.finish().map(drop).map_err(failed(self.output))
    }

    fn write(&mut self, database: u64, key: &StoredKey) -> io::Result<Outcome> {
        let StoredKey { name, deadline_ms, metadata, .. } = key;
        let is_live = |deadline: Option<u64>| deadline.is_none_or(|ms| ms > clock::now().0);
        let payload = match &key.payload {
            _ if !is_live(*deadline_ms) => return Ok(Outcome::Gone),
            _ if metadata.is_stale || metadata.is_claimed => {
                return Ok(Outcome::Failed(STALE.into()));
            }
            Err(reason) => return Ok(Outcome::Failed(reason.clone())),
            Ok(payload) => payload,
        };
        match (self.flavor, rdb::kind_of(payload).as_str()) {
            (Flavor::Any, rdb::JSON_TYPE) => return Ok(Outcome::Failed(DOCUMENTS.into())),
            (Flavor::Any | Flavor::Valkey, rdb::BLOOM_TYPE) => {
                return Ok(Outcome::Failed(FILTERS.into()));
            }
            (_, rdb::JSON_TYPE) => self.report.note(HAS_DOCUMENTS.to_owned()),
            (_, rdb::BLOOM_TYPE) => self.report.note(HAS_FILTERS.to_owned()),
            _ => {}
        }
        if metadata.flags != 0 {
            self.report.fail(name, "memcached flags", FLAGS);
        }
        if self.writer.payload(database, name, *deadline_ms, payload)? {
            return Ok(Outcome::Copied);
        }
        let mut value = match rdb::load(payload) {
            Ok(value) => value,
            Err(error) => return Ok(Outcome::Failed(error.to_string())),
        };
        if let Value::Hash(fields) = &mut value {
            fields.retain(|field| is_live(field.deadline_ms));
            if fields.is_empty() {
                return Ok(Outcome::Gone);
            }
            if self.flavor == Flavor::Any && fields.iter().any(|it| it.deadline_ms.is_some()) {
                fields.iter_mut().for_each(|field| field.deadline_ms = None);
                self.report.fail(name, "TTLs of hash fields", FIELD_TTLS);
            }
        }
        if let Value::Stream(rdb::Stream { idempotence: own, .. }) = &value
            && self.flavor != Flavor::Redis86
        {
            if own.is_needed(clock::now().0) {
                self.report.fail(name, "IDMP settings and IDs", PRODUCERS);
            } else if !own.has_default_settings() {
                self.report.note(UNUSED_SETTINGS.to_owned());
            }
        }
        Ok(match self.writer.item(database, name, *deadline_ms, &value)? {
            true => Outcome::Copied,
            false => Outcome::Failed("this version of the RDB format cannot hold it".into()),
        })
    }
}

impl Sink for RdbFile<'_> {
    fn add(&mut self, database: u64, key: StoredKey) -> Result<(), MigrateError> {
        self.report.database = key.database;
        let outcome = self.write(database, &key).map_err(failed(self.output))?;
        self.report.record_key(&key, outcome)
    }

    fn add_library(&mut self, code: &[u8]) -> Result<(), MigrateError> {
        let targets: &[Product] = match self.flavor {
            Flavor::Any => &[Product::Redis, Product::Valkey],
            Flavor::Redis | Flavor::Redis86 => &[Product::Redis],
            Flavor::Valkey => &[Product::Valkey],
        };
        if !self.report.check_library(code, targets, self.load) {
            return Ok(());
        }
        self.report.libraries += 1;
        self.writer.library(code).map_err(failed(self.output))
    }

    fn report(&mut self) -> &mut Report {
        self.report
    }
}

fn failed(output: &Output) -> impl Fn(io::Error) -> MigrateError {
    |error| BackupError::Io(output.name.clone(), error).into()
}
