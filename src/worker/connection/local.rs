//! Connections from within the process, for clients whose protocol another thread speaks. A worker
//! serves one end of a socket pair like any other client.

use super::arrival::{Arrival, Transport};
use crate::trace::TraceContext;
use crate::worker::scheduler::handover::Newcomer;
use crate::worker::{Client, Shared};
use parking_lot::Mutex;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// The client on whose behalf a connection is opened.
#[derive(Clone, Debug)]
pub struct RemoteClient {
    /// Its address, as its proxy has reported it if there is one.
    pub peer: SocketAddr,
    /// The address it connected to.
    pub local: SocketAddr,
    /// Whether a proxy has reported its address.
    pub is_proxied: bool,
    /// The names in its verified certificate that can select a user.
    pub certificate_names: Vec<String>,
    /// Its current HTTP request.
    pub request: Arc<Mutex<HttpRequest>>,
}

/// What a worker knows of the HTTP request for which it executes commands.
#[derive(Debug, Default)]
pub struct HttpRequest {
    /// Its ID, for the audit log.
    pub id: String,
    /// Its span, if tracing is on.
    pub trace: Option<TraceContext>,
    /// The newest entry of its connection in the list of clients.
    pub client: Weak<Client>,
    /// Notified when its event stream is ended from outside.
    pub stream_ended: Arc<Notify>,
}

impl Shared {
    /// Connects to a worker as if `client` had connected to the listener `entrance`, and returns
    /// the client's end, which does not block. The limits on connections apply, and a refusal
    /// arrives as an error reply.
    ///
    /// # Errors
    /// The system's, or `WouldBlock` if the worker accepts no connection now.
    pub fn connect(&self, entrance: u8, client: &RemoteClient) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        // The same system calls serve both kinds of socket, and TCP's options are optional.
        let stream = TcpStream::from(OwnedFd::from(theirs));
        let mut arrival = Arrival::new(stream, client.peer, entrance, Transport::default());
        arrival.transport.proxy = client.is_proxied;
        arrival.local = Some(client.local);
        arrival.certificate_names.clone_from(&client.certificate_names);
        arrival.request = Some(client.request.clone());
        let worker = self.load.lightest(|worker| self.connections(worker));
        let sent = self.inboxes.send(worker, Newcomer::Negotiated(Box::new(arrival)));
        sent.map(|()| ours).map_err(|_| io::ErrorKind::WouldBlock.into())
    }
}
