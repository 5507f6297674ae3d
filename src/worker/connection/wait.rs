//! The life of a connection between its turns: waiting, and the different ways to end. Cold path.

use super::Connection;
use super::arrival::TLS_HANDSHAKE;
use super::outage::replies_before_outage;
use crate::dispatch::{Answer, PausedCommands, encoded};
use crate::limits;
use crate::worker::clients::Client;
use crate::worker::pipeline::pause::Pause;
use crate::worker::session::OnHangUp;
use crate::worker::{Desk, Worker};
use crabcache_common::clock;
use crabcache_common::metrics::Failure;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::spec;
use crabcache_protocol::resp::ProtocolError;
use futures_util::{StreamExt, stream};
use std::future::poll_fn;
use std::io;
use std::ops::ControlFlow::{Break, Continue};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The error for a client that hangs up while it waits: it may still read.
const HUNG_UP: &str = "UNBLOCKED The client closed the connection";

/// The error for a command that does not fit beside those of other clients.
const NO_ROOM: &str = "ERR command is too long for the free buffer memory: the buffers of all \
    clients are limited to an eighth of memory.max_memory";

/// Why a client that waits cannot be served any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gone {
    /// It has closed at least its sending side.
    HungUp,
    /// It has not read its messages.
    Behind,
    /// Its socket has failed.
    Failed,
}

/// How long a connection that is closing keeps discarding input.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Linger {
    /// Until the client stops writing.
    WhileWriting,
    /// Until its system has received the last reply.
    UntilDelivered,
}

impl Connection {
    /// Waits for what the last turn paused for, or ends the connection. Returns whether there is a
    /// next turn.
    pub(crate) async fn between(&mut self, pause: Pause) -> bool {
        match pause {
            Pause::Resume | Pause::Primary | Pause::Throttled => {
                if !self.hold_back(pause).await {
                    return false;
                }
            }
            Pause::Replicas => self.wait_for_replicas().await,
            Pause::Event | Pause::Yield | Pause::Keys | Pause::Woken => {}
            Pause::Reply | Pause::Answer => return self.wait_for_reply(pause).await,
            Pause::Gone => {
                self.end_pending().await;
                return false;
            }
            Pause::Move(_) => return false,
            Pause::Shed => return self.close_when_idle().await,
            Pause::Close => {
                self.end_pending().await;
                self.close().await;
                return false;
            }
            Pause::Broken(ProtocolError::Binary) if self.switch_to_memcached() => {}
            Pause::Broken(error) => {
                self.broken(error).await;
                return false;
            }
            Pause::NoMemory => {
                self.outcomes().fail(Failure::OutOfMemory, 1);
                self.worker.shared.engine.count_refusal();
                self.refuse("not enough memory for a large value", errors::OUT_OF_MEMORY).await;
                return false;
            }
            Pause::Behind => {
                self.metrics().output_overflows.add(1);
                self.leave_channels();
                self.refuse(self.overflow().reason(), self.overflow().error()).await;
                return false;
            }
            Pause::TooLong => {
                self.metrics().query_overflows.add(1);
                let (most, setting) = self.state.command_limit();
                let text =
                    format!("ERR command is too long: the limit is {most} bytes ({setting})");
                self.refuse("query buffer limit reached", &text).await;
                return false;
            }
            Pause::NoRoom => {
                // What has arrived is not examined again: it may be a part of a large value.
                if self.wait_for_room().await {
                    return true;
                }
                self.metrics().query_overflows.add(1);
                self.refuse("total client buffer limit reached", NO_ROOM).await;
                return false;
            }
        }
        self.wake();
        true
    }

    /// Ends a reply that the client will not receive.
    async fn end_pending(&mut self) {
        if let Some(pending) = self.state.session.take_later() {
            pending.end().await;
        }
    }

    /// Waits while the next command cannot be executed. Returns whether the connection continues:
    /// what a command such as BLPOP takes for a client that has hung up meanwhile would be lost.
    async fn hold_back(&mut self, pause: Pause) -> bool {
        match pause {
            Pause::Primary => self.wait_for_primary().await,
            Pause::Throttled => self.wait_for_tokens().await,
            _ => self.wait_for_resume().await,
        }
        let is_left = std::mem::take(&mut self.state.holds_taker) && self.socket.has_ended_by_now();
        if is_left {
            self.part_with(HUNG_UP).await;
        }
        !is_left
    }

