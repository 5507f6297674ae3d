//! The connections of a worker and what each one waits for. The event loop takes a connection out
//! for its turn and puts it back. One that waits for anything but an event or a call is moved to a
//! task and returns later. Knows only the readiness of sockets.

use super::handover;
use super::timers::Timers;
use super::waiting_tasks::WaitingTasks;
use crate::limits::CONNECTION_WAIT_BYTES;
use crate::worker::Worker;
use crate::worker::clients::Client;
use crate::worker::connection::Connection;
use crate::worker::connection::socket::Ready;
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::prefetch;
use crabcache_common::clock;
use crabcache_engine::engine::{Charge, MemoryClass};
use futures_util::future::AbortHandle;
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::io;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use tokio::sync::Notify;

/// The connections of a worker.
#[derive(Debug)]
pub(crate) struct Connections {
    registry: Registry,
    table: RefCell<Table>,
    waker: RefCell<Option<Waker>>,
    called: Arc<Called>,
    /// Waits of connections that are away.
    waiting_tasks: WaitingTasks,
    pub(super) timers: Timers,
    /// All socket events before this monotonic time have been delivered.
    pub(super) polled_nanos: Cell<u64>,
}

#[derive(Debug, Default)]
struct Table {
    states: Vec<State>,
    free: Vec<usize>,
    /// Connections that get a turn without an event. May contain duplicates and free indexes.
    again: Vec<usize>,
    /// Likewise, those that were called. They need not wait for the next round.
    called: Vec<usize>,
}

enum State {
    Free,
    /// Waiting for its socket, the log or a call.
    Here(Box<Connection>),
    /// Having its turn.
    Busy,
    /// Waiting for something else.
    Away(Away),
}

/// Events of the socket while its connection is away.
struct Away {
    client: Arc<Client>,
    ready: Ready,
    waker: Option<Waker>,
    wait: Option<AbortHandle>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            State::Free => "Free",
            State::Here(_) => "Here",
            State::Busy => "Busy",
            State::Away(_) => "Away",
        })
    }
}

/// Connections of a worker that should end, or have messages or replies; any thread can add to it.
#[derive(Debug, Default)]
pub(crate) struct Called {
    /// Indexes of these connections, each at most once for each reason and for each step of
    /// shedding.
    indexes: Mutex<Vec<usize>>,
    wake: Notify,
}

/// Calls a connection from any thread.
#[derive(Debug)]
pub(crate) struct Bell {
    called: Arc<Called>,
    index: usize,
}

impl Bell {
    /// Asks the connection's worker to give it a turn soon, or to end it.
    pub(crate) fn ring(&self) {
        self.called.add(self.index);
    }
}

impl Called {
    fn add(&self, index: usize) {
        self.indexes.lock().push(index);
        self.wake.notify_one();
    }
}

/// A waker that rings for one connection after another, which saves an allocation for each wait.
pub(crate) struct MovableBell {
    called: Arc<Called>,
    index: AtomicUsize,
}

impl MovableBell {
    pub(crate) fn waker_for(self: &Arc<MovableBell>, index: usize) -> Waker {
        self.index.store(index, Ordering::Relaxed);
        self.clone().into()
    }
}

impl Wake for MovableBell {
    fn wake(self: Arc<MovableBell>) {
        self.called.add(self.index.load(Ordering::Relaxed));
    }
}

/// A connection's index while it is away. It is released on drop if the connection has not
/// returned.
struct Leave {
    worker: Rc<Worker>,
    index: usize,
    _charge: Charge,
}

impl Drop for Leave {
    fn drop(&mut self) {
        self.worker.connections.leave(self.index);
    }
}

impl Connections {
    /// Creates an empty list.
    ///
    /// # Errors
    /// The system's.
    pub(crate) fn new(poll: &mio::Poll) -> io::Result<Connections> {
        Ok(Connections {
            registry: poll.registry().try_clone()?,
            table: RefCell::default(),
            waker: RefCell::default(),
            called: Arc::default(),
            waiting_tasks: WaitingTasks::default(),
            timers: Timers::default(),
            polled_nanos: Cell::new(0),
        })
    }

    /// Reserves an index for a connection that follows at once.
    pub(crate) fn reserve(&self) -> usize {
        let mut table = self.table.borrow_mut();
        match table.free.pop() {
            Some(index) => {
                table.states[index] = State::Busy;
                index
            }
            None => {
                table.states.push(State::Busy);
                table.states.len() - 1
            }
        }
    }

