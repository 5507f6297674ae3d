//! The log of a running node. One thread collects the records of all shards, writes them, and syncs
//! for everyone who waits. Records are kept until they are synced: after an error, all of them are
//! written again to another segment.

mod figures;
mod put;
mod waits;

pub use figures::Figures;

use super::bell::{Bell, Listener, Rounds};
use super::collect::{Ages, Collector, Marks, wants_snapshot};
use super::gather::Gather;
use super::lane::{Lane, LaneError};
use crate::clock;
use crate::config::{OnError, Wal, WalPolicy};
use crate::engine::{Engine, LogPiece};
use crate::limits;
use crate::logging;
use cluster::record::Epoch;
use cluster::replication::{Mark, Piece};
use cluster::slot::Group;
use parking_lot::{Condvar, Mutex};
use put::put;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// State of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogState {
    /// The log works.
    Well,
    /// The log cannot be written, for this reason; the node keeps trying.
    Failing(String),
    /// The log could not be written, and the node continues without it.
    GivenUp(String),
}

/// Called to request a snapshot when the log has become long or old.
pub type WantSnapshot = Box<dyn Fn() + Send>;

/// Callbacks and initial state of the log's thread.
pub struct Hooks {
    /// Called at each change of state.
    pub on_state: OnState,
    /// Requests a snapshot; see [`WantSnapshot`].
    pub want_snapshot: WantSnapshot,
    /// Time of the last snapshot, in milliseconds since the Unix epoch.
    pub last_snapshot_ms: Option<u64>,
}

/// Called at each change of state, on the log's thread.
pub type OnState = Box<dyn Fn(&LogState) + Send + Sync>;

/// The log as seen by workers.
pub struct Log {
    engine: Arc<Engine>,
    options: Wal,
    /// Whether replies wait for the disk.
    gating: AtomicBool,
    /// For each group, the last record that is on disk with all records before it.
    durable: Box<[AtomicU64]>,
    state: Mutex<LogState>,
    /// Whether the state is [`LogState::Failing`].
    failing: AtomicBool,
    on_state: OnceLock<OnState>,
    rounds: Rounds,
    bell: Bell,
    ending: AtomicBool,
    ended: AtomicBool,
    /// Whether someone waits for a sync, whatever the policy.
    asked: AtomicBool,
    figures: Figures,
    /// First segment needed by the last snapshot, until the log's thread has read it.
    saved: Mutex<Option<u64>>,
    /// Whether waiting in [`Log::wait_durable`] has been disabled.
    waits_cancelled: AtomicBool,
    /// Number of the current segment.
    segment: AtomicU64,
    /// Notified after each round.
    became_durable: Condvar,
    /// Also receives all pieces of the log.
    tap: OnceLock<Tap>,
}

/// Receives the new pieces of each round, in order, on the log's thread.
pub type Tap = Box<dyn Fn(&[LogPiece]) + Send + Sync>;

impl Log {
    /// Creates the log of an engine, without starting it.
    pub fn new(engine: Arc<Engine>, options: Wal) -> Log {
        Log {
            gating: AtomicBool::new(options.policy == WalPolicy::Sync),
            engine,
            options,
            durable: Group::with_pinned().map(|_| AtomicU64::new(0)).collect(),
            state: Mutex::new(LogState::Well),
            failing: AtomicBool::new(false),
            on_state: OnceLock::new(),
            rounds: Rounds::default(),
            bell: Bell::default(),
            ending: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            asked: AtomicBool::new(false),
            figures: Figures::default(),
            saved: Mutex::default(),
            waits_cancelled: AtomicBool::new(false),
            segment: AtomicU64::new(0),
            became_durable: Condvar::new(),
            tap: OnceLock::new(),
        }
    }

    /// Also passes every piece to `tap`. Call it before the start.
    pub fn set_tap(&self, tap: Tap) {
        let _ = self.tap.set(tap);
    }

    /// Reports a snapshot on disk that needs the log from this segment on, so that earlier segments
    /// can be deleted.
    pub fn saved(&self, needed_from: u64) {
        *self.saved.lock() = Some(needed_from);
        self.bell.ring();
    }

    /// Number of the current segment, or of an earlier one, such that all records of previous
    /// segments have been applied. Waits briefly for records that are not written yet.
    pub fn segment_number(&self) -> u64 {
        let mut all = Vec::new();
        self.engine.each_log_position(|group, seq| all.push((group, Epoch(0), seq)));
        let until = clock::monotonic_nanos() + limits::WAL_NUMBER_MS_MAX * 1_000_000;
        // With a lower number, more of the log is kept for now.
        let _ = self.wait_durable_until(&all, until);
        self.segment.load(Ordering::Acquire)
    }

