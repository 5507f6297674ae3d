//! Writes a snapshot: all items, group by group, each in its state at the end of its walk, while
//! commands continue. Knows the engine only through its walks.
//!
//! The file begins like a segment. The effects of each group follow in parts, and a `Base`
//! completes the group; a `Truncate` revokes what was written of its group so far. The last frame
//! is a `Synced` that contains its own offset and, as its sequence number, the number of the first
//! segment needed by the snapshot plus one. A file without it does not count. The file gets its
//! final name when all of it is on disk.

pub mod chunk;
mod file;

use super::files::Files;
use super::segment::{self, FileKind, number_before};
use crate::limits::{SNAPSHOT_FRAME_BYTES, SNAPSHOT_RESTARTS_MAX, SNAPSHOT_TIME_MARGIN_MS};
use cluster::record::{Epoch, GroupTime, Header, Kind, Salt, Seq};
use cluster::slot::Group;
use crabcache_engine::engine::{Engine, WalkChunk, WalkId, WalkStep};
use crabcache_protocol::command::Time;
use file::SnapshotFile;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

/// Folder of snapshots within the data folder.
pub const FOLDER: &str = "snapshots";

/// Name of a snapshot in its folder.
pub fn file_name(number: u64) -> String {
    FileKind::Snapshot.name(number)
}

/// Name of a snapshot while it is being written.
pub fn unfinished_name(number: u64) -> String {
    format!("{}.tmp", file_name(number))
}

/// Number of the snapshot with this name.
pub fn number_of(name: &str) -> Option<u64> {
    FileKind::Snapshot.number(name)
}

/// Whether this is the name of an unfinished snapshot, whose content does not count.
pub fn is_unfinished(name: &str) -> bool {
    number_before(name, ".snap.tmp").is_some()
}

/// Destination of a snapshot.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The file system.
    pub files: &'a dyn Files,
    /// Folder of snapshots, which must exist.
    pub folder: &'a Path,
    /// Number of the snapshot; higher than all existing ones.
    pub number: u64,
    /// Random salt of its frames.
    pub salt: Salt,
}

/// Services that writing a snapshot needs. Called without any lock of the engine.
pub trait Host {
    /// The current time.
    fn now(&self) -> Time;

    /// Reports bytes that were written or are about to be. May wait, and may end the snapshot.
    fn pace(&mut self, bytes: u64) -> ControlFlow<()>;

    /// Reports whether the current group is being written again because it changed too fast. A
    /// rate limit should not apply then, or a busy pinned database would never be complete.
    fn set_repeating(&mut self, is_repeating: bool) {
        let _ = is_repeating;
    }

    /// Returns when the log is on disk up to these records. Otherwise the snapshot could contain
    /// half of a command whose other half, in another group, is lost in a crash.
    ///
    /// # Errors
    /// When the log cannot be written; the snapshot then does not come to be.
    fn wait_durable(&mut self, groups: &[(Group, Epoch, Seq)]) -> io::Result<()>;

    /// Number of the current log segment. A snapshot of all groups that begins now contains all
    /// records of earlier segments. 0 if unknown, or if there is no log.
    fn log_number(&self) -> u64 {
        0
    }
}

/// A snapshot that is on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotDone {
    /// Its number.
    pub number: u64,
    /// Size of the file.
    pub bytes: u64,
    /// The groups in it, with their last records.
    pub groups: Vec<(Group, Epoch, Seq)>,
    /// First segment needed by the snapshot; 0 if unknown.
    pub log_from: u64,
}

/// Why a snapshot was not written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file or the folder could not be written.
    #[error("{path}: {1}", path = .0.display())]
    File(PathBuf, io::Error),
    /// The log, which must be on disk first, could not be written.
    #[error("cannot write the WAL: {0}")]
    Log(io::Error),
    /// This group changed faster than it could be written.
    #[error("group {} changes faster than it can be written", .0.number())]
    Overrun(Group),
    /// The snapshot was cancelled.
    #[error("cancelled: the node is shutting down")]
    Stopped,
}

/// Writes a snapshot of these groups. The log must be recording.
///
/// # Errors
/// Why there is none; nothing of it is left, as far as the file system lets itself be cleaned.
pub fn write(
    engine: &Engine,
    target: &Target<'_>,
    groups: impl Iterator<Item = Group>,
    host: &mut dyn Host,
) -> Result<SnapshotDone, SnapshotError> {
    let path = target.folder.join(unfinished_name(target.number));
    let written = write_unfinished(engine, target, &path, groups, host)
        .and_then(|done| finish(target, &path, host, done));
    if written.is_err() {
        // An unfinished file does not count, and the next start removes it.
        let _ = target.files.remove(&path);
    }
    written
}

