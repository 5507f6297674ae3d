//! Sends a connection's messages, behind complete replies. What the socket does not take stays in
//! the mailbox, so that it is still shared with the other receivers.

use super::Connection;
use super::mail::Mail;
use super::mailboxes::Overflow;
use super::state::ConnectionState;
use crate::limits::{MAIL_TURN_WRITES_MAX, MAIL_WRITE_BYTES, MAIL_WRITE_COPIED_BYTES};
use crate::messages::Message;
use crate::worker::pipeline::pause::Pause;
use crate::worker::{Desk, Worker};
use crabcache_protocol::resp::Output;
use smallvec::SmallVec;
use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// What is left after messages were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// Nothing that may be sent now.
    Done,
    /// More than fits into one turn.
    More,
    /// Messages that wait until the socket takes more.
    Stalled,
}

impl Connection {
    fn mail(&self) -> Option<Arc<Mail>> {
        self.client().mail.lock().clone()
    }

    /// The limit for which the connection ends after [`Pause::Behind`].
    pub(super) fn overflow(&self) -> Overflow {
        self.mail().and_then(|mail| mail.overflow()).unwrap_or(Overflow::Subscriber)
    }

    /// Sends the messages that have arrived. It continues if commands may be executed, whose
    /// replies must follow those messages.
    #[cold]
    pub(super) fn take_mail(&mut self, desk: &mut Desk, worker: &Worker) -> ControlFlow<Pause> {
        let delivery = self.send_mail(desk, worker)?;
        let Some(mail) = self.mail().filter(|_| delivery != Delivery::Done) else {
            return Continue(());
        };
        let has_input = self.ready || self.socket.is_readable();
        if has_input && mail.backlog_bytes() < self.output_max() {
            let (out, version) = (self.sender.pending_mut(&self.state), self.state.session.version);
            mail.take_while(|message| {
                message.write(version, out);
                true
            });
            return Continue(());
        }
        self.pass_turn_on();
        match self.read_early(&mut desk.read) {
            Ok(has_more) if has_more || delivery == Delivery::More => Break(Pause::Yield),
            Ok(_) => Break(Pause::Event),
            Err(_) => Break(Pause::Gone),
        }
    }

    /// Sends messages as far as the socket takes them. They wait while a reply is incomplete.
    pub(super) fn send_mail(
        &mut self,
        desk: &mut Desk,
        worker: &Worker,
    ) -> ControlFlow<Pause, Delivery> {
        let Some(mail) = self.mail() else { return Continue(Delivery::Done) };
        if self.is_within_reply() {
            if self.sender.is_behind() {
                mail.stall();
            }
            return Continue(Delivery::Done);
        }
        let Ok(delivery) = self.write_mail(&mail, &mut desk.out, worker) else {
            return Break(Pause::Gone);
        };
        if self.sender.is_behind() {
            mail.stall();
            self.metrics().output_bytes_max.raise(mail.backlog_bytes() as u64);
        }
        if self.sender.is_behind() || self.place.holds() {
            self.note_buffers();
        }
        match delivery != Delivery::Done && mail.overflow().is_some() {
            true => Break(Pause::Behind),
            false => Continue(delivery),
        }
    }

    fn write_mail(
        &mut self,
        mail: &Mail,
        out: &mut Output,
        worker: &Worker,
    ) -> io::Result<Delivery> {
        let mut has_more = true;
        for writes in 0.. {
            if self.sender.is_behind() {
                self.sender.flush(&mut self.socket, &self.state, worker)?;
            }
            if self.sender.is_behind() {
                return Ok(Delivery::Stalled);
            }
            if !has_more || writes == MAIL_TURN_WRITES_MAX {
                break;
            }
            has_more = self.write_messages(mail, out, worker)?;
        }
        Ok(if has_more { Delivery::More } else { Delivery::Done })
    }

    /// Writes some messages through the worker's empty output, and returns whether more are left.
    /// Of those that the socket does not take, only the first stays with the connection.
    fn write_messages(
        &mut self,
        mail: &Mail,
        out: &mut Output,
        worker: &Worker,
    ) -> io::Result<bool> {
        let (version, mut taken) = (self.state.session.version, SmallVec::<Message, 8>::new());
        let has_more = mail.take_while(|message| {
            message.write(version, out);
            taken.push(message);
            out.len() < MAIL_WRITE_BYTES && out.copied_bytes() < MAIL_WRITE_COPIED_BYTES
        });
        let offered = out.len();
        let mut sent = self.sender.offer(&mut self.socket, out, worker)?;
        if sent == offered {
            return Ok(has_more);
        }
        let mut taken = taken.into_iter().peekable();
        while let Some(whole) = taken.next_if(|it| it.parts(version).bytes() <= sent) {
            sent -= whole.parts(version).bytes();
        }
        // TLS may have encrypted further messages, which the next write must repeat.
        let (begun, rest) =
            (self.socket.encrypted_bytes().max(1), self.sender.pending_mut(&self.state));
        while let Some(message) = taken.next_if(|_| rest.len() < sent + begun) {
            message.write(version, rest);
        }
        rest.advance(sent);
        mail.put_back(taken);
        Ok(true)
    }

    /// Whether a command was executed and its reply is not complete: a long one, or that of a
    /// transaction on another node.
    pub(crate) fn is_within_reply(&self) -> bool {
        let ConnectionState { postponed, session, .. } = &self.state;
        postponed.as_ref().is_some_and(|postponed| postponed.rest.is_some())
            || session.transaction.as_ref().is_some_and(|transaction| transaction.has_asked())
    }

    /// The client has gone as far as others can tell, although it may still read its last replies.
    pub(crate) fn receive_no_more(&mut self) {
        self.state.session.tracked = None;
        self.leave_channels();
        if let Some(mail) = &*self.client().mail.lock() {
            mail.close();
        }
    }

    /// Ends all subscriptions.
    pub(crate) fn leave_channels(&self) {
        drop(self.client().subscriber.lock().take());
        self.client().set_subscriber(false);
    }
}
