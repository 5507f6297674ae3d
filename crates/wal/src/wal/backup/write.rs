//! Produces the bytes of a backup on request, by walking one group after the other. The caller
//! provides the time. Knows no file.

use crate::limits;
use crate::wal::segment::{self, FileKind, HEADER_BYTES};
use crate::wal::snapshot::chunk;
use bytes::Bytes;
use cluster::control::HistoryId;
use cluster::record::frame::{HEAD_BYTES, OpenFrame, seal};
use cluster::record::{Epoch, GroupTime, Header, Kind, Salt, Seq};
use cluster::slot::Group;
use crabcache_engine::engine::{Engine, WalkChunk, WalkId, WalkStep};
use crabcache_protocol::command::Time;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The time of the end marker if the source was a standby that may have lacked data. It is 0 in
/// other backups.
pub(super) const INCOMPLETE_SOURCE: GroupTime = GroupTime(1);

/// A backup in progress. Dropping it ends its walk.
pub struct BackupStream {
    engine: Arc<Engine>,
    salt: Salt,
    /// Whether the engine's log was enabled for this backup.
    owns_log: bool,
    /// Number of bytes produced so far.
    offset: u64,
    /// The current group; past the last one when all are complete.
    group: u16,
    /// The last group, if this is a part of a cluster's backup.
    last_of_part: Option<u16>,
    walk: Option<Walking>,
    restarts: u32,
    finished: bool,
    chunk: WalkChunk,
    out: Parts,
}

#[derive(Clone, Copy, Debug)]
struct Walking {
    id: WalkId,
    /// Header of the parts.
    effects: Header,
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (offset, group) = (self.offset, self.group);
        f.debug_struct("BackupStream")
            .field("offset", &offset)
            .field("group", &group)
            .finish_non_exhaustive()
    }
}

/// Bytes to return; large values are shared.
#[derive(Debug, Default)]
struct Parts {
    whole: Vec<Bytes>,
    open: Vec<u8>,
    bytes: usize,
}

/// Why a backup cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// This group changed faster than it could be read.
    Overrun(Group),
    /// The node is not the primary of this group of a part.
    NotPrimary(Group),
    /// The cluster is a standby, and has only a part of this group.
    Copying(Group),
}

impl BackupStream {
    /// Starts a part of a cluster's backup: a header and these groups, without the end marker.
    pub fn begin_part(
        engine: Arc<Engine>,
        groups: RangeInclusive<Group>,
        salt: Salt,
        now: Time,
    ) -> BackupStream {
        let mut stream = BackupStream::begin(engine, salt, now);
        (stream.group, stream.last_of_part) =
            (groups.start().number(), Some(groups.end().number()));
        stream
    }

    /// Starts a backup. The engine records changes from now on, if it did not before.
    pub fn begin(engine: Arc<Engine>, salt: Salt, now: Time) -> BackupStream {
        let owns_log = !engine.has_log();
        if owns_log {
            engine.open_log();
            engine.count_only();
        }
        let mut block = vec![0; HEADER_BYTES];
        let header = segment::Header { salt, number: 1, created_ms: now.0 };
        header.encode_as(FileKind::Backup, &mut block);
        let out = Parts { whole: Vec::new(), bytes: block.len(), open: block };
        BackupStream {
            engine,
            salt,
            owns_log,
            offset: 0,
            group: 0,
            last_of_part: None,
            walk: None,
            restarts: 0,
            finished: false,
            chunk: WalkChunk::default(),
            out,
        }
    }

    /// Records which cluster wrote the data. Call this before the first read.
    pub fn set_history(&mut self, history: HistoryId) {
        if let Ok(header) = segment::Header::decode_as(FileKind::Backup, &self.out.open) {
            let header = segment::Header { number: history.number(), ..header };
            header.encode_as(FileKind::Backup, &mut self.out.open);
        }
    }

    /// Number of bytes produced.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Number of complete groups.
    pub fn groups_done(&self) -> u16 {
        self.group
    }

    /// Whether the backup is complete.
    pub fn is_finished(&self) -> bool {
        self.finished
    }

    /// Returns the next bytes, about [`limits::BACKUP_CHUNK_BYTES`], in parts. Returns none at the
    /// end.
    ///
    /// # Errors
    /// When a group changes faster than it is read, again and again, or has another primary.
    pub fn read(&mut self, now: Time) -> Result<Vec<Bytes>, Interruption> {
        let mut steps = 0;
        while !self.finished
            && self.out.bytes < limits::BACKUP_CHUNK_BYTES
            && (steps < limits::BACKUP_STEPS_MAX || self.out.bytes == 0)
        {
            steps += 1;
            match Group::from_number(self.group) {
                _ if self.last_of_part.is_some_and(|last| self.group > last) => {
                    self.finished = true
                }
                Some(group) => self.step(group, now)?,
                None => self.close(),
            }
        }
        self.offset += self.out.bytes as u64;
        Ok(self.out.take())
    }

