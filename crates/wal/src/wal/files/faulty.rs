//! For tests: a file system in which chosen calls fail.

use super::{AlignedBytes, Files, Listed, LogFile, ReadFile};
use crate::limits::WAL_BLOCK_BYTES;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A kind of call. Each kind is counted separately, over all files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// [`Files::create`].
    Create,
    /// [`Files::reopen`].
    Reopen,
    /// [`Files::open_read`].
    OpenRead,
    /// [`Files::rename`].
    Rename,
    /// [`Files::remove`].
    Remove,
    /// [`Files::list`].
    List,
    /// [`Files::truncate`].
    Truncate,
    /// [`Files::sync_dir`].
    SyncDir,
    /// [`Files::make_dir`].
    MakeDir,
    /// [`LogFile::write_at`].
    Write,
    /// [`LogFile::sync`].
    Sync,
    /// [`ReadFile::read_at`].
    Read,
}

impl Call {
    /// All of them.
    pub const ALL: [Call; 12] = [
        Call::Create,
        Call::Reopen,
        Call::OpenRead,
        Call::Rename,
        Call::Remove,
        Call::List,
        Call::Truncate,
        Call::SyncDir,
        Call::MakeDir,
        Call::Write,
        Call::Sync,
        Call::Read,
    ];
}

/// The effect of a failing call. Calls that write nothing simply fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Has no effect and returns this system error.
    Error(i32),
    /// Writes this many bytes and reports a full disk.
    Short(usize),
    /// Writes this many bytes, then the power fails: this call and all later ones return an error
    /// until the plan changes.
    Torn(usize),
}

/// A series of calls that fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of call.
    pub call: Call,
    /// Number of the first failing call, counted from 0.
    pub nth: u64,
    /// Number of consecutive failures.
    pub times: u64,
    /// The effect of the failure.
    pub outcome: Outcome,
}

/// A file system in which some calls fail, for tests.
#[derive(Clone)]
pub struct FaultyFiles {
    inner: Arc<dyn Files>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    plan: Vec<Fault>,
    dark: bool,
    counts: BTreeMap<Call, u64>,
}

impl FaultyFiles {
    /// Wraps `inner`; the calls in `plan` fail.
    pub fn new(inner: Arc<dyn Files>, plan: Vec<Fault>) -> FaultyFiles {
        let state = State { plan, dark: false, counts: BTreeMap::new() };
        FaultyFiles { inner, state: Arc::new(Mutex::new(state)) }
    }

    /// Number of calls of this kind, including failed ones.
    pub fn calls(&self, call: Call) -> u64 {
        self.state.lock().counts.get(&call).copied().unwrap_or(0)
    }

    /// Replaces the plan. Calls continue to be counted.
    pub fn plan(&self, plan: Vec<Fault>) {
        let mut state = self.state.lock();
        (state.plan, state.dark) = (plan, false);
    }

    fn pass(&self, call: Call) -> io::Result<()> {
        pass(&self.state, call)
    }

    fn wrap(&self, path: &Path, inner: Box<dyn LogFile>) -> io::Result<Box<dyn LogFile>> {
        let reader = self.inner.open_read(path)?;
        Ok(Box::new(FaultyFile { inner, reader, state: self.state.clone() }))
    }
}

/// Counts a call and returns its planned outcome.
fn outcome(state: &Mutex<State>, call: Call) -> Option<Outcome> {
    let mut state = state.lock();
    let count = state.counts.entry(call).or_default();
    let at = *count;
    *count += 1;
    if state.dark {
        return Some(Outcome::Error(libc::EIO));
    }
    let due =
        |fault: &&Fault| fault.call == call && at >= fault.nth && at - fault.nth < fault.times;
    let outcome = state.plan.iter().find(due).map(|fault| fault.outcome);
    state.dark = matches!(outcome, Some(Outcome::Torn(_)));
    outcome
}

fn pass(state: &Mutex<State>, call: Call) -> io::Result<()> {
    match outcome(state, call) {
        None => Ok(()),
        Some(Outcome::Error(code)) => Err(io::Error::from_raw_os_error(code)),
        Some(Outcome::Short(_) | Outcome::Torn(_)) => Err(io::Error::from_raw_os_error(libc::EIO)),
    }
}

impl Files for FaultyFiles {
    fn create(&self, path: &Path, bytes: u64) -> io::Result<Box<dyn LogFile>> {
        self.pass(Call::Create)?;
        self.wrap(path, self.inner.create(path, bytes)?)
    }

    fn reopen(&self, path: &Path) -> io::Result<Box<dyn LogFile>> {
        self.pass(Call::Reopen)?;
        self.wrap(path, self.inner.reopen(path)?)
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn ReadFile>> {
        self.pass(Call::OpenRead)?;
        let inner = self.inner.open_read(path)?;
        Ok(Box::new(FaultyReader { inner, state: self.state.clone() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.pass(Call::Rename)?;
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.pass(Call::Remove)?;
        self.inner.remove(path)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<Listed>> {
        self.pass(Call::List)?;
        self.inner.list(folder)
    }

    fn truncate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        self.pass(Call::Truncate)?;
        self.inner.truncate(path, bytes)
    }

    fn sync_dir(&self, folder: &Path) -> io::Result<()> {
        self.pass(Call::SyncDir)?;
        self.inner.sync_dir(folder)
    }

    fn make_dir(&self, folder: &Path) -> io::Result<()> {
        self.pass(Call::MakeDir)?;
        self.inner.make_dir(folder)
    }
}

struct FaultyFile {
    inner: Box<dyn LogFile>,
    reader: Box<dyn ReadFile>,
    state: Arc<Mutex<State>>,
}

impl FaultyFile {
    /// Writes the first `keep` bytes and leaves the rest of the file unchanged.
    fn write_some(&self, bytes: &[u8], offset: u64, keep: usize) -> io::Result<()> {
        let keep = keep.min(bytes.len());
        if !offset.is_multiple_of(WAL_BLOCK_BYTES as u64) {
            return self.inner.write_at(&bytes[..keep], offset);
        }
        let mut some = AlignedBytes::zeroed(keep);
        let mut held = 0;
        while held < some.len() {
            match self.reader.read_at(&mut some[held..], offset + held as u64)? {
                0 => break,
                read => held += read,
            }
        }
        some[..keep].copy_from_slice(&bytes[..keep]);
        self.inner.write_at(&some, offset)
    }
}

impl LogFile for FaultyFile {
    fn use_cache(&self) -> io::Result<()> {
        self.inner.use_cache()
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        match outcome(&self.state, Call::Write) {
            None => self.inner.write_at(bytes, offset),
            Some(Outcome::Error(code)) => Err(io::Error::from_raw_os_error(code)),
            Some(Outcome::Short(keep)) => {
                self.write_some(bytes, offset, keep)?;
                Err(io::Error::from_raw_os_error(libc::ENOSPC))
            }
            Some(Outcome::Torn(keep)) => {
                self.write_some(bytes, offset, keep)?;
                Err(io::Error::from_raw_os_error(libc::EIO))
            }
        }
    }

    fn sync(&self) -> io::Result<()> {
        pass(&self.state, Call::Sync)?;
        self.inner.sync()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.inner.bytes()
    }
}

struct FaultyReader {
    inner: Box<dyn ReadFile>,
    state: Arc<Mutex<State>>,
}

impl ReadFile for FaultyReader {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        pass(&self.state, Call::Read)?;
        self.inner.read_at(bytes, offset)
    }

    fn bytes(&self) -> io::Result<u64> {
        self.inner.bytes()
    }
}
