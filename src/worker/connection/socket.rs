//! A client's socket that never blocks, and what the system last said of it. Knows no runtime.

use super::backlog::Backlog;
use mio::event::Event;
use socket2::SockRef;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::task::{Poll, ready};

/// What a socket is ready for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ready {
    readable: bool,
    writable: bool,
    /// The end of the stream or an error can be read, so a short read does not mean that there is
    /// no more.
    ended: bool,
}

/// A socket that is used only when the system has reported it ready, which it does once.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    ready: Ready,
    /// What was read early, if there is any: to be read again before anything else.
    backlog: Option<Box<Backlog>>,
}

impl Ready {
    /// Readiness reported by an event.
    #[inline]
    pub(crate) fn of(event: &Event) -> Ready {
        let ended = event.is_read_closed() || event.is_error();
        Ready {
            readable: event.is_readable() || ended,
            writable: event.is_writable() || event.is_error(),
            ended,
        }
    }

    /// Combines two reports.
    #[inline]
    pub(crate) fn and(self, other: Ready) -> Ready {
        Ready {
            readable: self.readable | other.readable,
            writable: self.writable | other.writable,
            ended: self.ended | other.ended,
        }
    }
}

/// Whether the peer's system has acknowledged everything that was written to a socket.
pub(crate) fn is_delivered(socket: RawFd) -> bool {
    let mut unacknowledged: libc::c_int = 0;
    // SAFETY: this request changes nothing, and writes at most one `c_int`.
    let result = unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &raw mut unacknowledged) };
    result != 0 || unacknowledged == 0
}

impl Socket {
    /// A socket that does not block. It may be written to; whether there is something to read the
    /// system will say.
    pub(crate) fn new(stream: TcpStream) -> Socket {
        let ready = Ready { readable: false, writable: true, ended: false };
        Socket { stream, ready, backlog: None }
    }

    /// The system has said more.
    #[inline]
    pub(crate) fn note(&mut self, ready: Ready) {
        self.ready = self.ready.and(ready);
    }

    /// The socket itself.
    pub(crate) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// The socket itself, to be moved to another worker.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Reads once; 0 at the end. If pending, an event will follow.
    ///
    /// # Errors
    /// The system's.
    #[inline]
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.backlog.is_some() {
            return Poll::Ready(Ok(self.read_again(buffer)));
        }
        self.read_new(buffer)
    }

    /// Reads once what the system has, and keeps it to be read again; 0 at the end.
    ///
    /// # Errors
    /// The system's.
    #[cold]
    pub(crate) fn read_early(&mut self, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let n = ready!(self.read_new(buffer))?;
        if n > 0 {
            self.backlog.get_or_insert_default().push(&buffer[..n]);
        }
        Poll::Ready(Ok(n))
    }

    /// Bytes that were read early.
    #[inline]
    pub(crate) fn early_bytes(&self) -> usize {
        self.backlog.as_ref().map_or(0, |backlog| backlog.len())
    }

    /// Gives them up.
    pub(crate) fn drop_early(&mut self) {
        self.backlog = None;
    }

    #[cold]
    fn read_again(&mut self, buffer: &mut [u8]) -> usize {
        let Some(backlog) = &mut self.backlog else { return 0 };
        let n = backlog.take(buffer);
        if backlog.is_empty() {
            self.backlog = None;
        }
        n
    }

    #[inline]
    fn read_new(&mut self, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        while self.ready.readable {
            match (&self.stream).read(buffer) {
                Ok(n) => {
                    // A short read has consumed everything. Later input causes an event.
                    self.ready.readable = n == buffer.len() || n == 0 || self.ready.ended;
                    return Poll::Ready(Ok(n));
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => self.ready.readable = false,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Poll::Ready(Err(e)),
            }
        }
        Poll::Pending
    }

    /// Whether the client's system has acknowledged everything that was written.
    pub(crate) fn is_delivered(&self) -> bool {
        is_delivered(self.stream.as_raw_fd())
    }

    /// Whether reading is worth a try; if not, an event will come.
    #[inline]
    pub(crate) fn is_readable(&self) -> bool {
        self.ready.readable || self.backlog.is_some()
    }

    /// Whether writing is worth a try; if not, an event will come.
    #[inline]
    pub(crate) fn is_writable(&self) -> bool {
        self.ready.writable
    }

    /// Whether the client has hung up or the socket has failed. Earlier input can still be read.
    pub(crate) fn is_ended(&self) -> bool {
        self.ready.ended
    }

    /// Like [`Socket::is_ended`], also if a busy worker has not received the event yet. Takes a
    /// system call.
    pub(crate) fn has_ended_by_now(&self) -> bool {
        use io::ErrorKind::{Interrupted, WouldBlock};
        self.ready.ended
            || match self.stream.peek(&mut [0]) {
                Ok(n) => n == 0,
                Err(error) => !matches!(error.kind(), WouldBlock | Interrupted),
            }
    }

    /// Whether the system has unread input. Takes a system call.
    pub(crate) fn has_input_by_now(&self) -> bool {
        self.stream.peek(&mut [0]).is_ok_and(|n| n > 0)
    }

    /// Writes as much as the system accepts; 0 if nothing now.
    ///
    /// # Errors
    /// The system's.
    #[inline]
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written(bytes.len(), |mut stream| stream.write(bytes))
    }

    /// Like [`Socket::write`], for several pieces with `len` bytes in total.
    ///
    /// # Errors
    /// The system's.
    pub(crate) fn write_pieces(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let len = pieces.iter().map(|piece| piece.len()).sum();
        self.written(len, |mut stream| stream.write_vectored(pieces))
    }

    #[inline]
    fn written(
        &mut self,
        len: usize,
        write: impl Fn(&TcpStream) -> io::Result<usize>,
    ) -> io::Result<usize> {
        loop {
            match write(&self.stream) {
                Ok(n) => {
                    self.ready.writable = n == len;
                    return Ok(n);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    self.ready.writable = false;
                    return Ok(0);
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Holds back short writes until [`Socket::end_writing`], so that the client receives both at
    /// once. The system sends them after 200 ms in any case.
    pub(crate) fn send_with_end(&self) {
        let _ = SockRef::from(&self.stream).set_tcp_cork(true);
    }

    /// Tells the client that no more data will follow.
    ///
    /// # Errors
    /// The system's.
    pub(crate) fn end_writing(&self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)
    }
}