    /// Ends and prevents all waiting in [`Log::wait_durable`], because the node is stopping and
    /// may write nothing more.
    pub fn cancel_waits(&self) {
        self.waits_cancelled.store(true, Ordering::Release);
        self.became_durable.notify_all();
    }

    /// Whether replies wait for the disk: `wal.policy = sync`.
    #[inline]
    pub fn is_gating(&self) -> bool {
        self.gating.load(Ordering::Relaxed)
    }

    /// Whether so much data is waiting to be written that writers must wait too. Not while the log
    /// fails: writes are refused then, and all else goes on.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.holds_too_much() && !self.failing.load(Ordering::Relaxed)
    }

    /// Whether the log fails and has no place for more, also of what other nodes send.
    pub fn is_stuck(&self) -> bool {
        self.failing.load(Ordering::Relaxed) && self.holds_too_much()
    }

    #[inline]
    fn holds_too_much(&self) -> bool {
        self.engine.log_bytes() >= self.options.buffer_bytes
            || self.engine.log_frames() >= limits::LOG_FRAMES_MAX
    }

    /// Requests a round at once.
    #[inline]
    pub fn ring(&self) {
        self.bell.ring();
    }

    /// Registers more replies that wait for a round, which may be delayed so that others can share
    /// it.
    #[inline]
    pub fn ask(&self, answers: u64) {
        self.bell.ask(answers);
    }

    /// Number of completed rounds.
    pub fn rounds(&self) -> u64 {
        self.rounds.done()
    }

    /// Waits for a round after this one; for callers that are not workers.
    pub async fn round_behind(&self, round: u64) {
        self.rounds.behind(round).await;
    }

    /// Subscribes a worker to the end of rounds.
    pub fn listen(&self) -> Arc<Listener> {
        self.rounds.listen()
    }

    /// The current state.
    pub fn state(&self) -> LogState {
        self.state.lock().clone()
    }

    /// When writes are acknowledged.
    pub fn policy(&self) -> WalPolicy {
        self.options.policy
    }

    /// Counters of the log.
    pub fn figures(&self) -> &Figures {
        &self.figures
    }

    /// Starts the thread. Everything recorded so far must already be on disk. `on_state` is called
    /// at each change of state.
    ///
    /// # Errors
    /// The system's.
    pub fn start(
        self: &Arc<Log>,
        lane: Lane,
        mut collector: Collector,
        hooks: Hooks,
    ) -> io::Result<JoinHandle<()>> {
        let Hooks { on_state, want_snapshot, last_snapshot_ms } = hooks;
        let _ = self.on_state.set(on_state);
        self.engine.each_log_position(|group, seq| {
            self.durable[usize::from(group.number())].store(seq.0, Ordering::Release);
        });
        self.engine.start_log();
        collector.begin(last_snapshot_ms);
        let lane_number = lane.number();
        self.segment.store(lane_number, Ordering::Release);
        let writer = Writer {
            log: self.clone(),
            lane,
            unsynced: Vec::new(),
            written: 0,
            unsynced_bytes: 0,
            spare: Vec::new(),
            synced_nanos: clock::monotonic_nanos(),
            failing: false,
            segment: lane_number,
            began_ms: clock::now().0,
            last: Marks::default(),
            collector,
            want_snapshot,
            weighed_nanos: 0,
            gather: Gather::default(),
            served: 0,
        };
        thread::Builder::new().name("log".into()).spawn(move || writer.run())
    }

    /// Asks the thread to write and sync everything, then to end.
    pub fn end(&self) {
        self.ending.store(true, Ordering::Release);
        self.bell.ring();
    }

    fn set_state(&self, state: LogState) {
        let mut now = self.state.lock();
        if *now != state {
            *now = state.clone();
            drop(now);
            if let Some(tell) = self.on_state.get() {
                tell(&state);
            }
            // Only now, so that nobody writes more before writes are refused.
            self.failing.store(matches!(state, LogState::Failing(_)), Ordering::Relaxed);
        }
    }
}

/// State of the log's thread.
struct Writer {
    log: Arc<Log>,
    lane: Lane,
    /// Pieces that were taken but not synced, in order.
    unsynced: Vec<LogPiece>,
    /// How many of them were written.
    written: usize,
    unsynced_bytes: u64,
    spare: Vec<LogPiece>,
    synced_nanos: u64,
    failing: bool,
    /// The current segment: its number, when it began, and the last record of each group in it.
    segment: u64,
    began_ms: u64,
    last: Marks,
    collector: Collector,
    want_snapshot: WantSnapshot,
    weighed_nanos: u64,
    gather: Gather,
    /// Number of replies served by the last round.
    served: u64,
}

