//! A connection's request to other nodes, and what becomes of its replies. A worker reuses the
//! memory of its requests.

use super::forwarded_wait::BlockedCommand;
use super::pause::Pause;
use crate::dispatch::{Buffers, Caller, command_index};
use crate::limits::{
    FORWARD_SPARE_BYTES_MAX, FORWARD_SPARES_MAX, WINDOW_BYTES_MIN, WINDOW_EXEMPT_BYTES, WINDOW_PART,
};
use crate::trace::Span;
use crate::worker::connection::forward::Sent;
use crate::worker::scheduler::connections::MovableBell;
use crate::worker::{Audited, Later, Session, Worker, traced};
use bytes::Bytes;
use crabcache_common::clock;
use crabcache_engine::engine::Charge;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::{Forwarding, Routed, Scope, Version};
use futures_util::{StreamExt, future, stream};
use std::cell::RefCell;
use std::sync::{Arc, OnceLock};

/// Forwarded commands of a connection.
pub(crate) struct ForwardRequest {
    pub(crate) caller: Caller,
    pub(crate) commands: Forwarding,
    pub(crate) purpose: Purpose,
    /// Whether the client wants the replies.
    pub(crate) is_wanted: bool,
    /// The keys that a tracking client reads. They are registered at their nodes first.
    pub(crate) read: Vec<Bytes>,
    /// Ends with the replies.
    pub(crate) span: Option<Span>,
    /// The entry for the audit log, if the command is a flush.
    pub(crate) flush: Option<Box<Audited>>,
    pub(crate) bell: Arc<MovableBell>,
    /// Set once the connection waits for it.
    pub(crate) sent: Option<Sent>,
    /// Its bytes in the worker's window, until the first replies arrive.
    pub(crate) in_window: Option<Charge>,
}

/// What the replies to a request are for.
#[derive(Default)]
pub(crate) enum Purpose {
    /// They go to the client.
    #[default]
    Client,
    /// The reply is stored here for WATCH or EXEC, which is then executed again.
    Transaction(Arc<OnceLock<Bytes>>),
    /// The reply goes to the client if the command has found something. Otherwise the client waits.
    Blocking(Box<BlockedCommand>),
}

impl ForwardRequest {
    /// Marks the request as a script or transaction, which travels as one command. Its `spec` must
    /// be that of a write if it may write.
    pub(super) fn route_as_one(&mut self, spec: &'static Spec, scope: Scope) {
        self.commands.is_transaction = true;
        self.commands.commands.push(Routed { spec, scope, end: self.commands.requests.len() });
    }

    /// Counts the request in the worker's window, with `other_bytes` for the input that waits
    /// behind it and for its reply.
    #[inline]
    pub(crate) fn enter_window(&mut self, worker: &Worker, other_bytes: usize) {
        let bytes = self.commands.requests.len() + other_bytes;
        self.in_window = match self.purpose {
            Purpose::Transaction(_) if other_bytes <= WINDOW_EXEMPT_BYTES => {
                worker.enter_window_for_exec(bytes)
            }
            Purpose::Client | Purpose::Transaction(_) => worker.enter_window(bytes),
            Purpose::Blocking(_) => None,
        };
    }

