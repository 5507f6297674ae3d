//! Connects the event streams of this node to its cluster: carries their calls, and asks the other
//! nodes whether they have dropped published messages.

use crate::dispatch::ClusterView;
use crate::limits::streams::{CALL_MS_MAX, LOSS_CHECK_MS, TICK_MS};
use crate::messages::streams::{Cluster, Reply, Request, Streams, System};
use crate::worker::Shared;
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::database::Database;
use cluster::node::NodeId;
use crabcache_common::clock::{self, ticks};
use crabcache_control::peer::{Answer, Endpoint};
use futures_util::future::{BoxFuture, join_all};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::sleep;

/// The number of a node without a cluster.
const SINGLE_NODE: u64 = 0;

/// The way from this node's streams to all nodes.
#[derive(Clone)]
struct StreamLinks {
    /// Weak, because the streams hold this.
    shared: Weak<Shared>,
    /// `None` without a cluster.
    endpoint: Option<Endpoint>,
}

/// The state of a node without streams.
pub(crate) fn new() -> Arc<Streams> {
    let now = || clock::monotonic_nanos() / 1_000_000;
    Arc::new(Streams::new(System { now, random: clock::random_u64 }))
}

/// Starts the tasks of streams. A node without an API port needs them too, as a primary.
pub(crate) fn start(runtime: &Runtime, shared: &Arc<Shared>, is_clustered: bool) {
    let streams = shared.streams.clone();
    runtime.spawn(streams.clone().follow());
    runtime.spawn(async move {
        loop {
            ticks::next(TICK_MS).await;
            streams.tick();
        }
    });
    if is_clustered {
        runtime.spawn(check_losses(shared.clone()));
    } else {
        connect(shared, None);
    }
}

/// Lets streams make calls: over the data plane, or only to this node if it has no cluster.
pub(super) fn connect(shared: &Arc<Shared>, endpoint: Option<Endpoint>) {
    shared.streams.connect(Box::new(StreamLinks { shared: Arc::downgrade(shared), endpoint }));
}

/// Makes no call while this node numbers no channel.
async fn check_losses(shared: Arc<Shared>) {
    let streams = &shared.streams;
    loop {
        ticks::next(LOSS_CHECK_MS).await;
        let Some(view) = shared.views.get() else { continue };
        streams.set_members(&other_members(&view).map(NodeId::number).collect::<Vec<_>>());
        // A node that is down counts as silent without a call, so that it costs later logs no gap.
        let asked = other_members(&view).filter(|it| streams.is_numbering() || !view.is_up(*it));
        join_all(asked.map(|node| streams.check_losses(node.number()))).await;
    }
}

/// Answers a `CallKind::Streams`.
pub(crate) fn answer(shared: Arc<Shared>, from: NodeId, body: Bytes) -> Answer {
    Box::pin(async move {
        let request = Request::decode(body)?;
        Some(shared.streams.answer(from.number(), request, &shared.acl).await.encode())
    })
}

/// Notes which nodes receive published messages. Call it after each new view.
pub(crate) fn follow_view(shared: &Shared) {
    let Some(view) = shared.views.get() else { return };
    let receivers = other_members(&view).filter(|node| view.is_up(*node));
    shared.streams.set_receivers(&receivers.map(NodeId::number).collect::<Vec<_>>());
}

fn other_members(view: &ClusterView) -> impl Iterator<Item = NodeId> {
    let nodes = view.state().nodes.iter();
    nodes.filter(|(id, node)| node.is_member() && **id != view.me()).map(|(id, _)| *id)
}

impl StreamLinks {
    fn view(&self) -> Option<Arc<ClusterView>> {
        self.shared.upgrade()?.views.get()
    }

    async fn exchange(self, node: u64, request: Request) -> Option<Reply> {
        let shared = self.shared.upgrade()?;
        if self.me()? == node {
            return Some(shared.streams.answer(node, request, &shared.acl).await);
        }
        let (node, endpoint) = (NodeId::new(node)?, self.endpoint.as_ref()?);
        let time = Duration::from_millis(CALL_MS_MAX);
        let until_down = async {
            while shared.views.get().is_some_and(|view| view.is_up(node)) {
                sleep(Duration::from_millis(LOSS_CHECK_MS)).await;
            }
        };
        tokio::select! {
            biased;
            () = until_down => None,
            reply = endpoint.call(node, CallKind::Streams.number(), request.encode(), time) => {
                Reply::decode(reply.ok()?)
            }
        }
    }
}

impl Cluster for StreamLinks {
    fn me(&self) -> Option<u64> {
        match self.endpoint.is_some() {
            true => self.view().map(|view| view.me().number()),
            false => Some(SINGLE_NODE),
        }
    }

    fn primary(&self, channel: &[u8]) -> Option<u64> {
        if self.endpoint.is_none() {
            return Some(SINGLE_NODE);
        }
        self.view()?.topology().owner(Database::SPREAD.group_of(channel)).map(NodeId::number)
    }

    fn call(&self, node: u64, request: Request) -> BoxFuture<'static, Option<Reply>> {
        Box::pin(self.clone().exchange(node, request))
    }
}
