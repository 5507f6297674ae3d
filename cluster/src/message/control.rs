//! Messages in which nodes describe themselves: hello, heartbeats and wall clocks. Leases and
//! failure detection are in `liveness`.

use super::bytes::{Reader, Writer};
use super::{MessageError, NODES_MAX};
use crate::node::{ClusterId, Member, NodeId, Protocols};
use crate::time::Millis;

/// Identifies one of a node's two endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plane {
    /// Heartbeats and Raft.
    Control,
    /// Records, resyncs and forwards.
    Data,
}

/// Identifies the sender at the start of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The sender's cluster; 0 if it has none yet.
    pub cluster: ClusterId,
    /// The sender. Its incarnation is 0 before it is registered.
    pub from: Member,
    /// The protocol versions it speaks.
    pub protocol: Protocols,
    /// The sending endpoint.
    pub plane: Plane,
}

/// A sign of life, sent every `heartbeat_ms`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The sender.
    pub from: Member,
    /// Send time by the sender's clock, echoed in the acknowledgement.
    pub sent: Millis,
    /// The newest entry of the control log that the sender has applied.
    pub applied_index: u64,
    /// Whether the sender has recently had an acknowledgement from this receiver.
    pub hears_you: bool,
    /// Whether the sender has the lease of a majority of the voters.
    pub lease_ok: bool,
    /// Whether the sender cannot take another replica.
    pub refuses_replicas: bool,
    /// The nodes that the sender considers silent, or that keep reporting that they have no lease.
    pub silent: Vec<NodeId>,
    /// Those of them whose heartbeats still arrive.
    pub leaseless: Vec<NodeId>,
}

/// The answer to a heartbeat: a grant of the receiver's vote from the moment it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatAck {
    /// The node that received the heartbeat.
    pub from: Member,
    /// [`Heartbeat::sent`] of the acknowledged heartbeat.
    pub echo_sent: Millis,
    /// The newest entry of the control log that it has applied.
    pub applied_index: u64,
}

/// The sender's wall time, sent every few seconds, since expiry depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallClock {
    /// The sender.
    pub from: Member,
    /// Milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

impl Hello {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        to.u128(self.cluster.0);
        to.member(self.from);
        to.u16(self.protocol.min);
        to.u16(self.protocol.max);
        to.flag(self.plane == Plane::Data);
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<Hello, MessageError> {
        Ok(Hello {
            cluster: ClusterId(from.u128()?),
            from: from.member()?,
            protocol: Protocols { min: from.u16()?, max: from.u16()? },
            plane: if from.flag()? { Plane::Data } else { Plane::Control },
        })
    }
}

impl Heartbeat {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        to.member(self.from);
        to.u64(self.sent.0);
        to.u64(self.applied_index);
        to.flag(self.hears_you);
        to.flag(self.lease_ok);
        to.flag(self.refuses_replicas);
        to.list(&self.silent, |to, node| to.node(*node));
        if !self.leaseless.is_empty() {
            to.list(&self.leaseless, |to, node| to.node(*node));
        }
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<Heartbeat, MessageError> {
        Ok(Heartbeat {
            from: from.member()?,
            sent: Millis(from.u64()?),
            applied_index: from.u64()?,
            hears_you: from.flag()?,
            lease_ok: from.flag()?,
            refuses_replicas: from.flag()?,
            silent: from.list(NODES_MAX, Reader::node)?,
            leaseless: Vec::new(),
        })
    }

    pub(super) fn take_extended(from: &mut Reader<'_>) -> Result<Heartbeat, MessageError> {
        let (heartbeat, leaseless) = (Heartbeat::take(from)?, from.list(NODES_MAX, Reader::node)?);
        if leaseless.is_empty() {
            return Err(MessageError::Field);
        }
        Ok(Heartbeat { leaseless, ..heartbeat })
    }
}

impl HeartbeatAck {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        to.member(self.from);
        to.u64(self.echo_sent.0);
        to.u64(self.applied_index);
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<HeartbeatAck, MessageError> {
        Ok(HeartbeatAck {
            from: from.member()?,
            echo_sent: Millis(from.u64()?),
            applied_index: from.u64()?,
        })
    }
}

impl WallClock {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        to.member(self.from);
        to.u64(self.unix_ms);
    }

    pub(super) fn take(from: &mut Reader<'_>) -> Result<WallClock, MessageError> {
        Ok(WallClock { from: from.member()?, unix_ms: from.u64()? })
    }
}
