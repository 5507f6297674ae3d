//! The handle through which any thread uses a channel.

use super::link::{ChannelId, Link, Phase};
use super::links::earliest;
use super::stream::{Stream, closed};
use super::{Driver, Lanes};
use crate::limits::lanes::CHANNEL_READ_BYTES;
use crate::peer::PeerError;
use bytes::Bytes;
use cluster::topology::NodeId;
use crabcache_common::clock;
use std::sync::Arc;
use std::time::Duration;

/// Handles the events of a channel.
pub trait ChannelHandler: Send + Sync {
    /// The channel has connected, has new input, has sent a part of a long queue, has closed, or
    /// its alarm is due. The call may be spurious, and two threads may make it at once.
    fn on_event(&self, channel: &Channel, driver: Driver);
}

/// An ordered stream of messages in both directions, with its own flow control. It stays open until
/// one side closes it or the connection is lost. Clones refer to the same channel.
#[derive(Clone)]
pub struct Channel {
    pub(super) lanes: Lanes,
    pub(super) lane: usize,
    pub(super) id: ChannelId,
}

impl Channel {
    /// The node at the other end.
    pub fn node(&self) -> NodeId {
        self.id.node
    }

    /// The index of its lane.
    pub fn lane(&self) -> usize {
        self.lane
    }

    fn with_link<T>(&self, act: impl FnOnce(&mut Link) -> Option<T>) -> Option<T> {
        act(self.lanes.lane(self.lane).links.lock().by_number.get_mut(&self.id.link)?)
    }

    /// Like [`Channel::with_link`], for a change that may have to be sent.
    fn change<T>(&self, act: impl FnOnce(&mut Link) -> Option<T>) -> Option<T> {
        let result = self.lanes.lane(self.lane).links.lock().touch(self.id.link).and_then(act);
        self.lanes.flush_soon(self.lane);
        result
    }

    /// Whether the handshake is complete, and the channel is not known to be closed.
    pub fn is_connected(&self) -> bool {
        self.with_link(|link| self.connected(link).map(drop)).is_some()
    }

    /// Whether a message would leave at once: the channel is connected, fewer bytes than
    /// `queued_max` wait, and the other node has not fallen silent.
    pub fn is_ready(&self, queued_max: usize) -> bool {
        let is_ready = |link: &mut Link| {
            let has_space = self.connected(link)?.queued_bytes < queued_max;
            let is_stalled = link.unanswered_since.is_some() && link.is_stalled(clock::instant());
            Some(has_space && !is_stalled)
        };
        self.with_link(is_ready) == Some(true)
    }

