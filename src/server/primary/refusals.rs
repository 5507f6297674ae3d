//! Returns the primary's `BUSY` or `OOM` for commands that the client's node would otherwise answer
//! alone: PING, changes of functions, and commands that are queued in a transaction. A node that
//! refuses commands tells the others, and only then do they ask it.

use crate::limits::primary::{REFUSING_KEPT_MS, REFUSING_REPEAT_MS};
use crate::server::Server;
use crate::server::peers::PeerQuery;
use crate::worker::{LaterRefusal, Session};
use crabcache_common::clock;
use crabcache_protocol::command::spec::{Spec, lookup_full};
use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Until when another node may refuse commands, in monotonic nanoseconds; 0 if none has done so.
#[derive(Default)]
pub(in crate::server) struct RefusalNotice(AtomicU64);

impl RefusalNotice {
    pub(in crate::server) fn renew(&self) {
        self.0.store(clock::monotonic_nanos() + REFUSING_KEPT_MS * 1_000_000, Relaxed);
    }

    pub(super) fn is_current(&self) -> bool {
        let until = self.0.load(Relaxed);
        until != 0 && clock::monotonic_nanos() < until
    }
}

impl Server {
    /// Tells the other nodes if this one has a busy script or a limit without space for data.
    /// Returns when it is time to call it again.
    pub async fn announce_refusals(&self) {
        let (status, mut pause) = (&self.shared.status, Duration::MAX);
        let flags = status.flags();
        if flags.is_busy() || flags.is_full() {
            self.peers().ask_all::<()>(&PeerQuery::Refusing).await;
            pause = Duration::from_millis(REFUSING_REPEAT_MS);
        }
        status.changed(flags, pause).await;
    }

    /// The error with which this node would refuse the command with this name now, if any.
    pub(in crate::server) fn refusal_for_peer(&self, name: &str) -> Option<Cow<'static, str>> {
        self.shared.refusal(lookup_full(name.as_bytes())?)
    }

    /// Asks the primary of the selected database whether it would refuse a command; `None` if there
    /// is no reason to ask.
    pub(in crate::server) fn ask_for_refusal(
        &self,
        spec: &Spec,
        session: &Session,
    ) -> Option<LaterRefusal> {
        if !self.refusal_notice.is_current() {
            return None;
        }
        let node = self.primary_of(session.database).filter(|primary| !primary.is_here())?.node;
        let (peers, query) = (self.peers(), PeerQuery::Refusal(spec.name.into()));
        Some(Box::pin(async move {
            serde_json::from_slice(&peers.ask_while_up(node, &query).await?).ok()?
        }))
    }
}
