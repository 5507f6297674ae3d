//! Collects the parts of a client's query from all primaries of its database, and merges them.

use super::cursors::Owner;
use super::reply::{Found, Reply, Rows};
use super::{SearchCall, SearchState};
use crate::catalog::Edit;
use crate::dispatch::{
    Caller, Charged, MessageBuffer, NodeResults, Pace, QueryFailure, QueryPart, decode_parts,
    results_freed,
};
use crate::limits::queries::{DELETE_DOCUMENTS_MS_MAX, QUERY_RETRY_MS};
use crate::server::own_requests::OwnRequests;
use crate::worker::Shared;
use cluster::group_set::GroupSet;
use crabcache_common::clock;
use crabcache_engine::engine::Charge;
use crabcache_protocol::command::reply::errors::NOT_SERVED;
use crabcache_protocol::command::spec::{self, CommandId};
use crabcache_protocol::resp::outcomes;
use futures_util::{FutureExt, StreamExt};
use search::{Definition, KEYS_PER_NODE_MAX, Merge, Operation, Part, Request, Results};
use std::sync::Arc;
use std::time::Duration;

const TOUCH: CommandId = spec::id_of("touch");
const UNLINK: CommandId = spec::id_of("unlink");

const NOT_DURABLE: &str = "TRYAGAIN the results depend on writes that the log has not stored";
const DOCUMENTS_LEFT: &str = "ERR the index still has documents after ten minutes of deleting \
    them; stop its writers and repeat the command";

/// A query on the node of its client.
pub(super) struct ClientQuery {
    shared: Arc<Shared>,
    state: SearchState,
    caller: Caller,
    request: Arc<Request>,
    /// The request for other nodes; `None` without a cluster.
    part: Option<QueryPart>,
    /// Counts the query's text, parsed and encoded, while it waits.
    _charge: Charge,
}

impl ClientQuery {
    /// Parses the arguments that follow the name of the index.
    pub(super) fn new(
        SearchCall { server, call, session, .. }: &SearchCall<'_>,
        operation: Operation,
        definition: Arc<Definition>,
        args: &[&[u8]],
    ) -> Result<ClientQuery, String> {
        let (shared, state) = (server.shared.clone(), server.search.clone());
        let (request, mut _charge) =
            shared.parse_query(args, |args| Request::parse(operation, definition, args))?;
        let part_bytes = if shared.views.is_on() { Request::argument_bytes(args) } else { 0 };
        shared.charge_results(&mut _charge, request.bytes() + part_bytes)?;
        let part =
            shared.views.is_on().then(|| QueryPart::new(call.spec, request.definition(), args));
        let caller = session.caller();
        Ok(ClientQuery { shared, state, caller, request, part, _charge })
    }

    /// Runs a query, or FT.INFO.
    pub(super) async fn reply(self) -> Result<Reply, String> {
        let owner = Owner::new(&self.caller, self.request.definition());
        let open = |it| self.state.cursors.open(owner, it, self.shared.results_bytes_max());
        let cursor = self.request.cursor().map(open).transpose()?;
        let outcome = self.run().await;
        if outcome.is_err() {
            results_freed().await;
        }
        let (mut found, counts_accesses) = outcome?;
        if self.request.operation() == Operation::Info {
            found.set_cursors(self.state.cursors.counts(owner));
        }
        if counts_accesses && !self.caller.no_touch {
            self.touch(found.keys());
        }
        Ok(Reply::Rows(Box::new(Rows::new(found, cursor))))
    }

