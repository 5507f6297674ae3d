//! Waits until the other nodes have put a version of the libraries or indexes in force.
//!
//! ```text
//! call   version u64, with an empty reply once the node has that version or a later one
//! ```

use crate::worker::Shared;
use bytes::{Buf, Bytes};
use cluster::call::CallKind;
use crabcache_control::peer::{Answer, Endpoint};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Both sides of one kind of call.
pub(super) struct Spread {
    pub(super) kind: CallKind,
    pub(super) wait_ms_max: u64,
}

impl Spread {
    /// Waits until the other nodes that are up have this version, for a limited time.
    pub(super) async fn wait(&self, shared: &Shared, endpoint: &Endpoint, version: u64) {
        let Some(view) = shared.views.get() else { return };
        let nodes = view.state().nodes.iter().filter(|(_, node)| node.is_member());
        let others = nodes.map(|(id, _)| *id).filter(|id| *id != view.me() && view.is_up(*id));
        let longest = Duration::from_millis(self.wait_ms_max);
        let body = Bytes::copy_from_slice(&version.to_le_bytes());
        let call = |node| endpoint.call(node, self.kind.number(), body.clone(), longest);
        join_all(others.map(call).collect::<Vec<_>>()).await;
    }

    /// Replies to another node's call once the version that is `in_force` here is new enough.
    pub(super) fn answer(&self, in_force: &watch::Sender<u64>, mut body: Bytes) -> Answer {
        let mut in_force = in_force.subscribe();
        let longest = Duration::from_millis(self.wait_ms_max);
        Box::pin(async move {
            let version = body.try_get_u64_le().ok()?;
            let is_here = timeout(longest, in_force.wait_for(|own| *own >= version)).await;
            matches!(is_here, Ok(Ok(_))).then(Bytes::new)
        })
    }
}
