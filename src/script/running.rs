//! Tracks the running scripts and their time limits. A script blocks its worker and its shards, so
//! it is stopped after a while. One that has written runs to its end, unless
//! `server.stop_writing_scripts` is set.

use super::Lateness;
use crate::limits::{
    FUNCTION_STATS_WORD_BYTES_MAX, FUNCTION_STATS_WORDS_MAX, SCRIPT_GRACE_MS_MIN, SCRIPT_LONG_MS,
    SCRIPT_RELIEF_MS,
};
use crabcache_common::clock;
use crabcache_protocol::command::Args;
use parking_lot::Mutex;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

const KILLED: &str = "Script killed by user with SCRIPT KILL...";
pub(super) const TOO_LONG: &str = "Script stopped because it ran longer than twice lua-time-limit";

/// All runs of a node.
#[derive(Debug)]
pub(super) struct Running {
    runs: Mutex<Vec<Arc<Run>>>,
    /// How many of them run something.
    active: Arc<AtomicUsize>,
    nanos_max: Arc<AtomicU64>,
    stops_writers: Arc<AtomicBool>,
}

/// What one worker runs.
#[derive(Debug)]
pub(super) struct Run {
    /// Monotonic nanoseconds when it began, or the first script of its transaction; 0 while there
    /// is none.
    since: AtomicU64,
    killed: AtomicBool,
    /// Whether it has written something.
    wrote: AtomicBool,
    /// Whether it is part of a transaction that can no longer be refused.
    is_admitted: AtomicBool,
    /// Whether it continues beyond the time limit.
    is_overdue: AtomicBool,
    /// Whether others know that it takes long.
    is_late: AtomicBool,
    /// Monotonic nanoseconds when they were last told.
    told: AtomicU64,
    /// The [`clock::tick`] at which its time was last checked.
    checked: AtomicU64,
    is_function: AtomicBool,
    /// Its name and the words of its command.
    what: Mutex<What>,
    /// How many workers run something.
    active: Arc<AtomicUsize>,
    nanos_max: Arc<AtomicU64>,
    stops_writers: Arc<AtomicBool>,
}

/// The name of a run and the words of its command.
#[derive(Clone, Debug, Default)]
pub(super) struct What {
    pub(super) name: String,
    /// The words, one behind the other, and their lengths.
    bytes: Vec<u8>,
    lengths: Vec<usize>,
}

impl What {
    /// Describes another run in the same memory.
    fn set(&mut self, name: &str, args: Args<'_>) {
        name.clone_into(&mut self.name);
        self.bytes.clear();
        self.lengths.clear();
        for word in args.iter().take(FUNCTION_STATS_WORDS_MAX) {
            let length = word.len().min(FUNCTION_STATS_WORD_BYTES_MAX);
            self.bytes.extend_from_slice(&word[..length]);
            self.lengths.push(length);
        }
    }

    pub(super) fn words(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        self.lengths.iter().map(move |length| rest.split_off(..*length).unwrap_or_default())
    }
}

/// Why a run cannot be killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unkillable {
    /// There is none.
    NotBusy,
    /// A script runs and no function, or the other way round.
    OtherKind,
    /// It has written something.
    Wrote,
}

impl Running {
    pub(super) fn new(time_max: Duration) -> Running {
        let running = Running {
            runs: Mutex::default(),
            active: Arc::default(),
            nanos_max: Arc::default(),
            stops_writers: Arc::default(),
        };
        running.set_time_max(time_max);
        running
    }

    pub(super) fn set_time_max(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let nanos = if nanos == 0 { u64::MAX } else { nanos };
        self.nanos_max.store(nanos, Ordering::Relaxed);
    }

    pub(super) fn set_stops_writers(&self, stops: bool) {
        self.stops_writers.store(stops, Ordering::Relaxed);
    }

    pub(super) fn has_overdue_writer(&self) -> bool {
        self.runs.lock().iter().any(|run| run.is_overdue.load(Ordering::Relaxed))
    }

    /// Whether no worker runs a script.
    pub(super) fn is_idle(&self) -> bool {
        self.active.load(Ordering::Relaxed) == 0
    }

    /// A place for the runs of a worker.
    pub(super) fn add(&self) -> Arc<Run> {
        let run = Arc::new(Run {
            since: AtomicU64::new(0),
            killed: AtomicBool::new(false),
            wrote: AtomicBool::new(false),
            is_admitted: AtomicBool::new(false),
            is_overdue: AtomicBool::new(false),
            is_late: AtomicBool::new(false),
            checked: AtomicU64::new(0),
            told: AtomicU64::new(0),
            is_function: AtomicBool::new(false),
            what: Mutex::default(),
            active: self.active.clone(),
            nanos_max: self.nanos_max.clone(),
            stops_writers: self.stops_writers.clone(),
        });
        self.runs.lock().push(run.clone());
        run
    }

