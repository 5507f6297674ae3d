//! Serves `/v1/indexes`: what FT.INFO reports for each search index, and its last failure.
//!
//! Every node runs its part of FT.INFO. Unlike the command, this does not wait for a build or for a
//! node that is down, and it includes the memory on nodes that hold only replicas.

use super::super::Operator;
use super::answer::reply;
use super::json_writer::JsonWriter;
use super::remote::{Absence, Query};
use crate::limits::queries::RESULTS_BYTES_MAX;
use crate::server::insight::{escaped, may_see_key};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::vitals::Reply;
use crabcache_protocol::command::spec::{self, CommandId};
use futures_util::future::join_all;
use search::{Definition, Merge, Operation, Partial, PartialDecoder, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;

/// The commands with which a client would find and describe an index.
const COMMANDS: [CommandId; 2] = [spec::id_of("ft._list"), spec::id_of("ft.info")];

/// A node's part of one index.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IndexPart {
    /// Its encoded results of FT.INFO.
    info: Vec<u8>,
    failure: Option<LastFailure>,
}

#[derive(Debug, Serialize, Deserialize)]
struct LastFailure {
    at_ms: u64,
    key: Vec<u8>,
    is_truncated: bool,
    reason: String,
}

impl Operator {
    /// The indexes of all databases whose keys the user may read.
    pub(super) async fn index_rows(self: &Arc<Operator>, user: &User) -> Reply {
        let mut indexes = Vec::new();
        for database in Database::all() {
            let visible = self.shared.catalog.list(database).into_iter().filter(|index| {
                let check =
                    |id| user.check_prefixes((spec::by_id(id), false), database, index.prefixes());
                COMMANDS.into_iter().all(|id| check(id).is_ok())
            });
            indexes.extend(visible.map(|index| (database, index)));
        }
        let wanted = Vec::from_iter(indexes.iter().map(|it| (it.0.number(), it.1.fingerprint())));
        let nodes = if wanted.is_empty() { Vec::new() } else { self.member_numbers() };
        let ask = |node: &u64| self.query_node(*node, Query::Indexes(wanted.clone()));
        let replies: Vec<Result<Vec<IndexPart>, Absence>> = join_all(nodes.iter().map(ask)).await;
        let missing = nodes.iter().zip(&replies).filter_map(|(node, parts)| {
            Some(json!({ "node": node, "reason": parts.as_ref().err()? }))
        });
        let rows = indexes.iter().enumerate().filter_map(|(at, (database, index))| {
            let parts = Vec::from_iter(replies.iter().flatten().filter_map(|parts| parts.get(at)));
            index_row(user, *database, index, &parts)
        });
        reply(&json!({ "indexes": Vec::from_iter(rows), "missing": Vec::from_iter(missing) }))
    }

    /// The numbers of all nodes, including this one and those that are down.
    fn member_numbers(&self) -> Vec<u64> {
        let Some(view) = self.shared.views.get() else { return vec![0] };
        let members = view.state().nodes.iter().filter(|(_, node)| node.is_member());
        members.map(|(id, _)| id.number()).collect()
    }

    /// This node's part of the index with a fingerprint; `None` while it is locked or changing. It
    /// may wait for shards, so it needs a thread of its own.
    pub(super) fn index_part(&self, (database, fingerprint): (u8, u64)) -> Option<IndexPart> {
        let database = Database::new(database)?;
        let indexes = self.shared.catalog.list(database);
        let index = indexes.iter().find(|index| index.fingerprint() == fingerprint)?;
        let led = self.shared.views.get().map(|view| view.primary_of().clone());
        let groups = led.map(|led| led.intersection(&GroupSet::of(database)));
        let (engine, request) = (self.shared.engine.database(database), info_request(index)?);
        let mut query = engine.query(&request, groups.as_ref(), RESULTS_BYTES_MAX);
        query.needs_whole_index = false;
        let mut failure: Option<LastFailure> = None;
        while let Some(shard) = query.next_shard() {
            let step = self.with_shard_soon(shard, |shard| {
                let now = clock::now();
                if let Some(last) = shard.store().last_index_failure(index)
                    && let at_ms = last.at.unwrap_or(now).0
                    && failure.as_ref().is_none_or(|known| known.at_ms < at_ms)
                {
                    let (key, reason) = (last.key.clone(), last.cause.explain(index));
                    failure =
                        Some(LastFailure { at_ms, key, is_truncated: last.is_truncated, reason });
                }
                Some(query.step(shard, now))
            });
            step?.ok()?;
        }
        // The results of FT.INFO have no rows.
        let mut info = Vec::new();
        query.finish().begin_encoding(&mut info);
        Some(IndexPart { info, failure })
    }
}

fn info_request(index: &Arc<Definition>) -> Option<Arc<Request>> {
    Request::parse(Operation::Info, index.clone(), &[]).ok().map(Arc::new)
}

/// The reply of FT.INFO for the nodes that have sent a part.
fn merged_info(index: &Arc<Definition>, parts: &[&IndexPart]) -> Option<Value> {
    let partials = parts.iter().filter_map(|part| Some(PartialDecoder::begin(&part.info).ok()?.1));
    let partials = partials.chain([Partial::default()]).collect();
    let mut merge = Merge::new(info_request(index)?, partials, RESULTS_BYTES_MAX);
    let mut results = loop {
        if let Some(results) = merge.step().ok()? {
            break results;
        }
    };
    let mut writer = JsonWriter::default();
    results.begin(usize::MAX, true, &mut writer);
    while results.write_next(&mut writer) {}
    Some(writer.finish())
}

fn index_row(
    user: &User,
    database: Database,
    index: &Arc<Definition>,
    parts: &[&IndexPart],
) -> Option<Value> {
    let info = merged_info(index, parts)?;
    let last = parts.iter().filter_map(|part| part.failure.as_ref()).max_by_key(|it| it.at_ms);
    let last = last.filter(|it| may_see_key(Some(user), Some(database), &it.key, it.is_truncated));
    let last = last.map(|LastFailure { at_ms, key, is_truncated, reason }| {
        json!({ "at_ms": at_ms, "key": escaped(key), "truncated": is_truncated, "reason": reason })
    });
    let mebibytes = info["total_index_memory_sz_mb"].as_f64()?;
    Some(json!({
        "db": database.number(),
        "name": escaped(index.name()),
        "on": info["index_definition"]["key_type"],
        "prefixes": Vec::from_iter(index.prefixes().iter().map(|prefix| escaped(prefix))),
        "fields": info["attributes"],
        "documents": info["num_docs"],
        "bytes": (mebibytes * f64::from(1 << 20)) as u64,
        "progress": info["percent_indexed"],
        "failures": info["hash_indexing_failures"],
        "last_failure": last,
    }))
}
