//! Supplies the clients for the findings `noisy_client` and `queue_in_cache`.

use super::Operator;
use crate::worker::Client;
use crabcache_common::acl::DEFAULT_USER;
use crabcache_common::vitals::{Finding, History, Sender};
use std::sync::Arc;

impl Operator {
    /// The finding, if it applies. A client is all connections of one user from one address.
    pub(super) fn noisy_client(&self, node: Option<u64>, history: &History) -> Option<Finding> {
        let sender = |client: &Arc<Client>| {
            let user = client.user();
            let name = user.as_ref().map_or(DEFAULT_USER, |user| user.name());
            let label = format!("user {name} at {}", client.peer.ip().to_canonical());
            Sender { id: client.id, client: label, commands: client.commands.get() }
        };
        let senders = || self.shared.clients.all().iter().map(sender).collect();
        self.noisy_clients.lock().look(node, history, senders)
    }

    /// The finding, if a client of this node of a cluster waits for jobs in database 0.
    pub(super) fn queue_in_cache(&self, node: Option<u64>) -> Option<Finding> {
        let client = self.shared.cache_queue.recent(&self.shared.clients)?;
        Some(Finding::queue_in_cache(node?, &client))
    }
}
