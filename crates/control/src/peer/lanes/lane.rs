//! One lane: connects its QUIC connections to a socket and a timer.

use super::is_driven_here;
use super::link::{ChannelId, Recipient};
use super::links::{Links, Wire, earliest};
use super::steering::{Port, Strays, lane_of};
use super::times::Times;
use crate::limits::lanes::{
    RECEIVE_BATCH, SEND_SEGMENTS_MAX, SHARED_BUFFER_BYTES, STRAY_PACKETS_MAX, TURN_RECEIVES_MAX,
};
use bytes::BytesMut;
use crabcache_common::clock::{self, Timer};
use parking_lot::Mutex;
use quinn::udp::{self, EcnCodepoint, RecvMeta, UdpSocketState};
use quinn_proto::Transmit;
use std::cell::RefCell;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// The most that receive offload delivers at once.
const DATAGRAM_BYTES_MAX: usize = 64 * 1024;

thread_local! {
    static BUFFERS: RefCell<Buffers> = RefCell::new(Buffers {
        datagrams: vec![0; RECEIVE_BATCH * DATAGRAM_BYTES_MAX],
        shared: BytesMut::new(),
    });
}

/// The receive buffers of a thread.
struct Buffers {
    datagrams: Vec<u8>,
    /// Short packets are copied here, so that they share an allocation.
    shared: BytesMut,
}

/// Aligned so that the locks of two lanes share no cache line.
#[repr(align(128))]
pub(super) struct Lane {
    index: usize,
    socket: UdpSocket,
    /// False if the lane only sends on the endpoint's socket, and receives all packets as strays.
    has_own_socket: bool,
    udp: UdpSocketState,
    strays: Strays,
    timer: Timer,
    pub(super) links: Mutex<Links>,
    /// Locked after `links`, if both are.
    times: Mutex<Times>,
    /// The number of threads that are delivering its events.
    pub(super) delivering: AtomicUsize,
}

impl Lane {
    pub(super) fn new(
        index: usize,
        (socket, has_own_socket): (UdpSocket, bool),
        links: Links,
    ) -> io::Result<Lane> {
        Ok(Lane {
            index,
            udp: UdpSocketState::new((&socket).into())?,
            socket,
            has_own_socket,
            strays: Strays::default(),
            timer: Timer::new()?,
            links: Mutex::new(links),
            times: Mutex::default(),
            delivering: AtomicUsize::new(0),
        })
    }

