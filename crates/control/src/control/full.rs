//! A file on a disk that is full or slow when a test says so. Knows nothing of what is written.

use super::BadDisk;
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};
use std::io;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

/// A file on a disk that tests can make full. Reads then still work, but syncs fail as well as
/// writes, so the caller knows that its earlier writes may be lost.
#[derive(Debug)]
pub(super) struct Fillable {
    file: FileBackend,
    disk: BadDisk,
}

impl Fillable {
    pub(super) fn new(file: FileBackend, disk: BadDisk) -> Fillable {
        Fillable { file, disk }
    }

    fn check(&self) -> io::Result<()> {
        let full = self.disk.full.load(Ordering::Relaxed);
        if full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

impl StorageBackend for Fillable {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check()?;
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.check()?;
        // Nothing unparks the disk thread, so this acts as a sleep.
        thread::park_timeout(Duration::from_millis(self.disk.sync_ms.load(Ordering::Relaxed)));
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check()?;
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }
}
