//! The thread that writes snapshots, one at a time and with limited speed, and its status.

mod copies;
mod history;

use super::files::{Files, is_out_of_space};
use super::snapshot::{self, Host, SnapshotDone, SnapshotError, Target};
use crate::limits::{SNAPSHOT_PAUSE_MS_MAX, SNAPSHOT_PAUSE_US_MIN};
use cluster::record::{Epoch, Salt, Seq};
use cluster::slot::Group;
use copies::{Copy, CopyClerk};
use crabcache_common::clock;
use crabcache_common::logging;
use crabcache_engine::engine::Engine;
use crabcache_protocol::command::Time;
use parking_lot::{Condvar, Mutex};
use std::fmt;
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::watch;

/// Called when a snapshot is on disk and older ones are deleted.
pub type OnSaved = Box<dyn Fn(&SnapshotDone) + Send + Sync>;
/// Returns the number of the current log segment; 0 if there is no log.
pub type LogNumber = Box<dyn Fn() -> u64 + Send + Sync>;
/// Returns when the log is on disk up to these records, or an error.
pub type WaitDurable = Box<dyn Fn(&[(Group, Epoch, Seq)]) -> io::Result<()> + Send + Sync>;

/// Settings of a [`Snapshotter`].
pub struct SnapshotterOptions {
    /// The engine, whose log must be recording by the first request.
    pub engine: Arc<Engine>,
    /// The file system.
    pub files: Arc<dyn Files>,
    /// Folder of snapshots, created if necessary.
    pub folder: PathBuf,
    /// Most bytes written per second; 0: no limit.
    pub rate: u64,
    /// How many replaced snapshots are kept.
    pub previous_max: usize,
    /// Time of the snapshot that was loaded at the start, in milliseconds since the Unix epoch.
    pub last_save_ms: Option<u64>,
    /// Waits for the log; see [`WaitDurable`].
    pub wait_durable: WaitDurable,
    /// Called after each snapshot; see [`OnSaved`].
    pub on_saved: OnSaved,
    /// Returns the current log segment; see [`LogNumber`].
    pub log_number: LogNumber,
}

/// Why a snapshot is written. All snapshots are alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To save the data.
    Save,
    /// To shorten the log.
    Rewrite,
}

/// A snapshot is already being written, for this purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Busy(pub Purpose);

/// Status of snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaveStatus {
    /// Time of the last snapshot in seconds since the Unix epoch; `None` if there is none.
    pub last_save_unix: Option<u64>,
    /// Purpose of the current snapshot.
    pub in_progress: Option<Purpose>,
    /// Purpose of the scheduled snapshot.
    pub scheduled: Option<Purpose>,
    /// Milliseconds since the current one began.
    pub current_ms: Option<u64>,
    /// Duration of the last one; `None` if there is none.
    pub last_ms: Option<u64>,
    /// Error of the last one, if it failed.
    pub last_error: Option<String>,
    /// Number of snapshots since the start.
    pub saves: u64,
    /// Snapshots written to shorten the log.
    pub rewrites: u64,
    /// Size of the last one.
    pub last_bytes: u64,
    /// Last record of each group in the last one.
    pub last_positions: Arc<[(Group, Seq)]>,
}

impl fmt::Debug for Snapshotter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshotter").field("status", &self.status()).finish_non_exhaustive()
    }
}

/// Writes snapshots on a thread of its own, which ends with it.
pub struct Snapshotter {
    desk: Arc<Desk>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// State shared between the thread and its callers.
#[derive(Default)]
struct Desk {
    state: Mutex<State>,
    changed: Condvar,
    /// [`State::ended`], for callers that must not block; the greatest number when the thread ends.
    ended: watch::Sender<u64>,
    /// Number of the next snapshot.
    next: AtomicU64,
}

/// Marks that someone is waiting for a snapshot, until it is dropped.
struct Awaiting<'a>(&'a Desk);

impl Desk {
    fn awaiting(&self) -> Awaiting<'_> {
        self.state.lock().awaited += 1;
        self.changed.notify_all();
        Awaiting(self)
    }
}

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        self.0.state.lock().awaited -= 1;
    }
}

#[derive(Default)]
struct State {
    status: SaveStatus,
    /// When the current one was requested, on the monotonic clock.
    began_nanos: u64,
    /// Number of callers that wait for the current one, which is then written without pauses.
    awaited: u32,
    /// The size of the current one so far, and whether writers wait for the space that it frees.
    current_bytes: u64,
    is_urgent: bool,
    /// Number of attempts that ended, and the last successful one.
    ended: u64,
    written: u64,
    /// Groups to be written at once.
    copies: Vec<Copy>,
    /// Whether the one at hand is given up for the next.
    superseded: bool,
    /// The number of the final snapshot, once that was requested.
    last: Option<u64>,
    stop: bool,
}

