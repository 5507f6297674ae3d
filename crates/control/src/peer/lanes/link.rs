//! One QUIC connection of a lane, with its channels. Turns QUIC's events into those of channels.

use super::ChannelHandler;
use super::stream::Stream;
use crate::limits::lanes::{SHARED_BUFFER_BYTES, STALLED_MS};
use crate::limits::{PEER_CLOSE_MS_MAX, PEER_DIAL_MS_MAX};
use crate::peer::Handler;
use crate::peer::link::{Chain, admit_identity, chain_of};
use crate::peer::transport::Farewell;
use bytes::Bytes;
use cluster::topology::NodeId;
use crabcache_common::logging;
use crabcache_engine::engine::Charges;
use quinn_proto::{Connection, ConnectionHandle, Dir, Event, StreamEvent, StreamId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Identifies a channel within its lane. The numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChannelId {
    pub(super) node: NodeId,
    pub(super) link: u64,
    pub(super) stream: u64,
}

/// The receiver of a channel's event, which is called once the lane is unlocked.
pub(super) enum Recipient {
    /// The listener for this kind of channel.
    Listener(u8),
    Handler(Arc<dyn ChannelHandler>),
}

pub(super) type Events = VecDeque<(ChannelId, Recipient)>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Handshake,
    Open,
    /// The input that arrived before can still be read.
    Closed(String),
}

pub(super) struct Link {
    number: u64,
    pub(super) handle: ConnectionHandle,
    pub(super) quic: Connection,
    /// `None` during the handshake of an incoming connection.
    pub(super) node: Option<NodeId>,
    pub(super) phase: Phase,
    pub(super) streams: BTreeMap<u64, Stream>,
    streams_added: u64,
    charges: Arc<Charges>,
    /// When a handshake fails, a connection without channels closes, or a closed one is dropped.
    deadline: Option<Instant>,
    /// When data was first sent after the last packet from the other node.
    pub(super) unanswered_since: Option<Instant>,
    /// Whether it is in the lane's list of connections to flush.
    pub(super) is_dirty: bool,
}

impl Link {
    pub(super) fn new(
        number: u64,
        (handle, quic): (ConnectionHandle, Connection),
        node: Option<NodeId>,
        charges: Arc<Charges>,
        now: Instant,
    ) -> Link {
        Link {
            number,
            handle,
            quic,
            node,
            phase: Phase::Handshake,
            streams: BTreeMap::new(),
            streams_added: 0,
            charges,
            deadline: Some(now + Duration::from_millis(PEER_DIAL_MS_MAX)),
            unanswered_since: None,
            is_dirty: false,
        }
    }

    /// Adds it to the lane's list of connections to flush, unless it is there already.
    pub(super) fn mark_dirty(&mut self, dirty: &mut Vec<u64>) {
        if !std::mem::replace(&mut self.is_dirty, true) {
            dirty.push(self.number);
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed(_))
    }

