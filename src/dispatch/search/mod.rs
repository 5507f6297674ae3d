//! Runs a node's part of a search query, for a client of this node or of another one. Unlike other
//! commands on data, a query takes turns with the other work of its thread.

mod flush;
mod pace;
mod remote;

pub(super) use flush::IndexRemoval;
pub(crate) use pace::Pace;
pub(crate) use remote::{client_command, decode_part, is_query_part, query_part};

use super::{BufferCharge, Caller, Dispatch, NoSession, NodeContext, ReplyCondition, Rules, Tally};
use crate::clock;
use crate::engine::{Query, QueryStop};
use crate::limits::queries::{
    INFO_BUILD_MS_MAX, QUERIES_RUNNING_MAX, QUERY_DEFINITION_MS_MAX, RESULTS_BYTES_MAX,
};
use cluster::group_set::GroupSet;
use cluster::message::Undone;
use parking_lot::Mutex;
use search::{Operation, Partial, Request};
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Client libraries match these words.
const QUERY_TIMED_OUT: &str = "ERR Timeout limit was reached";
const BUILDING: &str = "LOADING the index is still being built";
const BUILD_PAUSED: &str =
    "LOADING the index is still being built, and a node has no free memory to finish it";
const CHANGING: &str = "TRYAGAIN the index is being changed or dropped";

/// What the queries of a node share.
pub(crate) struct Queries {
    /// Limits the long queries that run at once, and with them the delay of other clients.
    slots: Semaphore,
    /// The removal of the last flush's indexes.
    removal: Mutex<Option<IndexRemoval>>,
}

impl Default for Queries {
    fn default() -> Queries {
        Queries { slots: Semaphore::new(QUERIES_RUNNING_MAX), removal: Mutex::default() }
    }
}

/// What one node has found.
pub(crate) struct NodeResults {
    pub(crate) partial: Partial,
    /// Whether the node is so full that accesses decide what it evicts.
    pub(crate) counts_accesses: bool,
}

/// Why a node has no results.
pub(crate) enum QueryFailure {
    /// The query can be sent again, perhaps to another node.
    Retry(Undone),
    /// The client gets this error.
    Reply(String),
}

impl<T: Into<String>> From<T> for QueryFailure {
    fn from(text: T) -> QueryFailure {
        QueryFailure::Reply(text.into())
    }
}

/// When a query starts again.
enum Restart {
    /// As soon as it gets a slot.
    WithSlot,
    /// After a pause. If its time is up by then, it fails with this error.
    Later(&'static str),
}

impl NodeContext {
    /// Runs a query on groups that this node leads, or without a cluster on the whole database. The
    /// results are complete. They count against `charge`, and may be sent once the condition holds.
    pub(crate) async fn run_query(
        &self,
        (caller, request): (Caller, &Arc<Request>),
        groups: Option<&GroupSet>,
        pace: &mut Pace,
        charge: &mut BufferCharge,
    ) -> Result<(NodeResults, ReplyCondition), QueryFailure> {
        let engine = self.engine.database(caller.database);
        let mut slot = None;
        let query = loop {
            self.check_query_groups(groups).map_err(QueryFailure::Retry)?;
            let query = engine.query(request, groups, self.results_bytes_max());
            let is_info = request.operation() == Operation::Info;
            match self.attempt((query, is_info), slot.take(), pace, charge).await? {
                Ok(query) => break query,
                Err(restart) => {
                    charge.set(0);
                    match restart {
                        Restart::WithSlot => slot = Some(pace.acquire(&self.queries.slots).await?),
                        Restart::Later(error) => pace.sleep(error).await?,
                    }
                }
            }
        };
        self.check_query_groups(groups).map_err(QueryFailure::Retry)?;
        let condition = self.condition_of_query(caller, groups, pace).await?;
        let counts_accesses = query.counts_accesses;
        Ok((NodeResults { partial: query.finish(), counts_accesses }, condition))
    }

