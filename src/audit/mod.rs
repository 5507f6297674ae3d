//! The audit log: who logged in, who was denied what, and who changed the node, the cluster or its
//! users. Knows no command.
//!
//! A change is written by the thread that reports it, so that its line precedes its reply. Clients
//! can cause all other events at will, so those are merged, limited and left to the thread `audit`.

mod entry;
mod journal;
mod sink;

pub use entry::{Entry, Event, Kind, OK, Stamp, Via, command_text};

use crate::limits::audit::{QUEUED_MAX, REPORT_MS};
use crabcache_common::clock;
use crabcache_common::config::{self, AuditLevel};
use journal::Journal;
use parking_lot::{Condvar, Mutex};
use sink::Sink;
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The audit log of a node.
#[derive(Debug, Default)]
pub struct Audit {
    /// Never held during I/O.
    state: Mutex<State>,
    /// Wakes the thread `audit`.
    has_work: Condvar,
    /// Locked before `state`, and held while entries are written, which keeps them in order.
    sinks: Mutex<Sinks>,
}

#[derive(Debug, Default)]
struct State {
    level: AuditLevel,
    journal: Journal,
    is_stopping: bool,
}

#[derive(Debug, Default)]
struct Sinks {
    current: Sink,
    /// The one before, until it has the change that replaced it.
    replaced: Option<Sink>,
}

/// The thread `audit`. Dropping this writes what is left and ends the thread.
#[derive(Debug)]
pub struct AuditThread {
    audit: Arc<Audit>,
    thread: Option<JoinHandle<()>>,
}

impl Audit {
    /// Applies settings.
    ///
    /// # Errors
    /// Why the file cannot be opened. Nothing has changed then.
    pub fn configure(&self, settings: &config::Audit) -> Result<(), String> {
        let (mut sinks, path) = (self.sinks.lock(), &settings.audit_file);
        if sinks.current.path() != path {
            let sink = Sink::open(path)
                .map_err(|error| format!("cannot open {}: {error}", path.display()))?;
            sinks.replaced = Some(std::mem::replace(&mut sinks.current, sink));
        }
        self.state.lock().level = settings.audit;
        Ok(())
    }

    /// Starts the thread that writes everything but changes. Call it after the first `configure`.
    ///
    /// # Errors
    /// The system's.
    pub fn start(self: &Arc<Self>) -> io::Result<AuditThread> {
        self.sinks.lock().replaced = None;
        let audit = self.clone();
        let thread = thread::Builder::new().name("audit".into()).spawn(move || audit.run())?;
        Ok(AuditThread { audit: self.clone(), thread: Some(thread) })
    }

    /// Whether events of this kind are recorded now.
    pub fn records(&self, kind: Kind) -> bool {
        self.state.lock().level
            >= if kind == Kind::Read { AuditLevel::All } else { AuditLevel::Changes }
    }

    /// Records an event whatever the level is, so that turning the log off can be recorded too.
    /// Only a change waits for the file.
    pub fn record(&self, event: &Event<'_>, stamp: Stamp) {
        if event.kind == Kind::Change {
            let mut sinks = self.sinks.lock();
            self.state.lock().journal.add(event, stamp, false);
            let entries = self.write_queued(&mut sinks);
            sinks.replaced.take().into_iter().for_each(|mut sink| sink.write(&entries));
            return;
        }
        let mut state = self.state.lock();
        // A program that polls logs in with every request, and would displace all other logins.
        let is_poll = (event.kind, event.via) == (Kind::Login, Via::Dashboard);
        let merges = state.level < AuditLevel::All || is_poll;
        if state.journal.add(event, stamp, merges) {
            self.has_work.notify_one();
        }
    }

    /// Records a change without waiting for the file, for a caller that holds shards. It calls
    /// [`Audit::flush`] before it replies. Only a full queue is written at once.
    pub fn defer(&self, event: &Event<'_>, stamp: Stamp) {
        let mut state = self.state.lock();
        state.journal.add(event, stamp, false);
        let is_full = state.journal.queued.len() >= QUEUED_MAX;
        drop(state);
        if is_full {
            self.flush();
        }
    }

    /// Returns when all entries so far are written.
    pub fn flush(&self) {
        self.write_queued(&mut self.sinks.lock());
    }

    /// The latest entries, oldest first. Never waits for the file.
    pub fn recent(&self) -> Vec<Entry> {
        self.state.lock().journal.recent.iter().map(|entry| Entry::clone(entry)).collect()
    }

    /// The number of events that were not recorded because there were too many.
    pub fn dropped(&self) -> u64 {
        self.state.lock().journal.dropped
    }

    fn write_queued(&self, sinks: &mut Sinks) -> Vec<Arc<Entry>> {
        let entries = std::mem::take(&mut self.state.lock().journal.queued);
        sinks.current.write(&entries);
        entries
    }

    fn run(&self) {
        let (mut report_ms, mut is_last) = (0, false);
        while !is_last {
            let mut state = self.state.lock();
            if state.journal.queued.is_empty() && !state.is_stopping {
                self.has_work.wait_for(&mut state, Duration::from_millis(REPORT_MS));
            }
            is_last = state.is_stopping;
            let now_ms = if is_last { u64::MAX } else { clock::monotonic_nanos() / 1_000_000 };
            if now_ms >= report_ms {
                state.journal.report(now_ms);
                report_ms = now_ms.saturating_add(REPORT_MS);
            }
            drop(state);
            self.flush();
        }
    }
}

impl Drop for AuditThread {
    fn drop(&mut self) {
        self.audit.state.lock().is_stopping = true;
        self.audit.has_work.notify_one();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
