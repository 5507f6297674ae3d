//! Lists event streams among the clients, although no worker serves them.

use super::clients::{Entry, Opening};
use super::{RemoteClient, Shared};
use crate::guard::AddressRefusal;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_protocol::command::spec::{self, CommandId};
use std::sync::Arc;

const SUBSCRIBE: CommandId = spec::id_of("subscribe");

/// Keeps a stream in CLIENT LIST, and counts it for its address, until it is dropped.
#[derive(Debug)]
pub(crate) struct StreamClient(Entry);

impl StreamClient {
    /// Lists the stream in place of the connection to a worker that its request has used.
    pub(crate) fn open(
        shared: &Shared,
        remote: &RemoteClient,
        user: Arc<User>,
    ) -> Result<StreamClient, AddressRefusal> {
        let RemoteClient { peer, local, is_proxied, certificate_names, request } = remote.clone();
        // The worker may not have noticed yet that this connection has ended.
        let previous = request.lock().client.upgrade();
        if let Some(previous) = previous {
            previous.release_address();
            previous.set_lingering();
        }
        let admitted = shared.guard.addresses.admit(peer.ip(), is_proxied);
        let permit = admitted.inspect_err(|refusal| shared.guard.report_refusal(refusal))?;
        let nanos = clock::monotonic_nanos();
        let opening = Opening { peer, local, fd: -1, worker: 0, nanos, authenticated: true };
        let entry = shared.clients.open_stream(opening);
        entry.set_origin(Some(permit), is_proxied, certificate_names, Some(request));
        entry.client().set_user(Some(user));
        entry.client().set_subscriber(true);
        entry.client().set_last_command(SUBSCRIBE);
        Ok(StreamClient(entry))
    }

    /// Whether the stream was ended from outside, as by CLIENT KILL.
    pub(crate) fn is_ended(&self) -> bool {
        self.0.client().is_ended()
    }
}