impl Writer {
    fn run(mut self) {
        clock::wake_in_time();
        loop {
            let ending = self.log.ending.load(Ordering::Acquire);
            if self.failing {
                self.rest();
            } else if !ending {
                let busy = self.served > 0;
                self.log.bell.gather(busy.then_some(&self.gather), self.patience());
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
                    Ok(true) if self.log.bell.asked() == 0 && !self.log.engine.log_waits() => {}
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

    /// How long to wait unless the thread is woken.
    fn patience(&self) -> Duration {
        let idle = self.unsynced.is_empty() && !self.log.engine.log_waits();
        Duration::from_millis(if idle { limits::WAL_IDLE_MS } else { limits::WAL_TICK_MS })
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
            return;
        }
        let done = self.put(ending).and_then(|()| self.write_or_sync(ending));
        match done {
            Ok(()) => {}
            Err(error) => self.failed(&error),
        }
        if !self.failing {
            self.collect();
        }
        self.log.became_durable.notify_all();
        self.log.rounds.end();
    }

    /// Collects recorded data and passes it to the lane.
    fn put(&mut self, ending: bool) -> Result<(), LaneError> {
        if self.failing {
            self.lane.fail_over()?;
            self.written = 0;
        }
        let known = self.unsynced.len();
        let was_full = self.log.holds_too_much();
        match ending || self.log.asked.load(Ordering::Acquire) {
            true => self.log.engine.take_log(&mut self.spare, &mut self.unsynced),
            false => self.log.engine.take_ready_log(&mut self.spare, &mut self.unsynced),
        }
        if was_full {
            // Writers that wait for space can continue now, before the data is on disk.
            self.log.rounds.end();
        }
        if let Some(tap) = self.log.tap.get().filter(|_| self.unsynced.len() > known) {
            tap(&self.unsynced[known..]);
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
    fn is_sync_due(&mut self, now: u64, ending: bool) -> bool {
        let Wal { policy, interval, buffer_bytes, .. } = self.log.options;
        let passed = u128::from(now.saturating_sub(self.synced_nanos));
        policy == WalPolicy::Sync
            || ending
            || self.log.asked.swap(false, Ordering::AcqRel)
            || passed >= interval.as_nanos()
            || self.unsynced_bytes >= limits::WAL_UNSYNCED_BYTES_MAX.min(buffer_bytes / 2)
    }

    fn write_or_sync(&mut self, ending: bool) -> Result<(), LaneError> {
        let now = clock::monotonic_nanos();
        let due = self.is_sync_due(now, ending);
        if self.unsynced.is_empty() {
            let idle = now.saturating_sub(self.synced_nanos) >= limits::WAL_IDLE_MS * 1_000_000;
            if idle || ending {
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
        self.synced_nanos = now;
        let took = clock::monotonic_nanos().saturating_sub(began);
        self.log.figures.synced(took);
        self.gather.synced(took, self.served, self.log.bell.asked());
        // Enough for what is written between two syncs.
        let spare_bytes_max =
            (2 * limits::WAL_UNSYNCED_BYTES_MAX).min(self.log.options.buffer_bytes / 2);
        let mut spare_bytes: u64 = self.spare.iter().map(|piece| piece.bytes() as u64).sum();
        for mut piece in self.unsynced.drain(..) {
            for &Mark { group, last: seq, .. } in piece.marks() {
                let durable = &self.log.durable[usize::from(group.number())];
                if piece.restarts().contains(&group) {
                    durable.store(seq.0, Ordering::Release);
                } else {
                    durable.fetch_max(seq.0, Ordering::AcqRel);
                }
            }
            self.log.engine.log_restarted(piece.restarts());
            piece.clear();
            spare_bytes += piece.bytes() as u64;
            if self.spare.len() < limits::WAL_PIECES_KEPT_MAX && spare_bytes <= spare_bytes_max {
                self.spare.push(piece);
            }
        }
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
        let (now_ms, bytes) = (clock::now().0, self.log.options.segment_bytes);
        for number in self.segment..self.lane.number() {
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
        if nanos.saturating_sub(self.weighed_nanos) < limits::WAL_WEIGH_MS * 1_000_000 {
            return;
        }
        self.weighed_nanos = nanos;
        let data_bytes = self.log.engine.used_bytes();
        let need = self.collector.need(clock::now().0, log_bytes, data_bytes);
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let Wal { wal_ttl, snapshot_ttl, .. } = self.log.options;
        if wants_snapshot(&need, &Ages { wal_ms: ms(wal_ttl), snapshot_ms: ms(snapshot_ttl) }) {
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
            self.log.engine.count_only();
            self.log.gating.store(false, Ordering::Relaxed);
            self.unsynced.clear();
            logging::error!("continuing without a WAL: new writes are not persisted");
            self.log.set_state(LogState::GivenUp(reason));
            return;
        }
        self.log.set_state(LogState::Failing(reason));
    }
}
