//! Starts every request that a batch forwards. The connection stays in the worker's table, and gets
//! a turn when the replies have arrived. Anything unusual, such as an error, a lost node or a
//! blocking command that has found nothing, continues as a future in `wait`.

use super::Connection;
use super::send::Sender;
use super::wait::{Forwarding as Counted, Waiting};
use crate::dispatch::{command_index, outcome_of};
use crate::forward::{FirstReplies, Started};
use crate::worker::pipeline::forwarded_wait::is_nothing;
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::request::{ForwardRequest, Purpose};
use crate::worker::pipeline::script_hashes;
use crate::worker::{Desk, Worker};
use bytes::Bytes;
use cluster::node::NodeId;
use futures_util::{FutureExt, stream};
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;

/// A request that a connection waits for. Dropping it discards the replies.
pub(crate) struct Sent {
    /// [`Started::Unsent`] while it waits for the worker's window, or for its keys to be tracked.
    started: Started,
    worker: Rc<Worker>,
    _counted: (Option<Waiting>, Counted),
}

impl Drop for Sent {
    fn drop(&mut self) {
        if !matches!(self.started, Started::Unsent)
            && let Some(exchange) = self.worker.shared.exchange()
        {
            exchange.cancel(std::mem::take(&mut self.started));
        }
    }
}

impl Connection {
    /// Starts the request for which execution has paused, if any, and returns what to wait for.
    pub(super) fn start_request(&mut self, pause: Pause) -> Pause {
        let Some(mut request) = self.state.forwarded.take() else { return pause };
        if !request.read.is_empty() && self.track_reads(&mut request) {
            request.enter_window(&self.worker, self.rest.len());
            self.keep_sent(request, Started::Unsent, None);
            return Pause::Answer;
        }
        let reply_bytes = self.expected_reply_bytes(&request);
        if reply_bytes > 0 && self.has_full_window() {
            self.queue_for_window();
            return self.keep_sent(request, Started::Unsent, None);
        }
        request.enter_window(&self.worker, self.rest.len() + reply_bytes);
        // Only a future keeps sending earlier replies while it waits.
        let exchange = self.worker.shared.exchange().filter(|_| !self.sender.is_behind());
        let started = exchange.map_or(Started::Unsent, |exchange| {
            exchange.start(request.caller, &request.commands, request.bell.waker_for(self.index()))
        });
        if let Started::Unsent = started {
            return self.continue_in_future(request);
        }
        let is_blocking = matches!(request.purpose, Purpose::Blocking(_));
        if is_blocking {
            self.stop_timer();
        }
        let waiting = Waiting::new(self, !is_blocking);
        self.keep_sent(request, started, Some(waiting))
    }

    /// Registers the keys that the request reads at their nodes. Returns whether the connection has
    /// to wait for that.
    #[cold]
    fn track_reads(&mut self, request: &mut ForwardRequest) -> bool {
        let (database, keys) = (request.caller.database, std::mem::take(&mut request.read));
        let Some(tracked) = self.worker.shared.track(database, keys) else { return false };
        let commands = request.commands.commands.iter().map(|it| command_index(it.spec));
        let no_reply = tracked.map(|()| stream::empty()).flatten_stream();
        self.state.session.answer_in_parts(commands.collect(), Box::pin(no_reply));
        true
    }

    #[inline]
    fn keep_sent(
        &mut self,
        mut request: Box<ForwardRequest>,
        started: Started,
        waiting: Option<Waiting>,
    ) -> Pause {
        let (worker, _counted) = (self.worker.clone(), (waiting, Counted::new(&self.worker)));
        request.sent = Some(Sent { started, worker, _counted });
        self.state.forwarded = Some(request);
        Pause::Event
    }

    /// Sends a transaction, and keeps the replies to MULTI and its queued commands until the reply
    /// to EXEC arrives or is late, so that one write sends them all. `None` if nothing was done,
    /// because there are other replies too.
    #[cold]
    pub(super) fn send_transaction(&mut self, desk: &mut Desk) -> Option<Pause> {
        let mut lines = desk.out.as_one()?.split_inclusive(|byte| *byte == b'\n');
        if self.state.forwarded.is_none()
            || !lines.all(|it| matches!(it, b"+OK\r\n" | b"+QUEUED\r\n"))
        {
            return None;
        }
        let pause = self.start_request(Pause::Answer);
        self.sender.hold(&mut desk.out, &self.state);
        Sender::release(&self.state);
        self.note_buffers();
        Some(pause)
    }