impl Snapshotter {
    /// Starts the threads, and deletes unfinished files of earlier runs.
    ///
    /// # Errors
    /// When the folder cannot be made or read, or there is no thread.
    pub fn start(options: SnapshotterOptions) -> io::Result<Snapshotter> {
        let desk = Arc::new(Desk::default());
        desk.state.lock().status.last_save_unix = options.last_save_ms.map(|ms| ms / 1000);
        options.files.make_dir(&options.folder)?;
        let mut next = 1;
        for file in options.files.list(&options.folder)? {
            if snapshot::is_unfinished(&file.name) {
                options.files.remove(&options.folder.join(&file.name))?;
            }
            next = next.max(snapshot::number_of(&file.name).map_or(0, |n| n.saturating_add(1)));
        }
        desk.next.store(next, Ordering::Relaxed);
        let options = Arc::new(options);
        let snapshotter = Snapshotter { desk: desk.clone(), threads: Mutex::default() };
        let clerk = Clerk { desk: desk.clone(), options: options.clone() };
        let copies = CopyClerk { desk, options };
        // If the second thread cannot be started, the first one ends with the snapshotter.
        let thread = std::thread::Builder::new().name("snapshots".into());
        snapshotter.threads.lock().push(thread.spawn(move || clerk.work())?);
        let thread = std::thread::Builder::new().name("copies".into());
        snapshotter.threads.lock().push(thread.spawn(move || copies.work())?);
        Ok(snapshotter)
    }

    /// Starts a snapshot of all groups.
    ///
    /// # Errors
    /// When one is being written.
    pub fn begin(&self, purpose: Purpose) -> Result<(), Busy> {
        let mut state = self.desk.state.lock();
        if let Some(other) = state.status.in_progress {
            return Err(Busy(other));
        }
        state.begin(purpose);
        self.desk.changed.notify_all();
        Ok(())
    }

    /// Starts a snapshot after the current one.
    pub fn schedule(&self, purpose: Purpose) {
        let mut state = self.desk.state.lock();
        match state.status.in_progress {
            Some(_) => state.status.scheduled = Some(purpose),
            None => state.begin(purpose),
        }
        self.desk.changed.notify_all();
    }

    /// Starts a snapshot that contains everything up to now, after the current one if necessary.
    /// Returns its number for [`Snapshotter::written`].
    pub fn begin_next(&self, purpose: Purpose) -> u64 {
        let mut state = self.desk.state.lock();
        let number = match state.status.in_progress {
            Some(_) => {
                state.status.scheduled = Some(purpose);
                state.ended + 2
            }
            None => {
                state.begin(purpose);
                state.ended + 1
            }
        };
        self.desk.changed.notify_all();
        number
    }

    /// Begins the node's final snapshot. One in progress is abandoned, since this one includes all
    /// its data; its waiters wait for this one instead. Returns the number, as
    /// [`Snapshotter::begin_next`] does.
    pub fn begin_last(&self, purpose: Purpose) -> u64 {
        let mut state = self.desk.state.lock();
        match state.status.in_progress {
            Some(_) => {
                state.status.scheduled = Some(purpose);
                state.superseded = true;
            }
            None => state.begin(purpose),
        }
        self.desk.changed.notify_all();
        state.last = Some(state.ended + 1);
        state.ended + 1
    }

    /// Whether the snapshot of [`Snapshotter::begin_last`], or a later one, is on disk.
    pub fn has_written_last(&self) -> bool {
        let state = self.desk.state.lock();
        state.last.is_some_and(|last| state.written >= last)
    }

    /// Returns when that snapshot, or a later one, is on disk. It is written as fast as it can be
    /// meanwhile.
    ///
    /// # Errors
    /// Why it failed.
    pub async fn written(&self, number: u64) -> Result<(), String> {
        let _awaiting = self.desk.awaiting();
        let mut ended = self.desk.ended.subscribe();
        let _ = ended.wait_for(|ended| *ended >= number).await;
        let state = self.desk.state.lock();
        if state.written >= number {
            return Ok(());
        }
        let failed = state.status.last_error.clone().filter(|_| state.ended >= number);
        Err(failed.unwrap_or_else(|| SnapshotError::Stopped.to_string()))
    }

