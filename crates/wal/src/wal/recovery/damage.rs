//! Describes data that recovery could not read, always with file and offset, and the effect on
//! groups. Only the wording is here; the decisions are in `outcome`.

use crate::limits::RECOVERY_READ_BYTES;
use cluster::record::frame::FrameError;
use cluster::slot::Group;
use crabcache_common::folder;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// The place where the log was cut off during a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The last file.
    pub path: PathBuf,
    /// End of the last complete frame.
    pub offset: u64,
    /// Number of written bytes after that, which do not count.
    pub bytes: u64,
    /// Number of complete frames among them.
    pub frames: u64,
}

/// An unreadable place that was once synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file, which may be missing.
    pub path: PathBuf,
    /// Offset in the file; 0 for the whole file.
    pub offset: u64,
    /// Whether the file is a snapshot.
    pub snapshot: bool,
}

/// Why a group is incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// A record is missing before existing ones.
    Gap,
    /// The log continues from a snapshot that is missing or damaged.
    Snapshot,
    /// A record's content could not be decoded.
    Payload,
    /// An unreadable place may have contained its last records.
    Unknown,
}

/// A group that lost data, or may have. It was recovered up to its last good record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corrupt {
    /// Which.
    pub group: Group,
    /// What happened.
    pub why: Why,
    /// File with the damage, or with the first record that could not be used.
    pub path: PathBuf,
    /// Where in that file.
    pub offset: u64,
}

/// Why the log cannot be evaluated at all.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A file could not be read or changed.
    #[error("{}: {source}", .path.display())]
    Io {
        /// Which.
        path: PathBuf,
        /// How.
        source: io::Error,
    },
    /// A file has a version that this program does not read.
    #[error("{}: unsupported format version {version}", .path.display())]
    Version {
        /// Which.
        path: PathBuf,
        /// Its version.
        version: u32,
    },
    /// A complete frame is not understood, because a newer version wrote it.
    #[error(
        "{} at offset {offset}: written by a newer version ({error:?}); nothing was changed",
        .path.display()
    )]
    Unknown {
        /// The file.
        path: PathBuf,
        /// Where in it.
        offset: u64,
        /// The unknown part.
        error: FrameError,
    },
    /// A file changed during recovery, so another process is writing to it.
    #[error("{}: changed while it was being read; is a node running?", .path.display())]
    Changed {
        /// Which.
        path: PathBuf,
    },
}

impl RecoveryError {
    pub(super) fn io(path: &Path, source: io::Error) -> RecoveryError {
        RecoveryError::Io { path: path.to_owned(), source }
    }
}

impl Why {
    /// The reason in one word.
    pub fn name(self) -> &'static str {
        match self {
            Why::Gap => "gap",
            Why::Snapshot => "snapshot",
            Why::Payload => "payload",
            Why::Unknown => "unknown",
        }
    }
}

/// Truncates the file after its last complete frame and syncs it. Complete frames after the cut are
/// saved to a separate file.
///
/// # Errors
/// When the file cannot be changed.
pub fn cut_tail(cut: &Cut) -> io::Result<()> {
    if cut.frames > 0 {
        let mut source = File::open(&cut.path)?;
        source.seek(SeekFrom::Start(cut.offset))?;
        let kept = aside(&cut.path);
        let mut kept = folder::private_file().create_new(true).open(kept)?;
        io::copy(&mut source.take(cut.bytes), &mut kept)?;
        kept.sync_all()?;
        sync_folder(&cut.path)?;
    }
    let file = OpenOptions::new().write(true).open(&cut.path)?;
    file.set_len(cut.offset)?;
    file.sync_all()
}

/// Removes files that were never used. Those that contain only zeros are deleted, others renamed.
///
/// # Errors
/// When one cannot be read, removed or renamed.
pub(super) fn remove_blank(paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        if is_blank(path)? {
            fs::remove_file(path)?;
        } else {
            fs::rename(path, aside(path))?;
        }
        sync_folder(path)?;
    }
    Ok(())
}

/// Whether a file contains only zeros.
///
/// # Errors
/// When it cannot be read.
pub(super) fn is_blank(path: &Path) -> io::Result<bool> {
    let mut reader = BufReader::with_capacity(RECOVERY_READ_BYTES, File::open(path)?);
    loop {
        let bytes = reader.fill_buf()?;
        if bytes.is_empty() {
            return Ok(true);
        }
        if bytes.iter().any(|&byte| byte != 0) {
            return Ok(false);
        }
        let read = bytes.len();
        reader.consume(read);
    }
}

/// An unused name beside `path`, for a file that must be kept but not used.
pub(super) fn aside(path: &Path) -> PathBuf {
    let name = |i: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(".damaged");
        if i > 0 {
            name.push(format!(".{i}"));
        }
        PathBuf::from(name)
    };
    let mut i = 0;
    while name(i).exists() {
        i += 1;
    }
    name(i)
}

/// Syncs the folder that `path` is in.
pub(super) fn sync_folder(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), folder::sync)
}
