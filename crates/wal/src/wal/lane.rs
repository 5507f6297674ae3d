//! Writes frames into log segments and tracks how far they are on disk. One thread at a time uses
//! a lane. It knows the length of a frame, not its content.
//!
//! There are three steps. `put` copies frames to a buffer of whole blocks. `write` passes the
//! buffer to the system; the last block is padded with zeros and kept, because direct writes repeat
//! it with the next data. `sync` returns when everything is on disk. After a failed write or sync,
//! the content of the file after the last sync is unknown: it is never written again, and
//! `fail_over` starts another file.

mod pool;
mod start;

use super::files::{AlignedBytes, LogFile};
use super::segment::{HEADER_BYTES, Header};
use crate::limits::sync::WAL_FILL_AHEAD_BYTES;
use crate::limits::{WAL_BLOCK_BYTES, WAL_LANE_BUFFER_BYTES};
use cluster::record::frame::FrameWriter;
use cluster::record::{Epoch, GroupTime, Header as RecordHeader, Kind, Salt, Seq};
use cluster::slot::Group;
use parking_lot::Mutex;
use pool::{Pool, Taken};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Largest size of a frame that records how far the file is synced.
const NOTE_BYTES_MAX: u64 = 32;

const _: () = assert!((NOTE_BYTES_MAX as usize) < WAL_BLOCK_BYTES);

/// Settings of a lane.
#[derive(Clone, Debug)]
pub struct LaneOptions {
    /// The folder of the log.
    pub folder: PathBuf,
    /// Number of the first segment; higher than all existing ones.
    pub first_number: u64,
    /// Bytes of a segment, header included; rounded up to whole blocks.
    pub segment_bytes: u64,
    /// Whether each write is synced. Then the page cache is bypassed, and zeros are written ahead.
    pub is_direct: bool,
}

/// Source of random salts for segments.
pub type Salts = Box<dyn FnMut() -> u32 + Send>;
/// Returns the time in milliseconds since the Unix epoch.
pub type NowMs = Box<dyn FnMut() -> u64 + Send>;

/// The writing end of the log.
pub struct Lane {
    pool: Arc<Mutex<Pool>>,
    folder: PathBuf,
    salts: Salts,
    now_ms: NowMs,
    segment: Segment,
    buffer: Buffer,
    /// Zeros to write ahead; `None` if the lane writes to the page cache.
    zeros: Option<AlignedBytes>,
    /// Bytes of the current frame that are still missing.
    frame_left: usize,
    /// Whether the segment must not be written any more.
    failed: bool,
    /// The frame with which the log must begin, until it is on disk.
    first_frame: Option<Vec<u8>>,
    /// The numbers and sizes of the segments that were left since [`Lane::take_closed`].
    closed: Vec<(u64, u64)>,
}

/// The segment being written. `synced <= whole <= position <= bytes`, apart from an unfinished
/// frame.
struct Segment {
    file: Arc<dyn LogFile>,
    path: PathBuf,
    header: Header,
    bytes: u64,
    /// Everything before this offset is on disk.
    synced: u64,
    /// The system has all frames before this offset, and no sync of them has failed.
    written: u64,
    /// The last synced offset recorded in the file itself; 0: none.
    noted: u64,
    /// End of the last sync marker if nothing follows it; 0: none.
    marked: u64,
    /// Everything before this offset was written at least once; a multiple of a block.
    filled: u64,
}

/// Data that was put but not written, and the block to write again.
struct Buffer {
    bytes: AlignedBytes,
    /// Offset of the buffer in the file.
    base: u64,
    filled: usize,
    /// How many of its bytes are in the file.
    written: usize,
    is_direct: bool,
}

/// A sync of what a lane has written. The lane can go on writing while it runs.
pub struct PendingSync {
    file: Arc<dyn LogFile>,
    position: u64,
}

impl PendingSync {
    /// Waits for the disk. Pass the result to [`Lane::end_sync`].
    ///
    /// # Errors
    /// As the system says.
    pub fn run(self) -> io::Result<u64> {
        self.file.sync().map(|()| self.position)
    }
}

