//! Configures QUIC: sockets, windows, limits and timeouts, all explicitly. Knows no individual
//! node.

use super::EndpointOptions;
use super::frame::LENGTH_BYTES;
use crate::limits;
use crabcache_common::logging;
use crabcache_common::security::{Identity, client_config, server_config};
use quinn::congestion::CubicConfig;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig, TokioRuntime,
    TransportConfig, VarInt,
};
use quinn_proto::{ConnectionIdGenerator, HashedConnectionIdGenerator};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

/// Address of a node: `host:port`, with brackets around an IPv6 address. Names are resolved at each
/// connection attempt.
pub type Address = String;

/// Purpose of an endpoint. The two planes share no socket, thread or connection, so that data does
/// not delay control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plane {
    /// Heartbeats and Raft.
    Control,
    /// Records, resyncs and forwarded commands.
    Data,
}

impl Plane {
    /// Name of the plane in logs.
    pub fn name(self) -> &'static str {
        match self {
            Plane::Control => "control",
            Plane::Data => "data",
        }
    }

    /// Something is sent at least this often.
    fn keep_alive_ms(self) -> u64 {
        match self {
            Plane::Control => limits::PEER_KEEP_ALIVE_MS,
            Plane::Data => limits::PEER_KEEP_ALIVE_DATA_MS,
        }
    }

    /// A connection on which nothing has come for this long, although an answer is due, is dead.
    pub(super) fn silence(self) -> Duration {
        Duration::from_millis(self.keep_alive_ms() * limits::PEER_SILENT_KEEP_ALIVES)
    }

    /// Its longest message.
    pub fn message_bytes_max(self) -> usize {
        match self {
            Plane::Control => limits::PEER_CONTROL_MESSAGE_BYTES_MAX,
            Plane::Data => limits::PEER_DATA_MESSAGE_BYTES_MAX,
        }
    }
}

/// Creates a socket with large buffers, for an address like this one.
pub(super) fn unbound_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    socket.set_recv_buffer_size(limits::PEER_SOCKET_BYTES)?;
    socket.set_send_buffer_size(limits::PEER_SOCKET_BYTES)?;
    Ok(socket)
}

/// Opens a socket with large buffers. Logs if the system grants less than requested.
pub(super) fn socket(address: SocketAddr, plane: Plane) -> io::Result<UdpSocket> {
    let socket = unbound_socket(address)?;
    // Linux reports twice what it grants.
    let granted = socket.recv_buffer_size()?.min(socket.send_buffer_size()?) / 2;
    if granted < limits::PEER_SOCKET_BYTES {
        logging::warn!(
            plane = plane.name(),
            granted,
            wanted = limits::PEER_SOCKET_BYTES,
            "UDP buffers are small, so bursts may be dropped and retransmitted: raise \
             net.core.rmem_max and net.core.wmem_max"
        );
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Creates an endpoint that accepts and dials connections. Call it within the runtime that drives
/// it.
pub(super) fn endpoint(
    socket: Arc<dyn quinn::AsyncUdpSocket>,
    identity: &Identity,
    options: &EndpointOptions,
) -> io::Result<quinn::Endpoint> {
    let config = endpoint_config(identity, options.plane)?;
    let server = server(identity, options)?;
    quinn::Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(TokioRuntime))
}

/// After a restart, a node recognises packets of its earlier connections and resets them, so that
/// other nodes need not wait for a timeout.
fn endpoint_config(identity: &Identity, plane: Plane) -> io::Result<EndpointConfig> {
    let mut config = EndpointConfig::new(reset_key(identity, plane.name()));
    config.cid_generator(connection_ids(identity, plane));
    if plane == Plane::Data {
        config.max_udp_payload_size(limits::PEER_PACKET_BYTES_MAX).map_err(io::Error::other)?;
    }
    Ok(config)
}

pub(super) fn reset_key(identity: &Identity, purpose: &str) -> Arc<ring::hmac::Key> {
    let secret = identity.secret(&format!("stateless reset {purpose}"));
    Arc::new(ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &secret))
}

pub(super) fn connection_ids(
    identity: &Identity,
    plane: Plane,
) -> impl Fn() -> Box<dyn ConnectionIdGenerator> + use<> {
    let key = identity.secret(&format!("connection ids {}", plane.name()));
    let key = u64::from_le_bytes(*key.first_chunk().unwrap_or(&[0; 8]));
    move || Box::new(HashedConnectionIdGenerator::from_key(key))
}