    /// The other node's certificates, while the connection is open.
    pub(super) fn chain(&self) -> Option<Chain> {
        chain_of(self.quic.crypto_session().peer_identity()).filter(|_| !self.is_closed())
    }

    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        let patience = || Duration::from_millis(STALLED_MS) + 2 * self.quic.rtt();
        self.unanswered_since.is_some_and(|since| now > since + patience())
    }

    /// Returns the number of the new stream.
    pub(super) fn add(&mut self, mut stream: Stream) -> u64 {
        stream.input.count_in(&self.charges);
        self.streams_added += 1;
        self.streams.insert(self.streams_added, stream);
        self.streams_added
    }

    /// Queues an event for each channel for which `is_due` returns true.
    pub(super) fn notify(
        &mut self,
        events: &mut Events,
        mut is_due: impl FnMut(&mut Stream, &mut Connection) -> bool,
    ) {
        let Some(node) = self.node else { return };
        for (&number, stream) in &mut self.streams {
            if !is_due(stream, &mut self.quic) {
                continue;
            }
            let id = ChannelId { node, link: self.number, stream: number };
            if stream.awaits_kind {
                let Some(first) = stream.next(&mut self.quic, usize::MAX, &mut false).transpose()
                else {
                    continue;
                };
                // Kind 0 has no listener, so an invalid channel is refused.
                let kind = first.ok().and_then(|first| first.first().copied()).unwrap_or(0);
                stream.awaits_kind = false;
                events.push_back((id, Recipient::Listener(kind)));
            } else {
                stream.notify(id, events);
            }
        }
    }

    /// Handles what has happened on the connection.
    pub(super) fn poll(&mut self, admission: &dyn Handler, events: &mut Events, now: Instant) {
        while let Some(event) = self.quic.poll() {
            match event {
                Event::Connected if !self.is_closed() => self.admit(admission, events, now),
                Event::ConnectionLost { reason } => self.end(reason.to_string(), events, now),
                Event::Stream(StreamEvent::Opened { .. }) => self.accept_streams(events),
                Event::Stream(StreamEvent::Readable { id }) => self.set_readable(id, events),
                _ => {}
            }
        }
    }

    fn admit(&mut self, admission: &dyn Handler, events: &mut Events, now: Instant) {
        match admit_identity(self.quic.crypto_session().peer_identity(), admission) {
            Ok(peer) => {
                (self.node, self.phase, self.deadline) = (Some(peer.name.node), Phase::Open, None);
                self.accept_streams(events);
            }
            Err(_) => self.close(Farewell::Refused, events, now),
        }
    }

    fn accept_streams(&mut self, events: &mut Events) {
        while self.phase == Phase::Open
            && let Some(id) = self.quic.streams().accept(Dir::Bi)
        {
            self.add(Stream::incoming(id));
            self.set_readable(id, events);
        }
    }

    fn set_readable(&mut self, id: StreamId, events: &mut Events) {
        self.notify(events, |stream, _| {
            stream.is_readable |= stream.id == Some(id);
            stream.id == Some(id)
        });
    }

    /// Passes the channels' output to QUIC.
    pub(super) fn write(&mut self, events: &mut Events, now: Instant) {
        if self.phase != Phase::Open {
            return;
        }
        let mut has_written = false;
        self.notify(events, |stream, quic| {
            let (has_opened, has_shrunk) = (stream.open(quic), stream.write(quic));
            has_written |= has_shrunk;
            let is_due = has_opened || has_shrunk && std::mem::take(&mut stream.is_watched);
            stream.is_watched |= stream.queued_bytes > SHARED_BUFFER_BYTES;
            is_due
        });
        if has_written {
            self.unanswered_since.get_or_insert(now);
        }
        let is_unused = self.streams.is_empty() && self.quic.side().is_client();
        let closing = || now + Duration::from_millis(PEER_CLOSE_MS_MAX);
        self.deadline = is_unused.then(|| self.deadline.unwrap_or_else(closing));
    }

    /// Handles the timers that are due. Returns whether the link is still needed.
    pub(super) fn expire(&mut self, events: &mut Events, now: Instant) -> bool {
        self.quic.handle_timeout(now);
        self.notify(events, |stream, _| stream.alarm.take_if(|at| *at <= now).is_some());
        if self.deadline.take_if(|at| *at <= now).is_some() {
            match self.phase {
                Phase::Handshake => self.close(Farewell::Silent, events, now),
                Phase::Open if self.streams.is_empty() => {
                    self.close(Farewell::Closing, events, now);
                }
                Phase::Open => {}
                Phase::Closed(_) => return false,
            }
        }
        true
    }

    pub(super) fn next_timeout(&mut self) -> Option<Instant> {
        let alarms = self.streams.values().filter_map(|stream| stream.alarm);
        alarms.chain(self.deadline).chain(self.quic.poll_timeout()).min()
    }

    pub(super) fn close(&mut self, farewell: Farewell, events: &mut Events, now: Instant) {
        self.quic.close(now, farewell.code(), Bytes::from_static(farewell.text()));
        self.end(String::from_utf8_lossy(farewell.text()).into(), events, now);
    }

    fn end(&mut self, reason: String, events: &mut Events, now: Instant) {
        if self.is_closed() {
            return;
        }
        logging::debug!(peer = self.node.map(NodeId::number), reason, "a lane's connection ended");
        self.phase = Phase::Closed(reason);
        self.deadline = Some(now + Duration::from_millis(PEER_CLOSE_MS_MAX));
        self.notify(events, |stream, _| {
            stream.is_readable = true;
            !stream.awaits_kind
        });
        // The events hold the last references, so no handler is dropped while the lane is locked.
        self.streams.values_mut().for_each(|stream| stream.handler = None);
    }
}
