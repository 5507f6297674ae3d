//! The event loop of a worker. Its connections and lanes are registered with an epoll of their own,
//! and a single task gives a turn to each one that is ready, without a task per connection.
//!
//! That epoll is nested in the runtime's, so waiting through the runtime costs a second system
//! call. The loop therefore waits in its own epoll whenever it can (`wait`). It polls the tasks
//! that clients wait for itself, and keeps the time for connections, lanes and maintenance.

use super::lanes::{self, WatchedLanes};
use super::read_ahead::ReadAhead;
use super::signals::{Activity, Signals};
use super::upkeep::Upkeep;
use super::wait::{Outlook, Runtime, Wait};
use super::{connections, handover};
use crate::limits;
use crate::worker::Worker;
use crate::worker::connection::gate;
use crate::worker::connection::socket::Ready;
use cluster::bits::set_bits;
use crabcache_common::clock;
use futures_util::future::{FutureExt, LocalBoxFuture};
use mio::unix::SourceFd;
use mio::{Events, Interest, Token};
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::watch;
use tokio::task::coop;
use tokio::time::Sleep;

const SIGNAL_TOKEN: Token = Token(usize::MAX - 1);
/// The runtime accepts clients. This event only makes the loop return to it.
const LISTENER_TOKEN: Token = Token(usize::MAX - 2);

// The signals of the loop's tasks, one that only requests a round, and one for maintenance.
const INBOX: u8 = 1;
const CALLS: u8 = 2;
const WAITS: u8 = 4;
const GATE: u8 = 8;
const ENDING: u8 = 16;
const ROUND: u8 = 32;
const UPKEEP: u8 = 64;

/// A future that the loop polls when its signal is raised.
struct Task {
    signal: u8,
    waker: Waker,
    future: LocalBoxFuture<'static, ()>,
}

pub(crate) struct EventLoop {
    poll: AsyncFd<mio::Poll>,
    events: Events,
    signals: Arc<Signals>,
    round_waker: Waker,
    tasks: [Task; 5],
    woken: Vec<usize>,
    ahead: ReadAhead,
    lanes: WatchedLanes,
    upkeep: Upkeep,
    /// When the last round with events ended.
    last_event_nanos: u64,
    /// Whether the runtime may have something to do at once.
    needs_runtime: bool,
    runtime: RuntimeMetrics,
    /// The number of tasks that the runtime always has: this loop, and one for each listener. It is
    /// 0 once the node ends, because the worker's last steps run there.
    permanent_tasks: Rc<Cell<usize>>,
    /// Ends a wait in the runtime.
    alarm: Pin<Box<Sleep>>,
}

/// Gives a turn to each connection with an event.
#[inline(never)] // `benches/instructions.py` counts within this symbol.
fn round(worker: &Rc<Worker>, events: &Events, ahead: &mut ReadAhead) {
    let connections = &worker.connections;
    let mut events = events.iter().peekable();
    while let Some(event) = events.next() {
        if let Some(next) = events.peek() {
            connections.prefetch(next.token().0);
        }
        if let Some(connection) = connections.take_out(event.token().0, Ready::of(event)) {
            ahead.serve(worker, connection);
        }
    }
    ahead.flush(worker);
}

impl EventLoop {
    /// Creates the loop of a worker with these listening sockets.
    ///
    /// # Errors
    /// The system's.
    pub(crate) fn new(
        worker: &Rc<Worker>,
        poll: mio::Poll,
        listeners: impl ExactSizeIterator<Item = RawFd>,
        mut ending: watch::Receiver<bool>,
    ) -> io::Result<EventLoop> {
        let permanent_tasks = Rc::new(Cell::new(1 + listeners.len()));
        let until_end = permanent_tasks.clone();
        let await_end = async move {
            let _ = ending.wait_for(|ending| *ending).await;
            until_end.set(0);
        };
        for fd in listeners {
            poll.registry().register(&mut SourceFd(&fd), LISTENER_TOKEN, Interest::READABLE)?;
        }
        let signals = Signals::new(mio::Waker::new(poll.registry(), SIGNAL_TOKEN)?);
        // The loop looks for woken connections itself, so they need no bit.
        worker.connections.listen(signals.waker(0));
        let tasks = [
            (INBOX, handover::receive(worker.clone()).fuse().boxed_local()),
            (CALLS, connections::answer_calls(worker.clone()).boxed_local()),
            (WAITS, connections::run_waits(worker.clone()).boxed_local()),
            (ENDING, await_end.fuse().boxed_local()),
            (GATE, gate::keep(worker.clone()).boxed_local()),
        ];
        let tasks =
            tasks.map(|(signal, future)| Task { signal, waker: signals.waker(signal), future });
        tasks.iter().for_each(|task| task.waker.wake_by_ref());
        // SAFETY: the descriptor belongs to `poll`, which lives as long and is never replaced.
        let poll = unsafe { AsyncFd::register_with_interest(poll, tokio::io::Interest::READABLE) };
        Ok(EventLoop {
            poll: poll.map_err(|error| error.into_parts().1)?,
            events: Events::with_capacity(limits::ROUND_EVENTS_MAX),
            round_waker: signals.waker(ROUND),
            upkeep: Upkeep::new(worker, signals.waker(UPKEEP)),
            signals,
            tasks,
            woken: Vec::new(),
            ahead: ReadAhead::new(),
            lanes: WatchedLanes::default(),
            last_event_nanos: 0,
            needs_runtime: false,
            runtime: Handle::current().metrics(),
            permanent_tasks,
            alarm: Box::pin(tokio::time::sleep(Duration::ZERO)),
        })
    }