pub(super) fn server(identity: &Identity, options: &EndpointOptions) -> io::Result<ServerConfig> {
    let tls = server_config(identity).map_err(io::Error::other)?;
    let tls = QuicServerConfig::try_from(tls).map_err(io::Error::other)?;
    let mut transport = transport(options);
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(limits::PEER_CALLS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(limits::PEER_STREAMS_MAX));
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config
        .transport_config(Arc::new(transport))
        .max_incoming(limits::PEER_HANDSHAKES_MAX)
        .incoming_buffer_size(limits::PEER_INCOMING_BYTES_MAX)
        .incoming_buffer_size_total(limits::PEER_INCOMING_TOTAL_BYTES_MAX)
        .migration(false);
    Ok(config)
}

/// The configuration for dialing. The accepting side may open only one stream, for the greeting.
pub(super) fn client(identity: &Identity, options: &EndpointOptions) -> io::Result<ClientConfig> {
    let tls = client_config(identity).map_err(io::Error::other)?;
    let tls = QuicClientConfig::try_from(tls).map_err(io::Error::other)?;
    let mut transport = transport(options);
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(1));
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(transport));
    Ok(config)
}

pub(super) fn transport(options: &EndpointOptions) -> TransportConfig {
    let EndpointOptions { plane, gso, window_bytes, .. } = *options;
    let stream_bytes = window_bytes * limits::PEER_STREAM_WINDOWS;
    let mut config = TransportConfig::default();
    let idle = u32::try_from(limits::PEER_IDLE_MS_MAX).unwrap_or(u32::MAX);
    config
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(idle))))
        .keep_alive_interval(Some(Duration::from_millis(plane.keep_alive_ms())))
        .initial_rtt(Duration::from_millis(limits::PEER_INITIAL_RTT_MS))
        .stream_receive_window(VarInt::from_u32(stream_bytes))
        .receive_window(VarInt::from_u32(stream_bytes * limits::PEER_CONNECTION_WINDOWS))
        .send_window(limits::PEER_SEND_WINDOW_BYTES)
        .datagram_receive_buffer_size(Some(limits::PEER_DATAGRAM_BYTES_MAX))
        .datagram_send_buffer_size(limits::PEER_DATAGRAM_BYTES_MAX)
        .enable_segmentation_offload(gso);
    if plane == Plane::Data {
        // Packets start at 1,200 bytes, and grow only as far as probes get through.
        let mut discovery = MtuDiscoveryConfig::default();
        discovery.upper_bound(limits::PEER_PACKET_BYTES_MAX);
        config.mtu_discovery_config(Some(discovery));
        // With the default, only one large packet would fit, and then wait for a delayed ACK.
        let mut cubic = CubicConfig::default();
        cubic.initial_window(10 * u64::from(limits::PEER_PACKET_BYTES_MAX));
        config.congestion_controller_factory(Arc::new(cubic));
    }
    config
}

/// Size of the header of calls, replies and streams: a kind, and for calls and replies a length.
pub(super) const HEAD_BYTES: usize = 1 + LENGTH_BYTES;

/// Reasons for closing a connection, sent to the other side. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Farewell {
    /// The node stops, or no longer needs the connection.
    Closing,
    /// The node is not accepted.
    Refused,
    /// Replaced by a newer connection of the same node.
    Replaced,
    /// A call was not answered, and keep-alives are missing.
    Silent,
    /// The node sent invalid data.
    Nonsense,
    /// The authority that signed the node's certificate was removed.
    Untrusted,
}

impl Farewell {
    /// The code on the wire.
    pub(super) fn code(self) -> VarInt {
        VarInt::from_u32(match self {
            Farewell::Closing => 0,
            Farewell::Refused => 1,
            Farewell::Replaced => 2,
            Farewell::Silent => 3,
            Farewell::Nonsense => 4,
            Farewell::Untrusted => 5,
        })
    }

    /// The text on the wire.
    pub(super) fn text(self) -> &'static [u8] {
        match self {
            Farewell::Closing => b"closing",
            Farewell::Refused => b"refused",
            Farewell::Replaced => b"replaced by a newer connection",
            Farewell::Silent => b"peer stopped responding",
            Farewell::Nonsense => b"protocol violation",
            Farewell::Untrusted => b"the certificate's CA is no longer trusted",
        }
    }
}
