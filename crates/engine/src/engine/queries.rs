//! Search on a node: defines the indexes of all shards, and takes a query from shard to shard.

use super::{Engine, Shard};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use crabcache_protocol::command::Time;
use search::{Definition, Execution, LastFailure, Operation, Partial, Request};
use std::sync::Arc;

/// A query on this node. The caller locks one shard for each step.
pub struct Query {
    /// Whether steps first finish building the index. Only FT.INFO and FT.DROPINDEX may stop
    /// waiting for that.
    pub needs_whole_index: bool,
    /// Whether the last step was spent on building the index.
    pub is_building: bool,
    /// Whether any shard counts accesses for eviction.
    pub counts_accesses: bool,
    pub(super) execution: Execution,
    pub(super) operation: Operation,
    pub(super) fingerprint: u64,
    pub(super) fields_needed: usize,
    pub(super) failure: Option<LastFailure>,
    /// The groups that it covers and that the node must lead; `None` without a cluster.
    pub(super) groups: Option<GroupSet>,
    first_shard: usize,
    /// What it found at its first step on each shard.
    visits: Vec<Option<Visit>>,
}

#[derive(Clone, Copy)]
struct Visit {
    /// The serial number of the index, and how often the covered groups were emptied.
    version: (u64, u64),
    /// The part of the shard that was indexed.
    progress: f64,
}

/// Why a query cannot continue.
#[derive(Debug)]
pub enum QueryStop {
    /// The shard has no index with the query's definition.
    NoIndex,
    /// The index is incomplete, and the node has no memory to continue it now.
    BuildPaused,
    /// The index or a group was refilled between two steps, so the query has to start again.
    Refilled,
    /// The node does not lead all of the query's groups.
    Unserved,
    /// The client gets this error.
    Failed(search::Error),
}

impl Engine {
    /// Replaces the search indexes of all databases. Unchanged ones are kept, and maintenance and
    /// queries build the new ones. Waits for every shard.
    pub fn set_indexes(&self, definitions: &[(Database, Arc<Definition>)]) {
        for shard in self.all_shards() {
            let database = self.layout.groups(shard).database();
            let own = definitions.iter().filter(|it| it.0 == database).map(|it| &it.1);
            let obsolete = self.lock(shard).store().set_indexes(&Vec::from_iter(own));
            drop(obsolete);
        }
    }

    /// Does a step of indexing a shard's loaded data, and returns whether another one is needed. A
    /// build pauses only if it exceeds the limit by more than the overdraft.
    pub fn rebuild_indexes_step(&self, shard: usize, now: Time) -> bool {
        self.lock(shard).store().rebuild_indexes_step(now)
    }

    /// Begins a query on this handle's database, which may hold up to `bytes_max` of results.
    pub fn query(
        &self,
        request: &Arc<Request>,
        groups: Option<&GroupSet>,
        bytes_max: usize,
    ) -> Query {
        let shards = self.own_shards();
        Query {
            needs_whole_index: true,
            is_building: false,
            counts_accesses: false,
            execution: Execution::new(request.clone(), shards.len(), bytes_max),
            fingerprint: request.definition().fingerprint(),
            operation: request.operation(),
            fields_needed: request.fields_needed(),
            failure: None,
            groups: groups.cloned(),
            first_shard: shards.start,
            visits: vec![None; shards.len()],
        }
    }
}

impl Query {
    /// The shard of the next step; `None` if the query has finished.
    pub fn next_shard(&self) -> Option<usize> {
        self.execution.next_shard().map(|shard| self.first_shard + shard)
    }

    /// Performs a bounded step on that shard.
    ///
    /// # Errors
    /// Why the query cannot continue.
    pub fn step(&mut self, shard: &mut Shard, now: Time) -> Result<(), QueryStop> {
        shard.begin(now);
        shard.store.query_step(self, now)
    }

    /// Lets its memory grow by this much. A step fails before it copies a larger document.
    pub fn allow_growth(&mut self, bytes: usize) {
        self.execution.allow_growth(bytes);
    }

    /// The memory that it holds.
    pub fn bytes(&self) -> usize {
        self.execution.bytes()
    }

    /// This node's part of the results.
    pub fn finish(self) -> Partial {
        let indexed: f64 = self.visits.iter().map(|it| it.map_or(1.0, |it| it.progress)).sum();
        let mut partial = self.execution.finish();
        partial.set_progress(indexed / self.visits.len() as f64);
        partial.set_failure(self.failure);
        partial
    }

    pub(super) fn note_visit(
        &mut self,
        version: (u64, u64),
        progress: f64,
    ) -> Result<(), QueryStop> {
        let Some(shard) = self.execution.next_shard() else { return Ok(()) };
        let first = self.visits[shard].get_or_insert(Visit { version, progress });
        if first.version == version { Ok(()) } else { Err(QueryStop::Refilled) }
    }
}
