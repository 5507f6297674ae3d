//! Compares keys on the target with the source's: those that the target already had, and after the
//! copy all keys again. INFO counts the changes of a whole server, so only that shows whether they
//! concern the selected keys.

use super::MigrateError;
use super::budget::Budget;
use super::copy::shift_field_expiry;
use super::inventory::Route;
use super::large::Comparison;
use super::loader::Writer;
use super::outcome::{KeyError, Outcome, remaining_ttl};
use super::progress::Meter;
use super::report::Report;
use super::server::Server;
use super::source::{Node, Source};
use super::verify::{is_same, last_field_deadline};
use crate::cli::client::Reply;
use crate::limits::operators::MIGRATE_TTL_TOLERANCE_MS;
use crabcache_common::clock;
use crabcache_wal::wal::backup::{StoredKey, unnamed_file};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, Write};

pub(super) const OTHER_VALUE: &str = "the target has another value or TTL, which --replace \
    overwrites and --allow-partial accepts";
/// Replaces [`OTHER_VALUE`] within one CrabCache, where the keys are usually those of a job queue.
pub(super) const NOT_MERGED: &str = "the target has another value or TTL, and queues are not \
    merged: let the workers finish any jobs in the target database, delete the selected keys \
    there, and copy again";

/// Whether a key has failed because the target already had it with another value.
pub(super) fn is_other_value(reason: &str) -> bool {
    [OTHER_VALUE, NOT_MERGED].contains(&reason)
}

/// The address of a node, a database, and keys whose values fit into one reply of that node. A
/// large key is alone in its batch, and is followed by its estimated size.
type Batch = (String, u64, Vec<Vec<u8>>, Option<u64>);

/// The names of the keys that were copied.
#[derive(Default)]
pub(super) struct CopiedKeys {
    /// A temporary file with a [`Batch`] in each line; `None` if unwanted, or if it has failed.
    file: Option<File>,
    /// The limit for reading from the source, in MiB per second; 0 means none.
    rate_mib: u64,
}

/// The result of the comparison.
#[derive(Default)]
pub(super) struct Rechecked {
    pub(super) equal: u64,
    pub(super) changed: u64,
    /// Large keys that could not be read, although the users may run the commands for that.
    pub(super) failed: u64,
}

/// A key on one side.
struct Found {
    payload: Option<Vec<u8>>,
    /// 0 for a missing key, and `u64::MAX` for one that does not expire.
    ttl_ms: u64,
}

impl Found {
    fn is_same(&self, other: &Found, now_ms: u64, tolerance_ms: u64) -> bool {
        let has_same_ttl = self.ttl_ms.abs_diff(other.ttl_ms) <= tolerance_ms;
        let horizon_ms = now_ms + tolerance_ms;
        match (&self.payload, &other.payload) {
            (Some(own), Some(other)) => has_same_ttl && is_same(own, other, horizon_ms),
            // The key, or its last field, may have expired a little earlier on the other side.
            (Some(only), None) | (None, Some(only)) => {
                has_same_ttl || last_field_deadline(only).is_some_and(|at| at <= horizon_ms)
            }
            (None, None) => true,
        }
    }
}

impl CopiedKeys {
    pub(super) fn new(rate_mib: u64) -> CopiedKeys {
        let file = unnamed_file(&std::env::temp_dir()).ok();
        CopiedKeys { file, rate_mib }
    }

    /// Adds keys of the node's selected database, or one large key with its size.
    pub(super) fn add(&mut self, node: &Node, keys: &[&[u8]], size: Option<u64>) {
        let endpoint = &node.server.endpoint;
        let batch = (&endpoint.address, endpoint.database.unwrap_or(0), keys, size);
        let write = |file: &mut File| -> io::Result<()> {
            let mut line = serde_json::to_vec(&batch)?;
            line.push(b'\n');
            file.write_all(&line)
        };
        self.file.take_if(|file| write(file).is_err());
    }

    /// Reads each key from both sides. One that cannot be read is neither equal nor changed.
    pub(super) fn recheck(
        &self,
        routes: &[Route],
        source: &mut Source,
        writer: &mut Writer,
        report: &mut Report,
    ) -> Result<Rechecked, MigrateError> {
        let mut result = Rechecked::default();
        let Some(mut file) = self.file.as_ref() else { return Ok(result) };
        let mut meter = Meter::new(true, self.rate_mib, 0);
        source.for_each_node(report, |node, _| {
            file.rewind().map_err(MigrateError::Temporary)?;
            for line in BufReader::new(file).lines() {
                let batch = line.and_then(|line| Ok(serde_json::from_str::<Batch>(&line)?));
                let (address, database, keys, size) = batch.map_err(MigrateError::Temporary)?;
                if address == node.server.endpoint.address
                    && let Some(route) = routes.iter().find(|route| route.from == database)
                {
                    node.server.select(route.from)?;
                    writer.target.server.select(route.to)?;
                    match size {
                        Some(size) => {
                            compare_large(&keys[0], size, node, writer, &mut meter, &mut result)?
                        }
                        None => meter.add(compare(&keys, node, writer, &mut result)?),
                    }
                }
            }
            Ok(())
        })?;
        Ok(result)
    }
}

