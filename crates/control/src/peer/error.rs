//! Errors of sending to another node, and whether the node may have received the message.

use cluster::topology::NodeId;

/// Why a message could not be sent or answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The node's address is unknown.
    #[error("no address is known for node {}", .0.number())]
    Unknown(NodeId),
    /// There is no connection. Nothing was sent.
    #[error("not connected: {0}")]
    Unreachable(String),
    /// No reply arrived in time. The request may have been executed.
    #[error("timed out")]
    TimedOut,
    /// The connection was lost. The request may have been executed.
    #[error("connection lost: {0}")]
    Lost(String),
    /// The node refuses this call or stream.
    #[error("the peer rejected the request")]
    Refused,
    /// The message exceeds the limit. Nothing was sent.
    #[error("a message of {bytes} bytes exceeds the limit of {max}")]
    TooLong {
        /// Its length.
        bytes: usize,
        /// The longest.
        max: usize,
    },
    /// Too much data is waiting to be sent. Nothing was added.
    #[error("the send queue is full")]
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
