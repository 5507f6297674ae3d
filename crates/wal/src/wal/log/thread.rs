//! The log's thread, which writes and syncs records in rounds and retires old segments. It releases
//! the [`Writer`] while it waits for the disk, so that workers can go on writing.

use super::pause::{Outlook, Pause, TICK};
use super::space::Space;
use super::writer::Writer;
use super::{Log, LogState, WantSnapshot};
use crate::limits;
use crate::wal::bell::Alarm;
use crate::wal::collect::{Ages, wants_snapshot};
use crate::wal::files::is_out_of_space;
use crate::wal::gather::Gather;
use crate::wal::lane::{LaneError, PendingSync};
use crabcache_common::config::{OnError, Wal, WalPolicy};
use crabcache_common::{clock, free_memory, logging};
use crabcache_engine::engine::Collect;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

type Locked<'a> = MutexGuard<'a, Writer>;

/// State of the log's thread.
pub(super) struct LogThread {
    log: Arc<Log>,
    /// A shard whose records the last round could not collect.
    held_shard: Option<usize>,
    synced_nanos: u64,
    /// Whether marking the segment as synced has been tried since then.
    is_marked: bool,
    failing: bool,
    want_snapshot: WantSnapshot,
    /// When the size of the log and the disk must be checked again.
    weigh_at_nanos: u64,
    /// The segment at the last such check.
    weighed_segment: u64,
    space: Space,
    gather: Gather,
    /// Number of replies that share the sync of the last round.
    served: u64,
}

impl LogThread {
    pub(super) fn new(log: Arc<Log>, want_snapshot: WantSnapshot) -> LogThread {
        LogThread {
            log,
            held_shard: None,
            synced_nanos: clock::monotonic_nanos(),
            is_marked: false,
            failing: false,
            want_snapshot,
            weigh_at_nanos: 0,
            weighed_segment: 0,
            space: Space::default(),
            gather: Gather::default(),
            served: 0,
        }
    }

    /// Publishes the state of the lane, which has no segment yet if the disk is full.
    pub(super) fn begin(&mut self, writer: &mut Locked<'_>) {
        if writer.lane.is_failed() {
            self.failing = true;
            logging::error!("cannot write the WAL: the disk is full");
            // This chooses a shorter segment, which may fit.
            self.space.note_shortage();
            let closed = writer.collector.bytes();
            self.space.check(&self.log, &mut writer.lane, closed);
            self.round(writer, false);
        } else {
            self.log.segment.store(writer.lane.number(), Ordering::Release);
            self.collect(writer);
        }
    }

    pub(super) fn run(mut self, writer: &Mutex<Writer>, mut alarm: Alarm) {
        clock::wake_in_time();
        loop {
            free_memory::return_if_requested();
            let ending = self.log.ending.load(Ordering::Acquire);
            if self.log.is_failing() {
                self.rest();
            } else if !ending {
                self.wait(&mut alarm);
            }
            let asked = self.log.bell.begin();
            self.served = if self.log.is_gating() { asked } else { 0 };
            let mut writer = writer.lock();
            writer.is_closed |= ending;
            self.round(&mut writer, ending);
            if ending {
                self.log.ended.store(true, Ordering::Release);
                self.log.became_durable.notify_all();
                return;
            }
            // If this fails, the next segment change tries again and reports the error.
            if !self.failing
                && let Err(error) = self.prepare(writer)
            {
                self.note_error(&error);
            }
        }
    }

    /// Prepares the current segment and the next one, until there is something else to do.
    fn prepare(&self, mut writer: Locked<'_>) -> Result<(), LaneError> {
        while writer.lane.fill_ahead()? {
            if self.log.bell.asked() > 0 || self.log.has_records() {
                return Ok(());
            }
        }
        let spares = writer.lane.spares();
        drop(writer);
        spares.prepare()
    }

