//! Accepts connections, and keeps one file descriptor back for the case that the process has no
//! other one left. Knows nothing of what is served.

use crate::limits::ACCEPT_RETRY_MS;
use std::cell::Cell;
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

const NOTHING: &str = "/dev/null";

/// An open file whose descriptor a connection gets when there is no other one.
pub(crate) struct Spare(Cell<Option<File>>);

/// A listening socket.
pub(crate) trait Accept {
    type Stream;

    /// Accepts a connection. Only the task that polled last is woken.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Self::Stream, SocketAddr)>>;
}

impl Accept for TcpListener {
    type Stream = TcpStream;

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        TcpListener::poll_accept(self, cx)
    }
}

/// A connection that was accepted.
#[derive(Debug)]
pub(crate) struct Accepted<S = TcpStream> {
    pub(crate) stream: S,
    pub(crate) peer: SocketAddr,
    /// It has the last descriptor: until it closes, nobody else can be accepted.
    pub(crate) is_last: bool,
}

impl Spare {
    /// Opens the file: before the process serves anybody, there are descriptors.
    pub(crate) fn new() -> Spare {
        Spare(Cell::new(File::open(NOTHING).ok()))
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// The system's. Another attempt may succeed after [`ACCEPT_RETRY_MS`].
    pub(crate) async fn accept<L: Accept>(&self, listener: &L) -> io::Result<Accepted<L::Stream>> {
        loop {
            let retry = Duration::from_millis(ACCEPT_RETRY_MS);
            let next = tokio::select! {
                next = poll_fn(|cx| listener.poll_accept(cx)) => next,
                () = sleep(retry), if !self.is_there() => continue,
            };
            let (stream, peer) = match next {
                Ok(accepted) => accepted,
                Err(error) => match self.accept_with_it(listener).await {
                    Ok(Some(accepted)) => accepted,
                    Ok(None) => continue,
                    Err(_) => return Err(error),
                },
            };
            return Ok(Accepted { stream, peer, is_last: !self.is_there() });
        }
    }

    /// Opens the file again if a connection has its descriptor. Returns whether it is open.
    fn is_there(&self) -> bool {
        let file = self.0.take().or_else(|| File::open(NOTHING).ok());
        let is_there = file.is_some();
        self.0.set(file);
        is_there
    }

    /// Accepts a connection with the descriptor of the file. `None` if nobody waits: the system
    /// looks for a free descriptor before it looks for a connection.
    async fn accept_with_it<L: Accept>(
        &self,
        listener: &L,
    ) -> io::Result<Option<(L::Stream, SocketAddr)>> {
        drop(self.0.take());
        let next = poll_fn(|cx| {
            Poll::Ready(match listener.poll_accept(cx) {
                Poll::Ready(accepted) => accepted.map(Some),
                Poll::Pending => Ok(None),
            })
        });
        next.await
    }
}
