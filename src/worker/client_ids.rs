//! Client IDs that are unique in the cluster: a counter, followed by three decimal digits with the
//! node's number. They stay below 2^31 for a node's first two million connections, and below 2^53,
//! the limit of JavaScript and Lua, for more than 10^12.

use cluster::node::NodeId;
use crabcache_common::clock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The distance between two IDs of a node in a cluster.
const STEP: u64 = 1000;
/// Nodes with longer numbers share the digits 000, so their counters start at a random number
/// below this.
const SHARED_START_MAX: u64 = 1 << 42;

/// Allocates the IDs of one node's clients.
#[derive(Debug)]
pub struct ClientIds {
    last: AtomicU64,
    step: u64,
}

impl ClientIds {
    /// Without a cluster, the IDs are 1, 2, 3 and so on.
    pub(super) fn new(node: Option<NodeId>) -> ClientIds {
        let (last, step) = match node.map(digits) {
            None => (0, 1),
            Some(0) => (clock::random_u64() % SHARED_START_MAX * STEP, STEP),
            Some(digits) => (digits, STEP),
        };
        ClientIds { last: last.into(), step }
    }

    pub(super) fn next(&self) -> u64 {
        self.last.fetch_add(self.step, Ordering::Relaxed) + self.step
    }

    /// Whether an ID may be that of a client of this node of a cluster.
    pub fn may_be_on(id: u64, node: NodeId) -> bool {
        id >= STEP && id % STEP == digits(node)
    }
}

fn digits(node: NodeId) -> u64 {
    if node.number() < STEP { node.number() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::{ClientIds, NodeId};

    #[test]
    fn ids_name_their_node() {
        let first_two = |node| {
            let ids = ClientIds::new(NodeId::new(node));
            [ids.next(), ids.next()]
        };
        assert_eq!([0, 7, 999].map(first_two), [[1, 2], [1007, 2007], [1999, 2999]]);
        let [large, _] = first_two(1007);
        let is_on = |id, node| ClientIds::may_be_on(id, NodeId::new(node).unwrap());
        assert!(is_on(large, 1007) && !is_on(large, 7) && large < 1 << 52);
        assert!(is_on(1007, 7) && !is_on(1007, 1007) && !is_on(7, 7));
    }
}