/// The files of a lane that are not in use. Work on them is slow, and does not need the lane.
pub struct Spares {
    pool: Arc<Mutex<Pool>>,
    /// The number of the lane's segment.
    current: u64,
}

impl Spares {
    /// Creates the file for the next segment, unless there is one.
    ///
    /// # Errors
    /// When that fails, which does not concern the current segment.
    pub fn prepare(&self) -> Result<(), LaneError> {
        self.pool.lock().prepare(self.current + 1)
    }

    /// Recycles or deletes a segment that is no longer needed.
    ///
    /// # Errors
    /// When that fails; the call may be repeated.
    pub fn retire(&self, number: u64) -> Result<(), LaneError> {
        assert!(number < self.current, "the segment at hand is needed");
        self.pool.lock().retire(number)
    }
}

/// What a lane was doing when it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Creating or listing the folder.
    Folder,
    /// Creating, opening, filling or renaming a segment.
    Create,
    /// Writing frames.
    Write,
    /// Syncing frames.
    Sync,
    /// Deleting or recycling an unneeded segment.
    Retire,
    /// Truncating an abandoned segment after its last sync.
    Truncate,
    /// Nothing: the segment was abandoned after an earlier error, and only `fail_over` helps.
    GivenUp,
}

impl Operation {
    /// How an error message describes a failure of this operation.
    fn failure(self) -> &'static str {
        match self {
            Operation::Folder => "cannot open the directory",
            Operation::Create => "cannot create the segment",
            Operation::Write => "write failed",
            Operation::Sync => "fsync failed",
            Operation::Retire => "cannot retire the segment",
            Operation::Truncate => "cannot truncate",
            Operation::GivenUp => "closed for writing",
        }
    }
}

/// Why an operation of a lane failed.
#[derive(Debug, thiserror::Error)]
#[error("{}: {}: {source}", .path.display(), .operation.failure())]
pub struct LaneError {
    /// The file or folder.
    pub path: PathBuf,
    /// The operation.
    pub operation: Operation,
    /// The system's error.
    pub source: io::Error,
}

impl LaneError {
    fn of(path: &Path, operation: Operation) -> impl FnOnce(io::Error) -> LaneError {
        move |source| LaneError { path: path.to_owned(), operation, source }
    }
}

impl Lane {
    /// Starts a frame of exactly this size and returns the salt that it must contain. If it does
    /// not fit into the current segment, the next one begins, after the current one was synced. A
    /// frame larger than any segment gets one of its own size.
    ///
    /// # Errors
    /// As [`Lane::sync`]; or when the next segment cannot be made: then the lane is as it was, and
    /// the call may be repeated.
    pub fn begin_frame(&mut self, frame_bytes: usize) -> Result<Salt, LaneError> {
        self.check()?;
        assert_eq!(self.frame_left, 0, "one frame at a time");
        assert!(frame_bytes > 0, "a frame has a head");
        if !self.has_space_for(frame_bytes) {
            self.sync()?;
            let own = (HEADER_BYTES as u64 + 2 * NOTE_BYTES_MAX + frame_bytes as u64)
                .next_multiple_of(WAL_BLOCK_BYTES as u64);
            self.begin_segment(own)?;
        }
        self.frame_left = frame_bytes;
        Ok(self.segment.header.salt)
    }

    /// Whether frames of this total size fit into the current segment.
    pub fn has_space_for(&self, bytes: usize) -> bool {
        self.position() + bytes as u64 + NOTE_BYTES_MAX <= self.segment.bytes
    }

    /// Appends bytes to the current frame, and writes the buffer when it is full.
    ///
    /// # Errors
    /// When writing fails: the segment is given up.
    pub fn put(&mut self, bytes: &[u8]) -> Result<(), LaneError> {
        self.check()?;
        assert!(bytes.len() <= self.frame_left, "no more than was announced");
        self.append(bytes)?;
        self.frame_left -= bytes.len();
        Ok(())
    }

