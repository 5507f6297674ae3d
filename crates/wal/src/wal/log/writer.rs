//! The log's thread, which writes and syncs records in rounds and retires old segments.

use super::pause::{Outlook, Pause, TICK};
use super::put::put;
use super::space::Space;
use super::{Log, LogState, WantSnapshot};
use crate::limits;
use crate::wal::bell::Alarm;
use crate::wal::collect::{Ages, Collector, Marks, wants_snapshot};
use crate::wal::gather::Gather;
use crate::wal::lane::{Lane, LaneError};
use cluster::replication::Mark;
use crabcache_common::config::{OnError, Wal, WalPolicy};
use crabcache_common::{clock, free_memory, logging};
use crabcache_engine::engine::{Collect, LogPiece};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// State of the log's thread.
pub(super) struct Writer {
    log: Arc<Log>,
    lane: Lane,
    /// Pieces that were taken but not synced, in order.
    unsynced: Vec<LogPiece>,
    /// How many of them were written.
    written: usize,
    unsynced_bytes: u64,
    /// A shard whose records the last round could not collect.
    held_shard: Option<usize>,
    synced_nanos: u64,
    /// Whether marking the segment as synced has been tried since then.
    is_marked: bool,
    failing: bool,
    /// The current segment: its number, when it began, and the last record of each group in it.
    segment: u64,
    began_ms: u64,
    last: Marks,
    collector: Collector,
    want_snapshot: WantSnapshot,
    /// When the size of the log and the disk must be checked again.
    weigh_at_nanos: u64,
    space: Space,
    gather: Gather,
    /// Number of replies served by the last round.
    served: u64,
}

impl Writer {
    pub(super) fn new(
        log: Arc<Log>,
        lane: Lane,
        collector: Collector,
        want_snapshot: WantSnapshot,
    ) -> Writer {
        let lane_number = lane.number();
        Writer {
            log,
            lane,
            unsynced: Vec::new(),
            written: 0,
            unsynced_bytes: 0,
            held_shard: None,
            synced_nanos: clock::monotonic_nanos(),
            is_marked: false,
            failing: false,
            segment: lane_number,
            began_ms: clock::now().0,
            last: Marks::default(),
            collector,
            want_snapshot,
            weigh_at_nanos: 0,
            space: Space::default(),
            gather: Gather::default(),
            served: 0,
        }
    }

    /// Publishes the state of the lane, which has no segment yet if the disk is full.
    pub(super) fn begin(&mut self) {
        if self.lane.is_failed() {
            self.failing = true;
            logging::error!("cannot write the WAL: the disk is full");
            self.round(false);
        } else {
            self.log.segment.store(self.lane.number(), Ordering::Release);
            self.collect();
        }
    }

    pub(super) fn run(mut self, mut alarm: Alarm) {
        clock::wake_in_time();
        loop {
            free_memory::return_if_requested();
            let ending = self.log.ending.load(Ordering::Acquire);
            if self.log.failing.load(Ordering::Relaxed) {
                self.rest();
            } else if !ending {
                self.wait(&mut alarm);
            }
            self.served = self.log.bell.begin();
            self.round(ending);
            if ending {
                self.log.ended.store(true, Ordering::Release);
                self.log.became_durable.notify_all();
                return;
            }
            while !self.failing {
                match self.lane.prepare() {
                    Ok(true) if self.log.bell.asked() == 0 && !self.log.has_records() => {}
                    Ok(_) => break,
                    Err(_) => {
                        // If this fails, the next segment change tries again and reports the error.
                        self.log.figures.errors.fetch_add(1, Ordering::Relaxed);
                        break;
                    }
                }
            }
        }
    }

    /// Waits until the next round is due.
    fn wait(&self, alarm: &mut Alarm) {
        let (log, now) = (&*self.log, clock::monotonic_nanos());
        let outlook = Outlook {
            has_records: log.has_records(),
            has_unsynced: !self.unsynced.is_empty(),
            is_marked: self.is_marked || self.failing,
            is_gating: log.is_gating(),
            lacks_space: log.lacks_space(),
            since_sync: Duration::from_nanos(now.saturating_sub(self.synced_nanos)),
            interval: log.options.interval,
            until_check: Duration::from_nanos(self.weigh_at_nanos.saturating_sub(now)),
        };
        let longest = match outlook.pause() {
            Pause::Poll(longest) => longest,
            // A log that was given up checks nothing, and only collects for the tap.
            Pause::Sleep(_) if self.failing => Duration::from_millis(limits::WAL_IDLE_MS),
            // Further replies may follow, and should share a sync.
            Pause::Sleep(_) if self.served > 0 => TICK,
            Pause::Sleep(longest) if log.bell.sleep(alarm, || log.has_records(), longest) => return,
            Pause::Sleep(_) => TICK,
        };
        log.bell.gather((self.served > 0).then_some(&self.gather), longest);
    }