    /// The run that began first, of scripts or of functions.
    fn oldest(&self, is_function: bool) -> Option<Arc<Run>> {
        let runs = self.runs.lock();
        let active = runs.iter().filter(|run| run.since.load(Ordering::Relaxed) > 0);
        let wanted = active.filter(|run| run.is_function.load(Ordering::Relaxed) == is_function);
        wanted.min_by_key(|run| run.since.load(Ordering::Relaxed)).cloned()
    }

    /// Ends the run that began first, unless it has written something.
    pub(super) fn kill(&self, is_function: bool) -> Result<(), Unkillable> {
        let other = || match self.oldest(!is_function) {
            Some(_) => Unkillable::OtherKind,
            None => Unkillable::NotBusy,
        };
        let run = self.oldest(is_function).ok_or_else(other)?;
        if run.wrote.load(Ordering::Relaxed) {
            return Err(Unkillable::Wrote);
        }
        run.killed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// What runs longest of all functions, and for how long.
    pub(super) fn function(&self) -> Option<(What, Duration)> {
        let run = self.oldest(true)?;
        let since = run.since.load(Ordering::Relaxed);
        let nanos = clock::monotonic_nanos().saturating_sub(since);
        let what = run.what.lock().clone();
        Some((what, Duration::from_nanos(nanos)))
    }
}

impl Run {
    /// A run begins whose time counts since `since` in monotonic nanoseconds; `function` has the
    /// name and the command if it is that of a function.
    pub(super) fn begin(&self, function: Option<(&str, Args<'_>)>, since: u64, is_admitted: bool) {
        let is_function = function.is_some();
        if let Some((name, args)) = function {
            self.what.lock().set(name, args);
        }
        self.killed.store(false, Ordering::Relaxed);
        self.wrote.store(false, Ordering::Relaxed);
        self.is_admitted.store(is_admitted, Ordering::Relaxed);
        self.is_function.store(is_function, Ordering::Relaxed);
        self.since.store(since.max(1), Ordering::Relaxed);
        self.active.fetch_add(1, Ordering::Relaxed);
    }

    /// Why no script may run whose time counts since `since`, if so.
    pub(super) fn refusal(&self, since: u64, is_admitted: bool) -> Option<&'static str> {
        if is_admitted && !self.stops_writers.load(Ordering::Relaxed) {
            return None;
        }
        let nanos = clock::monotonic_nanos().saturating_sub(since);
        (nanos >= stop_nanos(self.nanos_max.load(Ordering::Relaxed))).then_some(TOO_LONG)
    }

    /// The run ends. Returns whether others know that it took long.
    pub(super) fn end(&self) -> bool {
        self.since.store(0, Ordering::Relaxed);
        self.is_overdue.store(false, Ordering::Relaxed);
        self.active.fetch_sub(1, Ordering::Relaxed);
        self.is_late.load(Ordering::Relaxed) && self.is_late.swap(false, Ordering::Relaxed)
    }

    /// The flag that says whether the run has written, so that it cannot be killed.
    pub(super) fn wrote(&self) -> &AtomicBool {
        &self.wrote
    }

    /// Whether the run has to end. `late` is called when it has taken so long that others are to
    /// know, and now and then from then on.
    pub(super) fn check(&self, late: impl Fn(Lateness)) -> ControlFlow<&'static str> {
        if self.killed.load(Ordering::Relaxed) {
            return ControlFlow::Break(KILLED);
        }
        let tick = clock::tick();
        if tick == self.checked.load(Ordering::Relaxed) {
            return ControlFlow::Continue(());
        }
        self.checked.store(tick, Ordering::Relaxed);
        let since = self.since.load(Ordering::Relaxed);
        let now = clock::monotonic_nanos();
        let nanos = now.saturating_sub(since);
        let nanos_max = self.nanos_max.load(Ordering::Relaxed);
        if since == 0 || nanos < nanos_max.min(SCRIPT_LONG_MS * 1_000_000) {
            return ControlFlow::Continue(());
        }
        let is_told = self.is_late.swap(true, Ordering::Relaxed);
        let since_told = now.saturating_sub(self.told.load(Ordering::Relaxed));
        if !is_told || since_told >= SCRIPT_RELIEF_MS * 1_000_000 {
            late(if nanos < nanos_max { Lateness::Long } else { Lateness::Busy });
            self.told.store(clock::monotonic_nanos(), Ordering::Relaxed);
        }
        if nanos < stop_nanos(nanos_max) {
            return ControlFlow::Continue(());
        }
        let wrote = self.wrote.load(Ordering::Relaxed) || self.is_admitted.load(Ordering::Relaxed);
        if !wrote || self.stops_writers.load(Ordering::Relaxed) {
            return ControlFlow::Break(TOO_LONG);
        }
        if !self.is_overdue.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "a script has exceeded server.script_time but continues, because it or its \
                 transaction writes; SHUTDOWN NOSAVE NOW ends the node without those writes"
            );
        }
        ControlFlow::Continue(())
    }
}

/// When a run is stopped of which others are told after `nanos_max`.
fn stop_nanos(nanos_max: u64) -> u64 {
    nanos_max.saturating_add(nanos_max.max(SCRIPT_GRACE_MS_MIN * 1_000_000))
}
