//! The thread `tls`, which reads PROXY headers and performs TLS handshakes, so that new connections
//! do not delay the commands of others. It hands finished connections to the workers.

use super::arrival::{Arrival, Failure, Progress, Transport};
use super::tcp::Ready;
use crate::limits::ROUND_EVENTS_MAX;
use crate::limits::connections::{
    HANDSHAKE_MS_MAX, HANDSHAKE_NICENESS, HANDSHAKE_PROTECTED_MS, HANDSHAKE_TICK_MS,
    HANDSHAKES_MAX, HANDSHAKES_PENDING_MAX, HANDSHAKES_SPARE,
};
use crate::worker::Shared;
use crate::worker::scheduler::handover::Newcomer;
use crabcache_common::clock;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

/// Connections are numbered from 1.
const WAKER: Token = Token(0);
const BUSY: &str = "too many handshakes in progress";

/// The workers' side of the handshake thread.
#[derive(Debug)]
pub struct Handshakes {
    /// By listener.
    transports: Box<[Transport]>,
    thread: OnceLock<(SyncSender<Arrival>, Waker)>,
    is_stopped: AtomicBool,
}

impl Handshakes {
    /// Prepares for listeners with these transports.
    pub fn new(transports: Vec<Transport>) -> Handshakes {
        let (thread, is_stopped) = Default::default();
        Handshakes { transports: transports.into(), thread, is_stopped }
    }

    /// The transport of a listener.
    pub fn transport(&self, entrance: u8) -> Transport {
        self.transports.get(usize::from(entrance)).copied().unwrap_or_default()
    }

    /// Starts the thread, if a listener needs it. It ends with the workers.
    ///
    /// # Errors
    /// The system's.
    pub fn start(shared: &Arc<Shared>) -> io::Result<()> {
        let handshakes = &shared.handshakes;
        if handshakes.transports.iter().all(|transport| *transport == Transport::default()) {
            return Ok(());
        }
        let poll = Poll::new()?;
        let (sender, arrivals) = mpsc::sync_channel(HANDSHAKES_PENDING_MAX);
        let _ = handshakes.thread.set((sender, Waker::new(poll.registry(), WAKER)?));
        let queue = Queue {
            shared: shared.clone(),
            poll,
            last_id: 0,
            pending: BTreeMap::new(),
            waiting: BTreeSet::new(),
            begun: BTreeMap::new(),
        };
        thread::Builder::new().name("tls".into()).spawn(move || queue.run(&arrivals)).map(drop)
    }

    /// Passes a connection to the thread.
    pub(super) fn submit(shared: &Shared, arrival: Arrival) {
        let Some((sender, waker)) = shared.handshakes.thread.get() else { return };
        match sender.try_send(arrival) {
            Ok(()) => drop(waker.wake()),
            Err(TrySendError::Full(arrival)) => shared.guard.report_handshake(arrival.peer, BUSY),
            Err(TrySendError::Disconnected(_)) => {}
        }
    }

    /// Ends the thread and closes its connections.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        if let Some((_, waker)) = self.thread.get() {
            let _ = waker.wake();
        }
    }
}

/// The connections of the thread. Their numbers follow the order of arrival.
struct Queue {
    shared: Arc<Shared>,
    poll: Poll,
    last_id: usize,
    /// All connections, with the monotonic milliseconds of their arrival.
    pending: BTreeMap<usize, (Arrival, u64)>,
    /// Those that have sent their first bytes and wait to begin the handshake.
    waiting: BTreeSet<usize>,
    /// Those in their handshake, with the time at which it began.
    begun: BTreeMap<usize, u64>,
}

impl Queue {
    fn run(mut self, arrivals: &Receiver<Arrival>) {
        // SAFETY: this takes no pointer. On Linux it changes the calling thread only.
        unsafe { libc::nice(HANDSHAKE_NICENESS) };
        let mut events = Events::with_capacity(ROUND_EVENTS_MAX);
        let mut timeout = None;
        while !self.shared.handshakes.is_stopped.load(Ordering::Acquire) {
            // The only possible error is an interruption, which leaves no events.
            let _ = self.poll.poll(&mut events, timeout);
            for event in &events {
                if let Some((arrival, _)) = self.pending.get_mut(&event.token().0) {
                    arrival.tcp.ready = arrival.tcp.ready.and(Ready::of(event));
                    self.advance(event.token().0, false);
                }
            }
            let now_ms = clock::monotonic_nanos() / 1_000_000;
            for arrival in arrivals.try_iter().take(HANDSHAKES_PENDING_MAX) {
                self.add(arrival, now_ms);
            }
            self.expire(now_ms);
            timeout = match self.begin_newest(now_ms) {
                true => Some(Duration::ZERO),
                false if self.pending.is_empty() => None,
                false => Some(Duration::from_millis(HANDSHAKE_TICK_MS)),
            };
        }
    }

