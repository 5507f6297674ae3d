//! Headers of segment and snapshot files as needed by recovery; `wal::segment` defines their
//! format. Knows no frame.

use crate::wal::segment::{self, HeaderError, USED_BYTES};
use crate::wal::snapshot;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub use crate::wal::segment::{FileKind as Sort, Header as FileHeader};

/// Offset of the first frame.
pub const HEADER_BYTES: u64 = segment::HEADER_BYTES as u64;

/// Why a file has no valid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoHeader {
    /// The file is empty or begins with zeros, so it was never used.
    Blank,
    /// The file has an unknown version.
    Version(u32),
    /// The header is damaged.
    Damaged,
}

impl FileHeader {
    /// The header's bytes, up to the first frame.
    pub fn bytes(&self, sort: Sort) -> Vec<u8> {
        let mut out = vec![0; segment::HEADER_BYTES];
        self.encode_as(sort, &mut out);
        out
    }

    /// Reads the header of `file`.
    ///
    /// # Errors
    /// When it cannot be read; inside, when there is none.
    pub fn read(file: &File, sort: Sort) -> io::Result<Result<FileHeader, NoHeader>> {
        let mut bytes = [0; USED_BYTES];
        let mut filled = 0;
        while filled < USED_BYTES {
            match file.read_at(&mut bytes[filled..], filled as u64) {
                Ok(0) => break,
                Ok(more) => filled += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let short = file.metadata()?.len() < HEADER_BYTES;
        Ok(match parse(&bytes, sort) {
            Err(NoHeader::Damaged) if bytes == [0; USED_BYTES] => Err(NoHeader::Blank),
            Ok(_) if short => Err(NoHeader::Damaged),
            result => result,
        })
    }
}

fn parse(bytes: &[u8; USED_BYTES], sort: Sort) -> Result<FileHeader, NoHeader> {
    FileHeader::decode_used(sort, bytes).map_err(|error| match error {
        HeaderError::Version(version) => NoHeader::Version(version),
        HeaderError::Short | HeaderError::Magic | HeaderError::Checksum => NoHeader::Damaged,
    })
}

/// Lists the files of a kind in `dir`, ordered by number. A missing folder contains none.
///
/// # Errors
/// When the folder cannot be read.
pub fn list(dir: &Path, sort: Sort) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        if let Some(number) = entry.file_name().to_str().and_then(|name| sort.number(name)) {
            found.push((number, entry.path()));
        }
    }
    found.sort();
    Ok(found)
}

/// The folder of the snapshots that belong to the log in `dir`.
pub fn snapshots_beside(dir: &Path) -> PathBuf {
    dir.parent().unwrap_or(dir).join(snapshot::FOLDER)
}
