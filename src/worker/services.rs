//! The interfaces through which workers reach other nodes.

use super::admin::{ClusterAdmin, Librarian};
use super::{Later, Shared};
use crate::dispatch::Caller;
use crate::forward::{Exchange, Started};
use crate::messages::{Kind, Subscribers, Survey};
use bytes::Bytes;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::replication::{Lag, Shortage};
use cluster::slot::Group;
use crabcache_control::peer::Lanes;
use crabcache_protocol::resp::Forwarding;
use futures_util::future::BoxFuture;
use futures_util::stream;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Knows the subscribers of other nodes.
pub trait Messenger: Send + Sync {
    /// Sends a message to all other nodes, behind earlier ones. It is lost for those that cannot be
    /// reached.
    fn publish(&self, kind: Kind, channel: &[u8], value: &[u8]);

    /// The number of subscriptions on other nodes that match a channel, as these have reported it.
    fn subscribers(&self, kind: Kind, channel: &[u8]) -> usize;

    /// Has the other nodes count the current subscribers of this one, within a limited time. `None`
    /// if they do so already.
    fn report_subscribers(&self) -> Option<BoxFuture<'static, ()>>;

    /// Sends an invalidation to a client of another node. `keys` are those of
    /// [`Message::invalidated_keys`](crate::messages::Message::invalidated_keys).
    fn redirect(&self, node: NodeId, client: u64, keys: &[u8]);

    /// Has the other nodes send the shard messages of these groups. `None` if they do so already.
    fn request_shards(&self, groups: &GroupSet) -> Option<BoxFuture<'static, ()>>;

    /// Registers keys at their nodes, whose values a client is about to read and keep.
    fn track(&self, database: Database, keys: Vec<Bytes>) -> BoxFuture<'static, ()>;

    /// Registers keys that a script is about to read for a client of another node, here and there.
    fn report_reads(&self, node: NodeId, client: u64, database: Database, keys: &[&[u8]]);

    /// Sends another node a command that a script of its client calls, for MONITOR.
    fn report_call(&self, node: NodeId, database: Database, words: &[&[u8]]);

    /// Has the other nodes relay the events and changes that clients of this one need now, within a
    /// limited time. `None` if they do so already.
    fn relay(&self) -> Option<BoxFuture<'static, ()>>;

    /// Asks the other nodes, within a limited time. Those that do not answer are left out.
    fn ask(&self, survey: &Survey) -> BoxFuture<'static, Subscribers>;
}

/// Knows how far replicas are.
pub trait Copies: Send + Sync {
    /// Number of other nodes that have the group up to this record.
    fn copies(&self, group: Group, seq: Seq) -> u32;

    /// Whether another node has taken over any of these groups since this time of
    /// [`crabcache_common::clock::monotonic_nanos`], so that recent writes may be lost.
    fn took(&self, groups: &GroupSet, since_nanos: u64) -> bool;

    /// How far other nodes are behind with replicas of this node's groups, and the total number of
    /// records.
    fn behind(&self) -> (u64, Vec<(NodeId, Lag)>);

    /// The age of this node's oldest record that some replica has not acknowledged, or 0.
    fn unreplicated_ms(&self) -> u64 {
        0
    }

    /// How far each node is behind with its replicas, as far as known.
    fn all_behind(&self) -> BTreeMap<NodeId, Lag>;

    /// Asks the primaries of these groups how many replicas have all writes so far. Returns when
    /// there are enough or the time is over, with the smallest number of any group.
    fn elsewhere(&self, groups: GroupSet, wanted: u32, time: Duration) -> BoxFuture<'static, u32>;

    /// Hands over the node's groups to complete replicas before it ends. Returns when clients are
    /// redirected there, within a limited time.
    fn leave(&self) -> BoxFuture<'static, ()>;

    /// Whether the node has begun to hand over its groups before it ends.
    fn is_leaving(&self) -> bool {
        false
    }

    /// The node does not end after all.
    fn stay(&self);

    /// The replicas that this node should receive but has no memory for.
    fn shortage(&self) -> Option<Shortage> {
        None
    }

    /// Whether this node has had complete replicas of all its groups since it started.
    fn is_settled(&self) -> bool {
        true
    }
}

/// What a node of a cluster needs of the other nodes. A single node has none of these, and a test
/// gives its nodes only those that it uses.
#[derive(Default)]
pub struct ClusterServices {
    /// Forwards commands.
    pub exchange: Option<Arc<Exchange>>,
    /// The connections that the workers drive.
    pub lanes: Option<Lanes>,
    /// Knows their subscribers.
    pub messenger: Option<Box<dyn Messenger>>,
    /// Knows how far replicas are.
    pub copies: Option<Box<dyn Copies>>,
    /// Proposes commands to the cluster.
    pub admin: Option<Box<dyn ClusterAdmin>>,
    /// Changes the libraries of functions.
    pub librarian: Option<Arc<dyn Librarian>>,
}

/// The error while the node cannot forward commands.
const NO_FORWARDER: &str = "CLUSTERDOWN This node cannot reach the other nodes yet";

impl Shared {
    /// Gives the node its services. A worker notices the lanes in its next round.
    ///
    /// # Panics
    /// If it has them already.
    pub fn set_services(&self, services: ClusterServices) {
        assert!(self.services.set(services).is_ok(), "the services are set once");
    }

    /// See [`ClusterServices::exchange`].
    #[inline]
    pub fn exchange(&self) -> Option<&Arc<Exchange>> {
        self.services.get()?.exchange.as_ref()
    }

    #[inline]
    pub(crate) fn lanes(&self) -> Option<&Lanes> {
        self.services.get()?.lanes.as_ref()
    }

    pub(crate) fn messenger(&self) -> Option<&dyn Messenger> {
        self.services.get()?.messenger.as_deref()
    }

    pub(crate) fn copies(&self) -> Option<&dyn Copies> {
        self.services.get()?.copies.as_deref()
    }

    pub(crate) fn admin(&self) -> Option<&dyn ClusterAdmin> {
        self.services.get()?.admin.as_deref()
    }

    pub(crate) fn librarian(&self) -> Option<&Arc<dyn Librarian>> {
        self.services.get()?.librarian.as_ref()
    }

    /// Registers keys that a tracking client reads at their nodes; `None` if nothing is to be done.
    pub(super) fn track(
        &self,
        database: Database,
        keys: Vec<Bytes>,
    ) -> Option<BoxFuture<'static, ()>> {
        Some(self.messenger().filter(|_| !keys.is_empty())?.track(database, keys))
    }

    /// Forwards the commands of a task, which has no connection that could wait for their replies.
    pub(crate) fn forward(&self, caller: Caller, commands: Forwarding) -> Later {
        self.resume(Started::Unsent, caller, commands)
    }

    /// See [`Exchange::resume`].
    pub(super) fn resume(&self, started: Started, caller: Caller, commands: Forwarding) -> Later {
        match self.exchange() {
            Some(exchange) => exchange.resume(started, caller, commands),
            None => {
                let errors = format!("-{NO_FORWARDER}\r\n").repeat(commands.commands.len());
                Box::pin(stream::iter([errors.into()]))
            }
        }
    }
}
