//! One connection: reads, lets `batch` execute, sends. While it is idle it holds no buffer. Knows
//! sockets, and no command.

pub(crate) mod accept;
pub(crate) mod arrival;
pub(crate) mod backlog;
mod buffers;
mod deliver;
mod early;
pub(crate) mod forward;
pub(crate) mod gate;
pub(crate) mod handshakes;
pub(crate) mod incoming_value;
mod large;
pub(crate) mod listener;
pub(crate) mod local;
pub(crate) mod mail;
pub(crate) mod mailboxes;
mod memcached;
pub(crate) mod outage;
mod parked;
mod reply_space;
pub(crate) mod send;
pub(crate) mod socket;
pub(crate) mod state;
mod tcp;
mod tls;
pub(crate) mod wait;
mod window;

use super::clients::{Client, Entry};
use super::connection::gate::GatedReplies;
use super::connection::incoming_value::Big;
use super::connection::send::Sender;
use super::connection::socket::{Ready, Socket};
use super::connection::state::ConnectionState;
use super::pipeline::batch::{Processed, process};
use super::pipeline::pause::{Next, Pause};
use super::scheduler::handover;
use super::session::Session;
use super::timing::{Batches, awaits_server};
use super::{Desk, Worker};
use crate::dispatch::{ReplyCondition, ReplyState};
use crate::limits::{self, CONNECTION_BYTES};
use crabcache_common::clock;
use crabcache_common::metrics::{OutcomeCounters, WorkerMetrics};
use crabcache_engine::engine::MemoryClass;
use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

/// A connection on its worker.
pub(crate) struct Connection {
    pub(crate) socket: Socket,
    pub(crate) worker: Rc<Worker>,
    pub(crate) state: ConnectionState,
    pub(crate) sender: Sender,
    /// Received bytes that were not executed; empty while idle.
    rest: Vec<u8>,
    /// Whether `rest` may contain complete commands, or the connection is parked.
    ready: bool,
    /// A large value being received.
    big: Option<Box<Big>>,
    /// Replies that wait for the disk.
    held: Option<Box<GatedReplies>>,
    place: Registration,
    /// Its entry in the list of clients.
    entry: Entry,
    /// Its index in the list of its worker.
    index: u32,
}

/// A connection's place on its worker, which is released when it ends or moves. It has none while
/// it moves.
struct Registration {
    worker: Rc<Worker>,
    /// Bytes of its buffers in the metrics.
    noted_bytes: u64,
    /// Bytes of them in the node's [`Buffers`](super::Buffers).
    counted_bytes: u64,
}

impl Connection {
    /// Creates a connection that was just accepted, or that comes from another worker.
    pub(crate) fn new(
        socket: Socket,
        worker: Rc<Worker>,
        session: Session,
        entry: Entry,
    ) -> Connection {
        let settings = worker.shared.status.settings();
        Connection {
            socket,
            index: worker.connections.reserve() as u32,
            place: Registration::new(&worker),
            entry,
            worker,
            state: ConnectionState::new(session, settings),
            sender: Sender::default(),
            rest: Vec::new(),
            ready: false,
            big: None,
            held: None,
        }
    }

    /// Starts to serve the connection until it ends.
    pub(crate) fn begin(self) {
        let worker = self.worker.clone();
        worker.connections.add(self);
    }

    /// Its index in the list of its worker.
    pub(crate) fn index(&self) -> usize {
        self.index as usize
    }

    /// Records an event of the socket.
    #[inline]
    pub(crate) fn note(&mut self, ready: Ready) {
        self.socket.note(ready);
    }

    pub(crate) fn socket(&self) -> &Socket {
        &self.socket
    }

    pub(crate) fn client(&self) -> &Arc<Client> {
        &self.state.session.client
    }

    pub(crate) fn metrics(&self) -> &WorkerMetrics {
        self.worker.metrics()
    }

    /// The counters of the selected database.
    fn outcomes(&self) -> &OutcomeCounters {
        self.metrics().outcomes(self.state.session.database)
    }

    /// Examines the received bytes again, as if they had just arrived.
    pub(crate) fn wake(&mut self) {
        self.ready = true;
    }

    /// Lets an idle connection find out in its next turn that shedding has reached it. One that has
    /// just sent a command gets the reply first.
    pub(crate) fn wake_if_shed(&mut self) {
        if self.is_shed() && self.rests() && !self.socket.has_input_by_now() {
            self.wake();
        }
    }

    fn is_shed(&self) -> bool {
        self.client().is_shed(self.worker.shared.status.flags())
    }

