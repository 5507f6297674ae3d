//! Bounds the replies of a transaction, which cannot pause until the client has received some.
//!
//! Reads are refused once the buffers are full. Other commands must still run, and their replies
//! are kept, because a popped element exists nowhere else. Only when the replies are larger than
//! all data can be, a long one is replaced by an error.

use super::{Answer, Dispatch, Origin, Plan};
use crate::command::reply::errors::{HANDED_OVER, LONG_TRANSACTION, REPLY_DROPPED};
use crate::command::reply::{Buffering, ReplyWriter};
use crate::command::spec::Spec;
use crate::engine::Transaction;
use crate::limits::commands::{
    TRANSACTION_REPLIES_BYTES_MIN, TRANSACTION_REPLIES_BYTES_UNBOUNDED,
    TRANSACTION_SHORT_REPLY_BYTES_MAX,
};
use crate::limits::{
    FORWARD_REPLY_BYTES_MAX, PEER_DATA_MESSAGE_BYTES_MAX, VALUE_BYTES_MAX_RELAXED,
};
use crate::resp::Mark;

/// The length of a forwarded transaction's replies, including values sent by reference, after which
/// one more value of any size still fits into a message.
const REMOTE_REPLY_BYTES_MAX: usize =
    PEER_DATA_MESSAGE_BYTES_MAX - VALUE_BYTES_MAX_RELAXED - 2 * FORWARD_REPLY_BYTES_MAX;

/// The start of a reply that follows too many others.
pub(crate) struct ExcessReply {
    mark: Mark,
    output_len: usize,
}

impl ExcessReply {
    /// Replaces the reply that was written since by an error, unless it is short.
    pub(crate) fn drop_if_long(self, out: &mut Answer<'_>) {
        if out.output().len() > self.output_len + TRANSACTION_SHORT_REPLY_BYTES_MAX {
            out.output().rollback(self.mark);
            out.error(REPLY_DROPPED);
        }
    }
}

/// Whether the next command on data needs [`Dispatch::execute_after_long_replies`].
#[inline]
pub(super) fn has_long_replies(out: &mut Answer<'_>) -> bool {
    out.room() == 0 || out.output().len() >= TRANSACTION_REPLIES_BYTES_MIN
}

impl Dispatch<'_> {
    /// Executes or refuses a queued command on data when the earlier replies are long.
    #[cold]
    pub(super) fn execute_after_long_replies(
        &self,
        spec: &Spec,
        plan: &Plan<'_>,
        transaction: &mut Transaction<'_>,
        out: &mut Answer<'_>,
    ) {
        let excess = self.excess_reply(out);
        let is_full = out.room() == 0
            || excess.is_some()
            || self.caller.origin != Origin::Client && out.output().len() >= REMOTE_REPLY_BYTES_MAX;
        if is_full && !spec.is_write() {
            out.error(LONG_TRANSACTION);
        } else if self.execute_locked(plan, transaction, out).is_err() {
            out.error(HANDED_OVER);
        } else if let Some(excess) = excess {
            excess.drop_if_long(out);
        }
    }

    /// Marks the start of the next reply, if the earlier ones take more than the memory limit.
    pub(crate) fn excess_reply(&self, out: &mut Answer<'_>) -> Option<ExcessReply> {
        let engine = &self.node.engine;
        let limit = engine.max_memory().unwrap_or(TRANSACTION_REPLIES_BYTES_UNBOUNDED);
        let limit = limit.max(TRANSACTION_REPLIES_BYTES_MIN as u64);
        let copies_values = out.buffering() == Buffering::Copied;
        let output = out.output();
        // A value that is sent by reference takes memory of its own once its key has changed.
        let is_over = output.len() as u64 > limit
            && (copies_values || output.copied_bytes() as u64 + engine.loose_bytes() > limit);
        is_over.then(|| ExcessReply { mark: output.mark(), output_len: output.len() })
    }
}