    /// Waits before the next attempt to write, however many ask for one, unless the log ends.
    fn rest(&self) {
        let until = clock::monotonic_nanos() + limits::WAL_RETRY_MS * 1_000_000;
        while !self.log.ending.load(Ordering::Acquire) && clock::monotonic_nanos() < until {
            self.log.bell.wait(u64::MAX, Duration::from_millis(limits::WAL_IDLE_MS));
        }
    }

    /// Collects and writes records, and syncs if it is time.
    fn round(&mut self, ending: bool) {
        if matches!(*self.log.state.lock(), LogState::GivenUp(_)) {
            (self.failing, self.unsynced) = (true, Vec::new());
            self.collect_records();
            self.log.lacks_space.store(false, Ordering::Relaxed);
            return self.log.end_round();
        }
        let is_asked = self.log.asked.swap(false, Ordering::AcqRel);
        let began_ms = clock::boot_millis();
        let done = self.put(ending).and_then(|()| self.write_or_sync(is_asked, ending));
        if is_asked && self.held_shard.is_some() {
            self.log.asked.store(true, Ordering::Release);
        }
        match done {
            Ok(()) => {
                self.log.logged_until_ms.store(began_ms, Ordering::Relaxed);
                self.log.writing.store(false, Ordering::Relaxed);
            }
            Err(error) => self.failed(&error),
        }
        self.collect();
        self.log.became_durable.notify_all();
        self.log.end_round();
    }

    fn collect_records(&mut self) {
        let Log { engine, queue, .. } = &*self.log;
        if let Some(shard) = self.held_shard {
            // Only a waiting thread gets a turn between two long commands.
            drop(engine.lock_soon(shard, Duration::from_millis(limits::WAL_HELD_SHARD_WAIT_MS)));
        }
        self.held_shard =
            queue.collect(engine, Collect::Waiting).and_then(|held| held.first().copied());
    }

