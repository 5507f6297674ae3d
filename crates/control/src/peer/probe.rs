//! Tests whether the connections to and from another node both work. A probe travels on this
//! node's connection, and its reply on that of the other node. Both are datagrams, which do not
//! wait behind the data of streams.

use super::endpoint::Core;
use crate::clock;
use bytes::Bytes;
use cluster::topology::NodeId;
use std::sync::atomic::Ordering;

/// No message between nodes begins with a zero.
pub(super) const PROBE: &[u8] = b"\0probe";
const REPLY: &[u8] = b"\0reply";

/// Handles a datagram if it is a probe or a reply, and returns whether it was.
pub(super) fn receive(core: &Core, from: NodeId, body: &[u8]) -> bool {
    match body {
        PROBE => {
            if let Ok(connection) = core.link(from).and_then(|link| link.now()) {
                // The other node repeats a probe that gets no reply.
                let _ = connection.send_datagram(Bytes::from_static(REPLY));
            }
        }
        REPLY => {
            if let Ok(link) = core.link(from) {
                link.replied_ms.store(clock::boot_millis(), Ordering::Relaxed);
            }
        }
        _ => return false,
    }
    true
}
