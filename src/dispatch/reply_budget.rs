//! Bounds the replies of a transaction, which cannot pause until the client has received some.
//!
//! Before its first write, a transaction is refused if its replies do not fit beside those that
//! other clients have not read. After that, every command runs and other clients no longer matter.
//! Only if replies that could not be foreseen outgrow the node are further long ones dropped.

use super::{Answer, Dispatch, Origin};
use crate::limits::commands::{
    TRANSACTION_FORWARDED_REPLIES_BYTES_MAX, TRANSACTION_REPLIES_BYTES_MIN,
    TRANSACTION_SHORT_REPLY_BYTES_MAX,
};
use crabcache_engine::engine::{Engine, ReplyLimit};
use crabcache_engine::limits::with_forecast_margin;
use crabcache_protocol::command::reply::errors::REPLY_DROPPED;
use crabcache_protocol::command::reply::{Buffering, ReplyWriter};
use crabcache_protocol::resp::Mark;

/// The memory for the replies of one transaction.
#[derive(Clone, Copy)]
pub(crate) struct ReplyBudget {
    /// What the replies may take for the transaction to begin.
    pub(super) limit: ReplyLimit,
    /// What they may take once it has written.
    ceiling: u64,
    /// The most that can be sent to the caller.
    transferable: u64,
    /// The length of the output before them, and how much of that was copied.
    start_len: usize,
    start_copied: usize,
}

/// The start of a reply that follows too many others.
pub(crate) struct ExcessReply {
    mark: Mark,
    output_len: usize,
}

impl ExcessReply {
    /// Replaces the reply that was written since by an error, unless it is short.
    #[cold]
    pub(crate) fn drop_if_long(self, out: &mut Answer<'_>) {
        if out.output().len() > self.output_len + TRANSACTION_SHORT_REPLY_BYTES_MAX {
            out.output().rollback(self.mark);
            out.error(REPLY_DROPPED);
        }
    }
}

impl Dispatch<'_> {
    /// The budget of a transaction whose replies are written to `out` next.
    #[inline]
    pub(crate) fn reply_budget(&self, out: &mut Answer<'_>) -> ReplyBudget {
        let working = self.engine.transaction_reply_bytes();
        let most = match self.caller.origin {
            Origin::Peer => TRANSACTION_FORWARDED_REPLIES_BYTES_MAX,
            Origin::Client | Origin::Loopback => u64::MAX,
        };
        let free = working.saturating_sub(self.node.buffers.used());
        ReplyBudget {
            limit: ReplyLimit {
                bytes: free.clamp(TRANSACTION_REPLIES_BYTES_MIN, most),
                copies_values: out.buffering() == Buffering::Copied || self.caller.is_http,
            },
            ceiling: with_forecast_margin(working).min(most),
            transferable: most,
            start_len: out.output().len(),
            start_copied: out.output().copied_bytes(),
        }
    }
}

impl ReplyBudget {
    /// The answer to which the commands write.
    #[inline]
    pub(super) fn answer<'a>(&self, out: &'a mut Answer<'_>) -> Answer<'a> {
        out.with_limit(self.start_copied.saturating_add(self.ceiling as usize))
    }

    /// Whether the replies so far are too long for a transaction that can still be refused.
    pub(super) fn is_spent(&self, engine: &Engine, out: &mut Answer<'_>) -> bool {
        self.exceeds(self.limit.bytes, engine, out)
    }

    /// Marks the start of the next reply, if the earlier ones exceed the ceiling. The reply of a
    /// command that `may_write` can be the only copy of what it removes, so it is kept until the
    /// replies are also larger than all the data that the node can hold.
    #[inline]
    pub(crate) fn excess(
        &self,
        engine: &Engine,
        may_write: impl FnOnce() -> bool,
        out: &mut Answer<'_>,
    ) -> Option<ExcessReply> {
        let removable = || engine.max_memory().unwrap_or(0).min(self.transferable);
        (self.exceeds(self.ceiling, engine, out)
            && (!may_write() || self.exceeds(removable(), engine, out)))
        .then(|| ExcessReply { mark: out.output().mark(), output_len: out.output().len() })
    }

    #[inline]
    fn exceeds(&self, bytes: u64, engine: &Engine, out: &mut Answer<'_>) -> bool {
        let output = out.output();
        let copied = || output.copied_bytes().saturating_sub(self.start_copied) as u64;
        // A value that is sent by reference takes memory of its own once its key has changed.
        output.len().saturating_sub(self.start_len) as u64 > bytes
            && (self.limit.copies_values || copied() + engine.loose_bytes() > bytes)
    }
}
