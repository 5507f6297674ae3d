//! Forwards a request to other nodes without a future: the connection stays in the worker's
//! table, and gets a turn when the replies have arrived. Anything unusual, such as an error, a
//! late reply or a blocking command that has found nothing, continues as a wait in `wait`.

use super::Connection;
use super::send::Sender;
use super::wait::{Forwarding as Counted, Waiting};
use crate::dispatch::{DirectReplies, RequestTag};
use crate::worker::pipeline::forwarded_wait::is_nothing;
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::request::{ForwardRequest, Purpose};
use crate::worker::pipeline::script_hashes::supply_sources;
use crate::worker::{Desk, Others, SplitRequest, Worker};
use bytes::Bytes;
use crabcache_protocol::resp::Scope;
use futures_util::stream;
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;

/// A request on its way. Dropping it discards the replies.
pub(crate) struct Sent {
    /// `None` once the forwarder has taken it back.
    ticket: Option<Ticket>,
    worker: Rc<Worker>,
    _counted: (Option<Waiting>, Counted),
}

/// Where the replies to a request arrive.
enum Ticket {
    Whole(RequestTag),
    Split(Box<dyn SplitRequest>),
    /// Nowhere yet, because the request waits for the worker's window.
    Queued,
}

impl Drop for Sent {
    fn drop(&mut self) {
        if let Some(Ticket::Whole(tag)) = self.ticket
            && let Some(forwarder) = self.worker.shared.others.direct.get()
        {
            forwarder.cancel(tag);
        }
    }
}

impl Connection {
    /// Sends the request for which execution has paused, if any, and returns what to wait for.
    pub(super) fn send_direct(&mut self, pause: Pause) -> Pause {
        let Some(mut request) = self.state.direct.take() else { return pause };
        let reply_bytes = self.expected_reply_bytes(&request);
        if reply_bytes > 0 && self.has_full_window() {
            self.queue_for_window();
            return self.keep_sent(request, Ticket::Queued, None);
        }
        request.enter_window(&self.worker, self.rest.len() + reply_bytes);
        let forwarder = self.worker.shared.others.direct.get();
        // An ordinary wait keeps sending earlier replies.
        let ticket = forwarder.filter(|_| !self.sender.is_behind()).and_then(|forwarder| {
            let (caller, commands) = (request.caller, &request.commands);
            let waker = request.bell.waker_for(self.index());
            match commands.commands.first()?.scope {
                Scope::Group(_) => forwarder.send(caller, commands, waker).map(Ticket::Whole),
                Scope::Keys => forwarder.split(caller, commands, &waker).map(Ticket::Split),
                Scope::Everywhere => None,
            }
        });
        let Some(ticket) = ticket else { return self.wait_as_usual(request) };
        let is_blocking = matches!(request.purpose, Purpose::Blocking(_));
        if is_blocking {
            self.stop_timer();
        }
        let waiting = Waiting::new(self, !is_blocking);
        self.keep_sent(request, ticket, Some(waiting))
    }

    #[inline]
    fn keep_sent(
        &mut self,
        mut request: Box<ForwardRequest>,
        ticket: Ticket,
        waiting: Option<Waiting>,
    ) -> Pause {
        let (worker, _counted) = (self.worker.clone(), (waiting, Counted::new(&self.worker)));
        request.sent = Some(Sent { ticket: Some(ticket), worker, _counted });
        self.state.direct = Some(request);
        Pause::Event
    }

    /// Sends a transaction, and keeps the replies to MULTI and its queued commands until the reply
    /// to EXEC arrives or is late, so that one write sends them all. `None` if nothing was done,
    /// because there are other replies too.
    #[cold]
    pub(super) fn send_transaction(&mut self, desk: &mut Desk) -> Option<Pause> {
        let mut lines = desk.out.as_one()?.split_inclusive(|byte| *byte == b'\n');
        if self.state.direct.is_none() || !lines.all(|it| matches!(it, b"+OK\r\n" | b"+QUEUED\r\n"))
        {
            return None;
        }
        let pause = self.send_direct(Pause::Answer);
        self.sender.hold(&mut desk.out, &self.state);
        Sender::release(&self.state);
        self.note_buffers();
        Some(pause)
    }

    /// Continues once the replies to the request have arrived. Returns whether they are for a
    /// command that is executed again now.
    pub(super) fn receive_direct(
        &mut self,
        desk: &mut Desk,
        worker: &Worker,
    ) -> ControlFlow<Pause, bool> {
        let Some(mut request) = self.state.direct.take_if(|request| request.sent.is_some()) else {
            return Continue(false);
        };
        let ticket = request.sent.as_mut().and_then(|sent| sent.ticket.as_mut());
        let ticket = ticket.filter(|_| !worker.shared.status.flags().may_close_connections());
        let replies = match ticket.zip(worker.shared.others.direct.get()) {
            Some((Ticket::Whole(tag), forwarder)) => {
                forwarder.receive(*tag, request.commands.commands.len())
            }
            Some((Ticket::Split(split), _)) => split.receive(),
            Some((Ticket::Queued, _)) if self.is_queued_for_window() => DirectReplies::Pending,
            Some((Ticket::Queued, _)) => {
                request.sent = None;
                self.state.direct = Some(request);
                return Break(self.send_direct(Pause::Reply));
            }
            None => DirectReplies::Unusual,
        };
        match replies {
            DirectReplies::Pending => {
                self.state.direct = Some(request);
                Break(Pause::Event)
            }
            DirectReplies::Unusual => Break(self.wait_as_usual(request)),
            DirectReplies::Ready(replies) => {
                request.sent.iter_mut().for_each(|sent| sent.ticket = None);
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
        request: Box<ForwardRequest>,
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
                let nothing = stream::iter([replies]);
                Break(request.wait_as_usual(worker, &mut self.state.session, |_| Box::pin(nothing)))
            }
            Purpose::Client | Purpose::Blocking(_) => {
                worker.recycle(request);
                self.stop_timer();
                // The latter two update their state also when there is no further command.
                self.ready |=
                    !self.rest.is_empty() || self.state.is_memcached || self.state.is_limited;
                match self.answer_with(desk, worker, |out| out.raw(&replies)) {
                    Ok(()) => Continue(false),
                    Err(_) => Break(Pause::Gone),
                }
            }
        }
    }

    #[cold]
    fn wait_as_usual(&mut self, mut request: Box<ForwardRequest>) -> Pause {
        let (shared, caller) = (&self.worker.shared, request.caller);
        let Others { forwarder, direct, .. } = &shared.others;
        let Some((forwarder, direct)) = forwarder.get().zip(direct.get()) else {
            return Pause::Gone;
        };
        let ticket = request.sent.take().and_then(|mut sent| sent.ticket.take());
        request.wait_as_usual(&self.worker, &mut self.state.session, |commands| {
            supply_sources(shared, caller, commands, |commands| match ticket {
                Some(Ticket::Split(split)) => split.resume(caller, commands),
                Some(Ticket::Whole(tag)) => direct.resume(tag, caller, commands),
                Some(Ticket::Queued) | None => forwarder.forward(caller, commands),
            })
        })
    }
}