    /// Reads before the connection's turn, if that would be its first action. `turn_with` must
    /// follow.
    #[inline]
    pub(crate) fn read_ahead(&mut self, buffer: &mut [u8]) -> Option<usize> {
        let shared = &self.worker.shared;
        let busy = self.ready
            || !self.rest.is_empty()
            || !self.state.session.authenticated
            || self.big.is_some()
            || self.held.is_some()
            || self.state.forwarded.is_some()
            || self.sender.is_behind()
            || self.has_full_window()
            || shared.load.is_moving(self.worker.index)
            || self.client().is_ended()
            || self.client().is_timed()
            || self.client().has_mail();
        if busy {
            return None;
        }
        shared.check_log();
        // The end of the stream and errors can be read again later.
        match self.socket.read(&mut buffer[..self.worker.read_bytes.get()]) {
            Poll::Ready(Ok(n)) if n > 0 => Some(n),
            _ => None,
        }
    }

    /// Performs a turn with the bytes that were read ahead.
    #[inline]
    pub(crate) fn turn_with(&mut self, buffer: &[u8]) -> Pause {
        if self.client().is_ended() {
            return Pause::Gone;
        }
        self.heard(buffer.len());
        let worker = self.worker.clone();
        let mut desk = worker.desk.borrow_mut();
        let Desk { tools, out, .. } = &mut *desk;
        let out = self.sender.target(out);
        let Processed { used, next } = process(&worker, tools, &mut self.state, buffer, out);
        if used < buffer.len() {
            self.keep(&buffer[used..]);
        }
        if let Break(pause) = self.executed(&mut desk, next, &worker) {
            return pause;
        }
        if self.ready || self.held.is_some() || self.socket.is_readable() {
            drop(desk);
            return self.turn();
        }
        if self.socket.partial_bytes() > 0 {
            self.note_partial_record();
        }
        Pause::Event
    }

    /// Reads, executes and sends until the connection must pause, or others are to have a turn.
    pub(crate) fn turn(&mut self) -> Pause {
        let pause = self.work().break_value().unwrap_or(Pause::Yield);
        if self.client().is_timed() && !self.waits_for_server(pause) {
            self.stop_timer();
        }
        if self.socket.partial_bytes() > 0 {
            self.note_partial_record();
        } else if self.place.holds() {
            // A record without plaintext may have been completed.
            self.note_buffers();
        }
        if self.state.session.transaction.is_some() && self.is_shed() {
            // Held replies would keep the transaction from finishing before the node stops.
            self.socket.send_at_once();
        }
        pause
    }

    /// Whether the server still owes the client a reply after a turn that ends with this pause.
    fn waits_for_server(&self, pause: Pause) -> bool {
        match pause {
            Pause::Event | Pause::Yield | Pause::Woken => {
                self.held.is_some() || self.state.forwarded.is_some()
            }
            pause => awaits_server(Next::Pause(pause)),
        }
    }

    /// Begins to time a wait during which the client's next command is not read.
    fn start_timer(&self) {
        let now = clock::monotonic_nanos();
        self.client().start_timer(Batches::new(self.state.session.database, now));
    }

    fn stop_timer(&self) {
        self.worker.stop_timer(self.client(), clock::monotonic_nanos());
    }

    /// Gives the start of a TLS record the time limit of an incomplete command.
    #[cold]
    fn note_partial_record(&mut self) {
        if self.client().query_bytes.get() == 0 {
            self.client().heard_nanos.set(clock::monotonic_nanos());
        }
        self.note_buffers();
    }

    fn work(&mut self) -> ControlFlow<Pause> {
        let worker = self.worker.clone();
        if self.client().is_ended() {
            return Break(Pause::Gone);
        }
        let mut desk = worker.desk.borrow_mut();
        let mut collects_replies = false;
        if self.ready && self.state.rare.parked.is_some() {
            collects_replies = self.is_feeding();
            self.unpark(&mut desk, &worker)?;
        }
        if self.state.forwarded.is_some() {
            collects_replies |= self.receive_replies(&mut desk, &worker)?;
        }
        for _ in 0..limits::TURN_READS_MAX {
            if worker.shared.log.is_some() || self.held.is_some() {
                if let Some(held) = self.held.take_if(|held| held.is_open) {
                    desk.tools.held = Some(held.condition);
                    let next = self.execute_rest(&mut desk);
                    self.executed(&mut desk, next, &worker)?;
                }
                self.wait_for_log(&worker)?;
            }
            if self.client().has_mail() {
                self.take_mail(&mut desk, &worker)?;
            }
            if !std::mem::take(&mut collects_replies) && self.sender.is_behind() {
                self.send_more(&mut desk, &worker)?;
            }
            if worker.shared.load.is_moving(worker.index)
                && let Some(to) = self.may_move()
            {
                return Break(Pause::Move(to));
            }
            let next = self.input(&mut desk)?;
            self.executed(&mut desk, next, &worker)?;
        }
        Continue(())
    }

