//! What workers and forwarding exchange about a request that is forwarded without a future.

use bytes::Bytes;

/// Identifies a request that was sent on a channel, until it is received, resumed or cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestTag {
    pub(crate) lane: usize,
    /// Its position in the lane's table.
    pub(crate) index: usize,
}

/// The state of such a request.
#[derive(Debug)]
pub enum DirectReplies {
    /// The waker is woken when this changes.
    Pending,
    /// A reply to each command, none of which is an error. The tag is no longer valid.
    Ready(Bytes),
    /// The replies are late, long, incomplete or have errors. The request has to be resumed.
    Unusual,
}
