//! A TCP stream that never blocks, and what the system last reported about it. Knows no runtime.

use mio::event::Event;
use std::io::{self, IoSlice, Read, Write};
use std::net::TcpStream;
use std::task::Poll;

/// What a socket is ready for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ready {
    pub(super) readable: bool,
    pub(super) writable: bool,
    /// The end of the stream or an error can be read, so a short read does not mean that there is
    /// no more.
    pub(super) ended: bool,
}

/// A stream that is used only when the system has reported it ready, which it does once.
#[derive(Debug)]
pub(crate) struct Tcp {
    pub(super) stream: TcpStream,
    pub(super) ready: Ready,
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

impl Tcp {
    /// A stream that does not block. It may be written to; whether there is something to read the
    /// system will say.
    pub(super) fn new(stream: TcpStream) -> Tcp {
        Tcp { stream, ready: Ready { readable: false, writable: true, ended: false } }
    }

    /// Reads once; 0 at the end. If pending, an event will follow.
    #[inline]
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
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

    /// Writes as much as the system accepts; 0 if nothing now.
    #[inline]
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written(bytes.len(), |mut stream| stream.write(bytes))
    }

    /// Like [`Tcp::write`], for several pieces.
    pub(super) fn write_pieces(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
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
}