    /// Sends the replies or keeps them, and goes on unless the connection must pause.
    #[inline]
    fn executed(&mut self, desk: &mut Desk, next: Next, worker: &Worker) -> ControlFlow<Pause> {
        self.state.session.show_transaction();
        if matches!(next, Next::Pause(_)) && !self.rest.is_empty() {
            // The admitted command has arrived. Those behind it queue again for the window.
            self.state.rare.admitted_command = None;
        }
        if desk.tools.held.is_some()
            && let Some(condition) = desk.tools.held.take()
        {
            return self.hold(desk, condition, next, worker);
        }
        if next == Next::Pause(Pause::Woken) {
            // As in Redis, the woken clients are served by the time the reply arrives.
            self.sender.hold(&mut desk.out, &self.state);
            Sender::release(&self.state);
            return Break(Pause::Woken);
        }
        if next == Next::Pause(Pause::Answer)
            && !self.sender.is_behind()
            && let Some(pause) = self.send_transaction(desk)
        {
            return Break(pause);
        }
        let sent = match self.sender.is_behind() {
            true => self.sender.flush(&mut self.socket, &self.state, worker),
            false => self.sender.send(&mut self.socket, &mut desk.out, &self.state, worker),
        };
        if sent.is_err() {
            return Break(Pause::Gone);
        }
        if self.sender.is_behind() || self.place.holds() || self.state.session.is_queueing() {
            self.note_buffers();
        }
        if next != Next::Read {
            self.go_on(next)?;
        }
        if self.rest.is_empty() { Continue(()) } else { self.check_length() }
    }

    /// Sends replies that wait for the client. While there are too many, no command is executed.
    #[cold]
    fn send_more(&mut self, desk: &mut Desk, worker: &Worker) -> ControlFlow<Pause> {
        if self.sender.flush(&mut self.socket, &self.state, worker).is_err() {
            return Break(Pause::Gone);
        }
        self.note_buffers();
        if !self.is_full() {
            return Continue(());
        }
        self.pass_turn_on();
        Break(match self.read_early(&mut desk.read) {
            Ok(true) => Pause::Yield,
            Ok(false) => Pause::Event,
            Err(_) => Pause::Gone,
        })
    }

    /// Keeps replies until the log has synced their records.
    #[cold]
    fn hold(
        &mut self,
        desk: &mut Desk,
        condition: ReplyCondition,
        next: Next,
        worker: &Worker,
    ) -> ControlFlow<Pause> {
        self.sender.hold(&mut desk.out, &self.state);
        // Otherwise a pipeline that feeds blocked clients would need one sync per command.
        let is_open = next == Next::Pause(Pause::Woken) && !self.rest.is_empty() && !self.is_full();
        let held = self.held.insert(Box::new(GatedReplies { condition, next, is_open }));
        if is_open {
            return Break(Pause::Woken);
        }
        worker.gate.ask(&held.condition);
        Continue(())
    }

    /// Waits until held replies may be sent. Execution then continues where it stopped.
    fn wait_for_log(&mut self, worker: &Worker) -> ControlFlow<Pause> {
        worker.shared.check_log();
        let Some(held) = &mut self.held else { return Continue(()) };
        match worker.gate.look(held, &worker.shared) {
            ReplyState::Waiting => {
                worker.gate.wait(self.index as usize, &mut self.state.rare.gate_round);
                return Break(Pause::Event);
            }
            ReplyState::Lost => {
                worker.fail_unanswered(self.client());
                return Break(Pause::Gone);
            }
            ReplyState::Ready => {}
        }
        let next = held.next;
        self.held = None;
        Sender::release(&self.state);
        if !awaits_server(next) {
            worker.stop_timer(self.client(), self.client().sent_nanos.get());
        }
        self.go_on(next)
    }

    /// The worker to which it should move now, if it may.
    #[cold]
    fn may_move(&self) -> Option<usize> {
        if self.rests() { handover::target(&self.worker) } else { None }
    }

    /// Whether it may move to another worker: no command is partly read and no reply partly sent.
    pub(crate) fn rests(&self) -> bool {
        let is_read =
            self.rest.is_empty() && self.socket.early_bytes() + self.socket.partial_bytes() == 0;
        let is_idle = is_read && !self.ready && self.big.is_none() && self.held.is_none();
        let is_executed = self.state.postponed.is_none() && self.state.forwarded.is_none();
        is_idle && is_executed && !self.sender.is_behind()
    }

    /// Continues on another worker.
    pub(crate) fn hand_over(self, to: usize) {
        let Connection { socket, worker, state, place, entry, .. } = self;
        if worker.connections.forget(socket.stream()).is_err() {
            return;
        }
        drop(place);
        handover::hand_over(&worker, to, socket, state.session, entry);
    }