    /// Collects recorded data and passes it to the lane.
    fn put(&mut self, ending: bool) -> Result<(), LaneError> {
        if self.failing {
            self.lane.fail_over()?;
            self.written = 0;
            self.close_segments();
        }
        let was_full = self.log.holds_too_much();
        self.collect_records();
        while ending && self.held_shard.is_some() {
            self.collect_records();
        }
        // While the disk fails, further pieces stay in the queue, and count against its limit.
        if !self.failing || self.unsynced.is_empty() || ending {
            self.log.queue.take(&mut self.unsynced);
        }
        self.log.writing.store(!self.unsynced.is_empty(), Ordering::Relaxed);
        if was_full {
            // Writers that wait for space can continue now, before the data is on disk.
            self.log.end_round();
        }
        while let Some(piece) = self.unsynced.get(self.written) {
            let bytes = put(&mut self.lane, piece)?;
            piece.marks().iter().for_each(|mark| self.last.note(mark.group, mark.last));
            self.collector.wrote(clock::now().0);
            if self.lane.number() != self.segment {
                self.close_segments();
            }
            self.log.figures.written_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.unsynced_bytes += bytes;
            self.written += 1;
        }
        self.log.figures.unsynced_bytes.store(self.unsynced_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Whether it is time to sync. Under `async`, also before the interval ends if much is
    /// unsynced: pieces are kept until then, and memory that is reused soon is still in the CPU
    /// cache.
    fn is_sync_due(&self, now: u64) -> bool {
        let Wal { policy, interval, buffer_bytes, .. } = self.log.options;
        let passed = u128::from(now.saturating_sub(self.synced_nanos));
        policy == WalPolicy::Sync
            || passed >= interval.as_nanos()
            || self.unsynced_bytes >= limits::WAL_UNSYNCED_BYTES_MAX.min(buffer_bytes / 2)
    }

    fn write_or_sync(&mut self, is_asked: bool, ending: bool) -> Result<(), LaneError> {
        let now = clock::monotonic_nanos();
        let due = is_asked || ending || self.is_sync_due(now);
        if self.unsynced.is_empty() {
            let idle = now.saturating_sub(self.synced_nanos) >= limits::WAL_IDLE_MS * 1_000_000;
            if idle || ending {
                self.is_marked = true;
                self.lane.mark_synced()?;
            }
            self.well();
            return Ok(());
        }
        if !due {
            return self.lane.write();
        }
        let began = clock::monotonic_nanos();
        self.lane.sync()?;
        (self.synced_nanos, self.is_marked) = (now, false);
        let took = clock::monotonic_nanos().saturating_sub(began);
        self.log.figures.synced(took);
        self.gather.synced(took, self.served, self.log.bell.asked());
        let spare_bytes_max = limits::WAL_SPARE_BYTES_MAX.min(self.log.options.buffer_bytes / 2);
        for piece in &self.unsynced {
            for &Mark { group, last: seq, .. } in piece.marks() {
                let durable = &self.log.durable[usize::from(group.number())];
                if piece.restarts().contains(&group) {
                    durable.store(seq.0, Ordering::Release);
                } else {
                    durable.fetch_max(seq.0, Ordering::AcqRel);
                }
            }
            self.log.engine.log_restarted(piece.restarts());
        }
        self.log.queue.recycle(&mut self.unsynced, spare_bytes_max);
        (self.written, self.unsynced_bytes) = (0, 0);
        self.log.figures.unsynced_bytes.store(0, Ordering::Relaxed);
        self.well();
        if ending {
            self.lane.mark_synced()?;
        }
        Ok(())
    }

    /// All collected records are on disk.
    fn well(&mut self) {
        if std::mem::take(&mut self.failing) {
            logging::info!("the WAL is writable again");
            self.log.set_state(LogState::Well);
        }
    }

    /// Records that the lane has moved to another segment. The current piece may be in either one,
    /// so it counts for both.
    fn close_segments(&mut self) {
        let now_ms = clock::now().0;
        // The disk must be measured again before this segment is full.
        self.weigh_at_nanos = 0;
        for (number, bytes) in self.lane.take_closed() {
            self.collector.close(number, bytes, self.began_ms, self.last.list());
        }
        (self.segment, self.began_ms) = (self.lane.number(), now_ms);
        self.log.segment.store(self.segment, Ordering::Release);
        self.last.clear();
        let at_hand = self.unsynced.get(self.written).into_iter().flat_map(|piece| piece.marks());
        at_hand.for_each(|mark| self.last.note(mark.group, mark.last));
    }

    /// Deletes unneeded segments and requests a snapshot if it is worthwhile.
    fn collect(&mut self) {
        let saved = self.log.saved.lock().take();
        if let Some(needed_from) = saved {
            self.weigh_at_nanos = 0;
            self.collector.need_from(needed_from);
            self.collector.saved(clock::now().0);
            for number in self.collector.retirable() {
                if let Err(error) = self.lane.retire(number) {
                    logging::warn!("cannot remove an obsolete WAL segment: {error}");
                    break;
                }
                self.collector.retired(number);
            }
        }
        let figures = &self.log.figures;
        let log_bytes = self.collector.bytes() + self.lane.position();
        figures.segments.store(self.collector.segments() + 1, Ordering::Relaxed);
        figures.log_bytes.store(log_bytes, Ordering::Relaxed);
        let nanos = clock::monotonic_nanos();
        let is_short = self.failing || self.log.lacks_space();
        if !is_short && nanos < self.weigh_at_nanos {
            return;
        }
        self.weigh_at_nanos = nanos + limits::WAL_WEIGH_MS * 1_000_000;
        let data_bytes = self.log.engine.data_bytes();
        let need = self.collector.need(clock::now().0, log_bytes, data_bytes);
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let Wal { wal_ttl, snapshot_ttl, .. } = self.log.options;
        let ages = Ages { wal_ms: ms(wal_ttl), snapshot_ms: ms(snapshot_ttl) };
        let needs_space = self.space.check(&self.log, &mut self.lane, self.collector.bytes());
        if needs_space || !self.failing && wants_snapshot(&need, &ages) {
            (self.want_snapshot)();
        }
    }

    #[cold]
    fn failed(&mut self, error: &LaneError) {
        self.log.figures.errors.fetch_add(1, Ordering::Relaxed);
        let reason = error.to_string();
        if !self.failing {
            logging::error!("cannot write the WAL: {reason}");
        }
        self.failing = true;
        self.unsynced_bytes = 0;
        if self.log.options.on_error == OnError::ContinueWithoutWal {
            self.log.give_up(reason);
            return;
        }
        self.log.set_state(LogState::Failing(reason));
    }
}
