//! The log of a running node. It has the records of all shards, and one write or sync serves all
//! waiting replies. Under `async` the workers write for their replies, and a thread syncs. Records
//! are kept until they are synced: after an error, they are written again to another segment.

mod figures;
mod pause;
mod queue;
mod space;
mod stall;
mod thread;
mod waits;
mod writer;

pub use figures::Figures;
pub use queue::Tap;

use super::bell::{Bell, Listener, Rounds};
use super::collect::Collector;
use super::files::CallCounter;
use super::lane::Lane;
use super::snapshotter::Snapshotter;
use crate::limits;
use cluster::record::Epoch;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::config::{OnError, Wal, WalPolicy};
use crabcache_common::logging;
use crabcache_engine::engine::{Collect, Engine};
use parking_lot::{Condvar, Mutex};
use queue::Queue;
use stall::StallDetector;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use thread::LogThread;
use writer::Writer;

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

/// Called at each change of state.
pub type OnState = Box<dyn Fn(&LogState) + Send + Sync>;

/// Called when [`Log::is_full`] has changed.
pub type OnFull = Box<dyn Fn(bool) + Send>;

/// The log as seen by workers.
pub struct Log {
    engine: Arc<Engine>,
    options: Wal,
    /// Whether replies wait for the disk.
    gating: AtomicBool,
    /// Whether replies wait for the log at all.
    holds_replies: AtomicBool,
    /// Its thread owns the writer, so that the files are closed when that ends.
    writer: OnceLock<Weak<Mutex<Writer>>>,
    /// Whether the last worker that wanted the writer has not got it in time.
    is_writer_busy: AtomicBool,
    /// Whether replies under `async` wait for the log's thread.
    is_awaited: AtomicBool,
    /// For each group, the last record that the system has with all records before it.
    written: Box<[AtomicU64]>,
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
    queue: Queue,
    /// When the last successful round began or a record ended the thread's sleep, by
    /// [`clock::boot_millis`]; 0 before the start.
    logged_until_ms: AtomicU64,
    /// Whether the thread has unsynced records in a round that has not succeeded yet.
    writing: AtomicBool,
    calls: CallCounter,
    detector: Mutex<StallDetector>,
    stalled: AtomicBool,
    offline: AtomicBool,
    /// Whether the log must not grow until the current snapshot has freed disk space.
    lacks_space: AtomicBool,
    /// `wal.buffer_bytes`, or less on a small disk.
    buffer_bytes: AtomicU64,
    snapshots: OnceLock<Weak<Snapshotter>>,
    /// The value that `on_full` was last called with. It changes under that callback's lock.
    announced_full: AtomicBool,
    on_full: Mutex<Option<OnFull>>,
}

impl Log {
    /// Creates the log of an engine, without starting it.
    pub fn new(engine: Arc<Engine>, options: Wal) -> Log {
        Log {
            gating: AtomicBool::new(options.policy == WalPolicy::Sync),
            holds_replies: AtomicBool::new(true),
            writer: OnceLock::new(),
            is_writer_busy: AtomicBool::new(false),
            is_awaited: AtomicBool::new(false),
            written: Group::with_pinned().map(|_| AtomicU64::new(0)).collect(),
            buffer_bytes: AtomicU64::new(options.buffer_bytes),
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
            queue: Queue::default(),
            logged_until_ms: AtomicU64::new(0),
            writing: AtomicBool::new(false),
            calls: CallCounter::default(),
            detector: Mutex::default(),
            stalled: AtomicBool::new(false),
            offline: AtomicBool::new(false),
            lacks_space: AtomicBool::new(false),
            snapshots: OnceLock::new(),
            announced_full: AtomicBool::new(false),
            on_full: Mutex::default(),
        }
    }

    /// Also passes every piece to `tap`. Call it before the start.
    pub fn set_tap(&self, tap: Tap) {
        let _ = self.queue.tap.set(tap);
    }

    /// Connects the log to the snapshots that free its space, and to the writers that it stops.
    /// Call it before the start.
    pub fn connect(&self, snapshots: Weak<Snapshotter>, on_full: OnFull) {
        let _ = self.snapshots.set(snapshots);
        *self.on_full.lock() = Some(on_full);
    }

    /// Calls [`OnFull`] if [`Log::is_full`] has changed. Writers call this before they write.
    #[inline]
    pub fn announce_fullness(&self) {
        if self.is_full() != self.announced_full.load(Ordering::Relaxed) {
            self.announce_change();
        }
    }

    #[cold]
    fn announce_change(&self) {
        let on_full = self.on_full.lock();
        let is_full = self.is_full();
        self.announced_full.store(is_full, Ordering::Relaxed);
        on_full.iter().for_each(|on_full| on_full(is_full));
        if is_full {
            self.bell.ring();
        }
    }

