//! Lets the endpoint and all lanes share one UDP port.
//!
//! The connection IDs of a lane begin with a fixed prefix and the lane's number, by which a BPF
//! program picks the socket. All other packets go to the endpoint's socket. A packet can still
//! arrive at the wrong socket, because receive offload merges the packets of one sender, and
//! because some systems refuse the program. Such strays are passed on in user space.

use super::lane::Lane;
use crate::limits::lanes::STRAY_PACKETS_MAX;
use bytes::BytesMut;
use crabcache_common::clock;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_proto::{ConnectionId, ConnectionIdGenerator};
use socket2::SockRef;
use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

const PREFIX: [u8; 4] = *b"lane";
const ID_BYTES: usize = 12;
/// The bit of a packet's first byte that marks a handshake.
const LONG_HEADER: u8 = 0x80;
/// The positions of the receiver's connection ID in the two kinds of headers.
const ID_IN_SHORT_HEADER: usize = 1;
const ID_IN_LONG_HEADER: usize = 6;

/// Generates the connection IDs of the lane with this number.
pub(super) struct LaneIds(pub(super) u8);

impl ConnectionIdGenerator for LaneIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let id = [&PREFIX[..], &[self.0], &clock::random_u64().to_le_bytes()].concat();
        ConnectionId::new(&id[..ID_BYTES])
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), quinn_proto::InvalidCid> {
        if id.starts_with(&PREFIX) { Ok(()) } else { Err(quinn_proto::InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// The lane to which a packet belongs; `None` for the endpoint.
pub(super) fn lane_of(packet: &[u8], lanes: usize) -> Option<usize> {
    let is_long = packet.first()? & LONG_HEADER != 0;
    let id = packet.get(if is_long { ID_IN_LONG_HEADER } else { ID_IN_SHORT_HEADER }..)?;
    Some(usize::from(*id.strip_prefix(&PREFIX)?.first()?) % lanes)
}

/// Opens the port of a bound socket to further sockets. Since it was bound without this option, a
/// second node on the same port still fails to start.
pub(super) fn share_port(socket: &UdpSocket) -> io::Result<()> {
    SockRef::from(socket).set_reuse_port(true)
}

/// Makes the system compute [`lane_of`]. Sockets are numbered in the order in which they were
/// bound, so the endpoint's is 0.
pub(super) fn steer(socket: &UdpSocket, lanes: usize) -> io::Result<()> {
    use libc::{BPF_A, BPF_ABS, BPF_ADD, BPF_ALU, BPF_B, BPF_IMM, BPF_IND, BPF_JEQ, BPF_JMP};
    use libc::{BPF_JSET, BPF_LD, BPF_LDX, BPF_MOD, BPF_RET, BPF_W};
    // A jump whose condition is false skips `jf` instructions.
    let op = |code: u32, k, jf| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = [
        op(BPF_LDX | BPF_IMM, ID_IN_SHORT_HEADER as u32, 0),
        op(BPF_LD | BPF_B | BPF_ABS, 0, 0),
        op(BPF_JMP | BPF_JSET, LONG_HEADER.into(), 1),
        op(BPF_LDX | BPF_IMM, ID_IN_LONG_HEADER as u32, 0),
        op(BPF_LD | BPF_W | BPF_IND, 0, 0),
        op(BPF_JMP | BPF_JEQ, u32::from_be_bytes(PREFIX), 4),
        op(BPF_LD | BPF_B | BPF_IND, PREFIX.len() as u32, 0),
        op(BPF_ALU | BPF_MOD, lanes as u32, 0),
        op(BPF_ALU | BPF_ADD, 1, 0),
        op(BPF_RET | BPF_A, 0, 0),
        op(BPF_RET, 0, 0),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let (value, len) = ((&raw const program).cast(), size_of_val(&program) as libc::socklen_t);
    let name = libc::SO_ATTACH_REUSEPORT_CBPF;
    // SAFETY: `value` and `len` describe `program`, which outlives the call, as `filter` does.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, name, value, len) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Packets that arrived at another socket.
#[derive(Debug, Default)]
pub(super) struct Strays(Mutex<VecDeque<(RecvMeta, BytesMut)>>);

impl Strays {
    pub(super) fn push(&self, meta: &RecvMeta, packet: &[u8]) {
        let mut packets = self.0.lock();
        if packets.len() < STRAY_PACKETS_MAX {
            let meta = RecvMeta { len: packet.len(), stride: packet.len(), ..*meta };
            packets.push_back((meta, packet.into()));
        }
    }

    pub(super) fn pop(&self) -> Option<(RecvMeta, BytesMut)> {
        self.0.lock().pop_front()
    }
}

/// Everything that receives packets on the port.
pub(super) struct Port {
    pub(super) lanes: Box<[Lane]>,
    for_endpoint: Strays,
    endpoint_task: AtomicWaker,
    endpoint_ids: Box<dyn ConnectionIdGenerator>,
}

impl Port {
    pub(super) fn new(lanes: Box<[Lane]>, endpoint_ids: Box<dyn ConnectionIdGenerator>) -> Port {
        let (for_endpoint, endpoint_task) = Default::default();
        Port { lanes, for_endpoint, endpoint_task, endpoint_ids }
    }

    /// Passes on a packet that a lane has received for someone else.
    pub(super) fn pass_on(&self, meta: &RecvMeta, packet: &[u8]) {
        if !self.offer_to_lanes(meta, packet) {
            self.for_endpoint.push(meta, packet);
            self.endpoint_task.wake();
        }
    }

    /// Returns whether the packet belongs to a lane for certain.
    fn offer_to_lanes(&self, meta: &RecvMeta, packet: &[u8]) -> bool {
        let lane = lane_of(packet, self.lanes.len());
        match lane {
            Some(lane) => self.lanes[lane].add_stray(meta, packet),
            None if self.may_be_reset(packet) => {
                let connected = self.lanes.iter().filter(|lane| lane.is_connected_to(meta.addr));
                connected.for_each(|lane| lane.add_stray(meta, packet));
            }
            None => {}
        }
        lane.is_some()
    }

    /// A restarted node ends its former connections with stateless resets, whose IDs are random.
    fn may_be_reset(&self, packet: &[u8]) -> bool {
        let id = packet.get(ID_IN_SHORT_HEADER..ID_IN_SHORT_HEADER + self.endpoint_ids.cid_len());
        id.filter(|_| packet[0] & LONG_HEADER == 0)
            .is_some_and(|id| self.endpoint_ids.validate(&ConnectionId::new(id)).is_err())
    }
}

/// The endpoint's socket, which exchanges strays with the lanes.
pub(super) struct EndpointSocket {
    pub(super) socket: Arc<dyn AsyncUdpSocket>,
    pub(super) port: Arc<Port>,
}

impl AsyncUdpSocket for EndpointSocket {
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.port.endpoint_task.register(cx.waker());
        while let Some((meta, packet)) = self.port.for_endpoint.pop() {
            if let Some(buffer) = buffers[0].get_mut(..packet.len()) {
                buffer.copy_from_slice(&packet);
                metas[0] = meta;
                return Poll::Ready(Ok(1));
            }
        }
        let count = ready!(self.socket.poll_recv(cx, buffers, metas))?;
        for (buffer, meta) in buffers.iter_mut().zip(&metas[..count]) {
            for packet in buffer[..meta.len].chunks_mut(meta.stride.max(1)) {
                if self.port.offer_to_lanes(meta, packet) {
                    // The endpoint drops this as invalid.
                    packet.fill(0);
                }
            }
        }
        Poll::Ready(Ok(count))
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_send(transmit)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

impl std::fmt::Debug for EndpointSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.socket.fmt(f)
    }
}