    /// Passes all data in the buffer to the system.
    ///
    /// # Errors
    /// When that fails: the segment is given up.
    pub fn write(&mut self) -> Result<(), LaneError> {
        self.check()?;
        let written = self.buffer.write(&*self.segment.file);
        if written.is_ok() && self.frame_left == 0 {
            self.segment.written = self.position();
        }
        self.or_give_up(written, Operation::Write)
    }

    /// Returns when all data is on disk. Call it only between two frames. It first records in the
    /// segment how far the previous sync reached, so that a reader can distinguish an interrupted
    /// write from damage.
    ///
    /// # Errors
    /// When writing or syncing fails: the segment is given up.
    pub fn sync(&mut self) -> Result<(), LaneError> {
        self.begin_sync()?.map_or(Ok(()), |sync| self.end_sync(sync.run()))
    }

    /// The part of [`Lane::sync`] before it waits; `None` if all is on disk. The segment must stay
    /// the same until [`Lane::end_sync`].
    ///
    /// # Errors
    /// When writing fails: the segment is given up.
    pub fn begin_sync(&mut self) -> Result<Option<PendingSync>, LaneError> {
        self.check()?;
        assert_eq!(self.frame_left, 0, "a frame is synced whole");
        if self.position() == self.segment.synced {
            return Ok(None);
        }
        let Segment { synced, noted, marked, .. } = self.segment;
        if noted != synced && marked != synced {
            self.note()?;
        }
        self.write_for_sync().map(Some)
    }

    /// Takes the result of [`PendingSync::run`].
    ///
    /// # Errors
    /// When that has failed: the segment is given up.
    pub fn end_sync(&mut self, result: io::Result<u64>) -> Result<(), LaneError> {
        let synced = result.map(|position| self.segment.synced = position);
        if synced.is_err() {
            self.segment.written = 0;
        }
        self.or_give_up(synced, Operation::Sync)
    }

    /// Records in the segment how far it is synced, when no more data is expected for now. After
    /// that, anything unreadable before the marker is damage, never an interrupted write. Does
    /// nothing if this was already done, or if there is unsynced data.
    ///
    /// # Errors
    /// When writing or syncing fails: the segment is given up.
    pub fn mark_synced(&mut self) -> Result<(), LaneError> {
        self.begin_mark()?.map_or(Ok(()), |sync| self.end_sync(sync.run()))
    }

    /// Like [`Lane::begin_sync`], for [`Lane::mark_synced`].
    ///
    /// # Errors
    /// When writing fails: the segment is given up.
    pub fn begin_mark(&mut self) -> Result<Option<PendingSync>, LaneError> {
        self.check()?;
        let (position, Segment { synced, marked, .. }) = (self.position(), &self.segment);
        let nothing = position == HEADER_BYTES as u64 || position == *marked;
        if nothing || position != *synced || !self.has_space_for(0) {
            return Ok(None);
        }
        self.note()?;
        self.segment.marked = self.position();
        self.write_for_sync().map(Some)
    }

    fn note(&mut self) -> Result<(), LaneError> {
        self.append(&note(self.segment.synced, self.segment.header.salt))?;
        self.segment.noted = self.segment.synced;
        Ok(())
    }

    fn write_for_sync(&mut self) -> Result<PendingSync, LaneError> {
        self.write()?;
        Ok(PendingSync { file: self.segment.file.clone(), position: self.position() })
    }

