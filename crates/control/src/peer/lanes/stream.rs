//! The buffers of one channel, between its users and its QUIC stream.

use super::ChannelHandler;
use super::link::{ChannelId, Events, Recipient};
use crate::limits::lanes::SHARED_BUFFER_BYTES;
use crate::limits::{PEER_CHUNKS_PER_READ, PEER_COPY_BYTES_MAX, PEER_DATA_MESSAGE_BYTES_MAX};
use crate::peer::PeerError;
use crate::peer::frame::{Splitter, length};
use crate::peer::transport::Farewell;
use bytes::{Bytes, BytesMut};
use quinn_proto::{Connection, Dir, ReadError, StreamId, WriteError, Written};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

pub(super) struct Stream {
    /// `None` until the connection allows another stream.
    pub(super) id: Option<StreamId>,
    /// `None` until an incoming channel is accepted, and after the last event.
    pub(super) handler: Option<Arc<dyn ChannelHandler>>,
    /// Whether the first message, which names the kind of an incoming channel, is still unread.
    pub(super) awaits_kind: bool,
    /// Whether an event for the handler is queued.
    pub(super) is_notified: bool,
    pub(super) is_readable: bool,
    pub(super) alarm: Option<Instant>,
    priority: i32,
    pub(super) input: Splitter,
    /// Output that QUIC has not accepted yet, followed by `copied`.
    pieces: VecDeque<Bytes>,
    copied: BytesMut,
    pub(super) queued_bytes: usize,
    /// Whether the handler may be waiting for the queue to shrink.
    pub(super) is_watched: bool,
}

pub(super) fn closed() -> PeerError {
    PeerError::Lost("the channel was closed".into())
}

impl Stream {
    /// A stream that the other node has opened.
    pub(super) fn incoming(id: StreamId) -> Stream {
        Stream { id: Some(id), awaits_kind: true, is_readable: true, ..Stream::new() }
    }

    pub(super) fn outgoing(kind: u8, handler: Arc<dyn ChannelHandler>) -> Stream {
        let mut stream = Stream { handler: Some(handler), ..Stream::new() };
        stream.copy(&1u32.to_le_bytes());
        stream.copy(&[kind]);
        stream
    }

    fn new() -> Stream {
        Stream {
            id: None,
            handler: None,
            awaits_kind: false,
            is_notified: false,
            is_readable: false,
            alarm: None,
            priority: 0,
            input: Splitter::new(PEER_DATA_MESSAGE_BYTES_MAX),
            pieces: VecDeque::new(),
            copied: BytesMut::new(),
            queued_bytes: 0,
            is_watched: false,
        }
    }

    /// Queues an event unless one is queued, and returns whether there is a handler.
    pub(super) fn notify(&mut self, id: ChannelId, events: &mut Events) -> bool {
        let Some(handler) = &self.handler else { return false };
        if !std::mem::replace(&mut self.is_notified, true) {
            events.push_back((id, Recipient::Handler(handler.clone())));
        }
        true
    }

    /// Opens the QUIC stream if that has become possible, and returns whether it did.
    pub(super) fn open(&mut self, quic: &mut Connection) -> bool {
        if self.id.is_some() {
            return false;
        }
        self.id = quic.streams().open(Dir::Bi);
        self.set_priority(quic, self.priority);
        self.id.is_some()
    }

    pub(super) fn set_priority(&mut self, quic: &mut Connection, priority: i32) {
        self.priority = priority;
        if let Some(id) = self.id {
            // This fails only on a closed stream.
            let _ = quic.send_stream(id).set_priority(priority);
        }
    }

    /// Ends both directions, and discards what has not been delivered.
    pub(super) fn reset(&self, quic: &mut Connection) {
        if let Some(id) = self.id {
            let _ = quic.send_stream(id).reset(Farewell::Closing.code());
            let _ = quic.recv_stream(id).stop(Farewell::Closing.code());
        }
    }

    /// Queues the length of the message whose parts follow.
    pub(super) fn begin_message(&mut self, bytes: usize) -> Result<(), PeerError> {
        self.copy(&length(bytes, PEER_DATA_MESSAGE_BYTES_MAX)?);
        Ok(())
    }

    pub(super) fn copy(&mut self, part: &[u8]) {
        if self.copied.capacity() - self.copied.len() < part.len() {
            self.seal();
            self.copied = BytesMut::with_capacity(part.len().max(SHARED_BUFFER_BYTES));
        }
        self.copied.extend_from_slice(part);
        self.queued_bytes += part.len();
    }

    pub(super) fn share(&mut self, part: &Bytes) {
        if part.len() <= PEER_COPY_BYTES_MAX {
            return self.copy(part);
        }
        self.seal();
        self.pieces.push_back(part.clone());
        self.queued_bytes += part.len();
    }

    fn seal(&mut self) {
        if !self.copied.is_empty() {
            self.pieces.push_back(self.copied.split().freeze());
        }
    }

    /// Passes the queue to QUIC as far as flow control allows. Returns whether it has shrunk.
    pub(super) fn write(&mut self, quic: &mut Connection) -> bool {
        let Some(id) = self.id.filter(|_| self.queued_bytes > 0) else { return false };
        self.seal();
        let written = match quic.send_stream(id).write_chunks(self.pieces.make_contiguous()) {
            Ok(written) => written,
            Err(WriteError::Blocked) => return false,
            // A handler that waits for space reads only once the queue has shrunk, and reading
            // reports that the other node has closed the stream.
            Err(_) => Written { bytes: self.queued_bytes, chunks: self.pieces.len() },
        };
        self.pieces.drain(..written.chunks);
        self.queued_bytes -= written.bytes;
        written.bytes > 0
    }

    /// Returns the next message if about `bytes_max` further bytes complete it. The stream stays
    /// readable if it has more. Sets `has_credit` if the sender should learn that it may send more.
    pub(super) fn next(
        &mut self,
        quic: &mut Connection,
        mut bytes_max: usize,
        has_credit: &mut bool,
    ) -> Result<Option<Bytes>, PeerError> {
        loop {
            if let message @ Some(_) = self.input.next()? {
                return Ok(message);
            }
            let Some(id) = self.id.filter(|_| self.is_readable && bytes_max > 0) else {
                return Ok(None);
            };
            let mut stream = quic.recv_stream(id);
            let mut chunks = stream.read(true).map_err(|_| closed())?;
            for _ in 0..PEER_CHUNKS_PER_READ {
                match chunks.next(usize::MAX) {
                    Ok(Some(chunk)) => {
                        bytes_max = bytes_max.saturating_sub(chunk.bytes.len());
                        self.input.push(chunk.bytes);
                    }
                    end => {
                        // After the end of the stream, the next read fails.
                        self.is_readable = !matches!(end, Err(ReadError::Blocked));
                        break;
                    }
                }
            }
            *has_credit |= chunks.finalize().should_transmit();
        }
    }
}
