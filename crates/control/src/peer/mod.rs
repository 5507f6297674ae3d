//! Communication between nodes: datagrams, calls and ordered streams of messages over QUIC, with
//! verified certificates. The only module that knows QUIC. Does not interpret messages: their kinds
//! are numbers and their bodies bytes.
//!
//! Each node dials every node that it wants to send to, and uses this connection for what it starts
//! itself. Two nodes therefore have up to two connections. No rule for simultaneous dials is
//! needed, and each side alone decides whether its link is up.

mod dial;
mod endpoint;
mod error;
mod frame;
mod incoming;
mod lanes;
mod link;
mod probe;
mod receiver;
mod recheck;
mod redial;
mod runtime;
mod sender;
mod transport;

pub use endpoint::{Endpoint, EndpointOptions, LinkReport};
pub use error::PeerError;
pub use lanes::{Batch, Channel, ChannelHandler, Driver, Hook, Lanes, Listener};
pub use receiver::Receiver;
pub use runtime::runtime;
pub use runtime::runtime_with_origin;
pub use sender::Sender;
pub use transport::{Address, Plane};

use bytes::Bytes;
use cluster::topology::NodeId;
use crabcache_common::security::Peer;
use std::future::Future;
use std::pin::Pin;

/// A future reply to a call; `None` refuses the call.
pub type Answer = Pin<Box<dyn Future<Output = Option<Bytes>> + Send>>;

/// The reason with which [`Handler::admit`] refuses a node that has not joined yet, or has left.
/// Nodes learn of such a change at different times, so only lasting refusals cause a warning.
pub const NOT_A_MEMBER: &str = "not a member of the cluster";

/// Handles events of an endpoint. The methods must not block. They are called on the endpoint's
/// thread, and `admit` also by the drivers of its lanes.
pub trait Handler: Send + Sync + 'static {
    /// Whether to accept a node that has a certificate of this cluster. It may have been removed,
    /// or have a newer certificate. Called for connections in both directions.
    ///
    /// # Errors
    /// The reason for the refusal, which is sent to the peer.
    fn admit(&self, peer: &Peer) -> Result<(), String> {
        let _ = peer;
        Ok(())
    }

    /// The connection to this node is established and accepted by both sides.
    fn on_up(&self, node: NodeId) {
        let _ = node;
    }

    /// The connection to this node was lost, with all its streams and calls.
    fn on_down(&self, node: NodeId, why: &str) {
        let _ = (node, why);
    }

    /// A datagram has arrived.
    fn on_datagram(&self, from: &Peer, body: Bytes);

    /// A call has arrived. Up to [`PEER_CALLS_MAX`](crate::limits::PEER_CALLS_MAX) calls of a node
    /// are handled concurrently, in any order.
    fn on_call(&self, from: &Peer, kind: u8, body: Bytes) -> Answer;

    /// A node has opened a stream. Dropping the receiver refuses it.
    fn on_stream(&self, from: NodeId, kind: u8, receiver: Receiver);
}
