//! An RDB file as a target. It reports whatever the format cannot hold.

use crate::cli::completeness::check_library;
use crate::cli::files::Output;
use crate::cli::migrate::{MigrateError, Outcome, Report, Sink};
use crate::cli::{Product, SharedCheck};
use clap::ValueEnum;
use crabcache_common::clock;
use crabcache_wal::wal::backup::{BackupError, StoredKey, library_name};
use rdb::Value;
use std::fs::File;
use std::io::{self, BufWriter};

const FIELD_TTLS: &str = "the fields were exported without them, because Redis and Valkey store \
    them differently: add --for redis or --for valkey";
const DOCUMENTS: &str = "a server without the JSON module refuses a file with documents; if yours \
     has it, add --modules json";
const FILTERS: &str = "a server without RedisBloom refuses a file with Bloom filters; if yours has \
     it, add --modules bloom";
const FILTERS_NEED_REDIS: &str = "only a Redis with RedisBloom can load them, for which you need \
    --for redis --modules bloom";
const PRODUCERS: &str = "the entries were exported without them, because only Redis 8.6 and later \
    can load them: add --for redis-8.6";
const UNUSED_SETTINGS: &str = "streams that never had a producer were exported without their IDMP \
    settings; --for redis-8.6 keeps them";
const EDGE_STRINGS: &str = "it has a string of a length that Redis 8.8 and Valkey 9.1 store \
    differently than earlier releases: use --for redis-8.8 or --for valkey-9.1, or `crabcache \
    migrate` for an earlier one";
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
    #[value(name = "redis-8.6")]
    Redis86,
    /// Redis from 8.8 on; streams may also have strings of any length
    #[value(name = "redis-8.8")]
    Redis88,
    /// Valkey from 9.0 on
    Valkey,
    /// Valkey from 9.1 on; streams may have strings of any length
    #[value(name = "valkey-9.1")]
    Valkey91,
}

impl Flavor {
    fn products(self) -> &'static [Product] {
        match self {
            Flavor::Any => &[Product::Redis, Product::Valkey],
            Flavor::Redis | Flavor::Redis86 | Flavor::Redis88 => &[Product::Redis],
            Flavor::Valkey | Flavor::Valkey91 => &[Product::Valkey],
        }
    }

    /// Whether no Valkey has to load the file.
    pub(super) fn is_redis(self) -> bool {
        self.products() == [Product::Redis]
    }

    /// The version of the RDB format.
    fn version(self) -> u16 {
        match self {
            Flavor::Any => rdb::VERSION_STREAM,
            Flavor::Redis => rdb::VERSION_DEADLINES,
            Flavor::Redis86 | Flavor::Redis88 => rdb::VERSION_PRODUCERS,
            Flavor::Valkey | Flavor::Valkey91 => rdb::VERSION_VALKEY,
        }
    }
}

/// A module without which a server refuses a whole file that has one of its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Module {
    /// RedisJSON or Valkey's JSON module
    Json,
    /// RedisBloom
    Bloom,
}

pub(super) struct RdbFile<'a> {
    writer: rdb::Writer<BufWriter<&'a File>>,
    output: &'a Output,
    report: &'a mut Report,
    flavor: Flavor,
    modules: &'a [Module],
    load: SharedCheck<'a>,
}

impl<'a> RdbFile<'a> {
    pub(super) fn new(
        output: &'a Output,
        flavor: Flavor,
        modules: &'a [Module],
        report: &'a mut Report,
        load: SharedCheck<'a>,
    ) -> Result<RdbFile<'a>, MigrateError> {
        let writer = rdb::Writer::new(BufWriter::new(&output.file), flavor.version());
        let writer = writer.map_err(failed(output))?;
        Ok(RdbFile { writer, output, report, flavor, modules, load })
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
        let requirement = match rdb::kind_of(payload).as_str() {
            rdb::JSON_TYPE => Some((Module::Json, DOCUMENTS)),
            rdb::BLOOM_TYPE if self.flavor.is_redis() => Some((Module::Bloom, FILTERS)),
            rdb::BLOOM_TYPE => Some((Module::Bloom, FILTERS_NEED_REDIS)),
            _ => None,
        };
        if let Some((_, reason)) = requirement.filter(|(it, _)| !self.modules.contains(it)) {
            return Ok(Outcome::Failed(reason.into()));
        }
        if metadata.flags != 0 {
            self.report.fail(name, "memcached flags", FLAGS);
        }
        if !rdb::may_have_edge_strings(payload)
            && self.writer.payload(database, name, *deadline_ms, payload)?
        {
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
        let for_latest = rdb::dump_with_edge_strings(&value, self.flavor.version());
        if for_latest.is_some() && !matches!(self.flavor, Flavor::Redis88 | Flavor::Valkey91) {
            return Ok(Outcome::Failed(EDGE_STRINGS.into()));
        }
        if let Value::Stream(rdb::Stream { idempotence: own, .. }) = &value
            && self.flavor.version() != rdb::VERSION_PRODUCERS
        {
            if own.is_needed(clock::now().0) {
                self.report.fail(name, "IDMP settings and IDs", PRODUCERS);
            } else if !own.has_default_settings() {
                self.report.note(UNUSED_SETTINGS.to_owned());
            }
        }
        let is_written = match for_latest {
            Some(payload) => self.writer.payload(database, name, *deadline_ms, &payload)?,
            None => self.writer.item(database, name, *deadline_ms, &value)?,
        };
        Ok(match is_written {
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
        match check_library(code, self.flavor.products(), self.load) {
            Ok(None) => {}
            Ok(Some(unchecked)) => self.report.problem(format!(
                "{unchecked}: use a build with scripts, or add --without functions"
            )),
            Err(reason) => {
                self.report.omit(&format!("function library {}: {reason}", library_name(code)));
                return Ok(());
            }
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
