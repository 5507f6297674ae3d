//! The file with the definitions and aliases of search indexes. A backup and the reply to BACKUP
//! INDEXES contain the same bytes.
//!
//! ```text
//! "CRABINDX" | format u32 | version of the definitions u64           numbers little-endian
//! for each entry:  kind u8 | database u8 | length u32 | name | length u32 | text
//! CRC-32 of all before it
//! ```

use crate::limits::INDEXES_FILE_BYTES_MAX;
use cluster::control::{IndexEntry, Indexes, IndexesChange, Source};
use cluster::database::Database;
use crabcache_common::config;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;

/// The file's name in a data directory. It exists once there has been an index.
pub const FILE: &str = "indexes";

const MAGIC: &[u8] = b"CRABINDX";
const FORMAT: u32 = 1;
/// The text is an FT.CREATE command in RESP.
const DEFINITION: u8 = 1;
/// The text is the name of an index.
const ALIAS: u8 = 2;
const DAMAGED: &str = "it is corrupt or truncated";

/// Reads the indexes of a data directory, which has none if it lacks the file.
///
/// # Errors
/// When the file is unreadable, damaged or too new.
pub fn read(directory: &Path) -> Result<Indexes, String> {
    let mut bytes = Vec::new();
    let opened = File::open(directory.join(FILE));
    match opened.and_then(|file| file.take(INDEXES_FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(_) => decode(&bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Indexes::default()),
        Err(error) => Err(error.to_string()),
    }
}

/// Replaces a file atomically and durably.
///
/// # Errors
/// When it cannot be written.
pub fn write(path: &Path, indexes: &Indexes) -> Result<(), String> {
    config::replace_file(path, &encode(indexes))
}

/// The content of the file.
pub fn encode(indexes: &Indexes) -> Vec<u8> {
    let mut out = [MAGIC, &FORMAT.to_le_bytes(), &indexes.version.to_le_bytes()].concat();
    for ((database, name), entry) in &indexes.entries {
        let kind = match entry {
            IndexEntry::Definition(_) => DEFINITION,
            IndexEntry::Alias(_) => ALIAS,
        };
        out.extend([kind, database.number()]);
        for bytes in [name.as_slice(), entry.text()] {
            out.extend((bytes.len() as u32).to_le_bytes());
            out.extend(bytes);
        }
    }
    out.extend(crc32fast::hash(&out).to_le_bytes());
    out
}

/// The reverse of [`encode`].
///
/// # Errors
/// When the bytes are damaged or too new.
pub fn decode(bytes: &[u8]) -> Result<Indexes, String> {
    let (body, sum) = bytes.split_last_chunk().ok_or(DAMAGED)?;
    let is_intact = crc32fast::hash(body) == u32::from_le_bytes(*sum);
    let mut rest = body.strip_prefix(MAGIC).filter(|_| is_intact).ok_or(DAMAGED)?;
    match u32::from_le_bytes(take(&mut rest).ok_or(DAMAGED)?) {
        FORMAT => decode_entries(rest).ok_or_else(|| DAMAGED.into()),
        other => Err(format!("unsupported format version {other}; this version reads {FORMAT}")),
    }
}

fn decode_entries(mut rest: &[u8]) -> Option<Indexes> {
    let (version, mut all) = (u64::from_le_bytes(take(&mut rest)?), IndexesChange::new());
    while !rest.is_empty() {
        let [kind, database] = take(&mut rest)?;
        let (name, text) = (take_bytes(&mut rest)?, take_bytes(&mut rest)?);
        let entry = match kind {
            DEFINITION => IndexEntry::Definition(Source(text.into())),
            ALIAS => IndexEntry::Alias(text.to_vec()),
            _ => return None,
        };
        all.insert((Database::new(database)?, name.to_vec()), Some(entry));
    }
    // Adding the entries checks their limits. Version 0 means that there has never been one.
    let indexes = Indexes { version, ..Indexes::default().with(&all).ok()? };
    (version > 0 || all.is_empty()).then_some(indexes)
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(take(rest)?);
    rest.split_off(..length as usize)
}
