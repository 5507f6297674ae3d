//! Asks primaries to evict the huge keys whose replicas fill this node. The engine chooses them.

use crate::limits::LAG_TELL_MS;
use crate::worker::Shared;
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_control::peer::{Answer, Endpoint};
use std::sync::Arc;
use std::time::Duration;

/// Sends the requests of one round.
pub(super) fn request_evictions(shared: &Shared, endpoint: &Endpoint) {
    let Some(view) = shared.views.get() else { return };
    for key in shared.engine.replicas_to_evict() {
        let group = Database::SPREAD.group_of(&key);
        // A replica that is about to be dropped is no reason to evict.
        let stays = view.state().group(group).target.contains(&view.me());
        let Some(primary) = view.topology().owner(group).filter(|_| stays) else { continue };
        let (endpoint, longest) = (endpoint.clone(), Duration::from_millis(LAG_TELL_MS));
        tokio::spawn(async move {
            // The next round repeats a request that is lost.
            let _ = endpoint.call(primary, CallKind::Evict.number(), key.into(), longest).await;
        });
    }
}

/// Answers a call of [`CallKind::Evict`].
pub(super) fn answer(shared: Arc<Shared>, key: Bytes) -> Answer {
    Box::pin(async move {
        shared.engine.evict_for_replica(&key, clock::now());
        Some(Bytes::new())
    })
}
