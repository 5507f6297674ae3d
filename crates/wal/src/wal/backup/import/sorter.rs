//! Sorts records into numbered buckets, in a temporary file once they exceed a fixed size.

use crate::limits::IMPORT_SORT_BYTES_MAX;
use crabcache_common::clock;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub(super) struct Sorter {
    /// Where the temporary file is created.
    pub(super) directory: PathBuf,
    file: Option<File>,
    file_bytes: u64,
    buckets: BTreeMap<u32, Bucket>,
    /// Bytes added since the buckets were last written to the file.
    added_bytes: usize,
}

#[derive(Default)]
struct Bucket {
    /// The offset and length of each of its parts in the file.
    parts: Vec<(u64, usize)>,
    tail: Vec<u8>,
}

impl Sorter {
    pub(super) fn new(directory: PathBuf) -> Sorter {
        Sorter { directory, file: None, file_bytes: 0, buckets: BTreeMap::new(), added_bytes: 0 }
    }

    pub(super) fn add(&mut self, bucket: u32, record: &[&[u8]]) -> io::Result<()> {
        let tail = &mut self.buckets.entry(bucket).or_default().tail;
        for bytes in record {
            tail.extend_from_slice(bytes);
            self.added_bytes += bytes.len();
        }
        if self.added_bytes >= IMPORT_SORT_BYTES_MAX { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        self.added_bytes = 0;
        // A container may have no writable directory. The records then stay in memory.
        self.file = self.file.take().or_else(|| unnamed_file(&self.directory).ok());
        let Some(file) = &mut self.file else { return Ok(()) };
        for bucket in self.buckets.values_mut().filter(|bucket| !bucket.tail.is_empty()) {
            let tail = std::mem::take(&mut bucket.tail);
            file.write_all(&tail)?;
            bucket.parts.push((self.file_bytes, tail.len()));
            self.file_bytes += tail.len() as u64;
        }
        Ok(())
    }

    /// The lowest bucket that has records.
    pub(super) fn first(&self) -> Option<u32> {
        self.buckets.keys().next().copied()
    }

    /// Removes a bucket. Returns its records in the order in which they were added, in parts that
    /// consist of whole records.
    pub(super) fn take(&mut self, bucket: u32) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let Bucket { parts, tail } = self.buckets.remove(&bucket).unwrap_or_default();
        let stored = parts.into_iter().zip(self.file.iter().cycle());
        let stored = stored.map(|((offset, length), file)| {
            let mut bytes = vec![0; length];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        });
        stored.chain([Ok(tail)])
    }

    pub(super) fn clear(&mut self) {
        *self = Sorter::new(std::mem::take(&mut self.directory));
    }
}

/// A private file that disappears when it is closed.
///
/// # Errors
/// When the directory is not writable.
pub fn unnamed_file(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("crabcache-temporary-{:016x}", clock::random_u64()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path).map(|()| file)
}