    /// Runs a query to its end. Its first turn needs no slot, so short queries never wait for long
    /// ones. If no slot is free after that, it gives up its memory and starts again later.
    async fn attempt<'a>(
        &'a self,
        (mut query, is_info): (Query<'a>, bool),
        mut slot: Option<SemaphorePermit<'a>>,
        pace: &mut Pace,
        charge: &mut BufferCharge,
    ) -> Result<Result<Query<'a>, Restart>, QueryFailure> {
        while let Some(shard) = query.next_shard() {
            query.needs_whole_index &= !is_info || pace.elapsed_ms() < INFO_BUILD_MS_MAX;
            let step = self.lock(shard).map(|mut shard| query.step(&mut shard, clock::now()));
            match step {
                Some(Ok(())) => {}
                // Without the lock, a long script holds the shard.
                None | Some(Err(QueryStop::Refilled)) => {
                    return Ok(Err(Restart::Later(QUERY_TIMED_OUT)));
                }
                Some(Err(QueryStop::BuildPaused)) if is_info => query.needs_whole_index = false,
                Some(Err(QueryStop::BuildPaused)) => return Ok(Err(Restart::Later(BUILD_PAUSED))),
                Some(Err(QueryStop::NoIndex)) if pace.elapsed_ms() < QUERY_DEFINITION_MS_MAX => {
                    return Ok(Err(Restart::Later(CHANGING)));
                }
                Some(Err(QueryStop::NoIndex)) => return Err(CHANGING.into()),
                Some(Err(QueryStop::Unserved)) => {
                    return Err(QueryFailure::Retry(Undone::Elsewhere));
                }
                Some(Err(QueryStop::Failed(error))) => return Err(error.to_string().into()),
            }
            self.charge_results(charge, query.bytes())?;
            if !pace.is_turn_over() || query.next_shard().is_none() {
                continue;
            }
            slot = slot.or_else(|| self.queries.slots.try_acquire().ok());
            if slot.is_none() {
                return Ok(Err(Restart::WithSlot));
            }
            pace.end_step()
                .await
                .map_err(|text| if query.is_building { BUILDING } else { text })?;
            if query.is_building {
                // A long build must not keep queries on other indexes from getting a slot.
                drop(slot);
                slot = Some(pace.acquire(&self.queries.slots).await.map_err(|_| BUILDING)?);
            }
        }
        Ok(Ok(query))
    }

    /// Checks that the node may answer for these groups now.
    fn check_query_groups(&self, groups: Option<&GroupSet>) -> Result<(), Undone> {
        let Some(groups) = groups else { return Ok(()) };
        let view = self.views.leased().ok_or(Undone::Refused)?;
        let is_closed = |group| !self.is_open(&view, group, clock::monotonic_nanos());
        if !groups.is_subset(view.primary_of()) {
            Err(Undone::Elsewhere)
        } else if view.has_sync(groups) && groups.iter().any(is_closed) {
            Err(Undone::NoReplicas)
        } else {
            Ok(())
        }
    }

    /// Like any read, a query must not reveal a write that a crash or a failover could still undo.
    async fn condition_of_query(
        &self,
        caller: Caller,
        groups: Option<&GroupSet>,
        pace: &mut Pace,
    ) -> Result<ReplyCondition, &'static str> {
        let (view, database) = (self.views.get(), caller.database);
        let is_sync = view.as_ref().is_some_and(|view| view.synchronous().contains(database));
        if !is_sync && !self.log.as_ref().is_some_and(|log| log.is_gating()) {
            return Ok(ReplyCondition::new(clock::monotonic_nanos()));
        }
        while self.script_holds_any(self.engine.shards_of(database)) {
            pace.sleep(QUERY_TIMED_OUT).await?;
        }
        let (mut tally, now) = (Tally::default(), clock::monotonic_nanos());
        let caller = (Caller { readonly: false, ..caller }, Rules::current(self), None);
        let mut dispatch = Dispatch::new(self, None, caller, view.as_deref(), &mut tally, now);
        dispatch.is_sampled = false;
        let covered = database.groups().filter(|it| groups.is_none_or(|all| all.contains(*it)));
        dispatch.touch_groups(covered, false, &mut NoSession);
        Ok(dispatch.condition)
    }

    /// The most memory that new results could take.
    pub(crate) fn results_bytes_max(&self) -> usize {
        self.buffers_left().for_results().min(RESULTS_BYTES_MAX)
    }

    /// Counts results among the client buffers. They may grow to as much as they leave free.
    pub(crate) fn charge_results(
        &self,
        charge: &mut BufferCharge,
        bytes: usize,
    ) -> Result<(), String> {
        let has_grown = charge.set(bytes) < bytes;
        match has_grown && bytes > self.results_bytes_max() {
            true => Err(search::Error::OutOfMemory.to_string()),
            false => Ok(()),
        }
    }
}