    /// Makes the session wait for the replies in a future, and returns the pause for that. `send`
    /// resumes the commands.
    pub(crate) fn continue_in_future(
        mut self: Box<ForwardRequest>,
        worker: &Worker,
        session: &mut Session,
        send: impl FnOnce(Forwarding) -> Later,
    ) -> Pause {
        let commands = std::mem::replace(&mut self.commands, no_commands());
        let (purpose, is_wanted) = (std::mem::take(&mut self.purpose), self.is_wanted);
        let (in_window, span, flush) = (self.in_window.take(), self.span.take(), self.flush.take());
        worker.recycle(self);
        let indexes = commands.commands.iter().map(|it| command_index(it.spec)).collect();
        let replies = until_first_reply(in_window, traced::until_replied(span, send(commands)));
        match purpose {
            Purpose::Client => session.answer_in_parts(indexes, replies),
            Purpose::Blocking(waiting) => {
                let hang_up = waiting.hang_up();
                session.answer_taker(indexes, waiting.replies(Some(replies)), hang_up);
            }
            Purpose::Transaction(reply) => {
                let keep = stream::once(async move {
                    let parts: Vec<Bytes> = replies.collect().await;
                    let _ = reply.set(Bytes::from(parts.concat()));
                });
                let nothing = keep.filter_map(|()| future::ready(None));
                session.answer_in_parts(Vec::new(), Box::pin(nothing));
                return Pause::Answer;
            }
        }
        flush.into_iter().for_each(|flush| flush.end_later(session));
        if !is_wanted {
            session.ignore_later();
        }
        Pause::Reply
    }
}

/// Keeps bytes in the window until the first replies arrive. Later ones wait for the client, which
/// must not be able to keep the window full.
pub(super) fn until_first_reply(mut in_window: Option<Charge>, replies: Later) -> Later {
    match in_window {
        Some(_) => Box::pin(replies.inspect(move |_| drop(in_window.take()))),
        None => replies,
    }
}

/// The memory of a worker's earlier requests, which later ones reuse.
#[derive(Default)]
#[expect(clippy::vec_box, reason = "the boxes are what is reused")]
pub(crate) struct SpareRequests(RefCell<Vec<Box<ForwardRequest>>>);

impl Worker {
    /// The size of its window for forwarded commands, in bytes.
    pub(crate) fn window_size(&self) -> usize {
        let of_node = Buffers::bytes_max(self.shared.engine.max_memory()) / WINDOW_PART;
        (of_node as usize / self.shared.load.active()).max(WINDOW_BYTES_MIN)
    }

    /// Counts bytes in that window, unless they are few.
    #[inline]
    pub(crate) fn enter_window(&self, bytes: usize) -> Option<Charge> {
        let add = || self.window.add(bytes, self.window_size(), clock::boot_millis());
        (bytes > WINDOW_EXEMPT_BYTES).then(add)
    }

    /// The same for a transaction, unless the window is full. Its commands may have arrived one by
    /// one and never queued, so such transactions could otherwise keep the window full.
    pub(super) fn enter_window_for_exec(&self, bytes: usize) -> Option<Charge> {
        if self.window.is_full() { None } else { self.enter_window(bytes) }
    }

    /// An empty request of this caller.
    pub(crate) fn new_request(&self, caller: Caller) -> Box<ForwardRequest> {
        let mut request = self.spare_requests.0.borrow_mut().pop().unwrap_or_else(|| {
            let (commands, bell) = (no_commands(), self.connections.movable_bell());
            Box::new(ForwardRequest {
                caller,
                commands,
                purpose: Purpose::Client,
                is_wanted: true,
                read: Vec::new(),
                span: None,
                flush: None,
                bell,
                sent: None,
                in_window: None,
            })
        });
        request.caller = caller;
        (request.commands.version, request.commands.readonly) = (caller.version, caller.readonly);
        request
    }

    pub(crate) fn recycle(&self, mut request: Box<ForwardRequest>) {
        (request.sent, request.in_window, request.purpose) = (None, None, Purpose::Client);
        (request.span, request.flush, request.is_wanted) = (None, None, true);
        let Forwarding { commands, requests, is_transaction, hang_up, .. } = &mut request.commands;
        commands.clear();
        requests.clear();
        (*is_transaction, *hang_up) = (false, None);
        let mut spare = self.spare_requests.0.borrow_mut();
        if spare.len() < FORWARD_SPARES_MAX && requests.capacity() <= FORWARD_SPARE_BYTES_MAX {
            spare.push(request);
        }
    }
}

fn no_commands() -> Forwarding {
    Forwarding::new(Version::Resp2, false)
}
