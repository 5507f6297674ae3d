//! The receiving end of a stream of messages. Only data that is read is requested from the sender,
//! so a slow reader blocks its own writer and nobody else.

use super::PeerError;
use super::frame::Splitter;
use super::transport::Farewell;
use crate::limits;
use bytes::Bytes;
use crabcache_engine::engine::Charges;
use quinn::{ReadError, RecvStream};
use std::sync::Arc;

/// Receives the messages of a stream. Dropping it tells the peer to stop.
#[derive(Debug)]
pub struct Receiver {
    stream: RecvStream,
    splitter: Splitter,
}

impl Receiver {
    pub(super) fn new(stream: RecvStream, bytes_max: usize) -> Receiver {
        Receiver { stream, splitter: Splitter::new(bytes_max) }
    }

    /// Counts the memory of long messages in `charges`.
    pub(super) fn counted_in(mut self, charges: &Arc<Charges>) -> Receiver {
        self.splitter.count_in(charges);
        self
    }

    /// Reads the kind of the stream, which precedes its first message; `None` if the stream is
    /// empty.
    pub(super) async fn kind(&mut self) -> Result<Option<u8>, PeerError> {
        let mut kind = [0];
        match self.stream.read(&mut kind).await {
            Ok(read) => Ok(read.map(|_| kind[0])),
            Err(error) => Err(broken(&error)),
        }
    }

    /// Waits for the next message; `None` after the last one. Cancel-safe: no message is lost if
    /// the future is dropped.
    ///
    /// A message may share memory with others that arrived with it. Copy short messages that are
    /// kept for long.
    ///
    /// # Errors
    /// When the stream broke, or the peer announces a message that is too long, or ends within
    /// one; there is nothing after that.
    pub async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        self.next_with(|| {}).await
    }

    /// Like [`Receiver::next`], and calls `between` whenever it has to read more.
    ///
    /// # Errors
    /// As [`Receiver::next`].
    pub async fn next_with(&mut self, between: impl Fn()) -> Result<Option<Bytes>, PeerError> {
        loop {
            if let Some(message) = self.splitter.next()? {
                return Ok(Some(message));
            }
            between();
            let mut pieces = [const { Bytes::new() }; limits::PEER_CHUNKS_PER_READ];
            match self.stream.read_chunks(&mut pieces).await {
                Ok(Some(read)) => {
                    pieces.into_iter().take(read).for_each(|piece| self.splitter.push(piece));
                }
                Ok(None) if self.splitter.is_between() => return Ok(None),
                Ok(None) => {
                    return Err(PeerError::Lost(
                        "the stream ended in the middle of a message".into(),
                    ));
                }
                Err(error) => return Err(broken(&error)),
            }
        }
    }

    /// Returns the next message if it has already arrived, to handle several at once.
    ///
    /// # Errors
    /// As [`Receiver::next`].
    pub fn next_here(&mut self) -> Result<Option<Bytes>, PeerError> {
        self.splitter.next()
    }
}

fn broken(error: &ReadError) -> PeerError {
    match error {
        ReadError::Reset(code) if *code == Farewell::Refused.code() => PeerError::Refused,
        error => PeerError::Lost(error.to_string()),
    }
}
