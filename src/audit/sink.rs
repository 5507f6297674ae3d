//! Writes entries to the audit file, or to the node's log.

use super::Entry;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How every line begins.
const LINE_START: &[u8] = b"{\"at\":";

/// Where entries go.
#[derive(Debug, Default)]
pub(super) struct Sink {
    path: PathBuf,
    /// `None`: the node's log.
    file: Option<File>,
    /// Whether the last write to the file has failed.
    is_failing: bool,
}

impl Sink {
    /// Opens a file; the empty path stands for the node's log.
    pub(super) fn open(path: &Path) -> io::Result<Sink> {
        let file = (!path.as_os_str().is_empty()).then(|| open(path)).transpose()?;
        Ok(Sink { path: path.into(), file, is_failing: false })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes entries. Those that the file does not take go to the node's log.
    pub(super) fn write(&mut self, entries: &[Arc<Entry>]) {
        if entries.is_empty() {
            return;
        }
        if let Some(file) = &mut self.file {
            let Err(error) = append(&self.path, file, entries) else {
                self.is_failing = false;
                return;
            };
            if !std::mem::replace(&mut self.is_failing, true) {
                let path = self.path.display();
                tracing::error!(%path, %error, "cannot write guard.audit_file; using this log");
            }
        }
        for entry in entries {
            tracing::info!(target: "audit", "{}", entry.json());
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    // Opening a named pipe must not block.
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(0o600).custom_flags(libc::O_NONBLOCK);
    let file = options.open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    // A wrong path must not damage a data file or a configuration.
    let mut start = [0; LINE_START.len()];
    let len = file.read_at(&mut start, 0)?;
    if !LINE_START.starts_with(&start[..len]) {
        return Err(io::Error::other("it contains something other than an audit log"));
    }
    Ok(file)
}

/// Appends to the file at `path`, which is opened again if it was renamed or deleted.
fn append(path: &Path, file: &mut File, entries: &[Arc<Entry>]) -> io::Result<()> {
    let mut own = file.metadata()?;
    if !fs::metadata(path).is_ok_and(|now| (now.dev(), now.ino()) == (own.dev(), own.ino())) {
        *file = open(path)?;
        own = file.metadata()?;
    }
    let text: String = entries.iter().map(|entry| entry.json() + "\n").collect();
    // A full disk must not leave half a line behind.
    file.write_all(text.as_bytes()).inspect_err(|_| drop(file.set_len(own.len())))
}
