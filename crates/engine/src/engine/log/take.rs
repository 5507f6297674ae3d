//! Collects what the shards have recorded, as a consistent cut: with each record, all earlier
//! records of its group are included, now or before.

use super::LogPiece;
use crate::engine::{Engine, ShardGuard};
use crate::limits::LOG_POSTPONED_BYTES;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::Ordering;

/// Whether a thread that collects records may wait for locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collect {
    /// It waits for other collectors, and for a few milliseconds for a shard.
    Waiting,
    /// It never sleeps, because it also serves clients.
    Immediate,
}

impl Collect {
    /// Takes the lock that admits one collector at a time.
    pub fn lock<T>(self, mutex: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
        match self {
            Collect::Waiting => Some(mutex.lock()),
            Collect::Immediate => mutex.try_lock(),
        }
    }
}

impl Engine {
    /// Appends everything that the shards have recorded since the last call to `pieces`. Only one
    /// caller at a time is allowed. `spare` contains used pieces, into which the shards will record
    /// next. Usually one shard is locked at a time; shards that share a frame are locked together.
    pub fn take_log(&self, spare: &mut Vec<LogPiece>, pieces: &mut Vec<LogPiece>) {
        self.take_log_with(|shard| Some(self.lock(shard)), spare, pieces);
    }

    /// Like [`Engine::take_log`], but combines the small pieces of several shards. It leaves out
    /// and returns the shards that a long command holds, so that a busy script does not delay the
    /// log and the replicas of the others. [`Engine::log_waits`] reports their records.
    pub fn collect_log(
        &self,
        mode: Collect,
        spare: &mut Vec<LogPiece>,
        pieces: &mut Vec<LogPiece>,
    ) -> Vec<usize> {
        let lock = |shard| match mode {
            Collect::Waiting => self.try_lock_in_turn(shard),
            // A command may just have left a large collection to encode.
            Collect::Immediate => {
                self.spin_for_lock(shard).filter(|_| self.log_bytes() < LOG_POSTPONED_BYTES)
            }
        };
        let from = pieces.len();
        let held = self.take_log_with(lock, spare, pieces);
        LogPiece::merge_small(pieces, from, spare);
        held
    }

    fn take_log_with<'e>(
        &'e self,
        lock: impl Fn(usize) -> Option<ShardGuard<'e>>,
        spare: &mut Vec<LogPiece>,
        pieces: &mut Vec<LogPiece>,
    ) -> Vec<usize> {
        let (from, mut skipped) = (pieces.len(), Vec::new());
        let is_dirty = |shard: &usize| self.log.dirty[*shard].load(Ordering::Acquire);
        for shard in self.all_shards().filter(|it| is_dirty(it) && !self.is_joined(*it)) {
            match lock(shard) {
                Some(_) if self.is_joined(shard) => {}
                Some(mut guard) => self.take_piece(shard, &mut guard, spare, pieces),
                None => skipped.push(shard),
            }
        }
        match self.lock_joined(lock) {
            Ok(mut guards) => {
                for (shard, guard) in &mut guards {
                    self.log.joined[*shard].store(false, Ordering::Release);
                    self.take_piece(*shard, guard, spare, pieces);
                }
            }
            Err(held) => skipped.push(held),
        }
        let sizes = pieces[from..].iter().flat_map(LogPiece::counted_bytes);
        let (count, bytes) = sizes.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
        self.log.frames.fetch_sub(count, Ordering::Relaxed);
        self.log.bytes.fetch_sub(bytes, Ordering::Relaxed);
        pieces[from..].iter_mut().for_each(LogPiece::write_postponed);
        skipped
    }

    fn is_joined(&self, shard: usize) -> bool {
        self.log.joined[shard].load(Ordering::Acquire)
    }

    fn joined_shards(&self) -> impl Iterator<Item = usize> {
        self.all_shards().filter(|shard| self.is_joined(*shard))
    }

    /// Locks all shards that share frames, or returns the one that is held. It starts again if a
    /// command has joined another shard before all were locked.
    fn lock_joined<'e>(
        &'e self,
        lock: impl Fn(usize) -> Option<ShardGuard<'e>>,
    ) -> Result<Vec<(usize, ShardGuard<'e>)>, usize> {
        loop {
            let guards = self.joined_shards().map(|shard| Ok((shard, lock(shard).ok_or(shard)?)));
            let guards = guards.collect::<Result<Vec<_>, usize>>()?;
            if guards.len() == self.joined_shards().count() {
                return Ok(guards);
            }
        }
    }

    fn take_piece(
        &self,
        shard: usize,
        guard: &mut ShardGuard<'_>,
        spare: &mut Vec<LogPiece>,
        pieces: &mut Vec<LogPiece>,
    ) {
        if !self.log.dirty[shard].swap(false, Ordering::AcqRel) {
            return;
        }
        guard.store().publish_stats();
        let Some(journal) = guard.store().journal() else { return };
        let mut piece = spare.pop().unwrap_or_default();
        journal.take(&mut piece);
        pieces.push(piece);
    }
}