    /// Starts to serve a connection.
    pub(crate) fn add(&self, connection: Connection) {
        let (index, client) = (connection.index(), connection.client().clone());
        let stream = connection.socket().stream().as_raw_fd();
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = self.registry.register(&mut SourceFd(&stream), Token(index), interest) {
            tracing::warn!(%error, "cannot serve a connection");
            self.leave(index);
            return;
        }
        self.table.borrow_mut().states[index] = State::Here(Box::new(connection));
        client.set_bell(Bell { called: self.called.clone(), index });
    }

    /// Unregisters a socket that continues elsewhere.
    pub(crate) fn forget(&self, stream: &TcpStream) -> io::Result<()> {
        self.registry.deregister(&mut SourceFd(&stream.as_raw_fd()))
    }

    /// Releases an index.
    fn leave(&self, index: usize) {
        let mut table = self.table.borrow_mut();
        // `None` means that the worker has ended.
        if let Some(state @ (State::Busy | State::Away(_))) = table.states.get_mut(index) {
            *state = State::Free;
            table.free.push(index);
        }
    }

    /// Registers the event loop, to be woken when a connection gets a turn without an event.
    pub(crate) fn listen(&self, waker: Waker) {
        *self.waker.borrow_mut() = Some(waker);
    }

    /// Whether connections are away. Their waits may depend on timers of the runtime.
    #[inline]
    pub(super) fn has_waits(&self) -> bool {
        !self.waiting_tasks.is_empty()
    }

    /// Whether all socket events up to this monotonic time have been delivered.
    pub(crate) fn has_polled_since(&self, nanos: u64) -> bool {
        self.polled_nanos.get() > nanos
    }

    pub(crate) fn movable_bell(&self) -> Arc<MovableBell> {
        Arc::new(MovableBell { called: self.called.clone(), index: AtomicUsize::new(0) })
    }

    /// Whether connections get a turn without an event.
    #[inline]
    pub(crate) fn has_woken(&self) -> bool {
        let table = self.table.borrow();
        !table.again.is_empty() || !table.called.is_empty()
    }

    /// Whether connections were called and have not had their turn.
    #[inline]
    pub(super) fn has_calls(&self) -> bool {
        !self.table.borrow().called.is_empty()
    }

    /// Exchanges the list of connections that get a turn without an event for an empty one.
    #[inline]
    pub(crate) fn swap_woken(&self, woken: &mut Vec<usize>) {
        std::mem::swap(woken, &mut self.table.borrow_mut().again);
    }

    /// Like [`Connections::swap_woken`], for the connections that were called.
    #[inline]
    pub(crate) fn swap_called(&self, called: &mut Vec<usize>) {
        std::mem::swap(called, &mut self.table.borrow_mut().called);
    }

    /// Gives a connection a turn in the current round of the event loop, or in the next.
    pub(super) fn call(&self, index: usize) {
        self.table.borrow_mut().called.push(index);
    }

    /// Calls the connections whose timers are due.
    #[inline]
    pub(super) fn call_due(&self) {
        if self.timers.first().is_some() {
            let now = clock::monotonic_nanos();
            std::iter::from_fn(|| self.timers.take_due(now)).for_each(|index| self.call(index));
        }
    }

    /// Gives a connection a turn without an event.
    pub(crate) fn wake(&self, index: usize) {
        self.table.borrow_mut().again.push(index);
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }

    /// Events of the socket while its connection is away.
    pub(crate) fn poll_ready(&self, index: usize, cx: &Context<'_>) -> Ready {
        let mut table = self.table.borrow_mut();
        let Some(State::Away(away)) = table.states.get_mut(index) else { return Ready::default() };
        away.waker = Some(cx.waker().clone());
        std::mem::take(&mut away.ready)
    }

    /// Ends all connections.
    pub(crate) fn clear(&self) {
        let states = std::mem::take(&mut self.table.borrow_mut().states);
        drop(states);
        self.waiting_tasks.clear();
    }

    /// Prefetches a connection that will have its turn soon.
    #[inline]
    pub(crate) fn prefetch(&self, index: usize) {
        if let Some(State::Here(connection)) = self.table.borrow().states.get(index) {
            prefetch::value(&**connection);
        }
    }

    /// Takes a connection out for its turn, if it waits for an event.
    #[inline]
    pub(crate) fn take_out(&self, index: usize, ready: Ready) -> Option<Box<Connection>> {
        let mut table = self.table.borrow_mut();
        let state = table.states.get_mut(index)?;
        match std::mem::replace(state, State::Busy) {
            State::Here(mut connection) => {
                connection.note(ready);
                Some(connection)
            }
            other => {
                *state = other;
                note_later(state, ready);
                None
            }
        }
    }

    /// Puts a connection into its new state after a turn.
    #[inline]
    pub(crate) fn put_back(
        &self,
        worker: &Rc<Worker>,
        index: usize,
        connection: Box<Connection>,
        pause: Pause,
    ) {
        match pause {
            Pause::Event => self.table.borrow_mut().states[index] = State::Here(connection),
            Pause::Yield => {
                let mut table = self.table.borrow_mut();
                table.states[index] = State::Here(connection);
                table.again.push(index);
            }
            pause => self.pause(worker, index, connection, pause),
        }
    }

