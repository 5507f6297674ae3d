//! The sending end of an ordered stream: a bounded queue, and a task that writes all waiting
//! messages to the transport together. Does not interpret messages.

use super::PeerError;
use super::frame::{LENGTH_BYTES, length};
use crate::limits;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quinn::{SendStream, StoppedError, VarInt, WriteError};
use std::sync::Arc;
use tokio::sync::Notify;

/// Sends messages to a node, in order. After it is dropped, the stream ends once everything was
/// sent.
#[derive(Debug)]
pub struct Sender {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    bytes_max: usize,
    queue: Mutex<Queue>,
    /// Signals that there is something to write, or that nothing more will come.
    ready: Notify,
    /// Signals that there is space again, or never will be.
    room: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Complete pieces.
    pieces: Vec<Bytes>,
    /// Lengths and short messages, copied together.
    open: BytesMut,
    /// Bytes not yet in the transport, including those being written.
    bytes: usize,
    /// Bytes added beyond the limit since the queue was last empty.
    beside_bytes: usize,
    state: State,
}

#[derive(Clone, Debug, Default, PartialEq)]
enum State {
    #[default]
    Open,
    /// The stream ends when everything is written.
    Ending,
    /// Everything was written and has arrived.
    Ended,
    Failed(PeerError),
}

impl Queue {
    /// Whether a message may be added. An empty queue accepts any message; a full one accepts
    /// `beside_bytes` more.
    fn check(&mut self, beside_bytes: usize) -> Result<(), PeerError> {
        match &self.state {
            State::Open if self.bytes < limits::PEER_QUEUE_BYTES_MAX => Ok(()),
            State::Open
                if beside_bytes > 0
                    && self.beside_bytes + beside_bytes <= limits::PEER_QUEUE_BYTES_MAX =>
            {
                self.beside_bytes += beside_bytes;
                Ok(())
            }
            State::Open => Err(PeerError::Full),
            State::Ending | State::Ended => Err(ended()),
            State::Failed(error) => Err(error.clone()),
        }
    }

    fn add(&mut self, head: &[u8], parts: &[Bytes], bytes: usize) {
        if self.open.capacity() - self.open.len() < head.len() {
            self.open.reserve(limits::PEER_PIECE_BYTES);
        }
        self.open.extend_from_slice(head);
        if bytes <= limits::PEER_COPY_BYTES_MAX {
            if self.open.capacity() - self.open.len() < bytes {
                self.open.reserve(limits::PEER_PIECE_BYTES);
            }
            parts.iter().for_each(|part| self.open.extend_from_slice(part));
        } else {
            self.pieces.push(self.open.split().freeze());
            self.pieces.extend(parts.iter().filter(|part| !part.is_empty()).cloned());
        }
        self.bytes += head.len() + bytes;
    }

    /// Takes everything that can be written now.
    fn take(&mut self) -> Vec<Bytes> {
        if !self.open.is_empty() {
            self.pieces.push(self.open.split().freeze());
        }
        self.beside_bytes = 0;
        std::mem::take(&mut self.pieces)
    }
}

impl Sender {
    /// Creates a sender for `stream`, and the future that writes its messages.
    pub(super) fn new(
        stream: SendStream,
        bytes_max: usize,
    ) -> (Sender, impl Future<Output = ()> + Send) {
        let queue = Mutex::new(Queue::default());
        let shared =
            Arc::new(Shared { bytes_max, queue, ready: Notify::new(), room: Notify::new() });
        (Sender { shared: shared.clone() }, write(shared, stream))
    }

    /// Adds a message that consists of these parts, if there is space. Parts of long messages are
    /// not copied.
    ///
    /// # Errors
    /// [`PeerError::Full`] when too much waits, [`PeerError::TooLong`] for a message that no
    /// stream takes; otherwise the stream is over.
    pub fn try_send(&self, parts: &[Bytes]) -> Result<(), PeerError> {
        self.try_add(&self.head(parts)?, parts, 0)
    }

    /// Like [`Sender::try_send`], for a short message that must not be refused because a long one
    /// is in the queue: it may exceed the limit by as much as the queue holds.
    ///
    /// # Errors
    /// As there.
    pub fn try_send_beside(&self, message: Bytes) -> Result<(), PeerError> {
        let parts = [message];
        self.try_add(&self.head(&parts)?, &parts, LENGTH_BYTES + parts[0].len())
    }

    fn head(&self, parts: &[Bytes]) -> Result<[u8; LENGTH_BYTES], PeerError> {
        length(parts.iter().map(Bytes::len).sum(), self.shared.bytes_max)
    }

    fn try_add(&self, head: &[u8], parts: &[Bytes], beside: usize) -> Result<(), PeerError> {
        let mut queue = self.shared.queue.lock();
        queue.check(beside)?;
        let was_empty = queue.bytes == 0;
        queue.add(head, parts, parts.iter().map(Bytes::len).sum());
        drop(queue);
        if was_empty {
            self.shared.ready.notify_one();
        }
        Ok(())
    }

