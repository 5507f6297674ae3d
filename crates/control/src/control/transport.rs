//! The connection between control planes: calls and datagrams to known nodes, and calls to an
//! address whose node is unknown. `memory` implements it within a process, `quic` over the endpoint
//! of the room `peer`.

use bytes::Bytes;
use cluster::node::{Fingerprint, NodeId};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// A future that a trait object can return.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Sends messages to other nodes. Every operation has a time limit, after which it fails.
pub trait Transport: Send + Sync {
    /// Calls a node and returns its reply.
    fn call(
        &self,
        to: NodeId,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> Boxed<'_, Result<Bytes, CallError>>;

    /// Calls whichever node is at an address, possibly this one, and returns its identity with the
    /// reply.
    fn call_address<'a>(
        &'a self,
        address: &'a str,
        kind: u8,
        body: Bytes,
        timeout: Duration,
    ) -> Boxed<'a, Result<(NodeId, Bytes), CallError>>;

    /// Sends a datagram, which may get lost.
    fn send_datagram(&self, to: NodeId, body: Bytes);

    /// Sets the addresses (`host:port`) of all other nodes. Nodes that are not listed are
    /// forgotten.
    fn set_peers(&self, peers: Vec<(NodeId, String)>);

    /// Closes the transport. Nothing is received afterwards.
    fn close(&self) -> Boxed<'_, ()>;
}

/// The sender of a message.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The verified node.
    pub node: NodeId,
    /// Fingerprint of its certificate; `None` where there are no certificates.
    pub certificate: Option<Fingerprint>,
}

/// Handles incoming messages.
pub trait Handler: Send + Sync {
    /// Answers a call. An empty reply means that it could not be understood.
    fn on_call(self: Arc<Self>, from: Caller, kind: u8, body: Bytes) -> Boxed<'static, Bytes>;

    /// Handles a datagram without waiting.
    fn on_datagram(&self, from: Caller, body: Bytes);
}

/// Creates a transport on the current runtime. Called again after the previous one was closed.
pub type Bind =
    Box<dyn Fn(Arc<dyn Handler>) -> Boxed<'static, io::Result<Arc<dyn Transport>>> + Send + Sync>;

/// Why there is no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The node is unreachable or its address unknown. It did not receive the request.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// No reply arrived in time. The request may have been executed.
    #[error("timed out")]
    TimedOut,
    /// The address belongs to another node, or to another cluster.
    #[error("refused: {0}")]
    Refused(String),
}