    /// Adds a connection. If there are too many for the node's open files, the oldest is closed.
    fn add(&mut self, arrival: Arrival, now_ms: u64) {
        let clients_max = self.shared.status.settings().clients_max;
        let free = clients_max.saturating_sub(self.shared.clients.count());
        if self.pending.len() >= HANDSHAKES_PENDING_MAX.min(free + HANDSHAKES_SPARE)
            && let Some(&oldest) = self.pending.keys().next()
        {
            self.fail(oldest, Failure::Invalid(BUSY.into()));
        }
        self.last_id += 1;
        let (fd, token) = (arrival.tcp.stream.as_raw_fd(), Token(self.last_id));
        let interest = Interest::READABLE | Interest::WRITABLE;
        match self.poll.registry().register(&mut SourceFd(&fd), token, interest) {
            Ok(()) => drop(self.pending.insert(self.last_id, (arrival, now_ms))),
            Err(error) => self.shared.guard.report_handshake(arrival.peer, &error.to_string()),
        }
    }

    fn expire(&mut self, now_ms: u64) {
        while let Some((&id, (arrival, since_ms))) = self.pending.first_key_value()
            && now_ms >= since_ms + HANDSHAKE_MS_MAX
        {
            let what = if arrival.permit.is_some() { "TLS handshake" } else { "PROXY header" };
            self.fail(id, Failure::Invalid(format!("timeout while waiting for the {what}")));
        }
    }

    /// Begins one handshake, and returns whether it has. Under overload the newest connection is
    /// the one whose client is most likely still waiting.
    fn begin_newest(&mut self, now_ms: u64) -> bool {
        let Some(&newest) = self.waiting.last() else { return false };
        if self.begun.len() >= HANDSHAKES_MAX {
            let Some(stalled) = self.find_stalled(now_ms) else { return false };
            let tls = self.pending.get(&stalled).and_then(|(arrival, _)| arrival.tls.as_ref());
            if tls.is_some_and(|it| it.has_answered()) {
                // It keeps its time: some clients open all their connections before they complete
                // any. Only its place goes, or silent clients could keep all others out.
                self.begun.remove(&stalled);
            } else {
                self.fail(stalled, Failure::Invalid(BUSY.into()));
            }
        }
        self.waiting.remove(&newest);
        self.begun.insert(newest, now_ms);
        self.advance(newest, true);
        true
    }

    /// A handshake that has held its place for long.
    fn find_stalled(&self, now_ms: u64) -> Option<usize> {
        let mut places = self.begun.iter();
        places
            .find(|(_, since_ms)| now_ms >= **since_ms + HANDSHAKE_PROTECTED_MS)
            .map(|(id, _)| *id)
    }

    fn advance(&mut self, id: usize, may_begin: bool) {
        let Some((arrival, _)) = self.pending.get_mut(&id) else { return };
        match arrival.advance(&self.shared, may_begin) {
            Ok(Progress::Blocked) => {}
            Ok(Progress::HasHello) => drop(self.waiting.insert(id)),
            Ok(Progress::Complete) => self.hand_over(id),
            Err(failure) => self.fail(id, failure),
        }
    }

    fn hand_over(&mut self, id: usize) {
        let Some(arrival) = self.remove(id) else { return };
        let (shared, peer) = (&self.shared, arrival.peer);
        let worker = shared.load.lightest(|worker| shared.connections(worker));
        if shared.inboxes.send(worker, Newcomer::Negotiated(Box::new(arrival))).is_err() {
            shared.guard.report_handshake(peer, "too many new connections wait for a worker");
        }
    }

    fn fail(&mut self, id: usize, failure: Failure) {
        let Some(arrival) = self.remove(id) else { return };
        match failure {
            Failure::Left => {}
            Failure::Refused(refusal) => self.shared.guard.report_refusal(&refusal),
            Failure::Invalid(reason) => self.shared.guard.report_handshake(arrival.peer, &reason),
        }
    }

    fn remove(&mut self, id: usize) -> Option<Arrival> {
        let (arrival, _) = self.pending.remove(&id)?;
        self.waiting.remove(&id);
        self.begun.remove(&id);
        let _ = self.poll.registry().deregister(&mut SourceFd(&arrival.tcp.stream.as_raw_fd()));
        Some(arrival)
    }
}