    /// Writes zeros ahead of a direct lane if a whole step is missing, and returns whether it did.
    ///
    /// # Errors
    /// When that fails, which does not concern the frames of the segment.
    pub fn fill_ahead(&mut self) -> Result<bool, LaneError> {
        let Some(zeros) = self.zeros.as_deref().filter(|_| !self.failed) else { return Ok(false) };
        let position = self.buffer.base + self.buffer.filled as u64;
        let begun = position.next_multiple_of(WAL_BLOCK_BYTES as u64);
        let segment = &mut self.segment;
        let from = segment.filled.max(begun);
        let step = (zeros.len() as u64).min(segment.bytes.saturating_sub(from));
        if step == 0 || from + step > begun + WAL_FILL_AHEAD_BYTES {
            return Ok(false);
        }
        // An error is ignored, because zeros only make syncs cheaper.
        segment.filled = from + step;
        let written = segment.file.write_at(&zeros[..step as usize], from);
        written.map_err(LaneError::of(&segment.path, Operation::Create))?;
        Ok(true)
    }

    /// Its files that are not in use.
    pub fn spares(&self) -> Spares {
        Spares { pool: self.pool.clone(), current: self.number() }
    }

    /// Abandons the current segment and starts the next one: after an error, or to test whether the
    /// disk works again. Truncates the old segment after its last sync and returns how many bytes
    /// of frames were removed, including the current frame. The caller must write them again, or
    /// replace them by snapshots.
    ///
    /// # Errors
    /// When that fails; the old segment then stays given up, and the call may be repeated.
    pub fn fail_over(&mut self) -> Result<u64, LaneError> {
        self.failed = true;
        // Written records may have been acknowledged, so keep them if they can be synced.
        let written = std::mem::take(&mut self.segment.written);
        if written > self.segment.synced && !self.buffer.is_direct {
            let sync = PendingSync { file: self.segment.file.clone(), position: written };
            self.segment.synced = sync.run().unwrap_or(self.segment.synced);
        }
        let lost = self.position() - self.segment.synced;
        if lost > 0 {
            let cut = self.pool.lock().files().truncate(&self.segment.path, self.segment.synced);
            cut.map_err(LaneError::of(&self.segment.path, Operation::Truncate))?;
        }
        self.begin_segment(0)?;
        self.frame_left = 0;
        self.failed = false;
        self.write_first_frame()?;
        Ok(lost)
    }

    /// Sets the size of further segments. Only those of the configured size are made in advance.
    pub(super) fn resize(&mut self, bytes: u64) {
        self.pool.lock().resize(bytes);
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The size of the current segment's file.
    pub(super) fn segment_bytes(&self) -> u64 {
        self.segment.bytes
    }

    /// The size of the files that wait to become segments.
    pub(super) fn spare_bytes(&self) -> u64 {
        self.pool.lock().spare_bytes()
    }

    /// The numbers and sizes of the segments that were left since the last call.
    pub(super) fn take_closed(&mut self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.closed)
    }

    /// Whether the current segment was abandoned.
    pub fn is_failed(&self) -> bool {
        self.failed
    }

    /// Number of the current segment.
    pub fn number(&self) -> u64 {
        self.segment.header.number
    }

    /// Offset of the next byte in the current segment.
    pub fn position(&self) -> u64 {
        self.buffer.base + self.buffer.filled as u64
    }

    /// Everything before this offset of the current segment is on disk, and so are all earlier
    /// segments.
    pub fn synced_offset(&self) -> u64 {
        self.segment.synced
    }

    fn begin_segment(&mut self, bytes_min: u64) -> Result<(), LaneError> {
        let number = self.segment.header.number.wrapping_add(1);
        let (mut pool, salts, now_ms) = (self.pool.lock(), &mut self.salts, &mut self.now_ms);
        let bytes = bytes_min.max(pool.segment_bytes());
        let next = Segment::begin(&mut pool, number, bytes, salts, now_ms)?;
        if !self.buffer.is_direct {
            next.file.use_cache().map_err(LaneError::of(&next.path, Operation::Create))?;
        }
        let left = std::mem::replace(&mut self.segment, next);
        self.closed.extend((left.bytes > 0).then_some((left.header.number, left.bytes)));
        self.buffer.restart();
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), LaneError> {
        let appended = self.buffer.append(bytes, &*self.segment.file);
        self.or_give_up(appended, Operation::Write)
    }

