//! Provides files for a lane, new or recycled, and takes back those that are no longer needed.
//! Knows nothing of frames.

use super::{LaneError, Operation};
use crate::limits::{WAL_BLOCK_BYTES, WAL_SPARE_SEGMENTS_MAX};
use crate::wal::files::{AlignedBytes, Files, LogFile};
use crate::wal::segment::{HEADER_BYTES, Header, file_name, is_spare, number_of, spare_name};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Files that are not in use.
pub(super) struct Pool {
    files: Arc<dyn Files>,
    folder: PathBuf,
    /// The size of new segments, and what it is while the disk has enough space.
    segment_bytes: u64,
    configured_bytes: u64,
    /// Spare files of `segment_bytes` each.
    spares: Vec<Spare>,
}

struct Spare {
    path: PathBuf,
    /// Whether it was used before, so that all its bytes were written once.
    written: bool,
}

/// A file that became a segment.
pub(super) struct Taken {
    pub(super) file: Box<dyn LogFile>,
    pub(super) path: PathBuf,
    /// Whether all its bytes were written before.
    pub(super) written: bool,
}

impl Pool {
    /// Reads the folder, creating it if necessary.
    pub(super) fn open(
        files: Arc<dyn Files>,
        folder: PathBuf,
        segment_bytes: u64,
        first_number: u64,
    ) -> Result<Pool, LaneError> {
        let failed = |error| LaneError::of(&folder, Operation::Folder)(error);
        files.make_dir(&folder).map_err(failed)?;
        let listed = files.list(&folder).map_err(failed)?;
        let highest = listed.iter().filter_map(|file| number_of(&file.name)).max();
        if highest.is_some_and(|highest| highest >= first_number) {
            return Err(failed(io::ErrorKind::AlreadyExists.into()));
        }
        // A crash may have left a spare file shorter than it should be.
        for spare in listed.iter().filter(|file| is_spare(&file.name)) {
            files.remove(&folder.join(&spare.name)).map_err(failed)?;
        }
        let (segment_bytes, spares) = (in_blocks(segment_bytes), Vec::new());
        Ok(Pool { files, folder, segment_bytes, configured_bytes: segment_bytes, spares })
    }

    pub(super) fn spare_bytes(&self) -> u64 {
        self.spares.len() as u64 * self.segment_bytes
    }

    /// Sets the size of further segments, and deletes the spares of another size.
    pub(super) fn resize(&mut self, bytes: u64) {
        if std::mem::replace(&mut self.segment_bytes, in_blocks(bytes)) != self.segment_bytes {
            std::mem::take(&mut self.spares).iter().for_each(|spare| self.discard(&spare.path));
        }
    }

    /// The most spare files. A small disk has none.
    fn spares_max(&self) -> usize {
        if self.segment_bytes < self.configured_bytes { 0 } else { WAL_SPARE_SEGMENTS_MAX }
    }

    pub(super) fn files(&self) -> &dyn Files {
        &*self.files
    }

    pub(super) fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// A file of `bytes` with this header, under the name that goes with it; all that is on disk.
    /// It gets the name last, so that no segment is ever without its header.
    pub(super) fn take(&mut self, header: &Header, bytes: u64) -> Result<Taken, LaneError> {
        let (found, from, written) = match self.reopen_spare(bytes) {
            Some((file, Spare { path, written })) => (Ok(file), path, written),
            None => {
                let path = self.folder.join(spare_name(header.number));
                // One made ahead of time may have the name, and not the length.
                self.spares.retain(|spare| spare.path != path);
                (self.files.create(&path, bytes), path, false)
            }
        };
        let path = self.folder.join(file_name(header.number));
        let made = found.and_then(|file| {
            let mut block = AlignedBytes::zeroed(HEADER_BYTES);
            header.encode(&mut block);
            file.write_at(&block, 0)?;
            file.sync()?;
            self.files.rename(&from, &path)?;
            self.files.sync_dir(&self.folder)?;
            Ok(file)
        });
        match made {
            Ok(file) => Ok(Taken { file, path, written }),
            Err(error) => {
                self.discard(&from);
                Err(LaneError::of(&path, Operation::Create)(error))
            }
        }
    }

    /// A spare of this length, open. One that cannot be opened is of no use: another user, who
    /// started the node before, may have written it.
    fn reopen_spare(&mut self, bytes: u64) -> Option<(Box<dyn LogFile>, Spare)> {
        while bytes == self.segment_bytes
            && let Some(spare) = self.spares.pop()
        {
            match self.files.reopen(&spare.path) {
                Ok(file) => return Some((file, spare)),
                Err(_) => self.discard(&spare.path),
            }
        }
        None
    }

    /// Makes a spare, if there is none.
    pub(super) fn prepare(&mut self, number: u64) -> Result<(), LaneError> {
        if self.spares.is_empty() && self.spares_max() > 0 {
            let path = self.folder.join(spare_name(number));
            let made = self.files.create(&path, self.segment_bytes);
            made.inspect_err(|_| self.discard(&path))
                .map_err(LaneError::of(&path, Operation::Create))?;
            self.spares.push(Spare { path, written: false });
        }
        Ok(())
    }

    /// Recycles a segment. It is renamed first, so that it no longer counts as part of the log
    /// before it is overwritten.
    pub(super) fn retire(&mut self, number: u64) -> Result<(), LaneError> {
        let path = self.folder.join(file_name(number));
        let spare = self.folder.join(spare_name(number));
        let kept = self.put_away(&path, &spare).and_then(|kept| {
            let synced = self.files.sync_dir(&self.folder);
            synced
                .inspect_err(|_| {
                    if kept {
                        self.discard(&spare)
                    }
                })
                .map(|()| kept)
        });
        if kept.map_err(LaneError::of(&path, Operation::Retire))? {
            self.spares.push(Spare { path: spare, written: true });
        }
        Ok(())
    }

    /// Renames a segment to a spare file and returns whether it is one now. A missing file was
    /// already renamed by a call that then failed.
    fn put_away(&self, path: &Path, spare: &Path) -> io::Result<bool> {
        let bytes = match self.files.open_read(path) {
            Ok(file) => file.bytes()?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error),
        };
        // A prepared file may have the name, if another one was used instead.
        let taken = self.spares.iter().any(|other| other.path == spare);
        if taken || bytes != self.segment_bytes || self.spares.len() >= self.spares_max() {
            return self.files.remove(path).map(|()| false);
        }
        self.files.rename(path, spare).map(|()| true)
    }

    /// Deletes an unneeded file. Errors are ignored: the file is not a segment, and the next start
    /// tries again.
    fn discard(&self, path: &Path) {
        let _ = self.files.remove(path);
    }
}

/// Rounds the size of a segment up to whole blocks.
fn in_blocks(bytes: u64) -> u64 {
    bytes.next_multiple_of(WAL_BLOCK_BYTES as u64).max(2 * WAL_BLOCK_BYTES as u64)
}
