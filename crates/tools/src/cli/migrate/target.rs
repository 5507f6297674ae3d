//! The CrabCache, Redis or Valkey that receives the keys, and the limits that it sets.

use super::MigrateError;
use super::outcome::Outcome;
use super::report::Report;
use super::router::Router;
use super::server::{Info, Server, Side};
use super::source::{describe, slot_map};
use crate::cli::Product;
use crate::cli::client::{Endpoint, Reply};
use crate::limits::operators::{MIGRATE_CLOCK_TOLERANCE_MS, MIGRATE_REPLICA_WAIT_MS};
use cluster::database::{Database, Numbering};
use crabcache_common::clock;
use crabcache_protocol::limits::{VALUE_BYTES_MAX, VALUE_BYTES_MAX_RELAXED};
use crabcache_wal::wal::backup::DatabaseMap;
use std::borrow::Cow;
use std::collections::BTreeMap;

pub(super) const RENUMBER: &str = "give it another number with --map FROM=TO";
const NO_FIELD_TTLS: &str = "its fields have TTLs, which need Redis 7.4 or Valkey 9";
/// The first RDB version with TTLs of hash fields.
const FIELD_TTLS_VERSION: u16 = 12;

pub(super) struct Target {
    pub(super) server: Server,
    /// The run IDs of the servers that it writes to.
    run_ids: Vec<Option<String>>,
    /// Longest value that it accepts. A longer one makes it close the connection.
    value_bytes_max: usize,
    clock_offset_ms: i64,
    /// The latest RDB version that it reads; `None` for CrabCache, which reads all.
    rdb_version: Option<u16>,
    /// Set for the releases of Redis and Valkey whose rules for loading libraries are known.
    pub(super) library_rules: Option<Product>,
    /// Whether a stream has arrived without its idempotent producers or their settings.
    pub(super) has_lost_producers: bool,
    /// Whether a stream that never had a producer has arrived without its IDMP settings.
    pub(super) has_lost_unused_settings: bool,
}

/// The databases that the target's port offers.
#[derive(Clone)]
pub(super) struct Offer {
    pub(super) numbering: Numbering,
    /// The replies to SELECT for those that cannot be used.
    pub(super) refusals: BTreeMap<Database, String>,
}

impl Offer {
    /// The number under which this port serves what a database of the source becomes.
    pub(super) fn route(&self, map: &DatabaseMap, source: u64) -> Result<u64, MigrateError> {
        let database = map.target(source).ok_or_else(|| {
            MigrateError::Usage(format!("database {source}: numbers above 15 need --map FROM=TO"))
        })?;
        if let Some(text) = self.refusals.get(&database) {
            let reason = format!("the target refuses database {database}: {text}; {RENUMBER}");
            return Err(MigrateError::Fatal(reason));
        }
        Ok(self.numbering.shown(database).unwrap_or(0).into())
    }
}

impl Target {
    pub(super) fn connect(endpoint: Endpoint) -> Result<Target, MigrateError> {
        let mut server = Server::new(Side::Target, endpoint);
        let info = describe(&mut server)?;
        let mode = info.text("redis_mode").or(info.text("server_mode"));
        if !server.is_crabcache && mode == Some("cluster") {
            let slots = slot_map(&mut server, &info)?.filter(|slots| !slots.is_empty());
            server.router = slots.map(|slots| Router::new(slots, &server.endpoint));
        }
        let limit = server.call(&[b"CONFIG", b"GET", b"proto-max-bulk-len"])?;
        let limit =
            limit.field("proto-max-bulk-len").and_then(|v| v.into_text().ok()?.parse().ok());
        Ok(Target {
            run_ids: run_ids(&mut server)?,
            value_bytes_max: limit.unwrap_or(VALUE_BYTES_MAX),
            clock_offset_ms: server.clock_offset_ms()?.unwrap_or(0),
            rdb_version: (!server.is_crabcache).then(|| rdb_version(&info)),
            library_rules: library_rules(&info).filter(|_| !server.is_crabcache),
            has_lost_producers: false,
            has_lost_unused_settings: false,
            server,
        })
    }

    /// Finds out which databases can be selected. If CrabCache lacks exactly one number, as the
    /// standalone port lacks 16, the port serves that database as 0.
    pub(super) fn databases(&mut self) -> Result<Offer, MigrateError> {
        let numbers: Vec<_> = Database::pinned().map(|database| database.to_string()).collect();
        let selects: Vec<_> = numbers.iter().map(|n| [b"SELECT", n.as_bytes()]).collect();
        let replies = Database::pinned().zip(self.server.read(&selects)?);
        self.server.disconnect();
        let refusal = |(database, reply)| match reply {
            Reply::Error(text) => Some((database, text)),
            _ => None,
        };
        let refusals: BTreeMap<_, _> = replies.filter_map(refusal).collect();
        Ok(match refusals.first_key_value().filter(|_| refusals.len() == 1) {
            Some((&zero, text)) if self.server.is_crabcache && text.contains("out of range") => {
                Offer { numbering: Numbering { zero }, refusals: BTreeMap::new() }
            }
            _ => Offer { numbering: Numbering::default(), refusals },
        })
    }

