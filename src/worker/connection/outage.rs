//! Closes connections to pinned databases when the node cannot serve them, as a Redis that died
//! would. Their applications treat the cluster's errors as fatal, but know how to reconnect, and
//! ask a Sentinel again only after a disconnect.

use crate::dispatch::is_outage;
use crate::worker::Worker;
use crate::worker::clients::Client;
use crabcache_common::clock;
use crabcache_protocol::resp::{outcomes, value_end};

/// The replies before the first one that reports an outage; `None` if there is no such reply.
pub(crate) fn replies_before_outage(replies: &[u8]) -> Option<&[u8]> {
    let count = outcomes(replies).position(|error| error.is_some_and(is_outage))?;
    let end = (0..count).try_fold(0, |at, _| value_end(replies, at))?;
    replies.get(..end)
}

/// Closes idle, blocked and subscribed connections too, once the node has lost its lease.
#[derive(Default)]
pub(crate) struct LeaseWatch {
    /// Whether the node had no lease at the last check.
    was_missing: bool,
}

impl LeaseWatch {
    /// Checks the lease. A lapse that only one check sees closes nothing.
    pub(crate) fn check(&mut self, worker: &Worker) {
        let is_missing = worker.shared.views.get().is_some_and(|view| !view.is_leased());
        if !std::mem::replace(&mut self.was_missing, is_missing) || !is_missing {
            return;
        }
        let judge = |client: &Client| client.closes_in_outage().then_some("this node has no lease");
        for (client, reason) in worker.shared.clients.late(worker.index, judge) {
            if let Some(more) = worker.log_limiter.pass(clock::monotonic_nanos()) {
                let (id, peer) = (client.id, client.peer);
                tracing::warn!(id, %peer, more, "closing a connection: {reason}");
            }
            worker.fail_unanswered(&client);
            client.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::replies_before_outage;
    use crabcache_protocol::command::reply::errors::HANDED_OVER;

    #[test]
    fn replies_end_before_the_first_outage() {
        let before = "+OK\r\n-ERR no\r\n$12\r\n-UNCERTAIN x\r\n";
        assert_eq!(replies_before_outage(before.as_bytes()), None);
        for outage in ["UNCERTAIN perhaps", "CLUSTERDOWN no", HANDED_OVER] {
            let replies = format!("{before}-{outage}\r\n:1\r\n");
            assert_eq!(replies_before_outage(replies.as_bytes()), Some(before.as_bytes()));
        }
    }
}
