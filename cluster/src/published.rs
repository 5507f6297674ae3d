//! The cluster as one node sees it: what its control plane publishes and everything else reads.

use crate::control::ControlState;
use crate::node::{Member, NodeId};
use crate::topology::Topology;
use std::collections::BTreeSet;
use std::sync::Arc;

/// An immutable view of the cluster, which is replaced as a whole.
#[derive(Clone, Debug)]
pub struct Published {
    /// The control state.
    pub state: Arc<ControlState>,
    /// The topology that belongs to the state.
    pub topology: Arc<Topology>,
    /// The control log entry that the state is based on.
    pub applied_index: u64,
    /// Current voters of the Raft group, which follow those in the state. During a change these are
    /// the previous ones.
    pub voters: BTreeSet<NodeId>,
    /// Registration of this process; `None` before it is registered. The data protocol is not used
    /// before, nor after another process of the same node was registered.
    pub me: Option<Member>,
    /// Nodes that are down, as far as this node knows.
    pub down: BTreeSet<NodeId>,
    /// Leader of the Raft group, if known.
    pub leader: Option<NodeId>,
    /// Why this node has not joined the cluster or cannot follow it, for people.
    pub trouble: Option<String>,
    /// Why this process must end, if so: another process has the same identity, its data has
    /// another history, or the cluster was recovered without it. It no longer tries to join.
    pub must_end: Option<String>,
}

impl Published {
    /// The view of a node that knows only `state`.
    pub fn of(state: ControlState) -> Published {
        Published {
            topology: Arc::new(state.topology()),
            state: Arc::new(state),
            applied_index: 0,
            voters: BTreeSet::new(),
            me: None,
            down: BTreeSet::new(),
            leader: None,
            trouble: None,
            must_end: None,
        }
    }
}