    fn check(&self) -> Result<(), LaneError> {
        if self.failed {
            let source = io::Error::other("an earlier write or sync failed");
            return Err(LaneError::of(&self.segment.path, Operation::GivenUp)(source));
        }
        Ok(())
    }

    fn or_give_up(&mut self, done: io::Result<()>, operation: Operation) -> Result<(), LaneError> {
        self.failed |= done.is_err();
        done.map_err(LaneError::of(&self.segment.path, operation))
    }
}

impl Segment {
    /// Writes a file's header and gives the file its name. Both are on disk when this returns.
    fn begin(
        pool: &mut Pool,
        number: u64,
        bytes: u64,
        salts: &mut Salts,
        now_ms: &mut NowMs,
    ) -> Result<Segment, LaneError> {
        let salt = Salt::new(salts().max(1)).unwrap_or_else(|| unreachable!("it is not 0"));
        let header = Header { salt, number, created_ms: now_ms() };
        let Taken { file, path, written } = pool.take(&header, bytes)?;
        let synced = HEADER_BYTES as u64;
        let filled = if written { bytes } else { synced };
        Ok(Segment {
            file: file.into(),
            path,
            header,
            bytes,
            synced,
            written: 0,
            noted: 0,
            marked: 0,
            filled,
        })
    }
}

impl Buffer {
    fn new(is_direct: bool) -> Buffer {
        let bytes = AlignedBytes::zeroed(WAL_LANE_BUFFER_BYTES);
        Buffer { bytes, base: HEADER_BYTES as u64, filled: 0, written: 0, is_direct }
    }

    /// Clears the buffer for another file.
    fn restart(&mut self) {
        (self.base, self.filled, self.written) = (HEADER_BYTES as u64, 0, 0);
    }

    fn append(&mut self, mut bytes: &[u8], file: &dyn LogFile) -> io::Result<()> {
        while !bytes.is_empty() {
            let fits = bytes.len().min(self.bytes.len() - self.filled);
            let (now, later) = bytes.split_at(fits);
            self.bytes[self.filled..self.filled + fits].copy_from_slice(now);
            self.filled += fits;
            bytes = later;
            if self.filled == self.bytes.len() {
                self.write(file)?;
            }
        }
        Ok(())
    }

    /// Writes the buffer with its last block padded, and keeps that block unless it is full. The
    /// page cache needs each block whole only once, so that it does not read the old content.
    fn write(&mut self, file: &dyn LogFile) -> io::Result<()> {
        if self.written == self.filled {
            return Ok(());
        }
        let from = if self.is_direct { 0 } else { self.written };
        let to = match from > 0 && self.filled <= WAL_BLOCK_BYTES {
            true => self.filled,
            false => self.filled.next_multiple_of(WAL_BLOCK_BYTES),
        };
        self.bytes[self.filled..to].fill(0);
        file.write_at(&self.bytes[from..to], self.base + from as u64)?;
        let whole = self.filled / WAL_BLOCK_BYTES * WAL_BLOCK_BYTES;
        if whole > 0 {
            self.bytes.copy_within(whole..self.filled, 0);
        }
        self.base += whole as u64;
        self.filled -= whole;
        self.written = self.filled;
        Ok(())
    }
}

/// A frame that records how far its file was synced.
fn note(synced: u64, salt: Salt) -> Vec<u8> {
    let mut out = Vec::with_capacity(NOTE_BYTES_MAX as usize);
    let mut frame = FrameWriter::begin(&mut out, salt);
    let Some(group) = Group::new(0) else { unreachable!("there are groups") };
    let (epoch, seq, time) = (Epoch(0), Seq(1), GroupTime(0));
    let header = RecordHeader { kind: Kind::Synced, group, epoch, seq, time };
    let pushed = frame.push(header, &[&synced.to_le_bytes()]);
    assert!(pushed.is_ok(), "eight bytes fit a frame");
    frame.finish();
    assert!(out.len() as u64 <= NOTE_BYTES_MAX, "room was left for it");
    out
}
