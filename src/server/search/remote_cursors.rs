//! Reads and deletes a cursor through another node than the one that has its rows.

use super::cursors::{Action, Owner};
use super::reply::{Reply, Rows};
use crate::dispatch::Answer;
use crate::limits::queries::{REMOTE_CURSOR_BYTES, REMOTE_CURSOR_ROW_BYTES_MAX};
use crate::server::Server;
use crate::server::peers::{PeerQuery, Peers};
use bytes::Bytes;
use cluster::database::Database;
use cluster::node::NodeId;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::resp::Version;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use serde::{Deserialize, Serialize};

const ROW_TOO_LARGE: &str = "ERR the next row is too large to be read through another node";
const NO_REPLY: &str =
    "ERR a node did not reply, so the cursor may have skipped rows: repeat the query";

/// FT.CURSOR, with what tells its owner. The sender has checked the user's rights.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::server) struct CursorQuery {
    pub(super) id: u64,
    pub(super) action: Action,
    pub(super) user: Vec<u8>,
    pub(super) database: u8,
    pub(super) fingerprint: u64,
    pub(super) is_resp3: bool,
}

impl CursorQuery {
    /// Asks all other nodes, and returns the reply of the one that has the cursor.
    pub(super) async fn send(self, peers: Peers) -> Result<Reply, String> {
        let (action, query) = (self.action, PeerQuery::Cursor(self));
        let nodes = peers.up().into_iter().filter_map(NodeId::new);
        let replies: FuturesUnordered<_> =
            nodes.map(|node| peers.ask_while_up(node, &query)).collect();
        Ok(Reply::Encoded(reply_of_owner(action, replies).await?))
    }

    /// The reply in RESP, which is empty unless this node has the cursor.
    pub(in crate::server) fn answer(&self, server: &Server) -> Option<Bytes> {
        let user = server.shared.acl.users().by_name(&self.user)?.id();
        let (database, fingerprint) = (Database::new(self.database)?, self.fingerprint);
        let owner = Owner { user, database, fingerprint };
        let Some((found, cursor)) = server.search.cursors.take(self.id, owner, self.action) else {
            return Some(Bytes::new());
        };
        let version = if self.is_resp3 { Version::Resp3 } else { Version::Resp2 };
        Some(Answer::encode(version, |out| {
            if self.action == Action::Delete {
                return out.simple("OK");
            }
            if !found.is_exhausted() && found.rows_within(REMOTE_CURSOR_ROW_BYTES_MAX) == 0 {
                cursor.keep(found);
                return out.error(ROW_TOO_LARGE);
            }
            let rows_max = found.rows_within(REMOTE_CURSOR_BYTES).max(1);
            let rows = Rows::new(found, Some(cursor)).at_most(rows_max);
            Reply::Rows(Box::new(rows)).write_whole(out);
        }))
    }
}

/// The first reply that is not empty. A node without a reply may have read from the cursor.
async fn reply_of_owner(
    action: Action,
    mut replies: impl Stream<Item = Option<Bytes>> + Unpin,
) -> Result<Bytes, &'static str> {
    let mut error = action.not_found();
    while let Some(reply) = replies.next().await {
        match reply {
            Some(reply) if !reply.is_empty() => return Ok(reply),
            None if action != Action::Delete => error = NO_REPLY,
            Some(_) | None => {}
        }
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use super::{Action, Bytes, NO_REPLY, reply_of_owner};
    use futures_util::{FutureExt, stream};

    #[test]
    fn a_lost_reply_is_not_reported_as_a_missing_cursor() {
        let read = |replies: [Option<&'static str>; 2]| {
            let replies = stream::iter(replies.map(|it| it.map(Bytes::from)));
            reply_of_owner(Action::Read { count: None }, replies)
                .now_or_never()
                .expect("no waiting")
        };
        assert_eq!(read([Some(""), Some("")]), Err("Cursor not found"));
        assert_eq!(read([None, Some("")]), Err(NO_REPLY));
        assert_eq!(read([None, Some("rows")]), Ok(Bytes::from("rows")));
    }
}
