//! The interfaces through which clients inspect and change the cluster. Knows neither Raft nor the
//! commands.

use crate::script::Edit;
use cluster::control::majority::{Census, Summary};
use cluster::control::{ControlCommand, Outcome};
use cluster::group_set::GroupSet;
use cluster::liveness::{Impairments, Reachability};
use cluster::node::NodeId;
use cluster::published::Published;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

/// Future result of a command to the cluster.
pub type Ordered = Pin<Box<dyn Future<Output = Result<Outcome, Undecided>> + Send>>;

/// Why a command to the cluster has no outcome.
#[derive(Debug, thiserror::Error)]
pub enum Undecided {
    /// It was not committed, for this reason.
    #[error("{0}")]
    Refused(String),
    /// It may have been committed.
    #[error("the outcome of the change is unknown")]
    Unknown,
}

/// What Raft stores for all nodes, and each node puts in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Document {
    /// The users and their rules.
    Users,
    /// The libraries of functions.
    Functions,
    /// The definitions and aliases of search indexes.
    Indexes,
    /// The shared settings.
    Settings,
}

/// Future result of a recovery from a lost majority: what it keeps and loses, `None` if nothing is
/// left to do, or why it was refused.
pub type Recovery = Pin<Box<dyn Future<Output = Result<Option<Summary>, String>> + Send>>;

/// Future result of a change of libraries: the name of one that was loaded, or the text of an error
/// reply.
pub type LibraryChange = Pin<Box<dyn Future<Output = Result<Option<String>, String>> + Send>>;

/// Changes the libraries of functions of all nodes.
pub trait Librarian: Send + Sync {
    /// Returns when all nodes that can be reached have the change. Nothing happens before the
    /// future is polled.
    fn change(self: Arc<Self>, edit: Edit) -> LibraryChange;
}

/// Proposes commands to the cluster.
pub trait ClusterAdmin: Send + Sync {
    /// The cluster as seen by this node; its state is empty before there is one.
    fn published(&self) -> Arc<Published>;

    /// The nodes that report a fault or a broken data link.
    fn impairments(&self) -> Impairments {
        Impairments::new()
    }

    /// Which nodes run and reach each other.
    fn reachability(&self) -> Reachability {
        Reachability::default()
    }

    /// By how many milliseconds the clocks of other nodes are ahead of this one's, where known.
    fn clocks(&self) -> BTreeMap<NodeId, i64>;

    /// Proposes a command, whichever node leads, and waits for a limited time.
    fn propose(&self, command: ControlCommand) -> Ordered;

    /// Whether another node replies that this version of a document, or a later one, is in force.
    fn has_version(&self, _: NodeId, _: Document, _version: u64) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    /// Tells the planner which groups have no keys.
    fn set_empty_groups(&self, _groups: GroupSet) {}

    /// Which members are running, if this node has had no lease for a while.
    fn census(&self) -> Option<Census> {
        None
    }

    /// Continues without these nodes after the majority was lost, or only previews that.
    fn recover_majority(&self, _without: BTreeSet<NodeId>, _accepts_loss: bool) -> Recovery {
        Box::pin(async { Err("this cluster has no Raft group".into()) })
    }

    /// Stops waiting for these seeds, while this node belongs to no cluster.
    ///
    /// # Errors
    /// Why that cannot be.
    fn form_without(&self, seeds: Vec<String>) -> Result<(), String>;

    /// Lets a cluster form although its seeds lack groups of their previous one.
    ///
    /// # Errors
    /// When the control plane cannot take the request.
    fn accept_missing_groups(&self) -> Result<(), String> {
        Err("this cluster has no Raft group".into())
    }
}