    fn connected<'a>(&self, link: &'a Link) -> Option<&'a Stream> {
        link.streams.get(&self.id.stream).filter(|it| it.id.is_some() && link.phase == Phase::Open)
    }

    /// Channels with a higher priority send first. The default is 0.
    pub fn set_priority(&self, priority: i32) {
        self.with_link(|link| {
            link.streams.get_mut(&self.id.stream)?.set_priority(&mut link.quic, priority);
            Some(())
        });
    }

    /// Takes the next message, if it has arrived. Unread messages stop the sender, and cause no
    /// further event. A long message takes several calls, with an event before each. Short messages
    /// share their memory, so copy those that are kept for long.
    ///
    /// # Errors
    /// When the channel is closed.
    pub fn next(&self) -> Result<Option<Bytes>, PeerError> {
        let (mut has_credit, mut has_paused) = (false, false);
        let next = self.with_link(|link| {
            let bytes_max = if link.is_closed() { usize::MAX } else { CHANNEL_READ_BYTES };
            let stream = link.streams.get_mut(&self.id.stream)?;
            let next = stream.next(&mut link.quic, bytes_max, &mut has_credit);
            has_paused = matches!(next, Ok(None)) && stream.is_readable && stream.id.is_some();
            Some(match (next, &link.phase) {
                (Ok(None), Phase::Closed(reason)) => Err(PeerError::Lost(reason.clone())),
                (next, _) => next,
            })
        });
        if has_credit {
            self.change(|_| Some(()));
        }
        if has_paused {
            self.wake_after(Duration::ZERO);
        }
        next.unwrap_or_else(|| Err(closed())).inspect_err(|_| self.close())
    }

    /// Queues a copy of the message that consists of these parts. The caller bounds the queue.
    ///
    /// # Errors
    /// When the channel is closed or the message is too long. Nothing was sent.
    pub fn send(&self, parts: &[&[u8]]) -> Result<(), PeerError> {
        let bytes = parts.iter().map(|part| part.len()).sum();
        self.queue(bytes, |stream| parts.iter().for_each(|part| stream.copy(part)))
    }

    /// Like [`Channel::send`], but does not copy long parts.
    ///
    /// # Errors
    /// As [`Channel::send`].
    pub fn send_shared(&self, parts: &[Bytes]) -> Result<(), PeerError> {
        let bytes = parts.iter().map(Bytes::len).sum();
        self.queue(bytes, |stream| parts.iter().for_each(|part| stream.share(part)))
    }

    fn queue(&self, bytes: usize, add: impl FnOnce(&mut Stream)) -> Result<(), PeerError> {
        let queued = self.change(|link| {
            let is_open = !link.is_closed();
            let stream = link.streams.get_mut(&self.id.stream).filter(|_| is_open)?;
            Some(stream.begin_message(bytes).map(|()| add(stream)))
        });
        queued.unwrap_or_else(|| Err(closed()))
    }

    /// The bytes that wait for a flush or for flow control.
    pub fn queued_bytes(&self) -> usize {
        self.watch_queue(usize::MAX)
    }

    /// Like [`Channel::queued_bytes`]. If the queue has reached `limit`, an event follows when it
    /// has shrunk.
    pub fn watch_queue(&self, limit: usize) -> usize {
        let queued = self.with_link(|link| {
            let stream = link.streams.get_mut(&self.id.stream)?;
            stream.is_watched |= stream.queued_bytes >= limit;
            Some(stream.queued_bytes)
        });
        queued.unwrap_or(0)
    }

    /// Requests an event, and returns false if the channel is closed. On the lane's own worker, the
    /// event comes at the end of the round, without a system call.
    pub fn wake(&self) -> bool {
        let is_open = self.lanes.lane(self.lane).links.lock().notify(self.id);
        self.lanes.flush_soon(self.lane);
        is_open
    }

    /// Requests an event after `delay`, unless an earlier alarm is set.
    pub fn wake_after(&self, delay: Duration) {
        let now = clock::instant();
        let at = self.with_link(|link| {
            let stream = link.streams.get_mut(&self.id.stream)?;
            stream.alarm = earliest(stream.alarm, Some(now + delay));
            stream.alarm
        });
        self.lanes.lane(self.lane).arm(at, now);
        self.lanes.0.standby.note_use();
    }

    /// Opens another channel on the same connection.
    ///
    /// # Errors
    /// When the connection is closed.
    pub fn open_sibling(
        &self,
        kind: u8,
        handler: Arc<dyn ChannelHandler>,
    ) -> Result<Channel, PeerError> {
        let stream = self.change(|link| {
            (!link.is_closed()).then(|| link.add(Stream::outgoing(kind, handler.clone())))
        });
        let id = ChannelId { stream: stream.ok_or_else(closed)?, ..self.id };
        Ok(Channel { id, ..self.clone() })
    }

    /// Closes both directions. Messages that the other node has not read yet may be lost.
    pub fn close(&self) {
        // The handler is dropped after the lane is unlocked.
        drop(self.change(|link| {
            link.streams.remove(&self.id.stream).inspect(|stream| stream.reset(&mut link.quic))
        }));
    }

    pub(super) fn set_handler(&self, handler: &Arc<dyn ChannelHandler>) {
        self.with_link(|link| {
            let handler = (!link.is_closed()).then(|| handler.clone());
            link.streams.get_mut(&self.id.stream).map(|stream| stream.handler = handler)
        });
    }
}

impl PartialEq for Channel {
    fn eq(&self, other: &Channel) -> bool {
        (self.lane, self.id) == (other.lane, other.id)
    }
}

impl std::fmt::Debug for Channel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Channel(lane {}, {:?})", self.lane, self.id)
    }
}