    async fn wait_for_resume(&mut self) {
        let worker = self.worker.clone();
        let status = &worker.shared.status;
        let now = clock::monotonic_nanos();
        if status.asked_pause_at(now).0 != PausedCommands::None {
            self.stop_timer();
        }
        let (_, until) = status.pause_at(now);
        let mut longest = Duration::from_nanos(until.saturating_sub(now));
        if status.has_long_script() {
            // The end of the script ends this wait too.
            let millis = &mut self.state.locked_out_ms;
            longest = longest.max(Duration::from_millis((*millis).into()));
            *millis = millis.saturating_mul(2).min(limits::SCRIPT_WAIT_MS_MAX);
        }
        let flags = self.state.node_flags;
        let waiting = self.waiting();
        tokio::select! {
            () = status.changed(flags, longest) => {}
            // Waiting replies and messages are still sent.
            _ = self.until_gone(true) => status.changed(flags, longest).await,
        }
        drop(waiting);
    }

    /// Waits until the replicas have caught up, or long enough.
    async fn wait_for_replicas(&mut self) {
        let shared = self.worker.shared.clone();
        let waiting = self.waiting();
        self.start_timer();
        let passes = shared.pressure.pass();
        tokio::pin!(passes);
        tokio::select! {
            () = &mut passes => {}
            // Waiting replies are still sent.
            _ = self.flush() => passes.await,
        }
        drop(waiting);
    }

