//! Starts forwarding on a node, and gives it access to the workers.

use crate::dispatch::{Caller, NodeContext, Origin};
use crate::forward::{ClusterAccess, Exchange, Executed, ForwardServer};
use crate::worker::{ClusterServices, Shared};
use cluster::node::NodeId;
use crabcache_control::peer::Endpoint;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Creates the part of this node that executes forwarded commands. It answers the calls of
/// `CallKind::Forward`.
pub fn server(shared: &Arc<Shared>) -> Arc<ForwardServer> {
    Arc::new(ForwardServer::new(shared.clone()))
}

/// Serves the requests on the lanes of `endpoint`, and returns the services for forwarding over it.
/// Call it within the endpoint's runtime. `background` is as for [`ForwardServer::listen`].
pub fn open(server: Arc<ForwardServer>, endpoint: Endpoint, background: Handle) -> ClusterServices {
    let lanes = endpoint.lanes().cloned();
    let exchange = Some(Arc::new(Exchange::new(server.clone(), endpoint)));
    lanes.iter().for_each(|lanes| server.listen(lanes, background.clone()));
    ClusterServices { exchange, lanes, ..ClusterServices::default() }
}

impl ClusterAccess for Shared {
    fn node(&self) -> &NodeContext {
        &self.node
    }

    fn run_script(
        &self,
        caller: Caller,
        from: Option<NodeId>,
        commands: Vec<u8>,
    ) -> BoxFuture<'_, Executed> {
        Box::pin(self.run_forwarded_script(caller, from, commands))
    }

    fn run_script_now(&self, caller: Caller, from: NodeId, commands: &[u8]) -> Option<Executed> {
        Shared::run_script_on_lane(caller, from, commands)
    }

    fn note_duration(&self, origin: Origin, commands: &[u8], nanos: u64) -> bool {
        self.note_forwarded_duration(origin, commands, nanos)
    }

    fn note_slow(&self, client: u64, node: Option<NodeId>, commands: &[u8], nanos: u64) {
        self.note_slow_request(client, node, commands, nanos);
    }
}