    /// The descriptors that become readable when the lane needs a turn.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = RawFd> {
        self.has_own_socket.then(|| self.socket.as_raw_fd()).into_iter().chain([self.timer.fd()])
    }

    pub(super) fn is_delivering(&self) -> bool {
        self.delivering.load(Ordering::Relaxed) > 0
    }

    pub(super) fn is_connected_to(&self, address: SocketAddr) -> bool {
        self.links.lock().by_number.values().any(|link| link.quic.remote_address() == address)
    }

    pub(super) fn add_stray(&self, meta: &RecvMeta, packet: &[u8]) {
        self.strays.push(meta, packet);
        let now = clock::instant();
        self.arm(Some(now), now);
    }

    /// Requests a turn at this time.
    pub(super) fn schedule(&self, at: Instant, now: Instant) {
        self.times.lock().schedule(at);
        self.arm(Some(at), now);
    }

    /// Makes sure that the lane gets a turn no later than `at`.
    pub(super) fn arm(&self, at: Option<Instant>, now: Instant) {
        let mut times = self.times.lock();
        if times.request(at, now, is_driven_here(self.index)) {
            self.timer.set(times.armed().map(|at| at.saturating_duration_since(now)));
        }
    }

    /// The timeout that is left to the lane's worker.
    pub(super) fn watched(&self) -> Option<Instant> {
        self.times.lock().watched()
    }

    /// Like [`Lane::watched`], but first drops the timeouts that packets have cancelled.
    pub(super) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let times = self.times.lock();
        if !times.is_outdated(now) {
            return times.watched();
        }
        drop(times);
        // A worker does not wait for another thread just to save a wake-up.
        let Some(mut links) = self.links.try_lock() else { return self.watched() };
        let first = links.next_timeout();
        let mut times = self.times.lock();
        times.refresh(first, now);
        times.watched()
    }

    /// Sets the timer to the timeout that was left to a worker that can no longer watch it.
    pub(super) fn arm_watched(&self) {
        let watched = self.times.lock().take_watched();
        self.arm(watched, clock::instant());
    }

    /// Handles timers, and reads packets until it has received at least `bytes`, which may be 0.
    /// Returns the number of events. A flush must follow.
    pub(super) fn receive(&self, port: &Port, mut bytes: usize) -> usize {
        let is_due = self.times.lock().take_expiry(clock::instant());
        let has_more = bytes > 0
            && self.has_own_socket
            && BUFFERS.with_borrow_mut(|buffers| {
                (0..TURN_RECEIVES_MAX)
                    .all(|_| bytes == 0 || self.receive_batch(port, buffers, &mut bytes))
            });
        let mut links = self.links.lock();
        // QUIC's time must not go back, so it is read under the lock.
        let now = clock::instant();
        let mut next = has_more.then_some(now);
        if is_due {
            for (meta, packet) in std::iter::from_fn(|| self.strays.pop()).take(STRAY_PACKETS_MAX) {
                links.receive((&meta, packet), self, now);
            }
            next = earliest(next, links.expire(now));
        }
        if next.is_some() {
            self.times.lock().defer(next);
        }
        links.poll(now);
        links.events.len()
    }

    /// Reads the socket once, subtracts what it has received from `budget`, and returns whether the
    /// socket may hold more.
    fn receive_batch(&self, port: &Port, buffers: &mut Buffers, budget: &mut usize) -> bool {
        let Buffers { datagrams, shared } = buffers;
        let mut metas = [RecvMeta::default(); RECEIVE_BATCH];
        let mut buffers = datagrams.chunks_mut(DATAGRAM_BYTES_MAX);
        let mut slices = metas.map(|_| IoSliceMut::new(buffers.next().unwrap_or_default()));
        let count = match self.udp.recv((&self.socket).into(), &mut slices, &mut metas) {
            Ok(count) => count,
            Err(error) => return error.kind() != io::ErrorKind::WouldBlock,
        };
        for (datagram, meta) in slices.iter().zip(&metas[..count]) {
            *budget = budget.saturating_sub(meta.len);
            for packet in datagram[..meta.len].chunks(meta.stride.max(1)) {
                if lane_of(packet, port.lanes.len()) == Some(self.index) {
                    let packet = owned(packet, shared);
                    self.links.lock().receive((meta, packet), self, clock::instant());
                } else {
                    port.pass_on(meta, packet);
                }
            }
        }
        count == RECEIVE_BATCH
    }

    /// Takes the next event.
    pub(super) fn next_event(&self) -> Option<(ChannelId, Recipient)> {
        let mut links = self.links.lock();
        let (id, recipient) = links.events.pop_front()?;
        let link = links.by_number.get_mut(&id.link);
        if let Some(stream) = link.and_then(|link| link.streams.get_mut(&id.stream)) {
            stream.is_notified = false;
        }
        Some((id, recipient))
    }

    /// Sends what was queued, normally with one system call for each node.
    pub(super) fn flush(&self) {
        let mut links = self.links.lock();
        let now = clock::instant();
        self.arm(links.flush(self, now), now);
    }
}

impl Wire for Lane {
    fn send(&self, transmit: &Transmit, packets: &[u8]) {
        let transmit = udp::Transmit {
            destination: transmit.destination,
            ecn: transmit.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8)),
            contents: &packets[..transmit.size],
            segment_size: transmit.segment_size,
            src_ip: transmit.src_ip,
        };
        // A full socket counts as packet loss, so congestion control slows down.
        let _ = self.udp.send((&self.socket).into(), &transmit);
    }

    fn segments_max(&self) -> usize {
        self.udp.max_gso_segments().min(SEND_SEGMENTS_MAX)
    }
}

/// Copies a packet to memory that QUIC can keep.
fn owned(packet: &[u8], shared: &mut BytesMut) -> BytesMut {
    if packet.len() > SHARED_BUFFER_BYTES / 4 {
        return packet.into();
    }
    if !shared.try_reclaim(packet.len()) {
        *shared = BytesMut::with_capacity(SHARED_BUFFER_BYTES);
    }
    shared.extend_from_slice(packet);
    shared.split()
}
