//! The QUIC connections of one lane. Takes packets and the time, and returns packets; does no I/O.

use super::link::{ChannelId, Events, Link, Phase};
use crate::limits::lanes::{FLUSH_SENDS_MAX, SEND_BYTES_MAX};
use crate::limits::{PEER_HANDSHAKES_MAX, PEER_HANDSHAKES_RETRY, PEER_REDIAL_MS_MIN};
use crate::peer::transport::Farewell;
use crate::peer::{Handler, PeerError};
use bytes::BytesMut;
use cluster::topology::NodeId;
use crabcache_common::security::NodeName;
use crabcache_engine::engine::Charges;
use quinn::udp::RecvMeta;
use quinn_proto::{
    ClientConfig, Connection, ConnectionHandle, DatagramEvent, EcnCodepoint, Endpoint,
    EndpointEvent, Incoming, Transmit,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Sends packets.
pub(super) trait Wire {
    fn send(&self, transmit: &Transmit, packets: &[u8]);

    /// Most packets in one call of [`Wire::send`].
    fn segments_max(&self) -> usize;
}

pub(super) struct Links {
    endpoint: Endpoint,
    client: ClientConfig,
    admission: Arc<dyn Handler>,
    charges: Arc<Charges>,
    pub(super) by_number: BTreeMap<u64, Box<Link>>,
    /// QUIC reuses its handles, so channels refer to links by number.
    numbers: BTreeMap<ConnectionHandle, u64>,
    links_added: u64,
    /// The last link that was dialled to each node, and when.
    dialled: BTreeMap<NodeId, (u64, Instant)>,
    /// The links that may have something to send.
    dirty: Vec<u64>,
    pub(super) events: Events,
    packets: Vec<u8>,
}

impl Links {
    pub(super) fn new(
        endpoint: Endpoint,
        client: ClientConfig,
        admission: Arc<dyn Handler>,
        charges: Arc<Charges>,
    ) -> Links {
        Links {
            endpoint,
            client,
            admission,
            charges,
            by_number: BTreeMap::new(),
            numbers: BTreeMap::new(),
            links_added: 0,
            dialled: BTreeMap::new(),
            dirty: Vec::new(),
            events: Events::new(),
            packets: Vec::new(),
        }
    }

    /// Returns a link, which the next flush will include.
    pub(super) fn touch(&mut self, number: u64) -> Option<&mut Link> {
        let link = self.by_number.get_mut(&number)?;
        link.mark_dirty(&mut self.dirty);
        Some(link)
    }

    fn add(&mut self, quic: (ConnectionHandle, Connection), node: Option<NodeId>, now: Instant) {
        self.links_added += 1;
        let number = self.links_added;
        self.numbers.insert(quic.0, number);
        let link = Link::new(number, quic, node, self.charges.clone(), now);
        self.by_number.insert(number, Box::new(link));
        self.touch(number);
    }

    /// The link that this lane has dialled to a node, unless it is closed.
    pub(super) fn dialled(&self, node: NodeId) -> Option<u64> {
        let (number, _) = self.dialled.get(&node)?;
        self.by_number.get(number).filter(|link| !link.is_closed()).map(|_| *number)
    }

    /// Returns the link to a node, and dials it if there is none.
    pub(super) fn dial(
        &mut self,
        name: NodeName,
        address: SocketAddr,
        now: Instant,
    ) -> Result<u64, PeerError> {
        if let Some(number) = self.dialled(name.node) {
            return Ok(number);
        }
        let pause = Duration::from_millis(PEER_REDIAL_MS_MIN);
        if self.dialled.get(&name.node).is_some_and(|(_, at)| now < *at + pause) {
            return Err(PeerError::Unreachable("the last connection has just failed".into()));
        }
        let quic = self.endpoint.connect(now, self.client.clone(), address, &name.to_string());
        let quic = quic.map_err(|error| PeerError::Unreachable(error.to_string()))?;
        self.add(quic, Some(name.node), now);
        self.dialled.insert(name.node, (self.links_added, now));
        Ok(self.links_added)
    }

    /// Handles a packet. Its acknowledgement waits for the flush, so that it leaves with a reply.
    pub(super) fn receive(
        &mut self,
        (meta, packet): (&RecvMeta, BytesMut),
        wire: &impl Wire,
        now: Instant,
    ) {
        let ecn = meta.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8));
        self.packets.clear();
        let event =
            self.endpoint.handle(now, meta.addr, meta.dst_ip, ecn, packet, &mut self.packets);
        let response = match event {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                if let Some(link) = self.numbers.get(&handle).copied().and_then(|n| self.touch(n)) {
                    link.unanswered_since = None;
                    link.quic.handle_event(event);
                }
                None
            }
            Some(DatagramEvent::NewConnection(incoming)) => self.accept(incoming, now),
            Some(DatagramEvent::Response(response)) => Some(response),
            None => None,
        };
        response.inspect(|response| wire.send(response, &self.packets));
    }

    /// Begins a handshake, within the same limits as the endpoint. Returns what to send instead.
    fn accept(&mut self, incoming: Incoming, now: Instant) -> Option<Transmit> {
        let unverified = self.by_number.values().filter(|link| link.node.is_none()).count();
        if unverified >= PEER_HANDSHAKES_MAX {
            self.endpoint.ignore(incoming);
            return None;
        }
        if unverified >= PEER_HANDSHAKES_RETRY && !incoming.remote_address_validated() {
            return self.endpoint.retry(incoming, &mut self.packets).ok();
        }
        match self.endpoint.accept(incoming, now, &mut self.packets, None) {
            Ok(quic) => self.add(quic, None, now),
            Err(error) => return error.response,
        }
        None
    }

    /// Collects the events that packets and timers have caused.
    pub(super) fn poll(&mut self, now: Instant) {
        for number in &self.dirty {
            if let Some(link) = self.by_number.get_mut(number) {
                link.poll(&*self.admission, &mut self.events, now);
            }
        }
    }

    /// Handles the timers that are due, and returns the next timeout of the links that had none.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Instant> {
        let mut next = None;
        self.by_number.retain(|&number, link| {
            let timeout = link.next_timeout();
            if timeout.is_none_or(|at| at > now) {
                next = earliest(next, timeout);
                return true;
            }
            let is_needed = link.expire(&mut self.events, now);
            link.mark_dirty(&mut self.dirty);
            if !is_needed && self.numbers.get(&link.handle) == Some(&number) {
                self.numbers.remove(&link.handle);
                self.endpoint.handle_event(link.handle, EndpointEvent::drained());
            }
            is_needed
        });
        self.dialled.retain(|_, (number, _)| self.by_number.contains_key(number));
        next
    }

    /// The first timeout of all links.
    pub(super) fn next_timeout(&mut self) -> Option<Instant> {
        self.by_number.values_mut().filter_map(|link| link.next_timeout()).min()
    }

    /// Sends what the dirty links have to send, and returns when they next need a turn.
    pub(super) fn flush(&mut self, wire: &impl Wire, now: Instant) -> Option<Instant> {
        let mut next = None;
        self.dirty.retain(|number| {
            let Some(link) = self.by_number.get_mut(number) else { return false };
            while let Some(event) = link.quic.poll_endpoint_events() {
                if event.is_drained() {
                    self.numbers.remove(&link.handle);
                }
                if let Some(event) = self.endpoint.handle_event(link.handle, event) {
                    link.quic.handle_event(event);
                }
            }
            link.write(&mut self.events, now);
            let segments = SEND_BYTES_MAX / usize::from(link.quic.current_mtu());
            let segments = segments.min(wire.segments_max());
            link.is_dirty = (0..FLUSH_SENDS_MAX).all(|_| {
                self.packets.clear();
                let transmit = link.quic.poll_transmit(now, segments, &mut self.packets);
                transmit.inspect(|transmit| wire.send(transmit, &self.packets)).is_some()
            });
            link.poll(&*self.admission, &mut self.events, now);
            next = earliest(next, if link.is_dirty { Some(now) } else { link.next_timeout() });
            link.is_dirty
        });
        if self.events.is_empty() { next } else { Some(now) }
    }

    /// Closes the selected links.
    pub(super) fn close(&mut self, selects: impl Fn(&Link) -> bool, why: Farewell, now: Instant) {
        for link in self.by_number.values_mut().filter(|link| selects(link)) {
            link.close(why, &mut self.events, now);
            link.mark_dirty(&mut self.dirty);
        }
    }

    /// Queues an event for a channel, and returns whether it has a handler.
    pub(super) fn notify(&mut self, id: ChannelId) -> bool {
        let link = self.by_number.get_mut(&id.link);
        let stream = link.and_then(|link| link.streams.get_mut(&id.stream));
        stream.is_some_and(|stream| stream.notify(id, &mut self.events))
    }

    /// Queues an event for every channel.
    pub(super) fn notify_all(&mut self) {
        let open = self.by_number.values_mut().filter(|link| link.phase == Phase::Open);
        open.for_each(|link| link.notify(&mut self.events, |_, _| true));
    }
}

/// The earlier of two times, where `None` means never.
pub(super) fn earliest(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    one.into_iter().chain(other).min()
}