    /// Runs forever.
    ///
    /// # Errors
    /// The system's.
    pub(crate) async fn run(mut self, worker: Rc<Worker>) -> io::Result<()> {
        loop {
            poll_fn(|cx| self.run_rounds(&worker, cx)).await?;
            tokio::task::yield_now().await;
        }
    }

    /// Pending when nothing is left to do, and ready when the runtime should have a turn.
    fn run_rounds(&mut self, worker: &Rc<Worker>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.signals.register(cx.waker());
        self.signals.end_wait();
        self.needs_runtime = false;
        let began = clock::monotonic_nanos();
        let (mut now, mut is_frequent) = (began, false);
        let mut runtime = self.runtime(worker, now);
        for rounds in 1.. {
            let has_polled = match self.outlook(worker, runtime, is_frequent, now).wait() {
                Wait::InEpoll(millis) => self.wait_in_epoll(worker, millis),
                Wait::InRuntime(millis) => {
                    ready!(self.wait_in_runtime(worker, millis, cx))?;
                    false
                }
            };
            self.run_round(worker, has_polled.then_some(now));
            now = clock::monotonic_nanos();
            let has_events = !self.events.is_empty();
            is_frequent = now - self.last_event_nanos < limits::ROUNDS_NANOS_MAX;
            if has_events {
                self.last_event_nanos = now;
            }
            if now >= self.upkeep.due() || self.upkeep.is_in_pass() && !has_events {
                self.upkeep.run(worker);
                // Even a runtime that seems idle gets a turn, so nothing can wait for it forever.
                break;
            }
            runtime = self.runtime(worker, now);
            // A connection that writes a long reply in steps lets others be heard between them.
            let has_waited = !has_events && worker.connections.has_woken()
                || runtime == Runtime::Ready && rounds >= limits::ROUNDS_MAX
                || now - began >= limits::ROUNDS_NANOS_MAX;
            if has_waited && runtime != Runtime::Idle {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    #[inline]
    fn runtime(&self, worker: &Worker, now: u64) -> Runtime {
        // A future that finds the task's budget used up is woken only by the runtime.
        if self.needs_runtime || !coop::has_budget_remaining() {
            Runtime::Ready
        } else if worker.connections.has_waits() {
            Runtime::Awaited
        } else if self.runtime.num_alive_tasks() > self.permanent_tasks.get()
            || !worker.listeners.are_idle(now)
        {
            Runtime::Busy
        } else {
            Runtime::Idle
        }
    }

    #[inline]
    fn outlook(&self, worker: &Worker, runtime: Runtime, is_frequent: bool, now: u64) -> Outlook {
        let upkeep_nanos = self.upkeep.due().saturating_sub(now);
        let of_upkeep = if self.upkeep.is_in_pass() { 0 } else { upkeep_nanos };
        let timeouts = [
            worker.connections.timers.first().map(|due| due.saturating_sub(now)),
            worker.shared.lanes().and_then(|lanes| lanes.timeout_nanos(worker.index)),
            self.upkeep.has_more().then_some(of_upkeep),
        ];
        let timeout_nanos = timeouts.into_iter().flatten().min().unwrap_or(u64::MAX);
        let has_calls = worker.connections.has_calls();
        Outlook { runtime, is_frequent, has_calls, timeout_nanos, upkeep_nanos }
    }

    fn may_wait(&self, worker: &Worker, wait: Activity) -> bool {
        !worker.connections.has_woken() && self.signals.begin_wait(wait)
    }

    /// Returns whether it has fetched all pending events.
    fn wait_in_epoll(&mut self, worker: &Worker, millis: u64) -> bool {
        let millis = if self.may_wait(worker, Activity::WaitingInEpoll) { millis } else { 0 };
        worker.shared.lanes().inspect(|lanes| lanes.begin_wait(worker.index));
        // An interrupted wait has no events.
        let polled =
            self.poll.get_mut().poll(&mut self.events, Some(Duration::from_millis(millis)));
        self.signals.end_wait();
        polled.is_ok() && self.events.iter().count() < limits::ROUND_EVENTS_MAX
    }

    fn wait_in_runtime(
        &mut self,
        worker: &Worker,
        millis: u64,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.events.clear();
        if let Poll::Ready(guard) = self.poll.poll_read_ready_mut(cx) {
            let mut guard = guard?;
            // After a single event, another one is unlikely to be waiting. If there is one, the
            // descriptor becomes ready again.
            if guard.get_inner_mut().poll(&mut self.events, Some(Duration::ZERO)).is_ok()
                && self.events.iter().nth(1).is_none()
            {
                guard.clear_ready();
            }
        } else if millis > 0
            && self.set_alarm(millis, cx).is_pending()
            && self.may_wait(worker, Activity::WaitingInRuntime)
        {
            worker.shared.lanes().inspect(|lanes| lanes.leave_loop(worker.index));
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    /// Has the runtime wake the loop after at most `millis`. Moving the alarm forward may cost a
    /// system call, so one that is early enough stays.
    fn set_alarm(&mut self, millis: u64, cx: &mut Context<'_>) -> Poll<()> {
        let at = tokio::time::Instant::from_std(clock::instant() + Duration::from_millis(millis));
        if self.alarm.is_elapsed() || at + Duration::from_millis(1) < self.alarm.deadline() {
            self.alarm.as_mut().reset(at);
        }
        self.alarm.as_mut().poll(cx)
    }

    /// Handles the events and what follows from them. All messages to other nodes leave at the end.
    /// No event from before `polled_nanos` is missing.
    fn run_round(&mut self, worker: &Rc<Worker>, polled_nanos: Option<u64>) {
        self.signals.take(ROUND);
        let lanes = worker.shared.lanes();
        let _batch = lanes.map(|lanes| lanes.begin_round(worker.index));
        let bytes_in = worker.metrics().bytes_in.get();
        round(worker, &self.events, &mut self.ahead);
        if let Some(nanos) = polled_nanos {
            worker.connections.polled_nanos.set(nanos);
        }
        let mut ready_lanes = 0;
        for event in self.events.iter().filter(|event| event.token().0 >= lanes::FIRST_TOKEN) {
            ready_lanes |= lanes::bit_of(event.token());
            if event.token() == LISTENER_TOKEN {
                self.needs_runtime = true;
                worker.listeners.note_use();
            }
        }
        if let Some(lanes) = lanes {
            let client_bytes = worker.metrics().bytes_in.get().wrapping_sub(bytes_in) as usize;
            set_bits(ready_lanes).for_each(|lane| lanes.turn(lane, client_bytes));
            lanes.handle_timeouts(worker.index);
        }
        worker.connections.call_due();
        self.poll_tasks();
        worker.connections.swap_woken(&mut self.woken);
        self.serve_woken(worker);
        let (mut passes, mut turns) = (0, 0);
        while passes < limits::CALL_PASSES_MAX || turns < limits::CALL_TURNS_MIN {
            worker.connections.swap_called(&mut self.woken);
            if self.woken.is_empty() {
                break;
            }
            (passes, turns) = (passes + 1, turns + self.woken.len());
            self.serve_woken(worker);
        }
        if worker.window.is_in_use() {
            self.serve_window(worker);
        }
        lanes.inspect(|lanes| lanes.end_round(worker.index));
        self.lanes.update(worker, self.poll.get_ref().registry(), &self.round_waker);
    }

    /// Gives turns to the connections that wait for the window, as long as that has space.
    #[cold]
    fn serve_window(&mut self, worker: &Rc<Worker>) {
        for _ in 0..limits::ROUND_EVENTS_MAX {
            let admitted = worker.window.admit(worker.window_size(), clock::boot_millis());
            let Some((index, _)) = admitted else { return };
            if let Some(mut connection) = worker.connections.take_out(index, Ready::default()) {
                let pause = connection.admitted_turn();
                worker.connections.put_back(worker, index, connection, pause);
            }
            self.poll_tasks();
        }
        self.round_waker.wake_by_ref();
    }

    /// Gives a turn to each connection in `woken`, and then polls the tasks that they have woken.
    #[inline]
    fn serve_woken(&mut self, worker: &Rc<Worker>) {
        for index in self.woken.drain(..) {
            if let Some(mut connection) = worker.connections.take_out(index, Ready::default()) {
                let pause = connection.turn();
                worker.connections.put_back(worker, index, connection, pause);
            }
        }
        self.poll_tasks();
    }

    #[inline]
    fn poll_tasks(&mut self) {
        let raised = self.signals.take(!ROUND);
        if raised & UPKEEP != 0 {
            self.upkeep.resume();
        }
        // These may set timers, spawn tasks or yield.
        self.needs_runtime |= raised & (INBOX | WAITS | ENDING) != 0;
        for task in self.tasks.iter_mut().filter(|task| raised & task.signal != 0) {
            let _ = task.future.poll_unpin(&mut Context::from_waker(&task.waker));
        }
    }
}