    /// Moves the connections that rest to workers that can serve them.
    pub(crate) fn hand_over(&self, worker: &Rc<Worker>) {
        let len = self.table.borrow().states.len();
        for index in 0..len {
            let Some(to) = handover::target(worker) else { return };
            let mut table = self.table.borrow_mut();
            let state = &mut table.states[index];
            if !matches!(state, State::Here(connection) if connection.rests()) {
                continue;
            }
            if let State::Here(connection) = std::mem::replace(state, State::Busy) {
                drop(table);
                self.leave(index);
                connection.hand_over(to);
            }
        }
    }

    /// Lets a connection wait for something else, or end.
    #[cold]
    fn pause(
        &self,
        worker: &Rc<Worker>,
        index: usize,
        mut connection: Box<Connection>,
        pause: Pause,
    ) {
        match pause {
            Pause::Keys | Pause::Woken => {
                let is_due = connection.park(pause);
                self.table.borrow_mut().states[index] = State::Here(connection);
                if is_due {
                    self.call(index);
                }
            }
            Pause::Gone => {
                drop(connection);
                self.leave(index);
            }
            Pause::Move(to) => {
                self.leave(index);
                connection.hand_over(to);
            }
            Pause::Event
            | Pause::Yield
            | Pause::Reply
            | Pause::Answer
            | Pause::Resume
            | Pause::Primary
            | Pause::Throttled
            | Pause::Replicas
            | Pause::Shed
            | Pause::Close
            | Pause::Broken(_)
            | Pause::TooLong
            | Pause::NoRoom
            | Pause::Behind
            | Pause::NoMemory => self.send_away(worker, index, connection, pause),
        }
    }

    /// Runs a connection's wait, after which it returns if it continues.
    fn send_away(
        &self,
        worker: &Rc<Worker>,
        index: usize,
        mut connection: Box<Connection>,
        pause: Pause,
    ) {
        if pause == Pause::Close {
            connection.receive_no_more();
        }
        let client = connection.client().clone();
        let away = Away { client, ready: Ready::default(), waker: None, wait: None };
        self.table.borrow_mut().states[index] = State::Away(away);
        let charges = worker.shared.engine.charges();
        let _charge = charges.counted(MemoryClass::Connections, CONNECTION_WAIT_BYTES);
        let leave = Leave { worker: worker.clone(), index, _charge };
        let wait = self.waiting_tasks.add(async move {
            if connection.between(pause).await {
                leave.worker.connections.come_back(leave.index, connection);
            }
        });
        if let State::Away(away) = &mut self.table.borrow_mut().states[index] {
            away.wait = Some(wait);
        }
    }

    fn come_back(&self, index: usize, mut connection: Box<Connection>) {
        if let Some(state) = self.table.borrow_mut().states.get_mut(index) {
            if let State::Away(away) = state {
                connection.note(away.ready);
            }
            *state = State::Here(connection);
        }
        self.wake(index);
    }

    /// Gives a called connection a turn, or ends it if this was requested.
    fn answer(&self, index: usize) {
        let mut table = self.table.borrow_mut();
        match table.states.get_mut(index) {
            Some(State::Here(connection)) => {
                connection.wake_if_shed();
                drop(table);
                // A turn checks this first.
                self.call(index);
            }
            Some(State::Away(Away { client, wait: Some(wait), .. })) if client.is_ended() => {
                wait.abort();
            }
            // Its wait sends the messages.
            Some(State::Away(Away { waker: Some(waker), .. })) => waker.wake_by_ref(),
            Some(State::Away(_) | State::Busy | State::Free) | None => {}
        }
    }
}

/// Records an event for a connection that is away or has just left.
#[cold]
fn note_later(state: &mut State, ready: Ready) {
    if let State::Away(away) = state {
        away.ready = away.ready.and(ready);
        if let Some(waker) = away.waker.take() {
            waker.wake();
        }
    }
}

/// Answers calls of other threads to connections, forever.
pub(crate) async fn answer_calls(worker: Rc<Worker>) {
    let mut indexes = Vec::new();
    loop {
        worker.connections.called.wake.notified().await;
        std::mem::swap(&mut indexes, &mut *worker.connections.called.indexes.lock());
        for index in indexes.drain(..) {
            worker.connections.answer(index);
        }
    }
}

/// Runs the waits of connections that are away, forever.
pub(crate) async fn run_waits(worker: Rc<Worker>) {
    worker.connections.waiting_tasks.attend().await;
}
