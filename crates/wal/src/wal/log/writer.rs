//! Passes collected pieces to the lane, and keeps them until they are synced. The log's thread and
//! the workers whose replies wait take turns at it.

use super::Log;
use super::queue::size;
use crate::limits;
use crate::wal::collect::{Collector, Marks};
use crate::wal::lane::{Lane, LaneError, PendingSync};
use cluster::replication::Mark;
use crabcache_common::clock;
use crabcache_engine::engine::{Collect, LogPiece};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

/// The writing end of the log, with the records that are not on disk yet.
pub(super) struct Writer {
    pub(super) lane: Lane,
    pub(super) collector: Collector,
    /// Whether workers must not write, because the log ends or was given up.
    pub(super) is_closed: bool,
    /// Why a worker's write has failed, until the log's thread reports it.
    pub(super) error: Option<LaneError>,
    /// Pieces that were taken from the queue, in order.
    taken: VecDeque<LogPiece>,
    /// Earlier pieces, which the lane has but may not have written.
    buffered: Vec<LogPiece>,
    /// Still earlier pieces, which the system has, and whose sync has not begun.
    unsynced: Vec<LogPiece>,
    /// Pieces whose frames were added to another one.
    emptied: Vec<LogPiece>,
    /// The current segment: its number, when it began, and the last record of each group in it.
    segment: u64,
    began_ms: u64,
    last: Marks,
}

impl Writer {
    pub(super) fn new(lane: Lane, collector: Collector) -> Writer {
        Writer {
            segment: lane.number(),
            lane,
            collector,
            is_closed: false,
            error: None,
            taken: VecDeque::new(),
            buffered: Vec::new(),
            unsynced: Vec::new(),
            emptied: Vec::new(),
            began_ms: clock::now().0,
            last: Marks::default(),
        }
    }

    /// Whether it has any pieces, apart from those of a running sync.
    pub(super) fn has_unsynced(&self) -> bool {
        !(self.taken.is_empty() && self.buffered.is_empty() && self.unsynced.is_empty())
    }

    /// Whether a worker has left pieces or an error to the log's thread.
    pub(super) fn has_left_work(&self) -> bool {
        !self.taken.is_empty() || self.error.is_some()
    }

    /// Takes the pieces of the queue, and returns whether `mode` has allowed that.
    pub(super) fn take(&mut self, log: &Log, mode: Collect) -> bool {
        log.queue.take(mode, &mut self.taken, &mut self.emptied)
    }

    /// Writes new records for a worker, and returns whether that was all of them. It leaves to the
    /// log's thread whatever could take long: a new segment, many bytes, and a disk that is behind.
    pub(super) fn write_quickly(&mut self, log: &Log) -> bool {
        let unsynced_bytes = log.figures.unsynced_bytes.load(Ordering::Relaxed);
        if self.is_closed
            || self.lane.is_failed()
            || log.waiting_bytes() > limits::WAL_INLINE_BYTES_MAX
            || unsynced_bytes > log.options.buffer_bytes
        {
            return false;
        }
        let held = log.queue.collect(&log.engine, Collect::Immediate);
        if !self.take(log, Collect::Immediate)
            || !self.lane.has_space_for(self.taken.iter().map(size).sum())
        {
            return false;
        }
        self.error = self.put_all(log).and_then(|()| self.write(log)).err();
        self.error.is_none() && held.is_some_and(|held| held.is_empty())
    }

    /// Passes the pieces that were taken to the lane.
    pub(super) fn put_all(&mut self, log: &Log) -> Result<(), LaneError> {
        while let Some(piece) = self.taken.front() {
            let bytes = put(&mut self.lane, piece)?;
            piece.marks().iter().for_each(|mark| self.last.note(mark.group, mark.last));
            self.collector.wrote(|| clock::now().0);
            if self.lane.number() != self.segment {
                self.close_segments(log);
            }
            log.figures.written_bytes.fetch_add(bytes, Ordering::Relaxed);
            log.figures.unsynced_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.buffered.extend(self.taken.pop_front());
        }
        Ok(())
    }

