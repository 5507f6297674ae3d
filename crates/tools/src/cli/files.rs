//! The files that the tools read and write. All that they create are private to their owner, and
//! `-` means standard input or output.

use super::migrate::MigrateError;
use crabcache_common::folder;
use crabcache_wal::wal::backup::{BackupError, unnamed_file};
use std::fs::{self, File, TryLockError};
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};

pub(super) fn is_standard(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Calls `read` with a path that can be read repeatedly, since a file is verified before it is
/// used. Standard input is copied to a temporary file for that.
pub(super) fn with_input<T>(
    path: &Path,
    read: impl FnOnce(&Path) -> Result<T, MigrateError>,
) -> Result<T, MigrateError> {
    if !is_standard(path) {
        return read(path);
    }
    if io::stdin().is_terminal() {
        return Err(MigrateError::Usage("standard input is a terminal: redirect it".into()));
    }
    let mut copy = Temporary::new(None)?;
    if io::copy(&mut io::stdin(), &mut copy.file).map_err(BackupError::io(&copy.name))? == 0 {
        return Err(MigrateError::Fatal("standard input is empty".into()));
    }
    read(&copy.path()).map_err(|error| match error {
        MigrateError::Fatal(text) => {
            MigrateError::Fatal(text.replace(&*copy.path().to_string_lossy(), "standard input"))
        }
        error => error,
    })
}

/// A file that disappears with the process, however that ends.
pub(super) struct Temporary {
    pub(super) file: File,
    /// What messages call it.
    pub(super) name: PathBuf,
}

impl Temporary {
    /// Creates one in this directory, or else in `TMPDIR`.
    pub(super) fn new(directory: Option<&Path>) -> Result<Temporary, BackupError> {
        let (directory, origin) = match directory {
            Some(directory) => (Path::new(".").join(directory), ""),
            None => (std::env::temp_dir(), " (TMPDIR)"),
        };
        let name = PathBuf::from(format!("a temporary file in {}{origin}", directory.display()));
        Ok(Temporary { file: unnamed_file(&directory).map_err(BackupError::io(&name))?, name })
    }

    /// A path under which this process can open it again.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

/// Standard output, or a file that gets its name only once it is complete and on disk.
pub(super) struct Output {
    pub(super) file: File,
    /// The final path, or the name of standard output in messages.
    pub(super) name: PathBuf,
    /// The path until then. The file is locked, and is removed when this is dropped.
    unfinished: Option<PathBuf>,
}

impl Output {
    pub(super) fn create(path: &Path, may_replace: bool) -> Result<Output, BackupError> {
        if is_standard(path) {
            return Output::standard();
        }
        let refuse = |reason: &str| Err(BackupError::Place(path.to_owned(), reason.to_owned()));
        match path.metadata() {
            Ok(found) if !found.is_file() => {
                return refuse("is not a regular file: name a file, or - for standard output");
            }
            Ok(_) if !may_replace => {
                return refuse("already exists; use --replace to overwrite it");
            }
            _ => {}
        }
        let mut unfinished = path.as_os_str().to_owned();
        unfinished.push(".unfinished");
        if let Ok(earlier) = File::options().write(true).open(&unfinished) {
            if is_locked(&earlier) {
                return refuse("another command is writing it");
            }
            fs::remove_file(&unfinished).map_err(BackupError::io(unfinished.as_ref()))?;
        }
        let file = folder::private_file().create_new(true).open(&unfinished);
        let file = file.map_err(BackupError::io(unfinished.as_ref()))?;
        if is_locked(&file) {
            return refuse("another command is writing it");
        }
        Ok(Output { file, name: path.to_owned(), unfinished: Some(unfinished.into()) })
    }

    fn standard() -> Result<Output, BackupError> {
        let name = PathBuf::from("standard output");
        if io::stdout().is_terminal() {
            return Err(BackupError::Place(name, "is a terminal: redirect it".into()));
        }
        let file = io::stdout().as_fd().try_clone_to_owned().map_err(BackupError::io(&name))?;
        Ok(Output { file: file.into(), name, unfinished: None })
    }

    /// Makes the file durable under its name, and returns that.
    pub(super) fn finish(mut self) -> Result<PathBuf, BackupError> {
        if let Some(unfinished) = &self.unfinished {
            let renamed = self.file.sync_all().and_then(|()| fs::rename(unfinished, &self.name));
            renamed.map_err(BackupError::io(&self.name))?;
            self.unfinished = None;
            self.name.parent().map_or(Ok(()), folder::sync).map_err(BackupError::io(&self.name))?;
        }
        Ok(self.name.clone())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some(unfinished) = &self.unfinished {
            // If this fails, the next attempt removes the file.
            let _ = fs::remove_file(unfinished);
        }
    }
}

/// Takes the file's lock, unless another process has it. Some file systems have no locks.
fn is_locked(file: &File) -> bool {
    matches!(file.try_lock(), Err(TryLockError::WouldBlock))
}

/// Prints a line of the report on writing `output`, without mixing it into the data.
pub(super) fn report_on(output: &Path, line: &str) {
    if is_standard(output) { eprintln!("{line}") } else { super::say(line) }
}