fn write_unfinished(
    engine: &Engine,
    target: &Target<'_>,
    path: &Path,
    groups: impl Iterator<Item = Group>,
    host: &mut dyn Host,
) -> Result<SnapshotDone, SnapshotError> {
    let failed = |error| SnapshotError::File(path.to_owned(), error);
    let created_ms = host.now().0;
    let header = segment::Header { salt: target.salt, number: target.number, created_ms };
    let mut file = SnapshotFile::create(target.files, path, &header).map_err(failed)?;
    let (number, log_from) = (target.number, host.log_number());
    let mut done = SnapshotDone { number, bytes: 0, groups: Vec::new(), log_from };
    let (mut chunk, mut skipped) = (WalkChunk::default(), Vec::new());
    for group in groups {
        let writer = GroupWriter { engine, group };
        let written = writer.write(&mut file, &mut chunk, host).map_err(|why| match why {
            Why::File(error) => failed(error),
            Why::Overrun => SnapshotError::Overrun(group),
            Why::Stopped => SnapshotError::Stopped,
        })?;
        match written {
            Some((epoch, seq)) => done.groups.push((group, epoch, seq)),
            // The log that mentions dropped groups may be deleted only after this is on disk.
            None => skipped.push((group, Epoch(0), Seq(0))),
        }
    }
    if !skipped.is_empty() {
        host.wait_durable(&skipped).map_err(SnapshotError::Log)?;
    }
    done.bytes = file.finish(log_from).map_err(failed)?;
    Ok(done)
}

/// Gives a complete file its final name.
fn finish(
    target: &Target<'_>,
    path: &Path,
    host: &mut dyn Host,
    done: SnapshotDone,
) -> Result<SnapshotDone, SnapshotError> {
    let files = target.files;
    let named = target.folder.join(file_name(target.number));
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |error| SnapshotError::File(path, error)
    };
    files.truncate(path, done.bytes).map_err(failed(path))?;
    host.wait_durable(&done.groups).map_err(SnapshotError::Log)?;
    files.rename(path, &named).map_err(failed(path))?;
    if let Err(error) = files.sync_dir(target.folder) {
        // The file is complete, but its name may not be durable.
        let _ = files.remove(&named);
        return Err(failed(target.folder)(error));
    }
    Ok(done)
}

/// Why a group was not written.
enum Why {
    File(io::Error),
    Overrun,
    Stopped,
}

impl From<io::Error> for Why {
    fn from(error: io::Error) -> Why {
        Why::File(error)
    }
}

/// A walk, which ends when this is dropped.
struct Walk<'a> {
    engine: &'a Engine,
    id: WalkId,
}

impl Drop for Walk<'_> {
    fn drop(&mut self) {
        self.engine.end_walk(self.id);
    }
}

/// Writes one group.
struct GroupWriter<'a> {
    engine: &'a Engine,
    group: Group,
}

impl GroupWriter<'_> {
    /// Writes the group in its state at one record of its log. If this node does not have all of
    /// it, nothing that counts is written.
    fn write(
        &self,
        file: &mut SnapshotFile,
        chunk: &mut WalkChunk,
        host: &mut dyn Host,
    ) -> Result<Option<(Epoch, Seq)>, Why> {
        for restarts in 0..=SNAPSHOT_RESTARTS_MAX {
            host.set_repeating(restarts > 0);
            if !self.engine.is_whole(self.group) {
                return Ok(None);
            }
            if let Some(position) = self.try_write(file, chunk, host)? {
                return Ok(Some(position));
            }
            let time = GroupTime(host.now().0);
            file.control(&self.header(Kind::Truncate, Epoch(1), Seq(0), time))?;
        }
        Err(Why::Overrun)
    }

    /// Writes the group; `None` if it changed too fast.
    fn try_write(
        &self,
        file: &mut SnapshotFile,
        chunk: &mut WalkChunk,
        host: &mut dyn Host,
    ) -> Result<Option<(Epoch, Seq)>, Why> {
        let began = GroupTime(host.now().0.saturating_sub(SNAPSHOT_TIME_MARGIN_MS));
        let (epoch, _, _) = self.engine.log_position(self.group);
        let effects = self.header(Kind::Effects, epoch, Seq(0), began);
        let walk = Walk { engine: self.engine, id: self.engine.begin_walk(self.group) };
        chunk.clear();
        loop {
            let before = chunk.len();
            let step = self.engine.walk_step(walk.id, host.now(), chunk);
            if step == WalkStep::Overrun {
                return Ok(None);
            }
            // Pause after each step, so that others wait for the CPU for one step at most.
            if chunk.len() > before {
                pace(host, (chunk.len() - before) as u64)?;
            }
            if step == WalkStep::More && chunk.len() < SNAPSHOT_FRAME_BYTES / 2 {
                continue;
            }
            for part in chunk::split(chunk, SNAPSHOT_FRAME_BYTES) {
                file.put(&effects, &part)?;
            }
            chunk.clear();
            chunk.bytes.shrink_to(2 * SNAPSHOT_FRAME_BYTES);
            if let WalkStep::End { epoch, seq, time } = step {
                let bytes = file.control(&self.header(Kind::Base, epoch, seq, time))?;
                pace(host, bytes)?;
                return Ok(Some((epoch, seq)));
            }
        }
    }

    fn header(&self, kind: Kind, epoch: Epoch, seq: Seq, time: GroupTime) -> Header {
        Header { kind, group: self.group, epoch, seq, time }
    }
}

fn pace(host: &mut dyn Host, bytes: u64) -> Result<(), Why> {
    match host.pace(bytes) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(Why::Stopped),
    }
}
