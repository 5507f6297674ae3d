//! A file system that lets other threads see whether a call is in progress.

use super::{Files, Listed, LogFile, ReadFile};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the starts and ends of calls, so a count is odd during one. Writes have a count of their
/// own, because a worker may write while the log's thread syncs.
#[derive(Clone, Default)]
pub(in crate::wal) struct CallCounter {
    writes: Arc<AtomicU64>,
    others: Arc<AtomicU64>,
}

impl CallCounter {
    /// A number that identifies a call in progress.
    pub(in crate::wal) fn current(&self) -> Option<u64> {
        let current =
            |calls: &AtomicU64| Some(calls.load(Ordering::Relaxed)).filter(|n| n % 2 == 1);
        current(&self.others).or_else(|| current(&self.writes).map(|count| count + 1))
    }

    /// Wraps a file system, so that its calls are counted.
    pub(in crate::wal) fn watch(&self, inner: Arc<dyn Files>) -> Arc<dyn Files> {
        Arc::new(Watched { inner, calls: self.clone() })
    }

    fn watch_file(&self, inner: Box<dyn LogFile>) -> Box<dyn LogFile> {
        Box::new(Watched { inner, calls: self.clone() })
    }

    fn count<T>(&self, call: impl FnOnce() -> T) -> T {
        count(&self.others, call)
    }
}

fn count<T>(calls: &AtomicU64, call: impl FnOnce() -> T) -> T {
    calls.fetch_add(1, Ordering::Relaxed);
    let result = call();
    calls.fetch_add(1, Ordering::Relaxed);
    result
}

struct Watched<T> {
    inner: T,
    calls: CallCounter,
}

impl Files for Watched<Arc<dyn Files>> {
    fn create(&self, path: &Path, bytes: u64) -> io::Result<Box<dyn LogFile>> {
        self.calls.count(|| self.inner.create(path, bytes)).map(|file| self.calls.watch_file(file))
    }

    fn reopen(&self, path: &Path) -> io::Result<Box<dyn LogFile>> {
        self.calls.count(|| self.inner.reopen(path)).map(|file| self.calls.watch_file(file))
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn ReadFile>> {
        self.calls.count(|| self.inner.open_read(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.calls.count(|| self.inner.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.calls.count(|| self.inner.remove(path))
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<Listed>> {
        self.calls.count(|| self.inner.list(folder))
    }

    fn truncate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        self.calls.count(|| self.inner.truncate(path, bytes))
    }

    fn sync_dir(&self, folder: &Path) -> io::Result<()> {
        self.calls.count(|| self.inner.sync_dir(folder))
    }

    fn make_dir(&self, folder: &Path) -> io::Result<()> {
        self.calls.count(|| self.inner.make_dir(folder))
    }
}

impl LogFile for Watched<Box<dyn LogFile>> {
    fn use_cache(&self) -> io::Result<()> {
        self.inner.use_cache()
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        count(&self.calls.writes, || self.inner.write_at(bytes, offset))
    }

    fn sync(&self) -> io::Result<()> {
        self.calls.count(|| self.inner.sync())
    }

    fn bytes(&self) -> io::Result<u64> {
        self.calls.count(|| self.inner.bytes())
    }
}
