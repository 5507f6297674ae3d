//! Tests whether the connections to and from another node both work. A probe travels on this
//! node's connection, and its reply on that of the other node. Both are datagrams, which do not
//! wait behind the data of streams.

use super::endpoint::Core;
use crate::limits::PEER_PROBE_BYTES;
use bytes::Bytes;
use cluster::topology::NodeId;
use std::sync::atomic::Ordering;

/// No message between nodes begins with a zero.
const PROBE: &[u8] = b"\0probe";
const REPLY: &[u8] = b"\0reply";

/// A probe. It is padded, so that it also fails on links that lose only large packets.
pub(super) fn probe() -> Bytes {
    padded(PROBE, PEER_PROBE_BYTES)
}

fn padded(start: &[u8], len: usize) -> Bytes {
    let mut body = start.to_vec();
    body.resize(len, 0);
    body.into()
}

/// Handles a datagram if it is a probe or a reply, and returns whether it was.
pub(super) fn receive(core: &Core, from: NodeId, body: &[u8]) -> bool {
    match body.get(..PROBE.len()) {
        Some(PROBE) => {
            if let Ok(connection) = core.link(from).and_then(|link| link.now()) {
                // The other node repeats a probe that gets no reply.
                let _ = connection.send_datagram(padded(REPLY, body.len()));
            }
        }
        Some(REPLY) => {
            if let Ok(link) = core.link(from) {
                link.probe_replies.fetch_add(1, Ordering::Relaxed);
            }
        }
        _ => return false,
    }
    true
}