    /// Wakes all tasks that wait for the log, so that they check their conditions again.
    fn end_round(&self) {
        self.announce_fullness();
        self.rounds.end();
    }

    /// Passes new records to the tap and queues them for the disk, without waiting for it. Returns
    /// the shards that were left out because they are locked, or `None` if another thread is
    /// collecting and `mode` does not allow waiting for it.
    pub fn collect(&self, mode: Collect) -> Option<Vec<usize>> {
        let held = self.queue.collect(&self.engine, mode);
        // The thread may have looked while the records were between their shards and the queue.
        if self.queue.bytes() > 0 {
            self.note_records();
        }
        if self.is_full() && !self.lacks_space() {
            self.bell.ring();
        }
        held
    }

    /// Whether the log's thread is asleep, and so calls the tap within a tick of a new record
    /// without waiting for the disk first. It may be called while a shard is locked.
    pub fn is_asleep(&self) -> bool {
        self.bell.is_asleep()
    }

    /// Makes sure that a round follows within a tick. It may be called while a shard is locked.
    #[inline]
    fn note_records(&self) {
        if self.bell.wake_after(pause::TICK) {
            self.logged_until_ms.store(clock::boot_millis(), Ordering::Relaxed);
        }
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

    /// Whether replies wait for [`Log::is_stored`]: until the log is given up.
    #[inline]
    pub fn holds_replies(&self) -> bool {
        self.holds_replies.load(Ordering::Relaxed)
    }

    /// Whether clients cannot go on before the log's thread does.
    pub fn delays_clients(&self) -> bool {
        self.is_gating() || self.is_full() || self.is_awaited.load(Ordering::Relaxed)
    }

    /// Whether to sync before the interval ends, because much is unsynced: pieces are kept until
    /// then, and memory that is reused soon is still in the CPU cache.
    fn needs_early_sync(&self) -> bool {
        let unsynced_bytes = self.figures.unsynced_bytes.load(Ordering::Relaxed);
        unsynced_bytes >= limits::WAL_UNSYNCED_BYTES_MAX.min(self.options.buffer_bytes / 2)
    }

    /// Whether so much data is waiting to be written that writers must wait too. Not while the log
    /// fails or is offline: writes are refused then, and all else goes on.
    #[inline]
    pub fn is_full(&self) -> bool {
        (self.holds_too_much() || self.lacks_space()) && self.takes_writes()
    }

    /// Whether work in the background should wait, so that it does not delay clients.
    pub fn is_half_full(&self) -> bool {
        (self.fills_part(2) || self.lacks_space()) && self.takes_writes()
    }

    fn is_disk_small(&self) -> bool {
        self.buffer_bytes.load(Ordering::Relaxed) < self.options.buffer_bytes
    }

    #[inline]
    fn lacks_space(&self) -> bool {
        self.lacks_space.load(Ordering::Relaxed)
    }

    #[inline]
    fn takes_writes(&self) -> bool {
        !self.is_failing() && !self.is_offline()
    }

    /// Whether the log takes nothing more until the disk recovers.
    pub fn is_stuck(&self) -> bool {
        let is_broken = self.is_failing() || self.is_stalled();
        self.is_offline() || is_broken && self.holds_too_much()
    }

    /// Whether there is space for records of other nodes.
    pub fn accepts_replicated(&self) -> bool {
        let extra_bytes = if self.is_disk_small() { 0 } else { limits::WAL_REPLICATED_EXTRA_BYTES };
        let bytes_max = self.buffer_bytes.load(Ordering::Relaxed) + extra_bytes;
        !self.is_stuck() && !self.lacks_space() && self.waiting_bytes() < bytes_max
    }

    /// The size of the records that the thread has not begun to write.
    #[inline]
    pub fn waiting_bytes(&self) -> u64 {
        self.engine.log_bytes().saturating_add(self.queue.bytes())
    }

    /// An upper bound for the age of the oldest record that is not written, or whose sync is due
    /// but not complete. It is 0 if there is none. Never waits for the disk or a shard, and leaves
    /// out the records of a shard that a long command holds.
    pub fn unlogged_ms(&self) -> u64 {
        let is_pending = self.has_records() || self.writing.load(Ordering::Relaxed);
        let since_ms = self.logged_until_ms.load(Ordering::Relaxed);
        let is_running = since_ms > 0 && !matches!(*self.state.lock(), LogState::GivenUp(_));
        if is_pending && is_running { clock::boot_millis().saturating_sub(since_ms) } else { 0 }
    }

    fn has_records(&self) -> bool {
        self.engine.log_waits() || self.queue.bytes() > 0
    }

    #[inline]
    fn holds_too_much(&self) -> bool {
        self.fills_part(1)
    }

    /// Whether the waiting records have reached `1 / parts` of the limit on their bytes or frames.
    #[inline]
    fn fills_part(&self, parts: u64) -> bool {
        self.waiting_bytes() >= self.buffer_bytes.load(Ordering::Relaxed) / parts
            || self.engine.log_frames() >= limits::LOG_FRAMES_MAX / parts
    }

    /// Requests a round at once.
    #[inline]
    pub fn ring(&self) {
        self.bell.ring();
    }

    /// Registers more replies that wait for the log. Under `async` the calling thread usually
    /// writes their records itself, and ends a round. It must not hold a shard. Under `sync` the
    /// next round may be delayed so that others can share it.
    #[inline]
    pub fn ask(&self, answers: u64) {
        if self.is_gating() {
            self.bell.ask(answers);
        } else if !self.write_now() {
            self.is_awaited.store(true, Ordering::Relaxed);
            self.bell.ask(answers);
        }
    }

    /// Tries again to write for replies that [`Log::ask`] has left to the log's thread, which may
    /// have begun a sync since.
    pub fn ask_again(&self) {
        if !self.is_gating() && self.has_records() {
            self.write_now();
        }
    }

    /// Returns whether all records so far are written.
    fn write_now(&self) -> bool {
        let Some(writer) = self.writer.get().and_then(Weak::upgrade) else { return false };
        let is_busy = self.is_writer_busy.load(Ordering::Relaxed);
        let longest = Duration::from_micros(limits::WAL_WRITER_WAIT_US_MAX);
        let locked = if is_busy { writer.try_lock() } else { writer.try_lock_for(longest) };
        if is_busy != locked.is_none() {
            self.is_writer_busy.store(!is_busy, Ordering::Relaxed);
        }
        let Some(mut locked) = locked else { return false };
        let written_bytes = || self.figures.written_bytes.load(Ordering::Relaxed);
        let (before, needed_sync) = (written_bytes(), self.needs_early_sync());
        let is_complete = locked.write_quickly(self);
        let (has_written, has_left_work) = (written_bytes() > before, locked.has_left_work());
        drop(locked);
        if has_left_work || !needed_sync && self.needs_early_sync() {
            self.bell.ring();
        }
        // The thread may have fallen asleep while the records were on their way.
        self.note_records();
        if has_written {
            self.end_round();
        }
        is_complete
    }

    /// Number of completed rounds.
    pub fn rounds(&self) -> u64 {
        self.rounds.done()
    }

    /// Waits for a round after this one; for callers that are not workers.
    pub async fn round_behind(&self, round: u64) {
        // The thread may be asleep, and would then begin no round for up to a second.
        self.note_records();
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

    /// What happens when the log cannot be written.
    pub fn on_error(&self) -> OnError {
        self.options.on_error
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
        let alarm = self.bell.alarm()?;
        let _ = self.on_state.set(on_state);
        self.engine.each_log_position(|group, seq| {
            self.written[usize::from(group.number())].store(seq.0, Ordering::Release);
            self.durable[usize::from(group.number())].store(seq.0, Ordering::Release);
        });
        let log = Arc::downgrade(self);
        let nudge = move || log.upgrade().iter().for_each(|log| log.note_records());
        self.engine.on_log_for_writer(nudge);
        self.engine.start_log();
        self.logged_until_ms.store(clock::boot_millis(), Ordering::Relaxed);
        collector.begin(last_snapshot_ms);
        let writer = Arc::new(Mutex::new(Writer::new(lane, collector)));
        let mut thread = LogThread::new(self.clone(), want_snapshot);
        thread.begin(&mut writer.lock());
        let _ = self.writer.set(Arc::downgrade(&writer));
        std::thread::Builder::new().name("log".into()).spawn(move || thread.run(&writer, alarm))
    }

    /// Asks the thread to write and sync everything, then to end.
    pub fn end(&self) {
        self.ending.store(true, Ordering::Release);
        self.bell.ring();
    }

    /// Continues without a log until the node restarts. The tap still receives all records.
    pub fn give_up(&self, reason: String) {
        self.queue.close();
        self.gating.store(false, Ordering::Relaxed);
        self.holds_replies.store(false, Ordering::Relaxed);
        self.set_state(LogState::GivenUp(reason));
        self.end_round();
        logging::error!("continuing without a WAL: new writes are not persisted");
    }

    fn set_state(&self, state: LogState) {
        let mut now = self.state.lock();
        if *now != state && !matches!(*now, LogState::GivenUp(_)) {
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
