//! The rest of an EXEC's reply, from the first command that waits for other nodes.

use crate::worker::Later;
use crate::worker::session::Session;
use bytes::Bytes;
use crabcache_protocol::command::session::{ClientOp, ConfigOp, SessionOp};
use crabcache_protocol::resp::Output;
use futures_util::{StreamExt, stream};

/// Whether EXEC waits for the reply to this command. Such a command may therefore reply later even
/// without [`Call::may_wait`](crate::worker::Call::may_wait).
pub(crate) fn delays_exec(op: SessionOp) -> bool {
    match op {
        SessionOp::Client(op) => matches!(op, ClientOp::List | ClientOp::Kill | ClientOp::Unblock),
        SessionOp::Config(op) => matches!(op, ConfigOp::Get | ConfigOp::Set),
        SessionOp::Message(op) => op.changes_subscriptions(),
        SessionOp::Search(_) => true,
        _ => op.may_delay_exec(),
    }
}

/// Replies that are not available yet. Those between them collect in a temporary output.
pub(super) struct DelayedReplies {
    /// The connection's own output.
    earlier: Output,
    /// Each with its position in the temporary output.
    replies: Vec<(usize, Later)>,
}

impl DelayedReplies {
    /// Replaces `out` with a temporary output until [`DelayedReplies::finish`].
    pub(super) fn begin(out: &mut Output) -> DelayedReplies {
        DelayedReplies { earlier: std::mem::take(out), replies: Vec::new() }
    }

    pub(super) fn push(&mut self, reply: Later, out: &Output) {
        self.replies.push((out.len(), reply));
    }

    /// Makes the session wait for the replies, whose commands take effect one after another.
    pub(super) fn finish(self, session: &mut Session, out: &mut Output) {
        let mut known = Vec::new();
        std::mem::replace(out, self.earlier).move_to(&mut known);
        let (known, mut from, mut parts) = (Bytes::from(known), 0, Vec::<Later>::new());
        let end: Later = Box::pin(stream::empty());
        for (to, reply) in self.replies.into_iter().chain([(known.len(), end)]) {
            // An empty part would close the connection.
            parts.push(Box::pin(stream::iter((to > from).then(|| known.slice(from..to)))));
            parts.push(reply);
            from = to;
        }
        session.answer_as_a_whole(Vec::new(), Box::pin(stream::iter(parts).flatten()));
    }
}
