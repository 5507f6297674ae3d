//! Forwards commands for one other node without a future: the connection stays in the worker's
//! table, and gets a turn when the replies have arrived. Anything unusual, such as an error or a
//! late reply, continues as an ordinary wait in `wait`.

use super::Connection;
use super::wait::{Forwarding as Counted, Waiting};
use crate::dispatch::{Caller, DirectReplies, RequestTag, command_index};
use crate::limits::{FORWARD_SPARE_BYTES_MAX, FORWARD_SPARES_MAX};
use crate::resp::{Forwarding, Version};
use crate::worker::pipeline::pause::Pause;
use crate::worker::scheduler::connections::MovableBell;
use crate::worker::{Desk, Others, Worker};
use std::cell::RefCell;
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;
use std::sync::Arc;

/// Forwarded commands of a connection.
pub(crate) struct Direct {
    pub(crate) caller: Caller,
    pub(crate) commands: Forwarding,
    bell: Arc<MovableBell>,
    /// `None` while the connection's earlier replies are held.
    sent: Option<Sent>,
}

struct Sent {
    /// `None` once the forwarder has taken it back.
    tag: Option<RequestTag>,
    worker: Rc<Worker>,
    _counted: (Waiting, Counted),
}

impl Drop for Sent {
    fn drop(&mut self) {
        if let Some((tag, forwarder)) = self.tag.zip(self.worker.shared.others.direct.get()) {
            forwarder.cancel(tag);
        }
    }
}

/// The memory of a worker's earlier requests, which later ones reuse.
#[derive(Default)]
#[expect(clippy::vec_box, reason = "the boxes are what is reused")]
pub(crate) struct SpareRequests(RefCell<Vec<Box<Direct>>>);

impl Worker {
    /// An empty request of this caller.
    pub(crate) fn new_request(&self, caller: Caller) -> Box<Direct> {
        let mut direct = self.spare_requests.0.borrow_mut().pop().unwrap_or_else(|| {
            let (commands, bell) = (no_commands(), self.connections.movable_bell());
            Box::new(Direct { caller, commands, bell, sent: None })
        });
        direct.caller = caller;
        (direct.commands.version, direct.commands.readonly) = (caller.version, caller.readonly);
        direct
    }

    pub(crate) fn recycle(&self, mut direct: Box<Direct>) {
        direct.sent = None;
        direct.commands.commands.clear();
        direct.commands.requests.clear();
        let mut spare = self.spare_requests.0.borrow_mut();
        if spare.len() < FORWARD_SPARES_MAX
            && direct.commands.requests.capacity() <= FORWARD_SPARE_BYTES_MAX
        {
            spare.push(direct);
        }
    }

    /// Takes the commands of a request, and recycles the rest.
    pub(crate) fn unpack(&self, mut direct: Box<Direct>) -> Forwarding {
        let commands = std::mem::replace(&mut direct.commands, no_commands());
        self.recycle(direct);
        commands
    }
}

fn no_commands() -> Forwarding {
    Forwarding::new(Version::Resp2, false)
}

impl Connection {
    /// Sends the commands for which execution has paused, and returns what to wait for.
    pub(super) fn send_direct(&mut self) -> Pause {
        let Some(mut direct) = self.state.direct.take() else { return Pause::Reply };
        let forwarder = self.worker.shared.others.direct.get();
        // An ordinary wait keeps sending earlier replies.
        let tag = forwarder.filter(|_| !self.sender.is_behind()).and_then(|forwarder| {
            forwarder.send(direct.caller, &direct.commands, direct.bell.waker_for(self.index()))
        });
        if tag.is_none() {
            return self.wait_as_usual(direct);
        }
        let counted = (Waiting::new(self, true), Counted::new(&self.worker));
        direct.sent = Some(Sent { tag, worker: self.worker.clone(), _counted: counted });
        self.state.direct = Some(direct);
        Pause::Event
    }

    /// Continues once the replies to the forwarded commands have been passed to the client.
    pub(super) fn receive_direct(
        &mut self,
        desk: &mut Desk,
        worker: &Worker,
    ) -> ControlFlow<Pause> {
        let Some(mut direct) = self.state.direct.take_if(|direct| direct.sent.is_some()) else {
            return Continue(());
        };
        let tag = direct.sent.as_ref().and_then(|sent| sent.tag);
        let replies = match tag.zip(worker.shared.others.direct.get()) {
            Some((tag, forwarder)) if !worker.shared.status.flags().may_close_connections() => {
                forwarder.receive(tag, direct.commands.commands.len())
            }
            _ => DirectReplies::Unusual,
        };
        match replies {
            DirectReplies::Pending => {
                self.state.direct = Some(direct);
                Break(Pause::Event)
            }
            DirectReplies::Unusual => Break(self.wait_as_usual(direct)),
            DirectReplies::Ready(replies) => {
                direct.sent.iter_mut().for_each(|sent| sent.tag = None);
                worker.shared.note_forwarded_writes(&direct.caller, &direct.commands);
                worker.recycle(direct);
                self.stop_timer();
                // The latter two update their state also when there is no further command.
                self.ready |=
                    !self.rest.is_empty() || self.state.is_memcached || self.state.is_limited;
                match self.answer_with(desk, worker, |out| out.raw(&replies)) {
                    Ok(()) => Continue(()),
                    Err(_) => Break(Pause::Gone),
                }
            }
        }
    }

    #[cold]
    fn wait_as_usual(&mut self, mut direct: Box<Direct>) -> Pause {
        let tag = direct.sent.take().and_then(|mut sent| sent.tag.take());
        let (caller, commands) = (direct.caller, self.worker.unpack(direct));
        let Others { forwarder, direct, .. } = &self.worker.shared.others;
        let indexes = commands.commands.iter().map(|it| command_index(it.spec)).collect();
        let replies = match (tag.zip(direct.get()), forwarder.get()) {
            (Some((tag, direct)), _) => direct.resume(tag, caller, commands),
            (None, Some(forwarder)) => forwarder.forward(caller, commands),
            (None, None) => return Pause::Gone,
        };
        self.state.session.answer_in_parts(indexes, replies);
        Pause::Reply
    }
}
