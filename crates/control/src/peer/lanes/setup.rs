//! Opens the sockets of the lanes and configures their QUIC endpoints.

use super::lane::Lane;
use super::links::Links;
use super::steering::{LaneIds, Port, share_port, steer};
use crate::limits::PEER_PACKET_BYTES_MAX;
use crate::limits::lanes::{CHANNEL_WINDOW_BYTES, CHANNELS_MAX, LANES_MAX};
use crate::peer::{EndpointOptions, Handler, Plane, transport};
use crabcache_common::logging;
use crabcache_common::security::Identity;
use quinn_proto::{ConnectionIdGenerator, Endpoint, EndpointConfig, TransportConfig, VarInt};
use std::io;
use std::net::UdpSocket;
use std::sync::Arc;

/// Adds lanes to the port of the endpoint's socket.
pub(super) fn open(
    socket: &UdpSocket,
    options: &EndpointOptions,
    identity: &Identity,
    admission: &Arc<dyn Handler>,
) -> io::Result<Port> {
    let count = options.lanes.min(LANES_MAX);
    let own = if options.steering { own_sockets(socket, count) } else { Ok(Vec::new()) };
    let own = own.unwrap_or_else(|error| {
        logging::warn!(
            %error,
            "the system cannot steer UDP packets to workers, so one thread receives them all"
        );
        Vec::new()
    });
    let mut server = transport::server(identity, options)?;
    let mut accepting = channels(options);
    // The keep-alives of the dialling side are enough.
    accepting.keep_alive_interval(None);
    server.transport_config(Arc::new(accepting));
    let mut client = transport::client(identity, options)?;
    client.transport_config(Arc::new(channels(options)));
    let mut config = EndpointConfig::new(transport::reset_key(identity, "lanes"));
    config.max_udp_payload_size(PEER_PACKET_BYTES_MAX).map_err(io::Error::other)?;
    let may_probe = !quinn::udp::UdpSocketState::new(socket.into())?.may_fragment();
    let (server, mut own) = (Arc::new(server), own.into_iter());
    let lane = |index: usize| {
        // The offset spreads nodes with one serving worker over the lanes of a busier one.
        let target = (index as u8).wrapping_add(identity.name().node.number() as u8);
        client.initial_dst_cid_provider(Arc::new(move || LaneIds(target).generate_cid()));
        config.cid_generator(move || Box::new(LaneIds(index as u8)));
        let quic = Endpoint::new(Arc::new(config.clone()), Some(server.clone()), may_probe, None);
        let socket = match own.next() {
            Some(own) => (own, true),
            None => (socket.try_clone()?, false),
        };
        let links = Links::new(quic, client.clone(), admission.clone(), options.charges.clone());
        Lane::new(index, socket, links)
    };
    let lanes = (0..count).map(lane).collect::<io::Result<_>>()?;
    Ok(Port::new(lanes, transport::connection_ids(identity, Plane::Data)()))
}

fn own_sockets(first: &UdpSocket, count: usize) -> io::Result<Vec<UdpSocket>> {
    let address = first.local_addr()?;
    share_port(first)?;
    let bind = |_| {
        let socket = transport::unbound_socket(address)?;
        socket.set_reuse_port(true)?;
        socket.bind(&address.into())?;
        Ok(socket.into())
    };
    let sockets = (0..count).map(bind).collect::<io::Result<_>>()?;
    steer(first, count)?;
    Ok(sockets)
}

fn channels(options: &EndpointOptions) -> TransportConfig {
    let mut config = transport::transport(options);
    // Only a channel's own window may stop it, never the backlog of the others.
    let all_windows = 2 * CHANNELS_MAX * options.window_bytes;
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(CHANNELS_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(options.window_bytes))
        .receive_window(VarInt::from_u32(all_windows))
        .send_window((2 * CHANNELS_MAX * CHANNEL_WINDOW_BYTES).into())
        .datagram_receive_buffer_size(None);
    config
}
