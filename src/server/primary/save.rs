//! SAVE on the primary. A snapshot can take longer than a query may, so one query begins it and
//! further ones wait for it.

use super::{NO_REPLY, Primary};
use crate::dispatch::encoded;
use crate::limits::primary::SAVE_STEP_MS_MAX;
use crate::server::Server;
use crate::server::peers::PeerQuery;
use crate::server::saving::OFF;
use bytes::Bytes;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::resp::Version;
use crabcache_wal::wal::snapshotter::Purpose;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::runtime::Handle;

/// The reply to [`PeerQuery::Save`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::server) enum SaveProgress {
    /// The snapshot with this number is not written yet.
    Writing(u64),
    Written,
    /// The error for the client.
    Failed(String),
}

impl Server {
    /// Waits briefly for a snapshot. Without a number, it begins one.
    pub(in crate::server) fn save_for_peer(&self, number: Option<u64>) -> SaveProgress {
        let snapshots = match number {
            Some(_) => self.snapshots.as_ref().ok_or(OFF),
            None => self.idle_snapshotter(),
        };
        let snapshots = match snapshots {
            Ok(snapshots) => snapshots,
            Err(text) => return SaveProgress::Failed(text.into()),
        };
        let number = number.unwrap_or_else(|| snapshots.begin_next(Purpose::Save));
        let step = Duration::from_millis(SAVE_STEP_MS_MAX);
        match Handle::current().block_on(tokio::time::timeout(step, snapshots.written(number))) {
            Ok(Ok(())) => SaveProgress::Written,
            Ok(Err(error)) => SaveProgress::Failed(format!("ERR save failed: {error}")),
            Err(_) => SaveProgress::Writing(number),
        }
    }
}

impl Primary {
    /// SAVE. It waits as long as the primary is up and writing.
    pub(super) async fn save(self, version: Version) -> Bytes {
        let (peers, mut begun) = (self.server.peers(), None);
        let error = loop {
            let reply = peers.ask_while_up(self.node, &PeerQuery::Save(begun)).await;
            match reply.and_then(|reply| serde_json::from_slice(&reply).ok()) {
                Some(SaveProgress::Writing(number)) => begun = Some(number),
                Some(SaveProgress::Written) => return encoded(version, |out| out.simple("OK")),
                Some(SaveProgress::Failed(text)) => break text,
                None => break format!("ERR save failed: {NO_REPLY}"),
            }
        };
        encoded(version, |out| out.error(&error))
    }
}
