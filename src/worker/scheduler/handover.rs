//! Moves connections from one worker to another. This happens only between two commands, when
//! nothing is partly read or sent.

use crate::limits;
use crate::worker::Worker;
use crate::worker::clients::Entry;
use crate::worker::connection::Connection;
use crate::worker::connection::accept::{admit, enter};
use crate::worker::connection::arrival::Arrival;
use crate::worker::connection::socket::Socket;
use crate::worker::pipeline::forwarded_script::ForwardedScript;
use crate::worker::session::Session;
use std::convert::Infallible;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::OnceLock;
use tokio::sync::mpsc;

/// A connection that a worker gets from another.
#[derive(Debug)]
pub(crate) enum Newcomer {
    /// It was just accepted by the listener with this index. Its entry in the list of clients moves
    /// with it, and is removed if the connection never arrives.
    Accepted(Socket, Entry, u8),
    /// It has completed its PROXY header or TLS handshake, and is not in the list of clients yet.
    Negotiated(Box<Arrival>),
    /// It has been served before.
    Moved(Socket, Session, Entry),
    /// No connection: a task waits until the worker receives this, between two turns of
    /// connections.
    Nobody(mpsc::Sender<Infallible>),
    /// No connection either: a script of a client of another node.
    Script(ForwardedScript),
}

/// The inboxes of all workers.
#[derive(Debug)]
pub struct Inboxes(Box<[OnceLock<mpsc::Sender<Newcomer>>]>);

impl Inboxes {
    /// Creates inboxes for this number of workers, none of which is open yet.
    pub fn new(workers: usize) -> Inboxes {
        Inboxes((0..workers).map(|_| OnceLock::new()).collect())
    }

    /// Opens the inbox of a worker.
    pub(crate) fn open(&self, worker: usize) -> mpsc::Receiver<Newcomer> {
        let (sender, receiver) = mpsc::channel(limits::NEWCOMERS_MAX);
        let _ = self.0[worker].set(sender);
        receiver
    }

    /// Returns after every worker was between two turns of connections. Everything published before
    /// then applies to the commands they execute from now on.
    pub async fn all_have_turned(&self) {
        let (tell, mut told) = mpsc::channel(1);
        for inbox in self.0.iter().filter_map(OnceLock::get) {
            // A worker that has ended executes nothing.
            let _ = inbox.send(Newcomer::Nobody(tell.clone())).await;
        }
        drop(tell);
        let _ = told.recv().await;
    }

    /// Number of connections on their way to a worker.
    pub(crate) fn waiting(&self, worker: usize) -> usize {
        self.0[worker].get().map_or(0, |inbox| inbox.max_capacity() - inbox.capacity())
    }

    /// Whether a worker accepts connections: it has started, has not ended and keeps up.
    fn has_room(&self, worker: usize) -> bool {
        self.0[worker].get().is_some_and(|inbox| !inbox.is_closed() && inbox.capacity() > 0)
    }

    /// Sends a connection to a worker, or returns it if the inbox is full or closed.
    pub(crate) fn send(&self, worker: usize, newcomer: Newcomer) -> Result<(), Newcomer> {
        match self.0[worker].get() {
            None => Err(newcomer),
            Some(inbox) => inbox.try_send(newcomer).map_err(|e| e.into_inner()),
        }
    }
}

/// Serves connections from other workers forever.
pub(crate) async fn receive(worker: Rc<Worker>) {
    // It is borrowed only while it is examined, so that a script that takes too long can send on
    // what arrives.
    while let Some(newcomer) = poll_fn(|cx| worker.inbox.borrow_mut().poll_recv(cx)).await {
        serve(&worker, newcomer);
    }
}

/// Sends what has arrived on to other workers, because this one is busy for long. What only this
/// one can serve has its turn later.
pub(crate) fn send_on(worker: &Rc<Worker>) {
    let mut inbox = worker.inbox.borrow_mut();
    for _ in 0..inbox.len() {
        let Ok(newcomer) = inbox.try_recv() else { return };
        let to = match &newcomer {
            Newcomer::Accepted(..)
            | Newcomer::Negotiated(_)
            | Newcomer::Moved(..)
            | Newcomer::Script(_) => target(worker),
            Newcomer::Nobody(_) => None,
        };
        let left = match to {
            Some(to) => worker.shared.inboxes.send(to, newcomer).err(),
            None => Some(newcomer),
        };
        if let Some(newcomer) = left {
            let worker = worker.clone();
            tokio::task::spawn_local(async move { serve(&worker, newcomer) });
        }
    }
}

fn serve(worker: &Rc<Worker>, newcomer: Newcomer) {
    match newcomer {
        Newcomer::Accepted(socket, entry, entrance) => admit(worker, socket, entry, entrance),
        Newcomer::Moved(socket, session, entry) => welcome(worker, socket, session, entry),
        Newcomer::Negotiated(arrival) => enter(worker, *arrival),
        Newcomer::Nobody(waiting) => drop(waiting),
        Newcomer::Script(script) => script.run(worker),
    }
}

/// Continues to serve a connection from another worker. Its next turn notices if it was ended
/// meanwhile.
fn welcome(worker: &Rc<Worker>, socket: Socket, session: Session, entry: Entry) {
    entry.transfer(worker.index);
    worker.metrics().connections_moved.add(1);
    Connection::new(socket, worker.clone(), session, entry).begin();
}

/// The worker to which a connection that may move now should go.
pub(crate) fn target(worker: &Worker) -> Option<usize> {
    let shared = &worker.shared;
    let to = shared.load.destination(worker.index, |w| shared.connections(w))?;
    // Otherwise the connection would return at once and try again. Counting it as moved does no
    // harm: the worker just moves one less.
    shared.inboxes.has_room(to).then_some(to)
}

/// Sends a connection to another worker. If that is impossible now, it is served here again.
pub(crate) fn hand_over(
    worker: &Rc<Worker>,
    to: usize,
    socket: Socket,
    session: Session,
    entry: Entry,
) {
    let newcomer = Newcomer::Moved(socket, session, entry);
    if let Err(newcomer) = worker.shared.inboxes.send(to, newcomer) {
        serve(worker, newcomer);
    }
}
