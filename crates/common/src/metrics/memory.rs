//! The metrics of memory that holds no keys, and of compaction.

use super::{Counter, Metric};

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

pub(super) const METRICS: &[Metric] = &[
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
        "crabcache_memory_fragmented_bytes",
        "Gaps between large collections that compaction has not returned yet.",
    )
    .whole(|r| r.facts.memory.fragmented_bytes)
    .info("mem_fragmented"),
    Metric::gauge("crabcache_memory_search_bytes", "Memory of search indexes.")
        .whole(|r| r.facts.memory.search_bytes)
        .info("mem_search"),
    Metric::gauge("crabcache_search_indexes", "Search indexes of all databases.")
        .whole(|r| r.facts.search_indexes)
        .info("search_number_of_indexes"),
    Metric::counter("crabcache_compaction_moved_bytes_total", "Bytes moved by compaction.")
        .whole(|r| r.facts.compacted_bytes)
        .info("mem_compacted"),
    Metric::gauge("crabcache_compaction_running", "Whether collections are being compacted.")
        .whole(|r| r.facts.is_compacting.into())
        .info("active_defrag_running"),
];
