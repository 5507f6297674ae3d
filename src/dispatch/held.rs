//! Counts the memory that a node holds for the requests of other nodes: waiting requests, held
//! replies, those of scripts from when they end, and long replies until they are delivered.

use super::{Buffers, MessageBuffer, NodeContext};
use crate::limits::{
    FORWARD_HELD_BYTES_MAX, FORWARD_HELD_REPLY_PART, FORWARD_UNRESERVED_BYTES_MAX,
};
use bytes::Bytes;
use crabcache_common::clock;
use crabcache_engine::engine::{Charge, Full, MemoryClass};

struct HeldReply(MessageBuffer<Bytes>);

impl NodeContext {
    /// Counts a few bytes in the budget for other nodes.
    pub(crate) fn hold_for_peer(&self, bytes: usize) -> Charge {
        self.engine.charges().counted(MemoryClass::Peers, bytes)
    }

    /// Counts replies. Only a part of a huge one is in that budget, so that it alone does not stop
    /// all other requests.
    pub(crate) fn hold_replies(&self, bytes: usize) -> [Charge; 2] {
        let part = bytes.min(self.peer_bytes_max() / FORWARD_HELD_REPLY_PART);
        let rest = self.engine.charges().counted(MemoryClass::Transfers, bytes - part);
        [self.hold_for_peer(part), rest]
    }

    /// Counts a copy of a request that is about to be made. A huge one must find space.
    pub(crate) fn reserve_copy(&self, bytes: usize) -> Result<Charge, Full> {
        match bytes > FORWARD_UNRESERVED_BYTES_MAX {
            true => self.engine.reserve_transfer(bytes, clock::now()),
            false => Ok(self.engine.charges().counted(MemoryClass::Transfers, bytes)),
        }
    }

    /// Counts a reply until its last part is dropped. QUIC keeps a part until it is acknowledged.
    pub(crate) fn hold_until_sent(&self, reply: Vec<u8>) -> Bytes {
        let [part, rest] = self.hold_replies(reply.len());
        part.attach(HeldReply(MessageBuffer(rest.attach(reply))))
    }

    /// The bytes in that budget.
    #[inline]
    pub(crate) fn peer_bytes(&self) -> usize {
        self.engine.charges().bytes(MemoryClass::Peers) as usize
    }

    /// Whether further requests of other nodes are refused.
    #[inline]
    pub(crate) fn is_full_for_peers(&self) -> bool {
        self.peer_bytes() >= self.peer_bytes_max()
    }

    #[inline]
    fn peer_bytes_max(&self) -> usize {
        Buffers::bytes_max(self.engine.max_memory()).min(FORWARD_HELD_BYTES_MAX as u64) as usize
    }
}

impl AsRef<[u8]> for HeldReply {
    fn as_ref(&self) -> &[u8] {
        &self.0.0
    }
}