    /// Reads bytes and executes them.
    #[inline]
    fn input(&mut self, desk: &mut Desk) -> ControlFlow<Pause, Next> {
        if self.ready {
            return Continue(self.execute_rest(desk));
        }
        let mut most = self.worker.read_bytes.get();
        if self.has_full_window() && self.has_long_input() {
            most = self.finish_command_or_queue()?;
        }
        if self.big.is_some() {
            return self.read_big(desk);
        }
        let kept = self.rest.len();
        if kept > limits::READ_BYTES / 2 {
            return self.read_long(desk, most);
        }
        desk.read[..kept].copy_from_slice(&self.rest);
        let end = match self.state.session.authenticated {
            true => desk.read.len().min(kept + most),
            false => kept + limits::READ_BYTES_UNAUTHENTICATED,
        };
        let n = received(self.socket.read(&mut desk.read[kept..end]))?;
        self.heard(n);
        let Desk { read, tools, out } = desk;
        let buffer = &read[..kept + n];
        let out = self.sender.target(out);
        let Processed { used, next } = process(&self.worker, tools, &mut self.state, buffer, out);
        if kept > 0 || used < buffer.len() {
            self.keep(&buffer[used..]);
        }
        Continue(next)
    }

    /// Reads more of a long command, whose bytes are collected in a separate buffer.
    #[cold]
    fn read_long(&mut self, desk: &mut Desk, most: usize) -> ControlFlow<Pause, Next> {
        let n = received(self.socket.read(&mut desk.read[..most]))?;
        self.heard(n);
        self.rest.extend_from_slice(&desk.read[..n]);
        Continue(self.execute_rest(desk))
    }

    /// Executes the bytes that were kept.
    #[cold]
    fn execute_rest(&mut self, desk: &mut Desk) -> Next {
        self.ready = false;
        let Desk { tools, out, .. } = desk;
        let out = self.sender.target(out);
        let Processed { used, next } =
            process(&self.worker, tools, &mut self.state, &self.rest, out);
        self.rest.drain(..used);
        if self.rest.is_empty() {
            self.rest = Vec::new();
        }
        self.note_buffers();
        next
    }

    /// Counts received bytes.
    #[inline]
    fn heard(&self, n: usize) {
        let metrics = self.worker.metrics();
        metrics.bytes_in.add(n as u64);
        metrics.reads.add(1);
    }

    #[cold]
    fn keep(&mut self, bytes: &[u8]) {
        self.rest.clear();
        if bytes.is_empty() {
            self.rest = Vec::new();
        } else {
            self.rest.extend_from_slice(bytes);
        }
        self.note_buffers();
    }

    /// Goes on after the replies were sent or held, unless the connection must pause.
    #[cold]
    fn go_on(&mut self, next: Next) -> ControlFlow<Pause> {
        match next {
            Next::Read => Continue(()),
            Next::ReadValue { kept, len } => self.begin_big(kept, len),
            // The replies are sent, and the turn is not over.
            Next::Pause(Pause::Yield) => {
                self.ready = true;
                Continue(())
            }
            Next::Pause(pause @ (Pause::Reply | Pause::Answer)) => Break(self.start_request(pause)),
            Next::Pause(pause) => Break(pause),
        }
    }
}

/// The number of bytes that a read returned. The connection pauses if there are none.
#[inline]
fn received(read: Poll<io::Result<usize>>) -> ControlFlow<Pause, usize> {
    match read {
        Poll::Ready(Ok(0)) => Break(Pause::Close),
        Poll::Ready(Ok(n)) => Continue(n),
        Poll::Ready(Err(_)) => Break(Pause::Gone),
        Poll::Pending => Break(Pause::Event),
    }
}

impl Registration {
    fn new(worker: &Rc<Worker>) -> Registration {
        worker.metrics().connections_open.add(1);
        worker.shared.engine.charges().change(MemoryClass::Connections, 0, CONNECTION_BYTES);
        Registration { worker: worker.clone(), noted_bytes: 0, counted_bytes: 0 }
    }

    /// Whether its buffers contained anything when they were last counted.
    #[inline]
    fn holds(&self) -> bool {
        self.noted_bytes | self.counted_bytes != 0
    }

    /// Sets its number of bytes in the node's [`Buffers`](super::Buffers).
    fn count(&mut self, bytes: u64) {
        self.worker.shared.buffers.change(self.counted_bytes, bytes);
        self.counted_bytes = bytes;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.count(0);
        self.worker.shared.engine.charges().change(MemoryClass::Connections, CONNECTION_BYTES, 0);
        let metrics = self.worker.metrics();
        metrics.buffer_bytes.sub(self.noted_bytes);
        metrics.connections_open.sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::Connection;

    /// Each line that a turn touches comes from far away once there are thousands of connections.
    #[test]
    fn a_connection_stays_small() {
        let connection = size_of::<Connection>();
        assert!(connection <= 320, "{connection} bytes");
    }
}