    /// Returns the result of the last snapshot, after waiting for the current one, which is then
    /// written without pauses.
    ///
    /// # Errors
    /// Why the last one failed.
    pub fn wait(&self) -> Result<(), String> {
        let _awaiting = self.desk.awaiting();
        let mut state = self.desk.state.lock();
        while state.status.in_progress.is_some() && !state.stop {
            self.desk.changed.wait(&mut state);
        }
        if state.status.in_progress.is_some() {
            return Err(SnapshotError::Stopped.to_string());
        }
        state.status.last_error.clone().map_or(Ok(()), Err)
    }

    /// Writes a snapshot that contains everything up to now, and returns when it is on disk.
    ///
    /// # Errors
    /// Why it failed.
    pub fn save(&self) -> Result<(), String> {
        self.schedule(Purpose::Save);
        self.wait()
    }

    /// Sets the size and positions of the snapshot that was loaded at the start.
    pub fn begin_with(&self, bytes: u64, positions: &[(Group, Seq)]) {
        let status = &mut self.desk.state.lock().status;
        (status.last_bytes, status.last_positions) = (bytes, positions.into());
    }

    /// The size of the current snapshot so far, if there is one, and whether the last one failed.
    pub(super) fn progress(&self) -> (Option<u64>, bool) {
        let State { status, current_bytes, .. } = &*self.desk.state.lock();
        (status.in_progress.map(|_| *current_bytes), status.last_error.is_some())
    }

    /// Writes the rest of the current snapshot without pauses.
    pub(super) fn hurry(&self) {
        self.desk.state.lock().is_urgent = true;
    }

    /// The current status.
    pub fn status(&self) -> SaveStatus {
        let state = self.desk.state.lock();
        let mut status = state.status.clone();
        let since = clock::monotonic_nanos().saturating_sub(state.began_nanos) / 1_000_000;
        status.current_ms = status.in_progress.map(|_| since);
        status
    }

    /// Ends the thread and cancels the current snapshot.
    pub fn stop(&self) {
        self.desk.state.lock().stop = true;
        self.desk.changed.notify_all();
        for thread in std::mem::take(&mut *self.threads.lock()) {
            if thread.join().is_err() {
                logging::error!("a snapshot thread panicked");
            }
        }
        self.desk.ended.send_replace(u64::MAX);
    }
}

impl Drop for Snapshotter {
    fn drop(&mut self) {
        self.stop();
    }
}

impl State {
    fn begin(&mut self, purpose: Purpose) {
        self.status.in_progress = Some(purpose);
        (self.began_nanos, self.current_bytes) = (clock::monotonic_nanos(), 0);
        self.is_urgent = false;
    }

    fn end(&mut self, saved: &Result<SnapshotDone, SnapshotError>) {
        if std::mem::take(&mut self.superseded) {
            // The snapshot does not count, even if it was written: the next one reuses its number.
            let next = self.status.scheduled.take();
            self.status.in_progress = None;
            next.into_iter().for_each(|purpose| self.begin(purpose));
            return;
        }
        let status = &mut self.status;
        let took = clock::monotonic_nanos().saturating_sub(self.began_nanos) / 1_000_000;
        status.last_ms = Some(took);
        self.ended += 1;
        match saved {
            Ok(done) => {
                status.last_save_unix = Some(clock::now().0 / 1000);
                (status.saves, status.last_bytes) = (status.saves + 1, done.bytes);
                status.rewrites += u64::from(status.in_progress == Some(Purpose::Rewrite));
                let positions = done.groups.iter().map(|(group, _, seq)| (*group, *seq));
                status.last_positions = positions.collect();
                status.last_error = None;
                self.written = self.ended;
            }
            Err(error) => status.last_error = Some(error.to_string()),
        }
        status.in_progress = None;
        if let Some(purpose) = self.status.scheduled.take() {
            self.begin(purpose);
        }
    }
}

/// State of the thread.
struct Clerk {
    desk: Arc<Desk>,
    options: Arc<SnapshotterOptions>,
}

impl Clerk {
    fn work(self) {
        clock::give_way();
        while self.next_request() {
            let saved = self.save();
            match &saved {
                Ok(done) => {
                    logging::info!(number = done.number, bytes = done.bytes, "snapshot written");
                }
                Err(SnapshotError::Stopped) => logging::info!("snapshot cancelled by shutdown"),
                Err(error) => logging::error!("snapshot failed: {error}"),
            }
            let ended = {
                let mut state = self.desk.state.lock();
                state.end(&saved);
                state.ended
            };
            self.desk.ended.send_replace(ended);
            self.desk.changed.notify_all();
        }
    }

