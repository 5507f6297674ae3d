//! Supplies the clients' counters for the finding `noisy_client`.

use super::Server;
use crate::worker::Client;
use crabcache_common::acl::DEFAULT_USER;
use crabcache_common::vitals::{Finding, History, Sender};
use std::sync::Arc;

impl Server {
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
}
