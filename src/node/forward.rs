//! Connects the workers with forwarding; neither module depends on the other.

use crate::dispatch::{
    Caller, DirectReplies, NodeContext, Origin, Registration, RemoteWait, RequestTag,
};
use crate::forward::{ClusterAccess, Course, Exchange, Executed, ForwardServer, Split};
use crate::worker::{DirectForwarder, Forwarder, Later, Shared, SplitRequest};
use cluster::node::NodeId;
use crabcache_control::peer::Endpoint;
use crabcache_protocol::resp::Forwarding;
use futures_util::future::BoxFuture;
use futures_util::stream;
use std::sync::Arc;
use std::task::Waker;
use tokio::runtime::Handle;

/// Creates the part of this node that executes forwarded commands. It answers the calls of
/// `CallKind::Forward`.
pub fn server(shared: &Arc<Shared>) -> Arc<ForwardServer> {
    Arc::new(ForwardServer::new(shared.clone()))
}

/// Lets the workers forward commands over `endpoint`. Call it within the endpoint's runtime.
pub fn start(shared: &Shared, server: Arc<ForwardServer>, endpoint: Endpoint) {
    let exchange = Arc::new(Exchange::new(server, endpoint));
    let _ = shared.others.forwarder.set(Box::new(exchange.clone()));
    let _ = shared.others.direct.set(Box::new(exchange));
}

/// Lets the workers drive the lanes of `endpoint`, if it has any, and serve the requests on them.
/// Call it after [`start`], within the endpoint's runtime. `background` is as for
/// [`ForwardServer::listen`].
pub fn open_lanes(
    shared: Arc<Shared>,
    server: &Arc<ForwardServer>,
    endpoint: &Endpoint,
    background: Handle,
) {
    let Some(lanes) = endpoint.lanes() else { return };
    server.listen(lanes, background);
    let _ = shared.others.lanes.set(lanes.clone());
    tokio::spawn(async move { shared.inboxes.all_have_turned().await });
}

/// The replies of a course.
fn replies(exchange: &Arc<Exchange>, course: Course) -> Later {
    let state = (exchange.clone(), exchange.charge_for(&course), course);
    let later: Later =
        Box::pin(stream::unfold(state, |(exchange, charge, mut course)| async move {
            let part = exchange.go_on(&mut course).await?;
            Some((part.unwrap_or_default(), (exchange, charge, course)))
        }));
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        tracing::warn!("SIZE course {} {}", size_of_val(&*later), size_of::<Course>())
    });
    later
}

impl DirectForwarder for Arc<Exchange> {
    fn send(&self, caller: Caller, commands: &Forwarding, waker: Waker) -> Option<RequestTag> {
        self.send_direct(caller, commands, waker)
    }

    fn receive(&self, tag: RequestTag, count: usize) -> DirectReplies {
        self.receive_direct(tag, count)
    }

    fn resume(&self, tag: RequestTag, caller: Caller, commands: Forwarding) -> Later {
        let mut course = Course::new(caller, commands);
        self.resume_direct(tag, &mut course);
        replies(self, course)
    }

    fn cancel(&self, tag: RequestTag) {
        self.cancel_direct(tag);
    }

    fn split(
        &self,
        caller: Caller,
        command: &Forwarding,
        waker: &Waker,
    ) -> Option<Box<dyn SplitRequest>> {
        Some(Box::new(SentParts {
            split: self.send_split(caller, command, waker)?,
            exchange: self.clone(),
        }))
    }
}

struct SentParts {
    split: Split,
    exchange: Arc<Exchange>,
}

impl SplitRequest for SentParts {
    fn receive(&mut self) -> DirectReplies {
        self.split.receive()
    }

    fn resume(self: Box<Self>, caller: Caller, command: Forwarding) -> Later {
        let mut course = Course::new(caller, command);
        self.split.resume(&mut course);
        replies(&self.exchange, course)
    }
}

impl Forwarder for Arc<Exchange> {
    fn forward(&self, caller: Caller, forwarding: Forwarding) -> Later {
        replies(self, Course::new(caller, forwarding))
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