    /// Waits for a request; `false` if there will be no more.
    fn next_request(&self) -> bool {
        let mut state = self.desk.state.lock();
        while !state.stop && state.status.in_progress.is_none() {
            self.desk.changed.wait(&mut state);
        }
        !state.stop
    }

    fn save(&self) -> Result<SnapshotDone, SnapshotError> {
        let options = &*self.options;
        let mut pacer = Pacer { desk: &self.desk, options, due_nanos: 0, is_repeating: false };
        // The data may have grown since the history was last pruned.
        let data_bytes = options.engine.used_bytes().max(options.engine.plain_data_bytes());
        options.prune_history(options.previous_max, data_bytes);
        let written = write(&self.desk, options, Group::with_pinned(), &mut pacer);
        if matches!(&written, Err(SnapshotError::File(_, error)) if is_out_of_space(error)) {
            // Under a quota, the disk may have reported enough space for the history.
            options.prune_history(0, 0);
        }
        let done = written?;
        if self.remove_before(done.number) {
            (options.on_saved)(&done);
        }
        options.prune_history(options.previous_max, done.bytes);
        Ok(done)
    }

    /// Deletes the snapshots before this one, which replaces them. Returns whether none is left:
    /// while one exists, the log that revokes parts of it must be kept.
    fn remove_before(&self, number: u64) -> bool {
        let (files, folder) = (&self.options.files, &self.options.folder);
        let removed = files.list(folder).and_then(|listed| {
            let is_old = |name: &str| snapshot::number_of(name).is_some_and(|n| n < number);
            let old = || listed.iter().map(|file| &file.name).filter(|name| is_old(name));
            // The oldest is the last full snapshot. Later ones have only groups received since.
            let full = old().min().filter(|_| self.options.previous_max > 0);
            for name in old() {
                if Some(name) != full || self.options.archive(name).is_err() {
                    files.remove(&folder.join(name))?;
                }
            }
            files.sync_dir(folder)
        });
        if let Err(error) = &removed {
            // The file only takes space; the next snapshot tries again.
            logging::warn!("cannot remove an old snapshot: {error}");
        }
        removed.is_ok()
    }
}

/// Writes a snapshot of these groups under a new number.
fn write(
    desk: &Desk,
    options: &SnapshotterOptions,
    groups: impl Iterator<Item = Group>,
    host: &mut dyn Host,
) -> Result<SnapshotDone, SnapshotError> {
    let number = desk.next.fetch_add(1, Ordering::Relaxed);
    let salt = Salt::new((clock::random_u64() as u32).max(1));
    let salt = salt.unwrap_or_else(|| unreachable!("it is not 0"));
    let target = Target { files: &*options.files, folder: &options.folder, number, salt };
    snapshot::write(&options.engine, &target, groups, host)
}

/// Limits the speed of a snapshot.
struct Pacer<'a> {
    desk: &'a Desk,
    options: &'a SnapshotterOptions,
    /// When the data written so far was due, on the monotonic clock.
    due_nanos: u64,
    /// Whether the rate limit is suspended for a group that changes too fast for it.
    is_repeating: bool,
}

impl Host for Pacer<'_> {
    fn now(&self) -> Time {
        clock::now()
    }

    fn pace(&mut self, bytes: u64) -> ControlFlow<()> {
        let now = clock::monotonic_nanos();
        let rate = if self.is_repeating { 0 } else { self.options.rate };
        if let Some(nanos) = bytes.saturating_mul(1_000_000_000).checked_div(rate) {
            self.due_nanos = self.due_nanos.max(now).saturating_add(nanos);
        }
        let mut state = self.desk.state.lock();
        state.current_bytes += bytes;
        loop {
            if state.stop || state.superseded {
                return ControlFlow::Break(());
            }
            let ahead = self.due_nanos.saturating_sub(clock::monotonic_nanos());
            if ahead < SNAPSHOT_PAUSE_US_MIN * 1000 || state.awaited > 0 || state.is_urgent {
                return ControlFlow::Continue(());
            }
            let pause = Duration::from_nanos(ahead);
            let pause = pause.min(Duration::from_millis(SNAPSHOT_PAUSE_MS_MAX));
            self.desk.changed.wait_for(&mut state, pause);
        }
    }

    fn set_repeating(&mut self, is_repeating: bool) {
        self.is_repeating = is_repeating;
    }

    fn wait_durable(&mut self, groups: &[(Group, Epoch, Seq)]) -> io::Result<()> {
        (self.options.wait_durable)(groups)
    }

    fn log_number(&self) -> u64 {
        (self.options.log_number)()
    }
}