    /// Waits until the next round is due.
    fn wait(&self, alarm: &mut Alarm) {
        let (log, now) = (&*self.log, clock::monotonic_nanos());
        let has_unsynced = || log.figures.unsynced_bytes.load(Ordering::Relaxed) > 0;
        let outlook = Outlook {
            has_records: log.has_records(),
            has_unsynced: has_unsynced() && !self.failing,
            is_marked: self.is_marked || self.failing,
            is_gating: log.is_gating(),
            lacks_space: log.lacks_space(),
            since_sync: Duration::from_nanos(now.saturating_sub(self.synced_nanos)),
            interval: log.options.interval,
            until_check: Duration::from_nanos(self.weigh_at_nanos.saturating_sub(now)),
        };
        let has_news = || log.has_records() || has_unsynced() != outlook.has_unsynced;
        let longest = match outlook.pause() {
            Pause::Poll(longest) => longest,
            // A log that was given up checks nothing, and only collects for the tap.
            Pause::Sleep(_) if self.failing => Duration::from_millis(limits::WAL_IDLE_MS),
            // Further replies may follow, and should share a sync.
            Pause::Sleep(_) if self.served > 0 => TICK,
            Pause::Sleep(longest) if log.bell.sleep(alarm, has_news, longest) => return,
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
    fn round(&mut self, writer: &mut Locked<'_>, ending: bool) {
        if matches!(*self.log.state.lock(), LogState::GivenUp(_)) {
            self.failing = true;
            writer.discard();
            self.collect_records();
            self.log.lacks_space.store(false, Ordering::Relaxed);
            return self.log.end_round();
        }
        let is_asked = self.log.asked.swap(false, Ordering::AcqRel);
        let began_ms = clock::boot_millis();
        let done = self.put(writer, ending);
        let done = done.and_then(|()| self.write_or_sync(writer, is_asked, ending));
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
        self.log.became_durable.notify_all();
        self.collect(writer);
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
    fn put(&mut self, writer: &mut Writer, ending: bool) -> Result<(), LaneError> {
        writer.error.take().map_or(Ok(()), Err)?;
        if self.failing {
            writer.fail_over(&self.log)?;
        }
        let was_full = self.log.holds_too_much();
        self.collect_records();
        while ending && self.held_shard.is_some() {
            self.collect_records();
        }
        // While the disk fails, further pieces stay in the queue, and count against its limit.
        if !self.failing || !writer.has_unsynced() || ending {
            writer.take(&self.log, Collect::Waiting);
        }
        self.log.writing.store(writer.has_unsynced(), Ordering::Relaxed);
        if was_full {
            // Writers that wait for space can continue now, before the data is on disk.
            self.log.end_round();
        }
        writer.put_all(&self.log)
    }

    fn write_or_sync(
        &mut self,
        writer: &mut Locked<'_>,
        is_asked: bool,
        ending: bool,
    ) -> Result<(), LaneError> {
        let now = clock::monotonic_nanos();
        let since_sync = Duration::from_nanos(now.saturating_sub(self.synced_nanos));
        if !writer.has_unsynced() {
            if ending || since_sync >= Duration::from_millis(limits::WAL_IDLE_MS) {
                self.is_marked = true;
                let mark = writer.lane.begin_mark()?;
                self.sync(writer, mark)?;
            }
            self.well();
            return Ok(());
        }
        let Wal { policy, interval, .. } = self.log.options;
        let is_due = policy == WalPolicy::Sync || since_sync >= interval;
        // After an error, only a sync proves that the disk works.
        if !(is_due || is_asked || ending || self.failing || self.log.needs_early_sync()) {
            return writer.write(&self.log);
        }
        let began = clock::monotonic_nanos();
        let (sync, pieces) = writer.begin_sync(&self.log)?;
        let result = self.sync(writer, sync);
        writer.end_sync(&self.log, pieces, result.is_ok());
        result?;
        (self.synced_nanos, self.is_marked) = (now, false);
        let took = clock::monotonic_nanos().saturating_sub(began);
        self.log.figures.synced(took);
        self.gather.synced(took, self.served, self.log.bell.asked());
        self.well();
        if ending {
            writer.lane.mark_synced()?;
        }
        Ok(())
    }

    fn sync(&self, writer: &mut Locked<'_>, sync: Option<PendingSync>) -> Result<(), LaneError> {
        let Some(sync) = sync else { return Ok(()) };
        let result = MutexGuard::unlocked(writer, || {
            if !self.log.is_gating() {
                self.log.end_round();
            }
            sync.run()
        });
        writer.lane.end_sync(result)
    }

    /// All collected records are on disk.
    fn well(&mut self) {
        if std::mem::take(&mut self.failing) {
            logging::info!("the WAL is writable again");
            self.log.set_state(LogState::Well);
        }
    }

    /// Deletes unneeded segments and requests a snapshot if it is worthwhile.
    fn collect(&mut self, writer: &mut Locked<'_>) {
        let saved = self.log.saved.lock().take();
        if let Some(needed_from) = saved {
            self.weigh_at_nanos = 0;
            self.space.note_snapshot(&self.log);
            writer.collector.need_from(needed_from);
            writer.collector.saved(clock::now().0);
            for number in writer.collector.retirable() {
                let spares = writer.lane.spares();
                if let Err(error) = MutexGuard::unlocked(writer, || spares.retire(number)) {
                    logging::warn!("cannot remove an obsolete WAL segment: {error}");
                    break;
                }
                writer.collector.retired(number);
            }
        }
        let figures = &self.log.figures;
        let log_bytes = writer.collector.bytes() + writer.lane.position();
        figures.segments.store(writer.collector.segments() + 1, Ordering::Relaxed);
        figures.log_bytes.store(log_bytes, Ordering::Relaxed);
        let nanos = clock::monotonic_nanos();
        let is_short = self.failing || self.log.lacks_space();
        // The disk must be measured again before a new segment is full.
        let segment = std::mem::replace(&mut self.weighed_segment, writer.lane.number());
        if !is_short && nanos < self.weigh_at_nanos && segment == self.weighed_segment {
            return;
        }
        self.weigh_at_nanos = nanos + limits::WAL_WEIGH_MS * 1_000_000;
        let data_bytes = self.log.engine.plain_data_bytes();
        let need = writer.collector.need(clock::now().0, log_bytes, data_bytes);
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let Wal { wal_ttl, snapshot_ttl, .. } = self.log.options;
        let ages = Ages { wal_ms: ms(wal_ttl), snapshot_ms: ms(snapshot_ttl) };
        let closed = writer.collector.bytes();
        let needs_space = self.space.check(&self.log, &mut writer.lane, closed);
        if needs_space || !self.failing && wants_snapshot(&need, &ages) {
            (self.want_snapshot)();
        }
    }

    /// Counts an error. After a lack of space, the next round measures the disk.
    #[cold]
    fn note_error(&mut self, error: &LaneError) {
        self.log.figures.errors.fetch_add(1, Ordering::Relaxed);
        if is_out_of_space(&error.source) {
            self.space.note_shortage();
            self.weigh_at_nanos = 0;
        }
    }

    #[cold]
    fn failed(&mut self, error: &LaneError) {
        self.note_error(error);
        let reason = error.to_string();
        if !self.failing {
            logging::error!("cannot write the WAL: {reason}");
        }
        self.failing = true;
        if self.log.options.on_error == OnError::ContinueWithoutWal {
            self.log.give_up(reason);
            return;
        }
        self.log.set_state(LogState::Failing(reason));
    }
}
