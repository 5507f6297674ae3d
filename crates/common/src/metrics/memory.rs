//! The metrics of memory that holds no keys, of the causes of shortage, and of compaction.

use super::{Counter, Metric};
use crabcache_engine::engine::Cause;

/// What the thread that compacts collections reports. Only that thread writes.
#[derive(Debug, Default)]
pub struct CompactionMeter {
    /// Gaps between large collections that it has found and not returned yet.
    pub fragmented_bytes: Counter,
    /// Bytes of collections that it has moved.
    pub moved_bytes: Counter,
    /// 1 while it is working, or else 0.
    pub running: Counter,
}

const fn clients(kind: &'static str, info: &'static str) -> Metric {
    Metric::gauge("crabcache_memory_clients_bytes", "Memory that is kept for clients, by kind.")
        .label("kind", kind)
        .info(info)
}

const fn evicted(cause: &'static str, info: &'static str) -> Metric {
    const HELP: &str = "Keys evicted, by the limit that required it.";
    Metric::counter("crabcache_memory_evictions_total", HELP)
        .label("cause", cause)
        .info_crabcache(info)
}

const fn refused(cause: &'static str, info: &'static str) -> Metric {
    const HELP: &str = "Commands refused for lack of memory, by the limit that was reached.";
    Metric::counter("crabcache_memory_refusals_total", HELP)
        .label("cause", cause)
        .info_crabcache(info)
}

/// The rows that are given, followed by those of the evictions and the refusals for each cause.
macro_rules! with_causes {
    ([$($row:expr,)*], $($cause:ident: $name:literal,)*) => {
        &[
            $($row,)*
            $(evicted($name, concat!("evicted_for_", $name))
                .each_shard(|s| s.evicted_for[Cause::$cause]),)*
            $(refused($name, concat!("refused_for_", $name)).whole(|r| r.refusals[Cause::$cause]),)*
        ]
    };
}

pub(super) const METRICS: &[Metric] = with_causes!(
    [
        clients("subscriptions", "mem_subscriptions").whole(|r| r.facts.memory.subscriptions_bytes),
        clients("tracking", "mem_tracking").whole(|r| r.facts.memory.tracking_bytes),
        clients("watches", "mem_watches").whole(|r| r.facts.memory.watches_bytes),
        clients("blocked", "mem_blocked").whole(|r| r.facts.memory.waiters_bytes),
        clients("messages", "mem_messages").whole(|r| r.facts.memory.messages_bytes),
        Metric::gauge(
            "crabcache_memory_counted_overhead_bytes",
            "Measured memory beside the data that counts against the limit.",
        )
        .whole(|r| r.facts.memory.counted_overhead_bytes)
        .info("mem_counted_overhead"),
        Metric::gauge(
            "crabcache_memory_counted_requests_bytes",
            "Memory of requests in flight that counts against the limit.",
        )
        .whole(|r| r.budget.requests())
        .info("mem_counted_requests"),
        Metric::gauge(
            "crabcache_memory_data_budget_bytes",
            "The part of the limit that is left for keys, values and indexes; 0 without a limit.",
        )
        .whole(|r| r.budget.data().max(0).unsigned_abs())
        .info("mem_data_budget"),
        Metric::gauge(
            "crabcache_memory_fragmented_bytes",
            "Gaps between collections and search indexes that compaction has not returned yet.",
        )
        .whole(|r| r.facts.memory.fragmented_bytes)
        .info("mem_fragmented"),
        Metric::gauge("crabcache_memory_search_bytes", "Memory of search indexes.")
            .whole(|r| r.facts.memory.search_bytes)
            .info("mem_search"),
        Metric::gauge("crabcache_compression_keys", "Keys whose value is stored compressed.")
            .each_shard(|s| s.compressed_items)
            .info("compressed_keys"),
        Metric::gauge("crabcache_compression_saved_bytes", "Memory that compression saves.")
            .each_shard(|s| s.saved_bytes)
            .info("mem_compression_saved"),
        Metric::gauge(
            "crabcache_compression_dictionary_bytes",
            "Memory of the dictionaries and buffers for compression.",
        )
        .whole(|r| r.facts.memory.dictionary_bytes)
        .info("mem_compression_dictionaries"),
        Metric::gauge("crabcache_search_indexes", "Search indexes of all databases.")
            .whole(|r| r.facts.search_indexes)
            .info("search_number_of_indexes"),
        Metric::counter("crabcache_compaction_moved_bytes_total", "Bytes moved by compaction.")
            .whole(|r| r.facts.compacted_bytes)
            .info("mem_compacted"),
        Metric::gauge("crabcache_compaction_running", "Whether memory is being compacted.")
            .whole(|r| r.facts.is_compacting.into())
            .info("active_defrag_running"),
    ],
    Limit: "limit",
    Container: "container",
    Requests: "requests",
    Replicas: "replicas",
    UnequalNode: "unequal_node",
    Quota: "quota",
    ItemLimit: "item_limit",
    ShardSize: "shard_size",
);
