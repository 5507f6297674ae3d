//! What a node does in each role: it follows the active cluster, ends a switchover that takes too
//! long, and disconnects its clients when writes no longer belong here.

use super::Standby;
use crate::limits::standby::RECONNECT_MS;
use crate::limits::{DEMOTED_CLOSE_MS, ROLE_CHECK_MS};
use cluster::standby::{Pairing, Role};
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

impl Standby {
    /// Acts on each role until the next one. Never returns.
    pub(super) async fn act_on_roles(self: &Arc<Standby>) {
        let (mut pairings, mut was_source) = (self.pairing.subscribe(), false);
        loop {
            let pairing = *pairings.borrow_and_update();
            // The default is also what a node has before it knows its cluster's state.
            let is_source = pairing.role.is_source() && pairing != Pairing::default();
            if std::mem::replace(&mut was_source, is_source) && !is_source {
                tokio::task::spawn_local(self.clone().disconnect_clients());
            }
            tokio::select! {
                _ = pairings.changed() => {}
                () = self.act(pairing) => {}
            }
        }
    }

    async fn act(self: &Arc<Standby>, pairing: Pairing) {
        match pairing.role {
            Role::Standby => self.follow(pairing).await,
            // Every node keeps this time, since the node that began the switchover may be gone.
            Role::Draining { id, timeout_ms } => {
                sleep(Duration::from_millis(timeout_ms)).await;
                tracing::warn!(timeout_ms, "the switchover has timed out; resuming writes");
                while let Some(resumed) = pairing.resume(id)
                    && self.commit(resumed).await.is_err()
                {
                    sleep(Duration::from_millis(RECONNECT_MS)).await;
                }
            }
            Role::Active | Role::Superseded => {}
        }
        std::future::pending().await
    }

    /// Closes the connections of applications, which then look for the active cluster. Replies that
    /// are under way have time to leave first.
    async fn disconnect_clients(self: Arc<Standby>) {
        let mut clients = self.shared.clients.all();
        for _ in 0..DEMOTED_CLOSE_MS.div_ceil(ROLE_CHECK_MS) {
            clients.iter().for_each(|client| self.shared.waiters.unblock_demoted(client.id));
            sleep(Duration::from_millis(ROLE_CHECK_MS)).await;
        }
        clients.retain(|client| {
            let op = client.last_command().and_then(|id| spec::by_id(id).session_op());
            !matches!(op, Some(SessionOp::Standby(_) | SessionOp::Crabcache(_)))
        });
        clients.iter().for_each(|client| client.abort());
    }
}
