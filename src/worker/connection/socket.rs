//! A client's socket, with or without TLS, and the input that was read from it ahead of time.

use super::backlog::Backlog;
pub(crate) use super::tcp::Ready;
use super::tcp::Tcp;
use super::tls::TlsSession;
use socket2::SockRef;
use std::io::{self, IoSlice};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::task::{Poll, ready};

/// A socket that never blocks. Its users see plaintext only.
#[derive(Debug)]
pub(crate) struct Socket {
    tcp: Tcp,
    /// `None` for a plain socket without a backlog, so that one check covers both rare cases.
    layers: Option<Box<Layers>>,
}

/// What lies between the TCP stream and the connection.
#[derive(Debug, Default)]
struct Layers {
    /// What was read early or did not fit into a buffer: to be read again before anything else.
    backlog: Backlog,
    tls: Option<Box<TlsSession>>,
}

/// Whether the peer's system has acknowledged everything that was written to a socket.
pub(crate) fn is_delivered(socket: RawFd) -> bool {
    undelivered_bytes(socket) == 0
}

fn undelivered_bytes(socket: RawFd) -> usize {
    queued_bytes(socket, Direction::Output)
}

#[derive(Clone, Copy)]
enum Direction {
    Input,
    Output,
}

/// The bytes in one of the system's queues for a socket.
fn queued_bytes(socket: RawFd, direction: Direction) -> usize {
    let request = match direction {
        Direction::Input => libc::FIONREAD,
        Direction::Output => libc::TIOCOUTQ,
    };
    let mut bytes: libc::c_int = 0;
    // SAFETY: both requests change nothing, and write at most one `c_int`.
    let result = unsafe { libc::ioctl(socket, request, &raw mut bytes) };
    if result == 0 { bytes as usize } else { 0 }
}

impl Socket {
    /// Wraps a stream whose handshake, if it has one, is complete.
    pub(super) fn new(tcp: Tcp, tls: Option<Box<TlsSession>>) -> Socket {
        let layers = tls.map(|mut tls| {
            let mut backlog = Backlog::default();
            backlog.push(&tls.take_first_input());
            Box::new(Layers { backlog, tls: Some(tls) })
        });
        Socket { tcp, layers }
    }

    /// The system has said more.
    #[inline]
    pub(crate) fn note(&mut self, ready: Ready) {
        self.tcp.ready = self.tcp.ready.and(ready);
    }

    /// The socket itself.
    pub(crate) fn stream(&self) -> &TcpStream {
        &self.tcp.stream
    }