    /// Runs FT.DROPINDEX DD. The index is dropped last, so that a failed command can be repeated.
    pub(super) async fn drop_with_documents(self) -> Result<Reply, String> {
        let deadline_ms = clock::boot_millis() + DELETE_DOCUMENTS_MS_MAX;
        loop {
            let (found, _) = self.run().await?;
            let (keys, is_index_complete) = (found.keys(), found.is_index_complete());
            drop(found);
            results_freed().await;
            if !keys.is_empty() {
                let reply = self.own_requests("FT.DROPINDEX").on_keys(UNLINK, &keys).await?;
                outcomes(&reply).next().flatten().map_or(Ok(()), Err)?;
            } else if !is_index_complete {
                tokio::time::sleep(Duration::from_millis(QUERY_RETRY_MS)).await;
            }
            if is_index_complete && keys.len() < KEYS_PER_NODE_MAX {
                break;
            }
            if clock::boot_millis() > deadline_ms {
                return Err(DOCUMENTS_LEFT.into());
            }
            Pace::yield_turn().await;
        }
        let name = self.request.definition().name().into();
        self.shared.catalog.change(Edit::Drop(self.caller.database, name)).await?;
        Ok(Reply::Ok)
    }

    /// Returns the results, and whether any node counts accesses.
    async fn run(&self) -> Result<(Found, bool), String> {
        let mut pace = Pace::new(self.request.timeout_ms());
        let (node, bytes_max) = (&self.shared.node, self.shared.results_bytes_max());
        let parts = match self.run_here(&mut pace).await? {
            Some(whole) => whole,
            None => self.run_everywhere(&mut pace).await?,
        };
        let counts_accesses = parts.counts_accesses;
        let mut merge = parts.map(|it| Merge::new(self.request.clone(), it.partials, bytes_max));
        loop {
            if let Some(results) = merge.step().map_err(|error| error.to_string())? {
                let mut found = merge.map(|_| results);
                found.measure(node, Results::bytes)?;
                return Ok((found, counts_accesses));
            }
            merge.measure(node, Merge::bytes)?;
            merge.end_step(&mut pace).await?;
        }
    }

    /// Runs the whole query on this node; `None` unless it leads the whole database.
    async fn run_here(&self, pace: &mut Pace) -> Result<Option<Charged<NodeResults>>, String> {
        let node = &self.shared.node;
        let groups = node.views.is_on().then(|| GroupSet::of(self.caller.database));
        match node.run_query((self.caller, &self.request), groups.as_ref(), pace).await {
            Ok((results, condition)) => match condition.wait(node).await {
                false if groups.is_none() => Err(NOT_DURABLE.into()),
                is_valid => Ok(is_valid.then_some(results)),
            },
            Err(QueryFailure::Retry(_)) => Ok(None),
            Err(QueryFailure::Reply(text)) => Err(text),
        }
    }

    /// Scores of several nodes are comparable only if they come from the same statistics.
    async fn run_everywhere(&self, pace: &mut Pace) -> Result<Charged<NodeResults>, String> {
        let part = match self.request.ranks_by_words() && !self.caller.database.is_pinned() {
            true => Part::scoring(&self.run_part(&Part::counting(), pace).await?.partials),
            false => Part::default(),
        };
        self.run_part(&part, pace).await
    }

    /// Has each group covered exactly once, by its primary.
    async fn run_part(&self, part: &Part, pace: &mut Pace) -> Result<Charged<NodeResults>, String> {
        let part = self.part.as_ref().ok_or(NOT_SERVED)?.request(part);
        let replies = self.shared.forward(self.caller, part).map(MessageBuffer);
        let replies = pace.wait_for(replies.collect()).await?;
        decode_parts(&self.shared.node, replies, pace).await
    }

    /// Counts the returned documents as accesses. The client does not wait for other nodes.
    fn touch(&self, keys: Vec<Vec<u8>>) {
        let permit = self.state.touches.clone().try_acquire_owned();
        let Some(permit) = permit.ok().filter(|_| !keys.is_empty()) else { return };
        let requests = self.own_requests("FT.SEARCH");
        let mut touch = Box::pin(async move {
            // A lost access only makes the eviction of its key a little more likely.
            let _ = requests.on_keys(TOUCH, &keys).await;
            drop(permit);
        });
        if touch.as_mut().now_or_never().is_none() {
            tokio::spawn(touch);
        }
    }

    fn own_requests(&self, command: &'static str) -> OwnRequests {
        OwnRequests::new(self.shared.clone(), self.caller, command)
    }
}