    /// Waits until other clients have left space for the rest of a long command, or long enough.
    /// Returns whether there is space. Many could wait for each other, so none waits for ever.
    async fn wait_for_room(&mut self) -> bool {
        let (shared, len) = (self.worker.shared.clone(), self.command_bytes());
        let is_there = || len <= shared.buffers_left().for_command();
        let comes = async {
            for _ in 0..limits::ROOM_WAIT_MS_MAX / limits::ROOM_POLL_MS {
                if is_there() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(limits::ROOM_POLL_MS)).await;
            }
        };
        let waiting = self.waiting();
        tokio::pin!(comes);
        tokio::select! {
            () = &mut comes => {}
            // Waiting replies are still sent.
            _ = self.flush() => comes.await,
        }
        drop(waiting);
        is_there()
    }

    /// Waits for a reply that is not available yet. Returns whether the connection continues.
    async fn wait_for_reply(&mut self, pause: Pause) -> bool {
        let Some(mut pending) = self.state.session.take_later() else { return true };
        let (last, mut is_first) = (self.client().last_command().map(spec::by_id), true);
        let is_forwarded = !pending.commands.is_empty()
            || self.state.session.transaction.as_ref().is_some_and(|it| it.has_asked());
        if !is_forwarded || !matches!(pending.on_hang_up, OnHangUp::Continue) {
            self.stop_timer();
        }
        let _forwarding = is_forwarded.then(|| Forwarding::new(&self.worker));
        loop {
            let waiting = Waiting::new(self, matches!(pending.on_hang_up, OnHangUp::Continue));
            let part = tokio::select! {
                biased;
                // First, so that the command knows of a hang-up before it sends another request.
                () = self.attend(&pending.on_hang_up, is_first) => {
                    pending.answer = Box::pin(stream::empty());
                    Some(encoded(self.state.session.version, |out| out.error(HUNG_UP)))
                }
                part = pending.answer.next() => part,
            };
            drop(waiting);
            let is_left = matches!(&pending.on_hang_up, OnHangUp::Raise(it) if it.is_raised());
            if is_left && is_first && part.is_none() {
                if self.worker.shared.status.flags().is_ending() || self.is_shed() {
                    self.close().await;
                    return false;
                }
                // The commands behind it are not executed, as if it had waited on this node.
                let has_hung_up = self.socket.has_ended_by_now();
                self.part_with(if has_hung_up { HUNG_UP } else { self.overflow().error() }).await;
                return false;
            }
            is_first = false;
            let transaction = self.state.session.transaction.as_ref();
            if self.is_shed() && transaction.is_none_or(|it| it.is_queueing()) {
                // Pools check a connection before they use it, and then find it closed for certain.
                self.socket.send_with_end();
            }
            let Some(bytes) = part else { break };
            if bytes.is_empty() {
                self.outcomes().fail(Failure::ClusterDown, 1);
                self.log_close("cannot fetch the rest of a reply from another node");
                return false;
            }
            pending.count_errors(&bytes, last, self.metrics(), self.state.session.database);
            if pending.is_wanted
                && self.client().closes_in_outage()
                && let Some(before) = replies_before_outage(&bytes)
            {
                let is_written = self.answer(|out| out.raw(before)).is_ok();
                pending.end().await;
                if is_written {
                    self.goodbye(Linger::WhileWriting).await;
                }
                return false;
            }
            let is_written = !pending.is_wanted || self.answer(|out| out.raw(&bytes)).is_ok();
            let len = bytes.len();
            if is_forwarded {
                self.state.note_forwarded_reply(len);
            }
            drop(bytes);
            // The next part is not requested before the client has received this one.
            if !is_written || self.make_space_for_reply(len).await.is_err() {
                self.stop_timer();
                pending.end().await;
                return false;
            }
        }
        if !pause.retries() {
            self.stop_timer();
        }
        self.continue_after_reply().await
    }

    /// Returns whether the connection continues after a reply that it has waited for.
    async fn continue_after_reply(&mut self) -> bool {
        if self.client().closes_after_reply() {
            self.close().await;
            return false;
        }
        if self.worker.shared.status.flags().is_ending() {
            // The worker stops as soon as no connection waits any more.
            let _ = self.flush().await;
        }
        self.wake();
        true
    }

    /// Keeps sending waiting replies, and returns if the wait for another one has to end.
    async fn attend(&mut self, on_hang_up: &OnHangUp, sends_mail: bool) {
        match on_hang_up {
            OnHangUp::Continue => drop(self.flush().await),
            OnHangUp::EndSoon => {
                if self.until_gone(sends_mail).await == Gone::HungUp {
                    tokio::time::sleep(Duration::from_millis(limits::HUNG_UP_MS_MAX)).await;
                }
                return;
            }
            OnHangUp::Raise(hang_up) => {
                // A node that stops sends no further request either, and delivers the last reply.
                let (shared, client) = (self.worker.shared.clone(), self.client().clone());
                tokio::select! {
                    _ = self.until_taker_gone(sends_mail) => {}
                    () = shared.status.until(|it| it.is_ending() || client.is_shed(it)) => {}
                }
                hang_up.raise();
            }
        }
        std::future::pending().await
    }

    /// Keeps sending waiting replies, and with `sends_mail` the messages that arrive, until the
    /// client cannot be served any more.
    pub(crate) async fn until_gone(&mut self, sends_mail: bool) -> Gone {
        self.until_ended(sends_mail, |connection, _| connection.socket.is_ended()).await
    }

    /// Like [`Connection::until_gone`], for a client that must take nothing once it has hung up.
    /// Its further commands are read up to their limit, since the hang-up arrives behind them.
    async fn until_taker_gone(&mut self, sends_mail: bool) -> Gone {
        let is_ended = |connection: &mut Connection, cx: &Context<'_>| {
            connection.poll_early(cx).is_err() || connection.socket.has_ended_by_now()
        };
        self.until_ended(sends_mail, is_ended).await
    }

    /// `is_ended` is asked whenever the wait is polled.
    async fn until_ended(
        &mut self,
        sends_mail: bool,
        is_ended: fn(&mut Connection, &Context<'_>) -> bool,
    ) -> Gone {
        let (worker, sends_mail) = (self.worker.clone(), sends_mail && !self.is_within_reply());
        while self.flush().await.is_ok() {
            let has_hung_up = poll_fn(|cx| {
                self.note(worker.connections.poll_ready(self.index(), cx));
                let is_ended = is_ended(self, cx);
                let is_due = is_ended || sends_mail && self.client().has_mail();
                if is_due { Poll::Ready(is_ended) } else { Poll::Pending }
            });
            if has_hung_up.await {
                return Gone::HungUp;
            }
            let sent = self.send_mail(&mut worker.desk.borrow_mut(), &worker);
            match sent {
                // More may have arrived already.
                Continue(_) => tokio::task::yield_now().await,
                // The next turn finds this too, and tells the client.
                Break(Pause::Behind) => return Gone::Behind,
                Break(_) => return Gone::Failed,
            }
        }
        Gone::Failed
    }

    /// Appends a reply.
    fn answer(&mut self, write: impl FnOnce(&mut Answer<'_>)) -> io::Result<()> {
        let worker = self.worker.clone();
        self.answer_with(&mut worker.desk.borrow_mut(), &worker, write)
    }

    /// Like [`Connection::answer`], during a turn.
    pub(super) fn answer_with(
        &mut self,
        desk: &mut Desk,
        worker: &Worker,
        write: impl FnOnce(&mut Answer<'_>),
    ) -> io::Result<()> {
        let version = self.state.session.version;
        let out = self.sender.target(&mut desk.out);
        let mut answer = Answer::new(out, version, worker.metrics());
        if self.state.is_memcached {
            self.state.session.client.translate(&answer.capture(write), out);
        } else {
            write(&mut answer);
        }
        self.sender.send(&mut self.socket, &mut desk.out, &self.state, worker)
    }

    /// Sends an error and ends the connection. HTTP gets no reply, because someone may have been
    /// tricked into sending it.
    async fn broken(&mut self, error: ProtocolError) {
        self.metrics().protocol_errors.add(1);
        if error == ProtocolError::Binary && self.rest.first() == Some(&TLS_HANDSHAKE) {
            let reason = "the client sent a TLS handshake to a plain-text port";
            return self.refuse(reason, "ERR this port does not speak TLS").await;
        }
        self.log_close(&error.to_string());
        if error == ProtocolError::Http {
            return;
        }
        // The sender of an oversized command reads the error only after it has written the rest.
        use ProtocolError::{BulkTooLong, InlineLength, TooLong};
        let linger = match error {
            BulkTooLong(_) | InlineLength | TooLong => Linger::WhileWriting,
            _ => Linger::UntilDelivered,
        };
        if self.answer(|out| out.error(&format!("ERR {error}"))).is_ok() {
            self.goodbye(linger).await;
        }
    }

    /// Ends the connection unless more input arrives soon. Returns whether it continues.
    ///
    /// Replies are held back meanwhile, so only a client that pipelines sends more. redis-rb writes
    /// each command of a pipeline separately, and cannot repeat one that was partly answered.
    async fn close_when_idle(&mut self) -> bool {
        self.socket.send_with_end();
        let input = poll_fn(|cx| {
            self.note(self.worker.connections.poll_ready(self.index(), cx));
            if self.socket.is_readable() { Poll::Ready(()) } else { Poll::Pending }
        });
        let idle = Duration::from_millis(limits::SHED_IDLE_MS);
        if tokio::time::timeout(idle, input).await.is_ok() || self.socket.has_input_by_now() {
            return true;
        }
        self.receive_no_more();
        self.close().await;
        false
    }

    /// Ends the connection after its replies. Shedding waits for that, so it does not linger then.
    pub(crate) async fn close(&mut self) {
        let linger = if self.is_shed() { Linger::UntilDelivered } else { Linger::WhileWriting };
        self.goodbye(linger).await;
    }

    /// Ends the connection with an error.
    async fn refuse(&mut self, reason: &str, error: &str) {
        self.log_close(reason);
        self.part_with(error).await;
    }

    async fn part_with(&mut self, error: &str) {
        if self.answer(|out| out.error(error)).is_ok() {
            self.goodbye(Linger::WhileWriting).await;
        }
    }

    /// Sends the remaining replies, then reads and discards input for a while. If a socket closes
    /// with unread input, the client loses its last replies, and it may still be writing.
    async fn goodbye(&mut self, linger: Linger) {
        self.stop_timer();
        self.drop_input();
        let mut left = match self.state.session.authenticated {
            true => limits::GOODBYE_BYTES_MAX,
            false => limits::GOODBYE_BYTES_MAX_UNAUTHENTICATED,
        };
        let sent = poll_fn(|cx| {
            self.note(self.worker.connections.poll_ready(self.index(), cx));
            let Connection { sender, socket, state, worker, .. } = &mut *self;
            sender.flush(socket, state, worker)?;
            if !sender.is_behind() {
                return Poll::Ready(Ok::<(), io::Error>(()));
            }
            let _ = self.discard(&mut left, cx);
            Poll::Pending
        });
        let sent = sent.await;
        self.client().set_lingering();
        if sent.is_err() || self.socket.end_writing().is_err() {
            return;
        }
        let read_on = async {
            let pause = Duration::from_millis(match linger {
                Linger::WhileWriting => limits::GOODBYE_PAUSE_MS_MAX,
                Linger::UntilDelivered => limits::GOODBYE_STEP_MS,
            });
            let mut before = usize::MAX;
            while match linger {
                Linger::WhileWriting => left > 0 && left < before,
                Linger::UntilDelivered => !self.socket.is_delivered(),
            } {
                before = left;
                let ended = poll_fn(|cx| {
                    self.note(self.worker.connections.poll_ready(self.index(), cx));
                    self.discard(&mut left, cx)
                });
                if tokio::time::timeout(pause, ended).await.is_ok() {
                    break;
                }
            }
        };
        let _ = tokio::time::timeout(Duration::from_millis(limits::GOODBYE_MS_MAX), read_on).await;
    }

    /// Reads and discards at most `left` bytes. Ready when no more can arrive.
    fn discard(&mut self, left: &mut usize, cx: &Context<'_>) -> Poll<()> {
        let worker = self.worker.clone();
        let bytes = &mut worker.desk.borrow_mut().read;
        for _ in 0..limits::TURN_READS_MAX {
            match self.socket.read(bytes) {
                Poll::Ready(Ok(n @ 1..)) if *left > 0 => *left = left.saturating_sub(n),
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Sends all waiting replies. The client may continue to write meanwhile.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|cx| {
            self.note(self.worker.connections.poll_ready(self.index(), cx));
            let Connection { sender, socket, state, worker, .. } = &mut *self;
            sender.flush(socket, state, worker)?;
            let is_behind = sender.is_behind();
            self.note_buffers();
            if !is_behind {
                return Poll::Ready(Ok(()));
            }
            self.poll_early(cx)?;
            Poll::Pending
        })
        .await
    }

    /// Reads commands without executing them, and asks to be polled again if there may be more.
    pub(super) fn poll_early(&mut self, cx: &Context<'_>) -> io::Result<()> {
        let worker = self.worker.clone();
        if self.read_early(&mut worker.desk.borrow_mut().read)? {
            cx.waker().wake_by_ref();
        }
        Ok(())
    }

    /// Counts the connection as waiting until the returned value is dropped.
    pub(crate) fn waiting(&self) -> Waiting {
        Waiting::new(self, false)
    }

    fn log_close(&self, reason: &str) {
        let nanos = clock::monotonic_nanos();
        if let Some(more) = self.worker.log_limiter.pass(nanos) {
            let client = self.client();
            let (id, peer) = (client.id, client.peer);
            tracing::warn!(id, %peer, more, "closing a connection: {reason}");
        }
    }
}

/// Counts a connection as waiting until this is dropped, even if the connection ends meanwhile.
pub(crate) struct Waiting {
    worker: Rc<Worker>,
    client: Arc<Client>,
    is_forwarding: bool,
}

impl Waiting {
    pub(super) fn new(connection: &Connection, is_forwarding: bool) -> Waiting {
        connection.client().set_waiting(true);
        connection.metrics().connections_forwarding.add(is_forwarding.into());
        connection.metrics().connections_blocked.add(1);
        Waiting {
            worker: connection.worker.clone(),
            client: connection.client().clone(),
            is_forwarding,
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.client.set_waiting(false);
        self.worker.metrics().connections_blocked.sub(1);
        self.worker.metrics().connections_forwarding.sub(self.is_forwarding.into());
    }
}

/// Counts a connection as waiting for another node's reply, until this is dropped.
pub(super) struct Forwarding(Rc<Worker>);

impl Forwarding {
    pub(super) fn new(worker: &Rc<Worker>) -> Forwarding {
        worker.forwarding.set(worker.forwarding.get() + 1);
        Forwarding(worker.clone())
    }
}

impl Drop for Forwarding {
    fn drop(&mut self) {
        self.0.forwarding.set(self.0.forwarding.get() - 1);
    }
}