    /// Checks that the target accepts a value of this length.
    pub(super) fn check_length(&self, bytes: usize) -> Result<(), Outcome> {
        if bytes <= self.value_bytes_max {
            return Ok(());
        }
        let (limit, highest) = (self.value_bytes_max >> 20, VALUE_BYTES_MAX_RELAXED >> 20);
        let advice = match limit < highest {
            _ if !self.server.is_crabcache => "; see its proto-max-bulk-len".to_owned(),
            true => format!("; server.validation = \"relaxed\" raises it to {highest} MiB"),
            false => String::new(),
        };
        Err(Outcome::Failed(format!("a value exceeds the target's limit of {limit} MiB{advice}")))
    }

    /// A payload in a version that the target reads. One of an unknown type stays as it is.
    pub(super) fn convert<'p>(&self, payload: &'p [u8]) -> Result<Cow<'p, [u8]>, Outcome> {
        match self.rdb_version.map(|_| rdb::load(payload)) {
            Some(Ok(value)) => self.dump(&value).map(Cow::Owned),
            _ => Ok(Cow::Borrowed(payload)),
        }
    }

    /// Serialises a value for the target.
    pub(super) fn dump(&self, value: &rdb::Value) -> Result<Vec<u8>, Outcome> {
        let Some(version) = self.rdb_version else { return Ok(rdb::dump(value)) };
        rdb::dump_for(value, version).ok_or_else(|| Outcome::Failed(NO_FIELD_TTLS.into()))
    }

    /// Checks that the target can store TTLs of hash fields.
    pub(super) fn check_field_ttls(&self) -> Result<(), Outcome> {
        match self.rdb_version {
            Some(..FIELD_TTLS_VERSION) => Err(Outcome::Failed(NO_FIELD_TTLS.into())),
            _ => Ok(()),
        }
    }

    /// Whether the target's RDB version has no place for the producers of a stream.
    pub(super) fn drops_producers(&self) -> bool {
        self.rdb_version.is_some_and(|version| version != rdb::VERSION_PRODUCERS)
    }

    /// The time by the target's clock.
    pub(super) fn now_ms(&self) -> u64 {
        clock::now().0.saturating_add_signed(self.clock_offset_ms)
    }

    /// What to add to a time of a source with this clock offset; 0 if the clocks about agree.
    pub(super) fn clock_shift_ms(&self, source_offset_ms: Option<i64>) -> i64 {
        let shift = source_offset_ms.map(|source| self.clock_offset_ms.saturating_sub(source));
        shift.filter(|shift| shift.unsigned_abs() > MIGRATE_CLOCK_TOLERANCE_MS).unwrap_or(0)
    }

    /// Reports a failover or restart. Either can undo an overwrite, and the key still exists then.
    pub(super) fn check_no_lost_writes(&mut self, report: &mut Report) -> Result<(), MigrateError> {
        let Some(event) = self.lost_writes(MIGRATE_REPLICA_WAIT_MS)? else { return Ok(()) };
        report.problem(format!(
            "{} {event} during the copy, so some keys may be missing or still have their old \
             values: run the same command again",
            self.server
        ));
        Ok(())
    }

    /// The event that may have undone acknowledged writes since the last call, if there was one.
    pub(super) fn lost_writes(
        &mut self,
        wait_ms: u64,
    ) -> Result<Option<&'static str>, MigrateError> {
        if self.server.is_crabcache
            && let Reply::Error(text) =
                self.server.call(&[b"WAIT", b"1", wait_ms.to_string().as_bytes()])?
            && text.starts_with("UNCERTAIN")
        {
            return Ok(Some("had a failover"));
        }
        if let Some(before) = self.server.router.as_ref().map(|router| router.slots.clone())
            && slot_map(&mut self.server, &Info::default())? != Some(before)
        {
            return Ok(Some("had a failover or moved slots"));
        }
        let now = run_ids(&mut self.server)?;
        Ok((!now.starts_with(&self.run_ids)).then_some("restarted"))
    }
}

fn run_ids(server: &mut Server) -> Result<Vec<Option<String>>, MigrateError> {
    let run_id = |node: &mut Server| Ok(node.info(&[b"server"])?.0.remove("run_id"));
    server.primaries().iter_mut().map(run_id).collect()
}

/// The RDB version to write for a Redis or Valkey.
fn rdb_version(info: &Info) -> u16 {
    match release(info) {
        (true, 9.., _) => rdb::VERSION_VALKEY,
        (false, 9.., _) | (false, 8, 6..) => rdb::VERSION_PRODUCERS,
        (false, 8, _) | (false, 7, 4..) => FIELD_TTLS_VERSION,
        (true, ..) | (false, 7, 2..) => 11,
        (false, 7, _) => 10,
        (false, ..) => 9,
    }
}

/// Earlier releases accept other libraries, and refuse the rest without harm.
fn library_rules(info: &Info) -> Option<Product> {
    match release(info) {
        (true, major, minor) => ((major, minor) >= (9, 1)).then_some(Product::Valkey),
        (false, major, minor) => ((major, minor) >= (8, 8)).then_some(Product::Redis),
    }
}

/// Whether the server is a Valkey, and its major and minor version.
fn release(info: &Info) -> (bool, u32, u32) {
    let release = info.text("valkey_version").or(info.text("redis_version")).unwrap_or_default();
    let mut numbers = release.split('.').map_while(|number| number.parse::<u32>().ok());
    let [major, minor] = [(); 2].map(|()| numbers.next().unwrap_or(0));
    (info.text("server_name") == Some("valkey"), major, minor)
}
