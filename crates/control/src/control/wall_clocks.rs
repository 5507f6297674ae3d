//! Compares the wall clocks of the nodes. Item expiry depends on them; leases, heartbeats and
//! elections do not.

use super::core::Core;
use bytes::Bytes;
use cluster::message::{Message, WallClock};
use crabcache_common::clock;
use crabcache_common::limits::CLOCKS_APART_MS_MAX;
use crabcache_common::logging;

impl Core {
    /// Sends the wall time to the nodes that receive this one's heartbeats.
    pub(super) fn send_clock(&self) {
        let state = self.state();
        let (Some(from), Some(transport)) = (state.member(self.me()), self.transport()) else {
            return;
        };
        let message = Message::WallClock(WallClock { from, unix_ms: clock::now().0 });
        let bytes = Bytes::from(message.to_bytes());
        let others = state.nodes.iter().filter(|(id, node)| node.is_member() && **id != from.node);
        let liveness = self.liveness.lock();
        let others =
            others.filter(|(id, _)| liveness.as_ref().is_none_or(|it| !it.is_unwatched(**id)));
        others.for_each(|(id, _)| transport.send_datagram(*id, bytes.clone()));
    }

    /// Notes how far another node's wall clock is from this one's.
    pub(super) fn compare(&self, clock: WallClock) {
        let ahead_ms = clock.unix_ms.wrapping_sub(clock::now().0).cast_signed();
        let before = self.shared.clock_of(clock.from.node, ahead_ms).unwrap_or_default();
        let differs = |ms: i64| ms.unsigned_abs() > CLOCKS_APART_MS_MAX;
        if differs(ahead_ms) && !differs(before) {
            let node = clock.from.node.number();
            logging::warn!(node, ahead_ms, "clock skew detected between this node and another");
        }
    }
}
