//! Collects what the shards have recorded, as a consistent cut: with each record, all earlier
//! records of its group are included, now or before.

use super::LogPiece;
use crate::engine::{Engine, ShardGuard};
use cluster::database::Database;
use std::sync::atomic::Ordering;

impl Engine {
    /// Appends everything that the shards have recorded since the last call to `pieces`. Only one
    /// caller at a time is allowed. `spare` contains used pieces, into which the shards will record
    /// next. Usually one shard is locked at a time; several are only if a command on several shards
    /// interferes.
    pub fn take_log(&self, spare: &mut Vec<LogPiece>, pieces: &mut Vec<LogPiece>) {
        self.take_log_with(|shard| Some(self.lock(shard)), spare, pieces);
    }

    /// Like [`Engine::take_log`], but leaves out a database that a long command holds, so that a
    /// busy script does not delay the log and the replicas of the others. Its records stay, and
    /// [`Engine::log_waits`] reports them.
    pub fn take_ready_log(&self, spare: &mut Vec<LogPiece>, pieces: &mut Vec<LogPiece>) {
        self.take_log_with(|shard| self.try_lock(shard), spare, pieces);
    }

    fn take_log_with<'e>(
        &'e self,
        lock: impl Fn(usize) -> Option<ShardGuard<'e>>,
        spare: &mut Vec<LogPiece>,
        pieces: &mut Vec<LogPiece>,
    ) {
        let (from, spread) = (pieces.len(), self.shards_of(Database::SPREAD));
        let is_dirty = |shard: &usize| self.log.dirty[*shard].load(Ordering::Acquire);
        let joints = self.log.joints.load(Ordering::Acquire);
        for shard in spread.clone().filter(is_dirty) {
            // A frame may have records of several shards of database 0, so it is all or none.
            let guard = if pieces.len() == from { lock(shard) } else { Some(self.lock(shard)) };
            let Some(mut guard) = guard else { break };
            self.take_piece(shard, &mut guard, spare, pieces);
        }
        if pieces.len() > from && self.log.joints.load(Ordering::Acquire) != joints {
            self.take_locked(self.lock_each(spread.clone()), spare, pieces);
        }
        for shard in (spread.end..self.all_shards().end).filter(is_dirty) {
            if let Some(mut guard) = lock(shard) {
                self.take_piece(shard, &mut guard, spare, pieces);
            }
        }
        self.take_joined_databases(spare, pieces);
        let sizes = pieces[from..].iter().flat_map(LogPiece::counted_bytes);
        let (count, bytes) = sizes.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
        self.log.frames.fetch_sub(count, Ordering::Relaxed);
        self.log.bytes.fetch_sub(bytes, Ordering::Relaxed);
        pieces[from..].iter_mut().for_each(LogPiece::write_postponed);
    }

    /// Collects at once from the databases that share frames. It starts again with more of them if
    /// a frame has joined another one before all were locked.
    fn take_joined_databases(&self, spare: &mut Vec<LogPiece>, pieces: &mut Vec<LogPiece>) {
        let joined = &self.log.joined_databases;
        let mut wanted = joined.swap(0, Ordering::AcqRel);
        while wanted != 0 {
            let databases = Database::all().filter(|database| wanted >> database.index() & 1 == 1);
            let shards = databases.flat_map(|database| self.shards_of(database));
            let guards = self.lock_each(shards);
            let further = joined.swap(0, Ordering::AcqRel) & !wanted;
            if further == 0 {
                return self.take_locked(guards, spare, pieces);
            }
            wanted |= further;
        }
    }

    fn lock_each(&self, shards: impl Iterator<Item = usize>) -> Vec<(usize, ShardGuard<'_>)> {
        shards.map(|shard| (shard, self.lock(shard))).collect()
    }

    /// Collects from these shards, and only then unlocks them.
    fn take_locked(
        &self,
        mut guards: Vec<(usize, ShardGuard<'_>)>,
        spare: &mut Vec<LogPiece>,
        pieces: &mut Vec<LogPiece>,
    ) {
        for (shard, guard) in &mut guards {
            self.take_piece(*shard, guard, spare, pieces);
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
