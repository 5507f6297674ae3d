//! Messages that other threads send to a connection. They wait here until its next turn, and are
//! sent behind complete replies. Knows no channel.

use super::Connection;
use super::state::ConnectionState;
use crate::acl::User;
use crate::limits::MESSAGES_PIECE_BYTES;
use crate::messages::{Inbox, Message, Parts};
use crate::resp::{Output, Version};
use crate::worker::pipeline::pause::Pause;
use crate::worker::session::Session;
use crate::worker::{Client, Desk, Shared, Worker};
use bytes::Bytes;
use cluster::database::{Database, Numbering};
use parking_lot::Mutex;
use std::fmt;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The messages for one client. Exists from its first subscription until it disconnects.
pub struct Mail {
    client: Arc<Client>,
    shared: Arc<Shared>,
    waiting: Mutex<Waiting>,
    /// Whether the client forwarded commands when it last subscribed.
    forwards: AtomicBool,
    /// The index of its listener, if it had its own slots when the client last subscribed.
    own_slots: Mutex<Option<u8>>,
    /// The numbers under which the client sees the databases; set when it subscribes.
    numbering: OnceLock<Numbering>,
}

/// Messages that the connection has not taken yet.
#[derive(Default)]
struct Waiting {
    pieces: Vec<Piece>,
    bytes: usize,
    /// Those that are copies, which count in the node's [`Buffers`](crate::dispatch::Buffers).
    copied_bytes: usize,
    /// Whether there were too many, so that the connection must end.
    is_over: bool,
}

enum Piece {
    Small(Vec<u8>),
    Large(Bytes),
}

impl Client {
    /// What receives messages for this client.
    pub fn mail(self: &Arc<Client>, shared: &Arc<Shared>) -> Arc<Mail> {
        let (waiting, forwards, own_slots, numbering) = Default::default();
        let new = || Mail {
            client: self.clone(),
            shared: shared.clone(),
            waiting,
            forwards,
            own_slots,
            numbering,
        };
        self.mail.lock().get_or_insert_with(|| Arc::new(new())).clone()
    }
}

impl Inbox for Mail {
    fn push(&self, message: &Message) {
        let Mail { client, shared, .. } = self;
        let limit = shared.status.subscriber_bytes_max().min(shared.buffers_left().for_answers());
        let unsent = usize::try_from(client.output_bytes.get()).unwrap_or(usize::MAX);
        let version = if client.protocol.get() == 3 { Version::Resp3 } else { Version::Resp2 };
        if !message.reaches(version, client.is_subscriber()) {
            return;
        }
        let message = message.parts(version);
        let mut waiting = self.waiting.lock();
        if waiting.is_over {
            return;
        }
        let before = unsent.saturating_add(waiting.bytes);
        if before > 0 && before.saturating_add(message.bytes()) > limit {
            self.clear(&mut waiting);
            waiting.is_over = true;
        } else {
            waiting.add(message);
            shared.buffers.change(0, message.copied_bytes() as u64);
        }
        client.set_mail(true);
    }

    fn is_open(&self) -> bool {
        !self.waiting.lock().is_over
    }

    fn numbering(&self) -> Numbering {
        self.numbering.get().copied().unwrap_or_default()
    }

    fn restricted_user(&self) -> Option<Arc<User>> {
        self.client.restricted_user()
    }

    fn forwards(&self) -> bool {
        self.forwards.load(Ordering::Relaxed)
    }

    /// Cluster clients subscribe at each master, and expect each event from one of them.
    fn covers(&self, database: Database, key: &[u8]) -> bool {
        let Some(entrance) = *self.own_slots.lock() else { return true };
        let view = self.shared.views.get();
        view.is_none_or(|view| {
            view.listener_map(entrance).groups().contains(database.group_of(key))
        })
    }
}

impl Mail {
    /// Notes what decides which keyspace notifications and MONITOR lines the client receives.
    pub fn follow(&self, session: &Session) {
        *self.own_slots.lock() = session.has_own_slots(&self.shared).then_some(session.entrance);
        self.forwards.store(session.uses_other_nodes(&self.shared), Ordering::Relaxed);
        self.numbering.get_or_init(|| session.numbering);
    }

    /// Drops all messages, later ones too.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        self.clear(&mut waiting);
        waiting.is_over = true;
    }

    /// Takes all messages.
    fn take(&self) -> Waiting {
        let mut waiting = self.waiting.lock();
        let is_over = waiting.is_over;
        let taken = self.clear(&mut waiting);
        waiting.is_over = is_over;
        self.client.set_mail(false);
        Waiting { is_over, ..taken }
    }

    fn clear(&self, waiting: &mut Waiting) -> Waiting {
        self.shared.buffers.change(waiting.copied_bytes as u64, 0);
        std::mem::take(waiting)
    }
}

impl Drop for Mail {
    fn drop(&mut self) {
        self.take();
    }
}

impl fmt::Debug for Mail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mail").field("client", &self.client.id).finish_non_exhaustive()
    }
}

impl Waiting {
    fn add(&mut self, message: Parts<'_>) {
        let Parts { first, head, value } = message;
        let small = self.small(1 + head.len());
        small.push(first);
        small.extend_from_slice(head);
        if let Some(value) = value {
            self.pieces.push(Piece::Large(value.clone()));
            self.small(2).extend_from_slice(b"\r\n");
        }
        self.bytes += message.bytes();
        self.copied_bytes += message.copied_bytes();
    }

    /// A buffer with space for so many bytes.
    fn small(&mut self, more: usize) -> &mut Vec<u8> {
        let fits = match self.pieces.last() {
            Some(Piece::Small(last)) => last.len() + more <= MESSAGES_PIECE_BYTES,
            Some(Piece::Large(_)) | None => false,
        };
        if !fits {
            self.pieces.push(Piece::Small(Vec::with_capacity(more)));
        }
        match self.pieces.last_mut() {
            Some(Piece::Small(last)) => last,
            Some(Piece::Large(_)) | None => unreachable!("it was just added"),
        }
    }

    fn move_to(self, out: &mut Output) {
        for piece in self.pieces {
            match piece {
                Piece::Small(bytes) => out.raw(&bytes),
                Piece::Large(bytes) => out.splice(bytes),
            }
        }
    }
}

impl Connection {
    /// Sends the messages that have arrived. They wait while a reply is incomplete.
    #[cold]
    pub(crate) fn take_mail(&mut self, desk: &mut Desk, worker: &Worker) -> ControlFlow<Pause> {
        if self.is_within_reply() {
            return Continue(());
        }
        let Some(mail) = self.client().mail.lock().clone() else { return Continue(()) };
        let waiting = mail.take();
        if waiting.is_over {
            return Break(Pause::Behind);
        }
        waiting.move_to(self.sender.target(&mut desk.out));
        if self.sender.send(&mut self.socket, &mut desk.out, &self.state, worker).is_err() {
            return Break(Pause::Gone);
        }
        if self.sender.is_behind() {
            self.note_buffers();
        }
        Continue(())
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
