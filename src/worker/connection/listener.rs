//! The sockets on which a worker accepts clients: TCP ports and Unix sockets.
//!
//! Only accepting differs between the two. The same system calls serve both kinds of connection,
//! and TCP's options are optional, so a connection is always held as a `TcpStream`.

use super::arrival::Arrival;
use crate::spare::Accept;
use crate::worker::{Client, Shared};
use socket2::Socket;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The address under which rules and limits count the clients of Unix sockets.
const UNIX_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A listening socket that does not block, and belongs to no runtime yet.
#[derive(Debug)]
pub enum ListeningSocket {
    /// A TCP port.
    Tcp(TcpListener),
    /// A Unix socket, and its path.
    Unix(UnixListener, Arc<str>),
}

/// A [`ListeningSocket`] in the runtime of a worker.
#[derive(Debug)]
pub(crate) struct Acceptor {
    socket: AsyncFd<Arc<Socket>>,
    /// Present for a Unix socket.
    path: Option<Arc<str>>,
}

impl Acceptor {
    /// Registers a socket with the current runtime.
    pub(crate) fn new(socket: ListeningSocket) -> io::Result<Acceptor> {
        let (socket, path) = match socket {
            ListeningSocket::Tcp(socket) => (Arc::new(Socket::from(socket)), None),
            ListeningSocket::Unix(socket, path) => {
                (Arc::new(OwnedFd::from(socket).into()), Some(path))
            }
        };
        // SAFETY: the descriptor belongs to `socket`, which lives as long and is never replaced.
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) };
        Ok(Acceptor { socket: socket.map_err(|error| error.into_parts().1)?, path })
    }

    /// The socket, if it is a TCP port.
    pub(crate) fn port(&self) -> Option<&Arc<Socket>> {
        self.path.is_none().then(|| self.socket.get_ref())
    }

    /// Accepts a waiting connection. The runtime never learns of it, since the event loop has its
    /// own epoll.
    pub(crate) fn accept_now(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let flags = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
        let (socket, peer) = self.socket.get_ref().accept4(flags)?;
        Ok((socket.into(), peer.as_socket().unwrap_or(UNIX_PEER)))
    }

    /// Describes a connection that was accepted here.
    pub(crate) fn arrival(
        &self,
        shared: &Shared,
        stream: TcpStream,
        peer: SocketAddr,
        entrance: u8,
    ) -> Arrival {
        let transport = shared.handshakes.transport(entrance);
        let mut arrival = Arrival::new(stream, peer, entrance, transport);
        if let Some(path) = &self.path {
            arrival.local = Some(UNIX_PEER);
            arrival.unix_socket = Some(path.clone());
        }
        arrival
    }
}

impl AsFd for Acceptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.get_ref().as_fd()
    }
}

impl Accept for Acceptor {
    type Stream = TcpStream;

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        loop {
            let mut ready = ready!(self.socket.poll_read_ready(cx))?;
            if let Ok(accepted) = ready.try_io(|_| self.accept_now()) {
                return Poll::Ready(accepted);
            }
        }
    }
}

impl Client {
    /// The path of the Unix socket to which it has connected, if it has.
    pub fn unix_socket(&self) -> Option<&str> {
        self.unix_socket.get().map(|path| &**path)
    }

    /// Its address as Redis shows it, which is `PATH:0` on a Unix socket.
    pub fn shown_peer(&self) -> String {
        self.shown(self.peer)
    }

    /// The address that it connected to, in the same format.
    pub fn shown_local(&self) -> String {
        self.shown(self.local)
    }

    fn shown(&self, address: SocketAddr) -> String {
        self.unix_socket().map_or_else(|| address.to_string(), |path| format!("{path}:0"))
    }
}