/// Compares the keys that the target already had, and fails those that differ.
pub(super) fn compare_existing(
    writer: &mut Writer,
    keys: &[StoredKey],
    outcomes: &mut [Outcome],
) -> Result<(), MigrateError> {
    let existing = keys.iter().zip(outcomes).filter(|(_, outcome)| **outcome == Outcome::Existed);
    let existing = Vec::from_iter(existing);
    if existing.is_empty() || !writer.options.compares_existing() {
        return Ok(());
    }
    let began_ms = writer.target.now_ms();
    let names = Vec::from_iter(existing.iter().map(|(key, _)| writer.name(&key.name)));
    let copies = read(&mut writer.target.server, &names)?;
    let now_ms = writer.target.now_ms();
    let tolerance_ms = MIGRATE_TTL_TOLERANCE_MS + now_ms.saturating_sub(began_ms);
    for ((key, outcome), copy) in existing.into_iter().zip(copies) {
        let ttl_ms = key.deadline_ms.map_or(u64::MAX, |at| at.saturating_sub(now_ms));
        let original = Found { payload: key.payload.clone().ok(), ttl_ms };
        *outcome = writer.keep(copy.map(|copy| original.is_same(&copy, now_ms, tolerance_ms)));
    }
    Ok(())
}

/// The outcome of a large key that the target already had.
pub(super) fn compare_existing_large(
    (key, size): (&[u8], u64),
    node: &mut Node,
    writer: &mut Writer,
    meter: &mut Meter,
) -> Result<Outcome, MigrateError> {
    if !writer.options.compares_existing() {
        return Ok(Outcome::Existed);
    }
    let mut result = Rechecked::default();
    compare_large(key, size, node, writer, meter, &mut result)?;
    Ok(writer.keep((result.equal + result.changed > 0).then_some(result.changed == 0)))
}

/// Counts a large key in `result`. Like its copy, this falls back from pieces to one DUMP.
fn compare_large(
    key: &[u8],
    size: u64,
    node: &mut Node,
    writer: &mut Writer,
    meter: &mut Meter,
    result: &mut Rechecked,
) -> Result<(), MigrateError> {
    let budget = Budget::new(&node.server.info(&[b"memory"])?, meter.rate);
    let name = writer.name(key);
    let sides = [(&mut node.server, key), (&mut writer.target.server, name.as_slice())];
    let is_equal = Comparison { sides, meter, size, budget }.run();
    match is_equal {
        Ok(true) => result.equal += 1,
        Ok(false) => result.changed += 1,
        Err(KeyError::Migrate(error)) => return Err(error),
        Err(error) => {
            let before = result.equal + result.changed;
            if size <= budget.dump_bytes {
                meter.add(compare(&[key.to_vec()], node, writer, result)?);
            }
            let is_denied = matches!(error, KeyError::Decided(Outcome::Stop(_, text))
                if text.starts_with("NOPERM"));
            result.failed += u64::from(result.equal + result.changed == before && !is_denied);
        }
    }
    Ok(())
}

/// Counts these keys in `result`, and returns the size of their values on the source.
fn compare(
    keys: &[Vec<u8>],
    node: &mut Node,
    writer: &mut Writer,
    result: &mut Rechecked,
) -> Result<usize, MigrateError> {
    let (began_ms, mut bytes) = (clock::boot_millis(), 0);
    let names: Vec<Vec<u8>> = keys.iter().map(|key| writer.name(key)).collect();
    let originals = read(&mut node.server, keys)?;
    let copies = read(&mut writer.target.server, &names)?;
    let tolerance_ms = MIGRATE_TTL_TOLERANCE_MS + (clock::boot_millis() - began_ms);
    let shift_ms = writer.target.clock_shift_ms(node.clock_offset_ms);
    for (original, copy) in originals.into_iter().zip(copies).filter_map(|(a, b)| a.zip(b)) {
        bytes += original.payload.as_ref().map_or(0, Vec::len);
        let payload = original.payload.map(|it| shift_field_expiry(it, shift_ms));
        let is_equal =
            Found { payload, ..original }.is_same(&copy, writer.target.now_ms(), tolerance_ms);
        result.equal += u64::from(is_equal);
        result.changed += u64::from(!is_equal);
    }
    Ok(bytes)
}

/// Returns `None` for each key that the server refuses.
fn read(server: &mut Server, keys: &[Vec<u8>]) -> Result<Vec<Option<Found>>, MigrateError> {
    let commands = |name: &'static [u8]| Vec::from_iter(keys.iter().map(|key| [name, &key[..]]));
    let (ttls, dumps) = (server.read(&commands(b"PTTL"))?, server.read(&commands(b"DUMP"))?);
    let found = |(ttl, dump): (Reply, Reply)| match (remaining_ttl(ttl), dump) {
        (Err(Outcome::Gone), _) | (_, Reply::Null) => Some(Found { payload: None, ttl_ms: 0 }),
        (Ok(ttl_ms), Reply::Bulk(payload)) => {
            Some(Found { payload: Some(payload), ttl_ms: ttl_ms.unwrap_or(u64::MAX) })
        }
        _ => None,
    };
    Ok(ttls.into_iter().zip(dumps).map(found).collect())
}
