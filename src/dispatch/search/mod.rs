//! Runs a node's part of a search query, for a client of this node or of another one. Unlike other
//! commands on data, a query takes turns with the other work of its thread.

mod charged;
mod flush;
mod pace;
mod remote;

pub(crate) use charged::{Charged, MessageBuffer, results_freed};
pub(super) use flush::IndexRemoval;
pub(crate) use pace::Pace;
pub(super) use remote::PART;
pub(crate) use remote::{QueryPart, decode_parts};

use super::{Caller, Dispatch, NoSession, NodeContext, ReplyCondition, Rules, Tally};
use crate::limits::queries::{
    INFO_BUILD_STEPS_MAX, QUERIES_RUNNING_MAX, QUERY_DEFINITION_MS_MAX, RESULTS_BYTES_MAX,
};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::message::Undone;
use crabcache_common::clock;
use crabcache_engine::engine::{Charge, Query, QueryStop};
use parking_lot::Mutex;
use search::{Operation, Partial, Request};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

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
    /// For each database's last flush, the version of the definitions and their removal.
    removals: Mutex<BTreeMap<Database, (u64, IndexRemoval)>>,
}

impl Default for Queries {
    fn default() -> Queries {
        Queries { slots: Semaphore::new(QUERIES_RUNNING_MAX), removals: Mutex::default() }
    }
}

/// What one or more nodes have found.
#[derive(Default)]
pub(crate) struct NodeResults {
    /// One for each node.
    pub(crate) partials: Vec<Partial>,
    /// Whether any of them is so full that accesses decide what it evicts.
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

/// If a step has to be repeated after a pause, returns the error for the case that time runs out.
fn reason_to_wait(
    step: Option<Result<(), QueryStop>>,
    pace: &Pace,
) -> Result<Option<&'static str>, QueryFailure> {
    match step {
        Some(Ok(())) => Ok(None),
        // Without a step, a long script holds the shard.
        None | Some(Err(QueryStop::Refilled)) => Ok(Some(QUERY_TIMED_OUT)),
        Some(Err(QueryStop::BuildPaused)) => Ok(Some(BUILD_PAUSED)),
        Some(Err(QueryStop::NoIndex)) if pace.elapsed_ms() < QUERY_DEFINITION_MS_MAX => {
            Ok(Some(CHANGING))
        }
        Some(Err(QueryStop::NoIndex)) => Err(CHANGING.into()),
        Some(Err(QueryStop::Unserved)) => Err(QueryFailure::Retry(Undone::Elsewhere)),
        Some(Err(QueryStop::Failed(error))) => Err(error.to_string().into()),
    }
}

impl NodeContext {
    /// Parses the arguments that follow the name of the index. The charge counts the request before
    /// it copies them.
    pub(crate) fn parse_query(
        &self,
        args: &[&[u8]],
        parse: impl FnOnce(&[&[u8]]) -> Result<Request, search::Error>,
    ) -> Result<(Arc<Request>, Charge), String> {
        let mut charge = self.buffers.charge();
        self.charge_results(&mut charge, Request::argument_bytes(args))?;
        let request = parse(args).map_err(|it| it.to_string())?;
        self.charge_results(&mut charge, request.bytes())?;
        Ok((Arc::new(request), charge))
    }

    /// Runs a query on groups that this node leads, or without a cluster on the whole database. The
    /// results are complete, and may be sent once the condition holds.
    pub(crate) async fn run_query(
        &self,
        (caller, request): (Caller, &Arc<Request>),
        groups: Option<&GroupSet>,
        pace: &mut Pace,
    ) -> Result<(Charged<NodeResults>, ReplyCondition), QueryFailure> {
        let query = self.run_steps((caller.database, request), groups, pace).await?;
        self.check_query_groups(groups)?;
        let condition = self.condition_of_query(caller, groups, pace).await?;
        let counts_accesses = query.counts_accesses;
        Ok((
            query.map(|it| NodeResults { partials: vec![it.finish()], counts_accesses }),
            condition,
        ))
    }

    /// Runs a query to its end. Its first turn needs no slot, so short queries never wait for long
    /// ones. If no slot is free after that, it gives up its memory and starts again with one.
    async fn run_steps(
        &self,
        (database, request): (Database, &Arc<Request>),
        groups: Option<&GroupSet>,
        pace: &mut Pace,
    ) -> Result<Charged<Query>, QueryFailure> {
        let (engine, slots) = (self.engine.database(database), &self.queries.slots);
        let start = || {
            let query = || engine.query(request, groups, RESULTS_BYTES_MAX);
            self.check_query_groups(groups).map(|()| Charged::new(self, query()))
        };
        let (mut query, mut slot, mut build_steps) = (start()?, None, 0);
        while let Some(shard) = query.next_shard() {
            if matches!(request.operation(), Operation::Info | Operation::Keys) {
                build_steps += usize::from(query.is_building);
                query.needs_whole_index =
                    build_steps < INFO_BUILD_STEPS_MAX && !pace.is_half_over();
            }
            query.allow_growth(self.results_bytes_max());
            let step = self.lock(shard).map(|mut shard| query.step(&mut shard, clock::now()));
            query.measure(self, Query::bytes)?;
            if matches!(step, Some(Err(QueryStop::Refilled | QueryStop::NoIndex))) {
                query = start()?;
            }
            if let Some(error) = reason_to_wait(step, pace)? {
                slot = None;
                pace.sleep(error).await?;
                self.check_query_groups(groups)?;
            } else if pace.is_turn_over() && query.next_shard().is_some() {
                let error = if query.is_building { BUILDING } else { QUERY_TIMED_OUT };
                slot = slot.or_else(|| slots.try_acquire().ok());
                query.purge();
                match slot {
                    Some(_) => pace.end_turn(error).await?,
                    None => query = start()?,
                }
                // A long build must not keep queries on other indexes from getting a slot.
                if slot.is_none() || query.is_building {
                    drop(slot);
                    slot = Some(pace.acquire(slots).await.map_err(|_| error)?);
                }
            }
        }
        Ok(query)
    }

    /// Checks that the node may answer for these groups now.
    fn check_query_groups(&self, groups: Option<&GroupSet>) -> Result<(), QueryFailure> {
        let Some(groups) = groups else { return Ok(()) };
        let view = self.views.leased().ok_or(QueryFailure::Retry(Undone::Refused))?;
        let is_closed = |group| !self.is_open(&view, group, clock::monotonic_nanos());
        if !groups.is_subset(view.primary_of()) {
            Err(QueryFailure::Retry(Undone::Elsewhere))
        } else if view.has_sync(groups) && groups.iter().any(is_closed) {
            Err(QueryFailure::Retry(Undone::NoReplicas))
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
    pub(crate) fn charge_results(&self, charge: &mut Charge, bytes: usize) -> Result<(), String> {
        let has_grown = charge.set(bytes) < bytes;
        match has_grown && bytes > self.results_bytes_max() {
            true => Err(search::Error::OutOfMemory.to_string()),
            false => Ok(()),
        }
    }
}
