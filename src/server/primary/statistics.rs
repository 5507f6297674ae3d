//! Statistics to which both the client's node and the primary contribute.

use super::{PeerCommand, Primary};
use crate::dispatch::encoded;
use crate::server::peers::PeerQuery;
use crate::server::reports::{latency_events, sources_to_reset};
use crate::worker::{Source, Spikes};
use bytes::Bytes;
use crabcache_common::acl::LogEntry;
use crabcache_common::metrics::ScriptCalls;
use crabcache_protocol::command::session::LatencyOp;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

impl Primary {
    /// A subcommand of LATENCY about the events of both nodes.
    pub(super) async fn latency(self, op: LatencyOp, command: PeerCommand) -> Bytes {
        let reset = command.with_args(|args| sources_to_reset(op, args.from(2)));
        let mut all = self.server.shared.latency.read_and_reset(&reset);
        let theirs: BTreeMap<Source, Spikes> = self.query(PeerQuery::Latency { reset }).await;
        theirs
            .into_iter()
            .for_each(|(source, spikes)| all.entry(source).or_default().merge(spikes));
        command.with_args(|args| {
            encoded(command.version(), |out| latency_events(op, args.from(2), &all, out))
        })
    }

    /// What the primary has counted for forwarded scripts.
    pub(in crate::server) async fn script_calls(self) -> ScriptCalls {
        self.query(PeerQuery::ScriptCalls).await
    }

    /// What the primary has denied to scripts, unless `reset` deletes that.
    pub(in crate::server) async fn script_denials(self, reset: bool) -> Vec<LogEntry> {
        self.query(PeerQuery::ScriptDenials { reset }).await
    }

    /// The primary's reply; an empty one if it sends none.
    async fn query<T: DeserializeOwned + Default>(&self, query: PeerQuery) -> T {
        let reply = self.server.peers().ask_while_up(self.node, &query).await;
        reply.and_then(|reply| serde_json::from_slice(&reply).ok()).unwrap_or_default()
    }
}
