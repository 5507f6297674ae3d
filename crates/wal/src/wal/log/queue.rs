//! The records between the shards and the disk. Any thread may collect them, and nothing here waits
//! for the disk or for a shard that a long command holds.

use crate::limits::{WAL_PIECE_OVERHEAD_BYTES, WAL_PIECES_KEPT_MAX};
use cluster::replication::Piece;
use crabcache_engine::engine::{Collect, Engine, LogPiece};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Receives newly collected pieces, in order, and the shards that were left out. It runs on the
/// thread that has collected them.
pub type Tap = Box<dyn Fn(&[LogPiece], &[usize]) + Send + Sync>;

/// Collected pieces that the writer has not taken yet.
#[derive(Default)]
pub(super) struct Queue {
    /// Locked while collecting, so that the disk and the tap receive the same order.
    pieces: Mutex<Pieces>,
    bytes: AtomicU64,
    pub(super) tap: OnceLock<Tap>,
}

#[derive(Default)]
struct Pieces {
    waiting: Vec<LogPiece>,
    /// Empty pieces, into which the shards record next.
    spare: Vec<LogPiece>,
    is_closed: bool,
}

impl Queue {
    /// Collects what the shards have recorded, and returns the shards that it had to leave out.
    pub(super) fn collect(&self, engine: &Engine, mode: Collect) -> Option<Vec<usize>> {
        let Pieces { waiting, spare, is_closed } = &mut *mode.lock(&self.pieces)?;
        let known = waiting.len();
        let held = engine.collect_log(mode, spare, waiting);
        let new = &waiting[known..];
        if !*is_closed {
            self.bytes.fetch_add(new.iter().map(weight).sum(), Ordering::Relaxed);
        }
        if let Some(tap) = self.tap.get() {
            tap(new, &held);
        }
        if *is_closed {
            waiting.clear();
        }
        Some(held)
    }

    /// Moves all waiting pieces to the end of `out`, and keeps the `emptied` ones for reuse.
    /// Returns false if another thread is collecting and `mode` does not allow waiting for it.
    pub(super) fn take(
        &self,
        mode: Collect,
        out: &mut VecDeque<LogPiece>,
        emptied: &mut Vec<LogPiece>,
    ) -> bool {
        let Some(mut pieces) = mode.lock(&self.pieces) else { return false };
        out.extend(pieces.waiting.drain(..));
        emptied.truncate(WAL_PIECES_KEPT_MAX.saturating_sub(pieces.spare.len()));
        pieces.spare.append(emptied);
        self.bytes.store(0, Ordering::Relaxed);
        true
    }

    /// Empties `used`, and keeps up to `bytes_max` of buffers for reuse.
    pub(super) fn recycle(&self, used: &mut Vec<LogPiece>, bytes_max: u64) {
        // Freeing large values takes time, so it happens outside the lock.
        used.truncate(WAL_PIECES_KEPT_MAX);
        used.iter_mut().for_each(LogPiece::clear);
        let spare = &mut self.pieces.lock().spare;
        let mut bytes: usize = spare.iter().map(Piece::bytes).sum();
        for piece in used.drain(..) {
            bytes += piece.bytes();
            if spare.len() < WAL_PIECES_KEPT_MAX && bytes as u64 <= bytes_max {
                spare.push(piece);
            }
        }
    }

    /// Drops the waiting pieces. Later ones only reach the tap.
    pub(super) fn close(&self) {
        let mut pieces = self.pieces.lock();
        *pieces = Pieces { is_closed: true, ..Pieces::default() };
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// The size of the waiting pieces.
    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// The size with which a piece counts. The unused capacity of reused buffers has its own limit.
fn weight(piece: &LogPiece) -> u64 {
    (size(piece) + WAL_PIECE_OVERHEAD_BYTES) as u64
}

/// The size of a piece's frames.
pub(super) fn size(piece: &LogPiece) -> usize {
    (0..piece.frames()).map(|frame| piece.frame_bytes(frame)).sum()
}
