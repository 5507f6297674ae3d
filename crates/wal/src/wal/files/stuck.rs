//! For tests: a file system whose syncs can be held up.

use super::{Files, Listed, LogFile, ReadFile};
use parking_lot::{Condvar, Mutex};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A file system whose syncs can be held up, for tests.
#[derive(Clone)]
pub struct StuckFiles {
    inner: Arc<dyn Files>,
    gate: Arc<Gate>,
}

#[derive(Default)]
struct Gate {
    state: Mutex<State>,
    opened: Condvar,
}

#[derive(Default)]
struct State {
    shut: bool,
    /// Number of syncs being held up.
    held: usize,
}

/// Holds up all syncs until it is dropped.
#[must_use = "syncs end again as soon as it is dropped"]
pub struct Stuck(Arc<Gate>);

impl Stuck {
    /// Whether a sync has begun and is held up.
    pub fn holds_a_sync(&self) -> bool {
        self.0.state.lock().held > 0
    }
}

impl Drop for Stuck {
    fn drop(&mut self) {
        self.0.state.lock().shut = false;
        self.0.opened.notify_all();
    }
}

impl StuckFiles {
    /// Wraps `inner`.
    pub fn new(inner: Arc<dyn Files>) -> StuckFiles {
        StuckFiles { inner, gate: Arc::default() }
    }

    /// Holds up all syncs until the result is dropped.
    pub fn stick(&self) -> Stuck {
        self.gate.state.lock().shut = true;
        Stuck(self.gate.clone())
    }

    fn wrap(&self, inner: Box<dyn LogFile>) -> Box<dyn LogFile> {
        Box::new(StuckFile { inner, gate: self.gate.clone() })
    }
}

impl Files for StuckFiles {
    fn create(&self, path: &Path, bytes: u64) -> io::Result<Box<dyn LogFile>> {
        self.inner.create(path, bytes).map(|file| self.wrap(file))
    }

    fn reopen(&self, path: &Path) -> io::Result<Box<dyn LogFile>> {
        self.inner.reopen(path).map(|file| self.wrap(file))
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn ReadFile>> {
        self.inner.open_read(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<Listed>> {
        self.inner.list(folder)
    }

    fn truncate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        self.inner.truncate(path, bytes)
    }

    fn sync_dir(&self, folder: &Path) -> io::Result<()> {
        self.inner.sync_dir(folder)
    }

    fn make_dir(&self, folder: &Path) -> io::Result<()> {
        self.inner.make_dir(folder)
    }
}

struct StuckFile {
    inner: Box<dyn LogFile>,
    gate: Arc<Gate>,
}

impl LogFile for StuckFile {
    fn use_cache(&self) -> io::Result<()> {
        self.inner.use_cache()
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.inner.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.gate.state.lock();
        state.held += 1;
        while state.shut {
            self.gate.opened.wait(&mut state);
        }
        state.held -= 1;
        drop(state);
        self.inner.sync()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.inner.bytes()
    }
}
