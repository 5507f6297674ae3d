//! CRABCACHE INSIGHT and `/v1/insight`: gathers every node's report on prefixes and hit ratios.

mod present;

pub(super) use present::{escaped, may_see_key};

use super::Operator;
use super::peers::{PeerQuery, Peers};
use crate::dispatch::{Answer, encoded};
use crate::limits::commands::INSIGHT_REPLY_MS_MAX;
use crate::worker::{Pause, Session, Shared};
use cluster::database::{Database, PINNED_DATABASES};
use cluster::node::NodeId;
use crabcache_common::acl::User;
use crabcache_common::insight::Report;
use crabcache_common::insight::document::MissingReason;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::ReplyWriter;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

/// What a client or another node requests.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    /// `None` for all databases.
    pub(super) database: Option<u8>,
    /// Whether to start a new scan. The reply does not wait for it.
    pub(super) refresh: bool,
}

/// A node's number, with its report or the reason why there is none.
type NodeReport = (u64, Result<Report, MissingReason>);

impl Request {
    /// This node's report. Never waits for a shard.
    pub(super) fn report(self, shared: &Shared) -> Report {
        if self.refresh {
            shared.insight.refresh();
        }
        let report = shared.insight.report(self.database.and_then(Database::new));
        Report { other_memory: shared.other_memory(), ..report }
    }

    fn parse(args: Args<'_>) -> Result<Request, String> {
        let (mut request, mut words) = (Request::default(), args.iter());
        while let Some(word) = words.next() {
            if word.eq_ignore_ascii_case(b"REFRESH") {
                request.refresh = true;
            } else if word.eq_ignore_ascii_case(b"DB")
                && request.database.is_none()
                && let Some(value) = words.next()
            {
                let number = number::integer(value).and_then(|number| u8::try_from(number).ok());
                let invalid = || format!("ERR invalid database: expected 0 to {PINNED_DATABASES}");
                request.database =
                    Some(number.filter(|n| *n <= PINNED_DATABASES).ok_or_else(invalid)?);
            } else {
                return Err("ERR syntax error".into());
            }
        }
        Ok(request)
    }
}

impl Operator {
    /// Executes CRABCACHE INSIGHT, given the arguments after both names.
    pub(super) fn insight_command(
        &self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let request = Request::parse(args).inspect_err(|error| out.error(error)).ok()?;
        let (reports, user) = (self.gather_insight(request), session.client.restricted_user());
        let version = session.version;
        session.answer_later(async move {
            let json = present::json(reports.await, user.as_deref());
            encoded(version, |out| out.bulk(json.as_bytes()))
        });
        Some(Pause::Reply)
    }

    /// The JSON for the whole cluster, without the names that the user may not read.
    pub(super) async fn insight(&self, request: Request, user: &User) -> String {
        present::json(self.gather_insight(request).await, Some(user))
    }

    fn gather_insight(
        &self,
        request: Request,
    ) -> impl Future<Output = Vec<NodeReport>> + Send + use<> {
        let (me, others) = self.shared.views.get().map_or((0, Vec::new()), |view| {
            let members = view.state().nodes.iter().filter(|(_, node)| node.is_member());
            (view.me().number(), members.map(|(id, _)| *id).filter(|id| *id != view.me()).collect())
        });
        let (permits, peers) = (self.insight_requests.clone(), self.server.peers());
        async move {
            let _permit = permits.acquire().await;
            let own = request.report(&peers.shared);
            let mut reports =
                join_all(others.into_iter().map(|node| ask(&peers, node, request))).await;
            reports.push((me, Ok(own)));
            reports
        }
    }
}

async fn ask(peers: &Peers, node: NodeId, request: Request) -> NodeReport {
    let (query, patience) =
        (PeerQuery::Insight(request), Duration::from_millis(INSIGHT_REPLY_MS_MAX));
    let reply = timeout(patience, peers.ask_while_up(node, &query)).await.ok().flatten();
    let report = reply.and_then(|reply| serde_json::from_slice(&reply).ok());
    let is_up = peers.shared.views.get().is_some_and(|view| view.is_up(node));
    (node.number(), report.ok_or(if is_up { MissingReason::NoReply } else { MissingReason::Down }))
}
