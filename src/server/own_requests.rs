//! Runs the commands on data that another command needs, such as the DUMP of a MIGRATE. They go to
//! the primaries of their keys in a cluster, and straight to `dispatch` on a single node.

use crate::dispatch::{Caller, NoSession, Origin, RemoteRequest};
use crate::limits::commands::{OWN_REQUEST_RETRY_MS, OWN_REQUEST_WAIT_MS_MAX};
use crate::worker::Shared;
use bytes::Bytes;
use crabcache_common::clock;
use crabcache_protocol::command::spec::{self, CommandId};
use crabcache_protocol::resp::{Forwarding, Scope, Version};
use futures_util::StreamExt;
use std::sync::Arc;
use std::time::Duration;

/// Runs requests in the database that a client has selected, with all permissions.
pub(super) struct OwnRequests {
    pub(super) shared: Arc<Shared>,
    pub(super) caller: Caller,
    /// The client's command, for errors.
    command: &'static str,
}

impl OwnRequests {
    pub(super) fn new(shared: Arc<Shared>, client: Caller, command: &'static str) -> OwnRequests {
        let Caller { no_touch, database, numbering, .. } = client;
        let caller = Caller::remote(Origin::Loopback, Version::Resp2, false, no_touch);
        OwnRequests { shared, caller: Caller { database, numbering, ..caller }, command }
    }

    /// Runs a command whose arguments are keys of any slots.
    pub(super) async fn on_keys(&self, row: CommandId, keys: &[Vec<u8>]) -> Result<Bytes, String> {
        let (spec, mut request) = (spec::by_id(row), Forwarding::new(Version::Resp2, false));
        let mut words = vec![spec.name.as_bytes()];
        words.extend(keys.iter().map(Vec::as_slice));
        let scope = self.caller.database.group().map_or(Scope::Keys, Scope::Group);
        request.add(spec, scope, words.into_iter());
        self.run(request).await
    }

    /// Runs one command or transaction, and returns its reply.
    pub(super) async fn run(&self, request: Forwarding) -> Result<Bytes, String> {
        match self.shared.views.is_on() {
            true => Ok(self.shared.forward(self.caller, request).next().await.unwrap_or_default()),
            false => self.run_here(&request.requests).await,
        }
    }

    async fn run_here(&self, commands: &[u8]) -> Result<Bytes, String> {
        let (node, command) = (&self.shared.node, self.command);
        let request = RemoteRequest::transaction(self.caller, commands);
        let deadline = clock::monotonic_nanos() + OWN_REQUEST_WAIT_MS_MAX * 1_000_000;
        while clock::monotonic_nanos() < deadline {
            // The second half of the log's buffer is left to clients, which all stop when it is
            // full.
            if let Some(log) = node.log.as_deref().filter(|log| log.is_half_full()) {
                log.ring();
            } else if let Ok(done) = request.execute(node, None, &mut NoSession) {
                drop(done.wakeup);
                return match done.condition.wait(node).await {
                    true => Ok(done.replies.into()),
                    false => Err(format!("ERR {command} failed because the log was not written")),
                };
            }
            tokio::time::sleep(Duration::from_millis(OWN_REQUEST_RETRY_MS)).await;
        }
        Err(format!("ERR {command} timed out waiting for a pause, a script or the log"))
    }
}
