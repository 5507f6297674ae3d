//! Errors of sending to another node, and whether the node may have received the message.

use cluster::topology::NodeId;
use std::fmt;

/// Why a message could not be sent or answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerError {
    /// The node's address is unknown.
    Unknown(NodeId),
    /// There is no connection. Nothing was sent.
    Unreachable(String),
    /// No reply arrived in time. The request may have been executed.
    TimedOut,
    /// The connection was lost. The request may have been executed.
    Lost(String),
    /// The node refuses this call or stream.
    Refused,
    /// The message exceeds the limit. Nothing was sent.
    TooLong {
        /// Its length.
        bytes: usize,
        /// The longest.
        max: usize,
    },
    /// Too much data is waiting to be sent. Nothing was added.
    Full,
}

impl PeerError {
    /// Whether the other node certainly did not receive the message, so that it may be sent
    /// elsewhere.
    pub fn is_unsent(&self) -> bool {
        match self {
            PeerError::Unknown(_)
            | PeerError::Unreachable(_)
            | PeerError::TooLong { .. }
            | PeerError::Full => true,
            PeerError::TimedOut | PeerError::Lost(_) | PeerError::Refused => false,
        }
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerError::Unknown(node) => write!(f, "no address is known for node {}", node.number()),
            PeerError::Unreachable(why) => write!(f, "not connected: {why}"),
            PeerError::TimedOut => f.write_str("timed out"),
            PeerError::Lost(why) => write!(f, "connection lost: {why}"),
            PeerError::Refused => f.write_str("the peer rejected the request"),
            PeerError::TooLong { bytes, max } => {
                write!(f, "a message of {bytes} bytes exceeds the limit of {max}")
            }
            PeerError::Full => f.write_str("the send queue is full"),
        }
    }
}

impl std::error::Error for PeerError {}
