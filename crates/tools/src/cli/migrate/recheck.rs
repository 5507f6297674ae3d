//! Compares all copied keys with the source again. INFO counts the writes of a whole server, so
//! only this shows whether they have changed the keys that `--match` or `--db` selects.

use super::MigrateError;
use super::copy::shift_field_expiry;
use super::inventory::Route;
use super::loader::Writer;
use super::outcome::{Outcome, remaining_ttl};
use super::report::Report;
use super::server::Server;
use super::source::{Node, Source};
use super::verify::{is_same, last_field_deadline};
use crate::cli::backup::pace;
use crate::cli::client::Reply;
use crate::clock;
use crate::limits::operators::MIGRATE_TTL_TOLERANCE_MS;
use crate::wal::backup::unnamed_file;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, Write};

/// The address of a node, a database, and keys whose values fit into one reply of that node.
type Batch = (String, u64, Vec<Vec<u8>>);

/// The names of the keys that were copied by DUMP.
#[derive(Default)]
pub(super) struct CopiedKeys {
    /// A temporary file with a [`Batch`] in each line; `None` if unwanted, or if it has failed.
    file: Option<File>,
    /// The limit for reading from the source; 0 means none.
    bytes_per_second: u64,
}

/// The result of the comparison.
#[derive(Default)]
pub(super) struct Rechecked {
    pub(super) equal: u64,
    pub(super) changed: u64,
}

/// A key on one side.
struct Found {
    payload: Option<Vec<u8>>,
    /// 0 for a missing key, and `u64::MAX` for one that does not expire.
    ttl_ms: u64,
}

impl CopiedKeys {
    pub(super) fn new(rate_mib: u64) -> CopiedKeys {
        let file = unnamed_file(&std::env::temp_dir()).ok();
        CopiedKeys { file, bytes_per_second: rate_mib.saturating_mul(1 << 20) }
    }

    /// Adds keys of the node's selected database.
    pub(super) fn add(&mut self, node: &Node, keys: &[&[u8]]) {
        let endpoint = &node.server.endpoint;
        let batch = (&endpoint.address, endpoint.database.unwrap_or(0), keys);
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
        let (began_nanos, mut bytes) = (clock::monotonic_nanos(), 0);
        source.for_each_node(report, |node, _| {
            file.rewind().map_err(MigrateError::Temporary)?;
            for line in BufReader::new(file).lines() {
                let batch = line.and_then(|line| Ok(serde_json::from_str::<Batch>(&line)?));
                let (address, database, keys) = batch.map_err(MigrateError::Temporary)?;
                if address == node.server.endpoint.address
                    && let Some(route) = routes.iter().find(|route| route.from == database)
                {
                    node.server.select(route.from)?;
                    writer.target.server.select(route.to)?;
                    bytes += compare(&keys, node, writer, &mut result)?;
                    pace(began_nanos, bytes, self.bytes_per_second);
                }
            }
            Ok(())
        })?;
        Ok(result)
    }
}

/// Counts these keys in `result`, and returns the size of their values on the source.
fn compare(
    keys: &[Vec<u8>],
    node: &mut Node,
    writer: &mut Writer,
    result: &mut Rechecked,
) -> Result<u64, MigrateError> {
    let (began_ms, mut bytes) = (clock::boot_millis(), 0);
    let names: Vec<Vec<u8>> = keys.iter().map(|key| writer.name(key)).collect();
    let originals = read(&mut node.server, keys)?;
    let copies = read(&mut writer.target.server, &names)?;
    let tolerance_ms = MIGRATE_TTL_TOLERANCE_MS + (clock::boot_millis() - began_ms);
    let horizon_ms = writer.target.now_ms() + tolerance_ms;
    let shift_ms = writer.target.clock_shift_ms(node.clock_offset_ms);
    for (original, copy) in originals.into_iter().zip(copies).filter_map(|(a, b)| a.zip(b)) {
        bytes += original.payload.as_ref().map_or(0, |it| it.len() as u64);
        let has_same_ttl = original.ttl_ms.abs_diff(copy.ttl_ms) <= tolerance_ms;
        let is_equal =
            match (original.payload.map(|it| shift_field_expiry(it, shift_ms)), copy.payload) {
                (Some(original), Some(copy)) => {
                    has_same_ttl && is_same(&original, &copy, horizon_ms)
                }
                // The key, or its last field, may have expired a little earlier on the other side.
                (Some(only), None) | (None, Some(only)) => {
                    has_same_ttl || last_field_deadline(&only).is_some_and(|at| at <= horizon_ms)
                }
                (None, None) => true,
            };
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