    /// Reads once; 0 at the end. If pending, an event will follow.
    ///
    /// # Errors
    /// The system's, or an invalid TLS record.
    #[inline]
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.layers.is_some() {
            return self.read_layers(buffer);
        }
        self.tcp.read(buffer)
    }

    #[cold]
    fn read_layers(&mut self, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let Some(layers) = &mut self.layers else { return self.tcp.read(buffer) };
        let Layers { backlog, tls } = &mut **layers;
        if let (Some(tls), true) = (tls, backlog.is_empty()) {
            let mut filled = 0;
            ready!(tls.read(&mut self.tcp, buffer.len(), |plaintext| {
                let (fits, rest) = plaintext.split_at(plaintext.len().min(buffer.len() - filled));
                buffer[filled..filled + fits.len()].copy_from_slice(fits);
                filled += fits.len();
                backlog.push(rest);
            }))?;
            return Poll::Ready(Ok(filled));
        }
        let n = backlog.take(buffer);
        if backlog.is_empty() {
            self.drop_early();
        }
        Poll::Ready(Ok(n))
    }

    /// Reads once what the system has, and keeps it to be read again; 0 at the end.
    ///
    /// # Errors
    /// As [`Socket::read`].
    #[cold]
    pub(crate) fn read_early(&mut self, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        if let Some(Layers { backlog, tls: Some(tls) }) = self.layers.as_deref_mut() {
            return tls.read(&mut self.tcp, buffer.len(), |plaintext| backlog.push(plaintext));
        }
        let n = ready!(self.tcp.read(buffer))?;
        if n > 0 {
            self.layers.get_or_insert_default().backlog.push(&buffer[..n]);
        }
        Poll::Ready(Ok(n))
    }

    /// Bytes that were read early.
    #[inline]
    pub(crate) fn early_bytes(&self) -> usize {
        self.layers.as_ref().map_or(0, |layers| layers.backlog.len())
    }

    /// Bytes of a TLS record that has not arrived whole.
    #[inline]
    pub(crate) fn partial_bytes(&self) -> usize {
        let tls = self.layers.as_ref().and_then(|layers| layers.tls.as_ref());
        tls.map_or(0, |tls| tls.partial_bytes())
    }

    /// Bytes that TLS has encrypted beyond those that the last write has accepted.
    pub(crate) fn encrypted_bytes(&self) -> usize {
        let tls = self.layers.as_ref().and_then(|layers| layers.tls.as_ref());
        tls.map_or(0, |tls| tls.unreported_bytes())
    }

    /// Discards the bytes that were read early.
    pub(crate) fn drop_early(&mut self) {
        match &mut self.layers {
            Some(layers) if layers.tls.is_some() => layers.backlog = Backlog::default(),
            _ => self.layers = None,
        }
    }

    /// Whether the client's system has acknowledged everything that was written.
    pub(crate) fn is_delivered(&self) -> bool {
        is_delivered(self.tcp.stream.as_raw_fd())
    }

    /// The number of written bytes that the client's system has not acknowledged.
    pub(super) fn undelivered_bytes(&self) -> usize {
        undelivered_bytes(self.tcp.stream.as_raw_fd())
    }

    /// About how many bytes could be read now. Takes a system call.
    pub(super) fn unread_bytes(&self) -> usize {
        self.early_bytes() + queued_bytes(self.tcp.stream.as_raw_fd(), Direction::Input)
    }

    /// Whether reading is worth a try; if not, an event will come.
    #[inline]
    pub(crate) fn is_readable(&self) -> bool {
        self.tcp.ready.readable || self.early_bytes() > 0
    }

    /// Whether writing is worth a try; if not, an event will come.
    #[inline]
    pub(crate) fn is_writable(&self) -> bool {
        self.tcp.ready.writable
    }

    /// Whether the client has hung up or the socket has failed. Earlier input can still be read.
    pub(crate) fn is_ended(&self) -> bool {
        self.tcp.ready.ended
    }

    /// Like [`Socket::is_ended`], also if a busy worker has not received the event yet. Takes a
    /// system call.
    pub(crate) fn has_ended_by_now(&self) -> bool {
        // Peeking would not do: a TLS client sends an alert before the end of the stream.
        let (fd, events) = (self.tcp.stream.as_raw_fd(), libc::POLLRDHUP);
        let mut watched = libc::pollfd { fd, events, revents: 0 };
        // SAFETY: the call writes only to the one struct that it is given, and does not wait.
        self.tcp.ready.ended || unsafe { libc::poll(&raw mut watched, 1, 0) } > 0
    }

    /// Whether the system has unread input. Takes a system call.
    pub(crate) fn has_input_by_now(&self) -> bool {
        self.tcp.stream.peek(&mut [0]).is_ok_and(|n| n > 0)
    }

    /// Writes as much as the system accepts; 0 if nothing now. The next write must begin with the
    /// bytes that this one has not accepted.
    ///
    /// # Errors
    /// The system's.
    #[inline]
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.layers.is_some() {
            return self.write_pieces(&[IoSlice::new(bytes)]);
        }
        self.tcp.write(bytes)
    }

    /// Like [`Socket::write`], for several pieces.
    ///
    /// # Errors
    /// The system's.
    #[cold]
    pub(crate) fn write_pieces(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.layers.as_deref_mut() {
            Some(Layers { tls: Some(tls), .. }) => tls.write(&mut self.tcp, pieces),
            _ => self.tcp.write_pieces(pieces),
        }
    }

    /// Holds back short writes until [`Socket::end_writing`], so that the client receives both at
    /// once. The system sends them after 200 ms in any case.
    pub(crate) fn send_with_end(&self) {
        let _ = SockRef::from(&self.tcp.stream).set_tcp_cork(true);
    }

    /// Undoes [`Socket::send_with_end`].
    pub(crate) fn send_at_once(&self) {
        let _ = SockRef::from(&self.tcp.stream).set_tcp_cork(false);
    }

    /// Tells the client that no more data will follow.
    ///
    /// # Errors
    /// The system's.
    pub(crate) fn end_writing(&mut self) -> io::Result<()> {
        self.close_tls();
        self.tcp.stream.shutdown(Shutdown::Write)
    }

    fn close_tls(&mut self) {
        if let Some(Layers { tls: Some(tls), .. }) = self.layers.as_deref_mut() {
            tls.close(&mut self.tcp);
        }
    }
}

impl Drop for Socket {
    /// Without the closing alert, TLS libraries report a protocol error instead of a disconnect.
    fn drop(&mut self) {
        self.close_tls();
    }
}