    /// Like [`Sender::try_send`], but waits for space. Nothing is added if the future is dropped
    /// early.
    ///
    /// # Errors
    /// As there, [`PeerError::Full`] apart.
    pub async fn send(&self, parts: &[Bytes]) -> Result<(), PeerError> {
        self.add(&self.head(parts)?, parts).await
    }

    /// Like [`Sender::send`], but in pieces of at most `piece_bytes`. Before each piece it awaits
    /// `turn`, which receives the piece's length, so that a long message does not delay others to
    /// the same node. Nothing else may be sent over the stream meanwhile, nor after the future was
    /// dropped early.
    ///
    /// # Errors
    /// As there.
    pub async fn send_in_turns(
        &self,
        parts: &[Bytes],
        piece_bytes: usize,
        mut turn: impl AsyncFnMut(usize),
    ) -> Result<(), PeerError> {
        self.add(&self.head(parts)?, &[]).await?;
        for part in parts {
            let mut rest = part.clone();
            while !rest.is_empty() {
                let piece = rest.split_to(rest.len().min(piece_bytes));
                turn(piece.len()).await;
                self.add(&[], &[piece]).await?;
            }
        }
        Ok(())
    }

    async fn add(&self, head: &[u8], parts: &[Bytes]) -> Result<(), PeerError> {
        loop {
            // Register before checking, so that no signal is missed in between.
            let mut room = std::pin::pin!(self.shared.room.notified());
            room.as_mut().enable();
            match self.try_add(head, parts, 0) {
                Err(PeerError::Full) => room.await,
                done => return done,
            }
        }
    }

    /// Bytes not yet in the transport: at most three times
    /// [`PEER_QUEUE_BYTES_MAX`](limits::PEER_QUEUE_BYTES_MAX) and one message.
    pub fn queued_bytes(&self) -> usize {
        self.shared.queue.lock().bytes
    }

    /// Ends the stream and waits until the other machine has received all of it.
    ///
    /// # Errors
    /// When the stream broke, or the peer refused it.
    pub async fn finish(self) -> Result<(), PeerError> {
        self.end();
        loop {
            let mut over = std::pin::pin!(self.shared.room.notified());
            over.as_mut().enable();
            let state = self.shared.queue.lock().state.clone();
            match state {
                State::Open | State::Ending => over.await,
                State::Ended => return Ok(()),
                State::Failed(error) => return Err(error),
            }
        }
    }

    fn end(&self) {
        let mut queue = self.shared.queue.lock();
        if queue.state == State::Open {
            queue.state = State::Ending;
        }
        drop(queue);
        self.shared.ready.notify_one();
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.end();
    }
}

/// Writes queued messages until the sender is dropped or the stream breaks.
async fn write(shared: Arc<Shared>, mut stream: SendStream) {
    let state = match write_all(&shared, &mut stream).await {
        Ok(()) => State::Ended,
        Err(error) => State::Failed(error),
    };
    let mut queue = shared.queue.lock();
    queue.pieces = Vec::new();
    queue.open = BytesMut::new();
    queue.bytes = 0;
    queue.state = state;
    drop(queue);
    shared.room.notify_waiters();
}

async fn write_all(shared: &Shared, stream: &mut SendStream) -> Result<(), PeerError> {
    let mut arrived = std::pin::pin!(arrived(stream.stopped()));
    loop {
        let (mut pieces, ends) = {
            let mut queue = shared.queue.lock();
            let pieces = queue.take();
            let ends = pieces.is_empty() && queue.state == State::Ending;
            (pieces, ends)
        };
        if ends {
            stream.finish().map_err(|_| ended())?;
            return arrived.await;
        }
        if pieces.is_empty() {
            tokio::select! {
                () = shared.ready.notified() => continue,
                stopped = &mut arrived => return stopped.and(Err(ended())),
            }
        }
        let mut written = 0;
        while written < pieces.len() {
            let done = stream.write_chunks(&mut pieces[written..]).await.map_err(broken)?;
            written += done.chunks;
            shared.queue.lock().bytes -= done.bytes;
            shared.room.notify_waiters();
        }
    }
}

/// Waits until the other node has received everything, or refuses more.
async fn arrived(
    stopped: impl Future<Output = Result<Option<VarInt>, StoppedError>>,
) -> Result<(), PeerError> {
    match stopped.await {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(PeerError::Refused),
        Err(error) => Err(PeerError::Lost(error.to_string())),
    }
}

fn ended() -> PeerError {
    PeerError::Lost("the stream was closed".into())
}

fn broken(error: WriteError) -> PeerError {
    match error {
        WriteError::Stopped(_) => PeerError::Refused,
        error => PeerError::Lost(error.to_string()),
    }
}
