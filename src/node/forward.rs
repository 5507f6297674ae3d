//! Connects the workers with forwarding; neither module depends on the other.

use crate::dispatch::{Caller, NodeContext, Registration, RemoteWait};
use crate::forward::{ClusterAccess, Course, Exchange, Executed, ForwardServer};
use crate::peer::Endpoint;
use crate::resp::Forwarding;
use crate::worker::{Forwarder, Later, Shared};
use cluster::node::NodeId;
use futures_util::future::BoxFuture;
use futures_util::stream;
use std::sync::Arc;

/// Creates the part of this node that executes forwarded commands. It answers the calls of
/// `CallKind::Forward`.
pub fn server(shared: &Arc<Shared>) -> Arc<ForwardServer> {
    Arc::new(ForwardServer::new(shared.clone()))
}

/// Another name for [`server`].
#[doc(hidden)]
pub fn here(shared: &Arc<Shared>) -> Arc<ForwardServer> {
    server(shared)
}

/// Lets the workers forward commands over `endpoint`. Call it within the endpoint's runtime.
pub fn start(shared: &Shared, server: Arc<ForwardServer>, endpoint: Endpoint) {
    let exchange = Arc::new(Exchange::new(server, endpoint));
    let _ = shared.others.forwarder.set(Box::new(exchange));
}

impl Forwarder for Arc<Exchange> {
    fn forward(&self, caller: Caller, forwarding: Forwarding) -> Later {
        let begun = (self.clone(), Course::new(caller, forwarding));
        Box::pin(stream::unfold(begun, |(exchange, mut course)| async move {
            let part = exchange.go_on(&mut course).await?;
            Some((part.unwrap_or_default(), (exchange, course)))
        }))
    }

    fn register(&self, wait: &RemoteWait) -> Option<Box<dyn Registration>> {
        self.register_waiter(wait)
    }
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

    fn note_duration(&self, commands: &[u8], nanos: u64) {
        self.note_forwarded_duration(commands, nanos);
    }
}
