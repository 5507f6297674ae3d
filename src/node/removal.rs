//! Sends standalone and Sentinel clients away from a node that is being removed. They would stay
//! until the node loses its links, and with them the replies to forwarded commands.

use crate::dispatch::{ClusterView, Shedding};
use crate::limits::SHED_LOOK_MS;
use crate::worker::Shared;
use cluster::node::Phase;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Sheds clients whenever the node is empty and being removed, until the removal is cancelled.
pub(super) async fn shed_when_empty(shared: Arc<Shared>) {
    loop {
        until(&shared, is_leaving).await;
        shared.shed_clients().await;
        until(&shared, |view| !is_leaving(view)).await;
        shared.status.shed(Shedding::Off);
    }
}

fn is_leaving(view: &ClusterView) -> bool {
    let phase = view.state().nodes.get(&view.me()).map(|node| node.phase);
    let is_empty = view.primary_of().is_empty() && view.keeps().is_empty();
    is_empty && matches!(phase, Some(Phase::Leaving | Phase::Gone))
}

async fn until(shared: &Shared, holds: impl Fn(&ClusterView) -> bool) {
    while !shared.views.get().is_some_and(|view| holds(&view)) {
        let _ = timeout(Duration::from_millis(SHED_LOOK_MS), shared.views.changed()).await;
    }
}