    /// Passes what the lane has to the system, where it survives the end of the process.
    pub(super) fn write(&mut self, log: &Log) -> Result<(), LaneError> {
        self.lane.write()?;
        self.note_written(log);
        Ok(())
    }

    fn note_written(&mut self, log: &Log) {
        for mut piece in self.buffered.drain(..) {
            publish(&log.written, &piece);
            // A single client causes a piece for each command.
            if self.unsynced.last_mut().is_some_and(|last| last.absorb(&piece)) {
                piece.clear();
                self.emptied.push(piece);
            } else {
                self.unsynced.push(piece);
            }
        }
        log.is_awaited.store(false, Ordering::Relaxed);
    }

    /// Begins to sync all that the lane has. Pass the pieces to [`Writer::end_sync`] afterwards.
    pub(super) fn begin_sync(
        &mut self,
        log: &Log,
    ) -> Result<(Option<PendingSync>, Synced), LaneError> {
        let sync = self.lane.begin_sync()?;
        self.note_written(log);
        let bytes = log.figures.unsynced_bytes.load(Ordering::Relaxed);
        Ok((sync, Synced { pieces: std::mem::take(&mut self.unsynced), bytes }))
    }

    /// Releases the pieces of a sync, or keeps them for another segment if it has failed.
    pub(super) fn end_sync(&mut self, log: &Log, synced: Synced, has_succeeded: bool) {
        let Synced { mut pieces, bytes } = synced;
        if !has_succeeded {
            self.unsynced.splice(..0, pieces);
            return;
        }
        for piece in &pieces {
            publish(&log.durable, piece);
            log.engine.log_restarted(piece.restarts());
        }
        log.queue
            .recycle(&mut pieces, limits::WAL_SPARE_BYTES_MAX.min(log.options.buffer_bytes / 2));
        log.figures.unsynced_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Begins another segment after an error, in which all unsynced pieces are written again.
    pub(super) fn fail_over(&mut self, log: &Log) -> Result<(), LaneError> {
        self.lane.fail_over()?;
        let earlier = self.unsynced.drain(..).chain(self.buffered.drain(..));
        self.taken = earlier.chain(self.taken.drain(..)).collect();
        log.figures.unsynced_bytes.store(0, Ordering::Relaxed);
        self.close_segments(log);
        Ok(())
    }

    /// Drops all pieces, because the node continues without a log.
    pub(super) fn discard(&mut self) {
        (self.taken, self.buffered, self.unsynced) = Default::default();
        self.is_closed = true;
    }

    /// Records that the lane has moved to another segment. The current piece may be in either one,
    /// so it counts for both.
    fn close_segments(&mut self, log: &Log) {
        for (number, bytes) in self.lane.take_closed() {
            self.collector.close(number, bytes, self.began_ms, self.last.list());
        }
        (self.segment, self.began_ms) = (self.lane.number(), clock::now().0);
        log.segment.store(self.segment, Ordering::Release);
        self.last.clear();
        let current = self.taken.front().into_iter().flat_map(|piece| piece.marks());
        current.for_each(|mark| self.last.note(mark.group, mark.last));
    }
}

/// The pieces that a running sync covers, and their size.
pub(super) struct Synced {
    pieces: Vec<LogPiece>,
    bytes: u64,
}

/// Advances the positions of a piece's groups. Only the holder of the writer does that.
fn publish(positions: &[AtomicU64], piece: &LogPiece) {
    for &Mark { group, last, .. } in piece.marks() {
        let position = &positions[usize::from(group.number())];
        if position.load(Ordering::Relaxed) < last.0 || piece.restarts().contains(&group) {
            position.store(last.0, Ordering::Release);
        }
    }
}

/// Passes the frames of a piece to the lane and returns their size.
fn put(lane: &mut Lane, piece: &LogPiece) -> Result<u64, LaneError> {
    let mut bytes = 0;
    for frame in 0..piece.frames() {
        let salt = lane.begin_frame(piece.frame_bytes(frame))?;
        let mut done = Ok(());
        piece.seal(frame, salt, |part| {
            if done.is_ok() {
                done = lane.put(part);
            }
        });
        done?;
        bytes += piece.frame_bytes(frame) as u64;
    }
    Ok(bytes)
}