    /// Performs one step of a group's walk.
    fn step(&mut self, group: Group, now: Time) -> Result<(), Interruption> {
        let time = GroupTime(now.0.saturating_sub(limits::SNAPSHOT_TIME_MARGIN_MS));
        let engine = self.engine.clone();
        if engine.is_copying(group) {
            return Err(Interruption::Copying(group));
        }
        let is_stored = self.walk.is_some() || engine.is_whole(group);
        let is_served = || is_stored && engine.serves(group);
        if self.last_of_part.is_some() && self.walk.is_none() && !is_served() {
            return Err(Interruption::NotPrimary(group));
        }
        if !is_stored {
            // A group that is not on this node, or not yet, counts as empty. Readers recognise it
            // by having a time but no record.
            self.end_group(group, Epoch(1), Seq(0), time);
            return Ok(());
        }
        let walk = *self.walk.get_or_insert_with(|| {
            let (epoch, _, _) = engine.log_position(group);
            let effects = Header { kind: Kind::Effects, group, epoch, seq: Seq(0), time };
            Walking { id: engine.begin_walk_of_items(group), effects }
        });
        match engine.walk_step(walk.id, now, &mut self.chunk) {
            WalkStep::More => {
                if self.chunk.len() >= limits::SNAPSHOT_FRAME_BYTES / 2 {
                    self.flush(&walk.effects);
                }
            }
            WalkStep::End { .. } if engine.is_copying(group) => {
                return Err(Interruption::Copying(group));
            }
            WalkStep::End { epoch, seq, time } => {
                self.flush(&walk.effects);
                self.walk = None;
                self.end_group(group, epoch, seq, time);
            }
            WalkStep::Overrun => {
                self.end_walk();
                self.chunk.clear();
                self.restarts += 1;
                if self.restarts > limits::SNAPSHOT_RESTARTS_MAX {
                    return Err(Interruption::Overrun(group));
                }
                self.out.restart_marker(group, now, self.salt);
            }
        }
        Ok(())
    }

    /// Writes the group's position in the log and moves to the next group.
    fn end_group(&mut self, group: Group, epoch: Epoch, seq: Seq, time: GroupTime) {
        let header = Header { kind: Kind::Base, group, epoch, seq, time };
        self.out.frame(&header, &[], &[], self.salt);
        self.restarts = 0;
        self.group += 1;
    }

    /// Writes the items returned by the walk.
    fn flush(&mut self, effects: &Header) {
        for part in chunk::split(&self.chunk, limits::SNAPSHOT_FRAME_BYTES) {
            self.out.frame(effects, &part, &self.chunk.values, self.salt);
        }
        self.chunk.clear();
        self.chunk.bytes.shrink_to(2 * limits::SNAPSHOT_FRAME_BYTES);
    }

    /// Writes the last frame. The tool that receives the stream adds the appendix.
    fn close(&mut self) {
        self.out.end_marker(self.offset + self.out.bytes as u64, GroupTime(0), self.salt);
        self.finished = true;
    }

    fn end_walk(&mut self) {
        if let Some(walk) = self.walk.take() {
            self.engine.end_walk(walk.id);
        }
    }
}

impl Drop for BackupStream {
    fn drop(&mut self) {
        self.end_walk();
        if self.owns_log {
            self.engine.close_log();
        }
    }
}

/// The last frame of a backup, for this offset.
pub fn end_marker(offset: u64, salt: Salt) -> Vec<u8> {
    end_marker_at(offset, GroupTime(0), salt)
}

/// Like [`end_marker`], with a time such as [`INCOMPLETE_SOURCE`].
pub(super) fn end_marker_at(offset: u64, time: GroupTime, salt: Salt) -> Vec<u8> {
    let mut parts = Parts::default();
    parts.end_marker(offset, time, salt);
    parts.open
}

/// The frame that makes readers discard what they have read of a group.
pub(super) fn restart_marker(group: Group, file: &segment::Header) -> Vec<u8> {
    let mut parts = Parts::default();
    parts.restart_marker(group, Time(file.created_ms), file.salt);
    parts.open
}

impl Parts {
    fn restart_marker(&mut self, group: Group, now: Time, salt: Salt) {
        let (epoch, seq, time) = (Epoch(1), Seq(0), GroupTime(now.0));
        self.frame(&Header { kind: Kind::Truncate, group, epoch, seq, time }, &[], &[], salt);
    }

    fn end_marker(&mut self, offset: u64, time: GroupTime, salt: Salt) {
        let Some(group) = Group::new(0) else { unreachable!("there are groups") };
        let (epoch, seq) = (Epoch(0), Seq(1));
        let header = Header { kind: Kind::Synced, group, epoch, seq, time };
        self.frame(&header, &[&offset.to_le_bytes()], &[], salt);
    }

    /// Appends a frame with one record. Parts that are large values are in `values`.
    fn frame(&mut self, header: &Header, parts: &[&[u8]], values: &[(usize, Bytes)], salt: Salt) {
        let payload_bytes = parts.iter().map(|part| part.len()).sum();
        let mut head = Vec::new();
        let mut frame = OpenFrame::begin(&mut head);
        let pushed = frame.push(&mut head, header, payload_bytes);
        assert!(pushed.is_ok(), "any item fits a frame");
        frame.skip(payload_bytes);
        let bytes = frame.close(&mut head).unwrap_or(0);
        let (start, rest) = head.split_at_mut(HEAD_BYTES);
        seal(start, [&*rest].into_iter().chain(parts.iter().copied()), salt);
        self.open.extend_from_slice(&head);
        for part in parts {
            let is_it = |value: &&(usize, Bytes)| value.1.as_ptr() == part.as_ptr();
            match values.iter().find(is_it) {
                Some((_, value)) if part.len() >= limits::BACKUP_SHARED_BYTES_MIN => {
                    self.whole.push(Bytes::from(std::mem::take(&mut self.open)));
                    self.whole.push(value.clone());
                }
                Some(_) | None => self.open.extend_from_slice(part),
            }
        }
        self.bytes += bytes;
    }

    fn take(&mut self) -> Vec<Bytes> {
        if !self.open.is_empty() {
            self.whole.push(Bytes::from(std::mem::take(&mut self.open)));
        }
        self.bytes = 0;
        std::mem::take(&mut self.whole)
    }
}