    /// Continues once the replies to the request have arrived. Returns whether they are for a
    /// command that is executed again now.
    pub(super) fn receive_replies(
        &mut self,
        desk: &mut Desk,
        worker: &Worker,
    ) -> ControlFlow<Pause, bool> {
        let Some(mut request) = self.state.forwarded.take_if(|it| it.sent.is_some()) else {
            return Continue(false);
        };
        let started = request.sent.as_mut().map(|sent| &mut sent.started);
        let started = started.filter(|_| !worker.shared.status.flags().may_close_connections());
        let replies = match started.zip(worker.shared.exchange()) {
            Some((Started::Unsent, _)) if self.is_queued_for_window() => FirstReplies::Pending,
            Some((Started::Unsent, _)) => {
                (request.sent, request.in_window) = (None, None);
                self.state.forwarded = Some(request);
                return Break(self.start_request(Pause::Reply));
            }
            Some((started, exchange)) => {
                exchange.take_replies(started, request.commands.commands.len())
            }
            None => FirstReplies::Unusual,
        };
        match replies {
            FirstReplies::Late(node) if !keeps_waiting(worker, &request, node) => {
                Break(self.continue_in_future(request))
            }
            FirstReplies::Pending | FirstReplies::Late(_) => {
                self.state.forwarded = Some(request);
                Break(Pause::Event)
            }
            FirstReplies::Unusual => Break(self.continue_in_future(request)),
            FirstReplies::Ready(replies) => {
                self.state.note_forwarded_reply(replies.len());
                worker.shared.note_forwarded_writes(&request.caller, &request.commands);
                self.use_replies(desk, worker, request, replies)
            }
        }
    }

    #[inline]
    fn use_replies(
        &mut self,
        desk: &mut Desk,
        worker: &Worker,
        mut request: Box<ForwardRequest>,
        replies: Bytes,
    ) -> ControlFlow<Pause, bool> {
        match &request.purpose {
            Purpose::Transaction(reply) => {
                let _ = reply.set(replies);
                worker.recycle(request);
                self.wake();
                Continue(true)
            }
            Purpose::Blocking(_) if is_nothing(&replies) => {
                let (nothing, session) = (stream::iter([replies]), &mut self.state.session);
                Break(request.continue_in_future(worker, session, |_| Box::pin(nothing)))
            }
            Purpose::Client | Purpose::Blocking(_) => {
                if let Some(flush) = request.flush.take() {
                    flush.end(outcome_of(&replies));
                }
                let is_wanted = request.is_wanted;
                worker.recycle(request);
                self.stop_timer();
                // The latter two update their state also when there is no further command.
                self.ready |=
                    !self.rest.is_empty() || self.state.is_memcached || self.state.is_limited;
                match is_wanted && self.answer_with(desk, worker, |out| out.raw(&replies)).is_err()
                {
                    true => Break(Pause::Gone),
                    false => Continue(false),
                }
            }
        }
    }

    #[cold]
    fn continue_in_future(&mut self, mut request: Box<ForwardRequest>) -> Pause {
        let (shared, caller) = (&self.worker.shared, request.caller);
        let started = request.sent.take().map(|mut sent| std::mem::take(&mut sent.started));
        request.continue_in_future(&self.worker, &mut self.state.session, |commands| {
            script_hashes::resume(shared, started.unwrap_or_default(), caller, commands)
        })
    }
}

/// Whether a late request needs no future yet. Under overload thousands are late, and their futures
/// would take more memory than their connections. A transaction has earlier replies to send, and a
/// blocking command has to notice a hang-up.
#[cold]
fn keeps_waiting(worker: &Worker, request: &ForwardRequest, node: NodeId) -> bool {
    matches!(request.purpose, Purpose::Client)
        && worker.shared.exchange().is_some_and(|it| it.is_only_slow(node, &request.commands))
}
