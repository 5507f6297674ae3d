//! The table of metrics. A row says where a number is shown: in `/metrics`, there also under names
//! of redis_exporter, in INFO and in STATS. To add a metric, count it and add a row.
//!
//! Not in the table are texts, histograms, and numbers with a label per command, shard or replica.

use super::{Groups, LogHealth, Metric, Part, Reading, SaveFacts};

const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric::gauge(name, help)
}

const fn counter(name: &'static str, help: &'static str) -> Metric {
    Metric::counter(name, help)
}

/// Connections that the node closed, for this reason.
const fn closed(reason: &'static str) -> Metric {
    const HELP: &str = "Connections closed by the node, by reason.";
    counter("crabcache_connections_closed_total", HELP).label("reason", reason)
}

/// The age of the oldest write that waits for this step.
const fn write_age(step: &'static str) -> Metric {
    const HELP: &str = "Age of the oldest write that is not yet logged, replicated or committed.";
    gauge("crabcache_oldest_write_age_seconds", HELP).label("awaiting", step)
}

/// When the certificate with this purpose expires.
const fn expiry(purpose: &'static str) -> Metric {
    const HELP: &str = "When a certificate in use expires, in seconds since the Unix epoch.";
    gauge("crabcache_certificate_expiry_timestamp_seconds", HELP).label("purpose", purpose)
}

/// Commands or logins that this limit has refused.
const fn refused(limit: &'static str) -> Metric {
    const HELP: &str = "Commands refused by a rate limit, and logins by a connection limit.";
    counter("crabcache_guard_refused_total", HELP).label("limit", limit)
}

/// Memory of the data that holds this.
const fn memory(kind: &'static str) -> Metric {
    const HELP: &str = "Memory used by data, by kind; kinds overlap.";
    gauge("crabcache_memory_bytes", HELP).label("kind", kind)
}

/// Groups of the cluster in this state, as this node sees it.
const fn groups(state: &'static str) -> Metric {
    const HELP: &str = "Groups of the cluster by state; states overlap.";
    gauge("crabcache_cluster_groups", HELP).label("state", state).shown_if(has_majority)
}

/// Nodes of the cluster in this state, as this node sees it.
const fn nodes(state: &'static str) -> Metric {
    const HELP: &str = "Nodes of the cluster by state.";
    gauge("crabcache_cluster_nodes", HELP).label("state", state).shown_if(has_majority)
}

/// The metrics of a node and its cluster, by topic.
pub(super) const METRICS: &[Metric] = &[
    // The node.
    gauge("crabcache_uptime_seconds", "Time since the node started.")
        .whole(|r| r.facts.uptime_seconds())
        .redis(&["redis_uptime_in_seconds"])
        .info("uptime_in_seconds"),
    gauge("crabcache_loading", "Whether data is being loaded.")
        .whole(|r| r.facts.loading.into())
        .redis(&["redis_loading_dump_file"])
        .info("loading"),
    gauge("crabcache_backup_in_progress", "Whether a backup is being written.")
        .whole(|r| r.facts.backup_in_progress.into()),
    gauge("crabcache_backup_last_timestamp_seconds", "Unix time of the last complete backup.")
        .whole(|r| r.facts.backup_last_unix)
        .shown_if(|r| r.facts.backup_last_unix > 0),
    gauge("crabcache_backup_age_seconds", "Age of the last complete backup.")
        .whole(|r| (r.facts.unix_ms / 1000).saturating_sub(r.facts.backup_last_unix))
        .shown_if(|r| r.facts.backup_last_unix > 0),
    gauge("crabcache_shards", "Number of shards.").whole(|r| r.shards.len() as u64).info("shards"),
    gauge("crabcache_workers", "Number of worker threads.").whole(|r| r.workers),
    gauge("crabcache_workers_active", "Number of active worker threads.")
        .whole(|r| r.facts.workers_active)
        .info("workers_active"),
    gauge("crabcache_slowlog_length", "Number of commands in the slow log.")
        .whole(|r| r.facts.slowlog_len)
        .redis(&["redis_slowlog_length"]),
    gauge("redis_slowlog_last_id", "ID of the latest slow command.")
        .whole(|r| r.facts.slowlog_last_id),
    gauge("redis_last_slow_execution_duration_seconds", "Duration of the latest slow command.")
        .real(|r| r.facts.slowlog_last_micros as f64 / 1e6),
    gauge("redis_start_time_seconds", "Start time of the process since the Unix epoch.")
        .whole(|r| r.facts.started_ms / 1000),
    gauge("redis_process_id", "Process ID.")
        .whole(|r| r.facts.process_id.into())
        .info("process_id"),
    gauge("redis_cluster_enabled", "Whether the node is part of a cluster.")
        .whole(|r| r.facts.cluster_enabled.into())
        .info("cluster_enabled"),
    gauge("redis_total_system_memory_bytes", "Total system memory.")
        .whole(|r| r.facts.system_memory_bytes)
        .info("total_system_memory"),
    // Connections.
    gauge("crabcache_connections", "Open connections.")
        .whole(|r| r.counted.connections_open)
        .redis(&["redis_connected_clients"])
        .info("connected_clients")
        .stats(Part::Clients, "connected"),
    gauge("crabcache_connections_blocked", "Blocked connections.")
        .whole(|r| r.counted.connections_blocked)
        .redis(&["redis_blocked_clients"])
        .info("blocked_clients")
        .stats(Part::Clients, "blocked"),
    gauge("crabcache_connections_max", "Maximum number of connections.")
        .whole(|r| r.facts.max_clients)
        .redis(&["redis_max_clients", "redis_config_maxclients"])
        .info("maxclients"),
    counter("crabcache_connections_accepted_total", "Accepted connections.")
        .whole(|r| r.counted.totals.connections_accepted)
        .redis(&["redis_connections_received_total"])
        .info("total_connections_received")
        .stats(Part::Clients, "accepted"),
    counter("crabcache_connections_moved_total", "Connections moved to another worker.")
        .whole(|r| r.counted.totals.connections_moved),
    closed("too_many")
        .whole(|r| r.counted.totals.connections_rejected)
        .redis(&["redis_rejected_connections_total"])
        .info("rejected_connections")
        .stats(Part::Clients, "rejected"),
    closed("timeout")
        .whole(|r| r.counted.totals.connections_timed_out)
        .info("timed_out_connections")
        .stats(Part::Clients, "timed_out"),
    closed("query_limit")
        .whole(|r| r.counted.totals.query_overflows)
        .info("client_query_buffer_limit_disconnections")
        .stats(Part::Clients, "query_overflows"),
    closed("output_limit")
        .whole(|r| r.counted.totals.output_overflows)
        .info("client_output_buffer_limit_disconnections")
        .stats(Part::Clients, "output_overflows"),
    closed("protocol_error")
        .whole(|r| r.counted.totals.protocol_errors)
        .info("protocol_errors")
        .stats(Part::Clients, "protocol_errors"),
    closed("address").whole(|r| r.facts.access.denied),
    closed("address_limit").whole(|r| r.facts.access.limited),
    closed("handshake").whole(|r| r.facts.access.failed_handshakes),
    expiry("client")
        .whole(|r| r.facts.access.client_expiry.unwrap_or(0))
        .shown_if(|r| r.facts.access.client_expiry.is_some()),
    expiry("node")
        .whole(|r| r.facts.access.node_expiry.unwrap_or(0))
        .shown_if(|r| r.facts.access.node_expiry.is_some()),
    expiry("ca")
        .whole(|r| r.facts.access.ca_expiry.unwrap_or(0))
        .shown_if(|r| r.facts.access.ca_expiry.is_some()),
    expiry("issuer")
        .whole(|r| r.facts.access.issuer_expiry.unwrap_or(0))
        .shown_if(|r| r.facts.access.issuer_expiry.is_some()),
    counter("crabcache_auth_failures_total", "Failed authentication attempts.")
        .whole(|r| r.counted.totals.auth_failures)
        .info("acl_access_denied_auth")
        .stats(Part::Clients, "auth_failures"),
    counter("crabcache_acl_denied_commands_total", "Commands that their user may not run.")
        .whole(|r| r.counted.totals.denied_commands)
        .info("acl_access_denied_cmd"),
    counter("crabcache_acl_denied_keys_total", "Commands denied for a key or database.")
        .whole(|r| r.counted.totals.denied_keys)
        .info("acl_access_denied_key"),
    counter("crabcache_acl_denied_channels_total", "Commands denied for a channel.")
        .whole(|r| r.counted.totals.denied_channels)
        .info("acl_access_denied_channel"),
    counter("crabcache_guard_delayed_seconds_total", "Time that connections were throttled.")
        .real(|r| r.counted.totals.throttled_nanos as f64 / 1e9),
    refused("user_rate").whole(|r| r.counted.totals.throttled_by_user),
    refused("address_rate").whole(|r| r.counted.totals.throttled_by_address),
    refused("user_connections").whole(|r| r.counted.totals.logins_over_limit),
    counter("crabcache_audit_dropped_total", "Events that were too many for the audit log.")
        .whole(|r| r.facts.audit_dropped),
    gauge("crabcache_connection_buffer_bytes", "Bytes in connection buffers.")
        .whole(|r| r.counted.buffer_bytes)
        .redis(&["redis_mem_clients_normal"])
        .info("mem_clients_normal")
        .stats(Part::Clients, "buffer_bytes"),
    gauge("redis_client_recent_max_input_buffer_bytes", "Largest query buffer so far.")
        .whole(|r| r.counted.input_bytes_max)
        .info("client_recent_max_input_buffer"),
    gauge("redis_client_recent_max_output_buffer_bytes", "Largest output buffer so far.")
        .whole(|r| r.counted.output_bytes_max)
        .info("client_recent_max_output_buffer"),
    counter("crabcache_bytes_in_total", "Bytes read from clients.")
        .whole(|r| r.counted.totals.bytes_in)
        .redis(&["redis_net_input_bytes_total"])
        .info("total_net_input_bytes")
        .stats(Part::Network, "bytes_in"),
    counter("crabcache_bytes_out_total", "Bytes written to clients.")
        .whole(|r| r.counted.totals.bytes_out)
        .redis(&["redis_net_output_bytes_total"])
        .info("total_net_output_bytes")
        .stats(Part::Network, "bytes_out"),
    counter("crabcache_reads_total", "Reads from sockets.")
        .whole(|r| r.counted.totals.reads)
        .redis(&["redis_total_reads_processed"])
        .info("total_reads_processed"),
    counter("crabcache_writes_total", "Writes to sockets.")
        .whole(|r| r.counted.totals.writes)
        .redis(&["redis_total_writes_processed"])
        .info("total_writes_processed"),
    // Commands.
    counter("crabcache_batches_total", "Batches of commands executed together.")
        .whole(|r| r.counted.totals.batches),
    counter("crabcache_commands_forwarded_total", "Commands forwarded to other nodes.")
        .whole(|r| r.counted.totals.commands_forwarded)
        .info_crabcache("commands_forwarded"),
    counter("crabcache_commands_of_others_total", "Commands executed for other nodes.")
        .whole(|r| r.counted.totals.commands_of_others)
        .info_crabcache("commands_of_others"),
    counter("crabcache_replica_reads_total", "Reads served from this node's replicas.")
        .whole(|r| r.counted.totals.replica_reads)
        .info_crabcache("replica_reads"),
    counter("crabcache_replica_reads_to_primary_total", "Reads that a replica could not serve.")
        .whole(|r| r.counted.totals.replica_reads_to_primary)
        .info_crabcache("replica_reads_to_primary"),
    counter("crabcache_upkeep_steps_total", "Maintenance steps.")
        .whole(|r| r.counted.totals.upkeep_steps)
        .info_crabcache("upkeep_steps"),
    counter("redis_commands_processed_total", "Executed commands.")
        .whole(|r| r.counted.commands_processed)
        .info("total_commands_processed"),
    counter("redis_total_error_replies", "Error replies.")
        .whole(|r| r.counted.error_replies())
        .info("total_error_replies"),
    // Items.
    gauge("crabcache_items", "Keys, including expired ones that have not been removed yet.")
        .each_shard(|s| s.items)
        .stats(Part::Items, "items"),
    gauge("crabcache_items_with_deadline", "Keys with a TTL.")
        .each_shard(|s| s.items_with_deadline)
        .stats(Part::Items, "items_with_deadline"),
    counter("crabcache_hits_total", "Keyspace hits.")
        .each_shard(|s| s.hits)
        .redis(&["redis_keyspace_hits_total"])
        .info("keyspace_hits")
        .stats(Part::Reads, "hits"),
    counter("crabcache_misses_total", "Keyspace misses.")
        .each_shard(|s| s.misses)
        .redis(&["redis_keyspace_misses_total"])
        .info("keyspace_misses")
        .stats(Part::Reads, "misses"),
    counter("crabcache_evictions_total", "Keys evicted to free memory.")
        .each_shard(|s| s.evictions)
        .redis(&["redis_evicted_keys_total"])
        .info("evicted_keys")
        .stats(Part::Changes, "evictions"),
    counter(
        "crabcache_admissions_total",
        "Keys admitted to the main region by the eviction policy.",
    )
    .each_shard(|s| s.admissions)
    .info("admitted_keys")
    .stats(Part::Changes, "admissions"),
    counter(
        "crabcache_rejections_total",
        "Keys denied admission to the main region by the eviction policy.",
    )
    .each_shard(|s| s.rejections)
    .info("turned_away_keys")
    .stats(Part::Changes, "rejections"),
    counter("crabcache_expiries_total", "Keys removed because they expired.")
        .each_shard(|s| s.expiries)
        .redis(&["redis_expired_keys_total"])
        .info("expired_keys")
        .stats(Part::Changes, "expiries"),
    // Memory.
    gauge("crabcache_memory_max_bytes", "Memory limit for data; 0: none.")
        .whole(|r| r.facts.max_memory_bytes)
        .redis(&["redis_memory_max_bytes", "redis_config_maxmemory"])
        .info("maxmemory")
        .stats(Part::Node, "max_memory_bytes"),
    gauge("crabcache_items_max", "Limit on the number of keys; 0: none.")
        .whole(|r| r.facts.max_items)
        .info("max_items")
        .stats(Part::Node, "max_items"),
    gauge("crabcache_memory_used_bytes", "Memory used by data.")
        .each_shard(|s| s.used_bytes)
        .redis(&["redis_memory_used_bytes"])
        .info("used_memory")
        .stats(Part::Memory, "used_bytes"),
    gauge("crabcache_memory_peak_bytes", "Peak memory used by data.")
        .whole(|r| r.memory_peak_bytes)
        .redis(&["redis_memory_used_peak_bytes"])
        .info("used_memory_peak")
        .stats(Part::Node, "memory_peak_bytes"),
    gauge(
        "crabcache_memory_loose_bytes",
        "Large values that are being received, or are only part of unsent replies.",
    )
    .whole(|r| r.loose_bytes)
    .info("loose_bytes")
    .stats(Part::Node, "loose_bytes"),
    gauge("crabcache_memory_incoming_bytes", "Large values that are being received.")
        .whole(|r| r.incoming_bytes)
        .info("incoming_bytes")
        .stats(Part::Node, "incoming_bytes"),
    gauge("crabcache_memory_lua_bytes", "Memory of the Lua runtimes for scripts and functions.")
        .whole(|r| r.facts.scripts.runtime_bytes())
        .info("used_memory_vm_total"),
    memory("live")
        .each_shard(|s| s.live_bytes)
        .info("live_bytes")
        .stats(Part::Memory, "live_bytes"),
    memory("index")
        .each_shard(|s| s.index_bytes)
        .info("index_bytes")
        .stats(Part::Memory, "index_bytes"),
    memory("big").each_shard(|s| s.big_bytes).info("big_bytes").stats(Part::Memory, "big_bytes"),
    memory("dead")
        .each_shard(|s| s.dead_bytes)
        .info("dead_bytes")
        .stats(Part::Memory, "dead_bytes"),
    gauge("redis_memory_used_dataset_bytes", "Memory used by live keys and values.")
        .whole(|r| r.dataset_bytes())
        .info("used_memory_dataset"),
    gauge(
        "redis_memory_used_overhead_bytes",
        "Memory overhead: data memory other than live keys and values.",
    )
    .whole(|r| r.sum(|s| s.used_bytes) - r.dataset_bytes())
    .info("used_memory_overhead"),
    gauge("redis_allocator_allocated_bytes", "Memory used by data and connections.")
        .whole(|r| r.allocated_bytes())
        .info("allocator_allocated"),
    gauge(
        "redis_memory_fragmentation_ratio",
        "Ratio of resident memory to the memory used by data.",
    )
    .real(|r| r.fragmentation())
    .redis(&["redis_mem_fragmentation_ratio"]),
    // The process.
    gauge("process_resident_memory_bytes", "Resident memory.")
        .whole(|r| r.process.resident_bytes)
        .redis(&[
            "redis_memory_used_rss_bytes",
            "redis_allocator_active_bytes",
            "redis_allocator_resident_bytes",
        ])
        .info("used_memory_rss")
        .stats(Part::Node, "resident_bytes"),
    gauge("process_virtual_memory_bytes", "Virtual memory.").whole(|r| r.process.virtual_bytes),
    counter("process_cpu_seconds_total", "CPU time.")
        .real(|r| r.process.cpu_user_seconds + r.process.cpu_system_seconds),
    counter("redis_cpu_user_seconds_total", "CPU time in user mode.")
        .real(|r| r.process.cpu_user_seconds)
        .stats(Part::Node, "cpu_user_seconds"),
    counter("redis_cpu_sys_seconds_total", "CPU time in kernel mode.")
        .real(|r| r.process.cpu_system_seconds)
        .stats(Part::Node, "cpu_system_seconds"),
    gauge("process_open_fds", "Open file descriptors.")
        .whole(|r| r.process.open_files)
        .info_crabcache("open_files"),
    gauge("process_max_fds", "Maximum number of open file descriptors.")
        .whole(|r| r.process.open_files_max),
    gauge("process_threads", "Threads.").whole(|r| r.process.threads).info_crabcache("threads"),
    gauge("process_start_time_seconds", "Start time of the process since the Unix epoch.")
        .real(|r| r.facts.started_ms as f64 / 1000.0),
    // The log. `aof` is Redis's word for it.
    gauge("crabcache_wal_failing", "Whether WAL writes are failing.")
        .whole(|r| r.facts.log.health.reason().is_some().into())
        .shown_if(has_log),
    counter("crabcache_wal_written_bytes_total", "Bytes written to the WAL.")
        .whole(|r| r.facts.log.written_bytes)
        .shown_if(has_log),
    counter("crabcache_wal_syncs_total", "WAL fsyncs.")
        .whole(|r| r.facts.log.syncs)
        .shown_if(has_log),
    counter("crabcache_wal_slow_syncs_total", "WAL fsyncs that took over two seconds.")
        .whole(|r| r.facts.log.slow_syncs)
        .info("aof_delayed_fsync")
        .shown_if(has_log),
    counter("crabcache_wal_errors_total", "WAL write and fsync errors.")
        .whole(|r| r.facts.log.errors)
        .shown_if(has_log),
    gauge(
        "crabcache_wal_unsynced_bytes",
        "Bytes handed to the WAL writer and not yet synced to disk.",
    )
    .whole(|r| r.facts.log.unsynced_bytes)
    .shown_if(has_log),
    gauge("crabcache_wal_waiting_bytes", "Bytes queued for the WAL writer.")
        .whole(|r| r.facts.log.waiting_bytes)
        .info("aof_buffer_length")
        .shown_if(has_log),
    gauge("crabcache_wal_segments", "WAL segment files.")
        .whole(|r| r.facts.log.segments)
        .shown_if(has_log),
    gauge("crabcache_wal_bytes", "Size of the WAL.")
        .whole(|r| r.facts.log.bytes)
        .info("aof_current_size")
        .shown_if(has_log),
    gauge("redis_aof_enabled", "Whether the WAL is enabled.")
        .whole(|r| r.facts.log.is_on().into())
        .info("aof_enabled"),
    gauge("redis_aof_last_write_status", "Whether the WAL is writable.")
        .whole(|r| r.facts.log.health.reason().is_none().into()),
    gauge("redis_aof_current_size_bytes", "Size of the WAL.")
        .whole(|r| r.facts.log.bytes)
        .shown_if(|r| r.facts.log.is_on()),
    gauge("redis_aof_base_size_bytes", "Size of the last snapshot.")
        .whole(|r| r.facts.saves.last_bytes)
        .info("aof_base_size")
        .shown_if(|r| r.facts.log.is_on()),
    // What the start loads.
    gauge("crabcache_recovery_duration_seconds", "Time spent loading data at startup.")
        .real(|r| seconds(r.facts.log.recovery.map(|found| found.millis)))
        .shown_if(has_recovered),
    gauge("crabcache_recovery_records", "WAL records replayed at startup.")
        .whole(|r| r.facts.log.recovery.map_or(0, |found| found.records))
        .shown_if(has_recovered),
    gauge("crabcache_recovery_items", "Keys loaded at startup.")
        .whole(|r| r.facts.log.recovery.map_or(0, |found| found.items))
        .info("rdb_last_load_keys_loaded")
        .shown_if(has_recovered),
    gauge("crabcache_loading_bytes", "Bytes read in this stage of loading.")
        .whole(|r| r.facts.log.load.bytes)
        .info("loading_loaded_bytes")
        .shown_if(is_loading),
    gauge("crabcache_loading_size_bytes", "Bytes to read in this stage of loading; 0: unknown.")
        .whole(|r| r.facts.log.load.bytes_total)
        .info("loading_total_bytes")
        .shown_if(is_loading),
    // Because of its name it is a counter, which starts again with each stage.
    counter("crabcache_loading_bytes_total", "Same as crabcache_loading_size_bytes.")
        .whole(|r| r.facts.log.load.bytes_total)
        .shown_if(is_loading),
    // Snapshots. `rdb` is Redis's word for them.
    gauge("crabcache_snapshot_in_progress", "Whether a snapshot is being written.")
        .whole(|r| r.facts.saves.in_progress.into()),
    gauge("crabcache_snapshot_failed", "Whether the last snapshot failed.")
        .whole(|r| r.facts.saves.last_error.is_some().into())
        .info("aof_rewrites_consecutive_failures"),
    counter("crabcache_snapshots_total", "Snapshots written.")
        .whole(|r| r.facts.saves.count)
        .info("rdb_saves"),
    gauge(
        "crabcache_snapshot_last_timestamp_seconds",
        "Time of the last snapshot since the Unix epoch.",
    )
    .whole(|r| r.facts.saves.last_unix)
    .shown_if(has_snapshot),
    gauge("crabcache_snapshot_age_seconds", "Age of the last snapshot.")
        .real(|r| snapshot_age(&r.facts.saves, r.facts.unix_ms))
        .shown_if(has_snapshot),
    gauge("crabcache_snapshot_last_duration_seconds", "Duration of the last snapshot.")
        .real(|r| seconds(r.facts.saves.last_ms))
        .redis(&["redis_rdb_last_bgsave_duration_sec"])
        .shown_if(has_saved),
    gauge("crabcache_snapshot_last_bytes", "Size of the last snapshot.")
        .whole(|r| r.facts.saves.last_bytes)
        .shown_if(has_saved),
    gauge(
        "crabcache_snapshot_changes",
        "Changes since the last snapshot; 0 if they are not counted.",
    )
    .whole(|r| r.facts.saves.changes)
    .redis(&["redis_rdb_changes_since_last_save"])
    .info("rdb_changes_since_last_save"),
    gauge(
        "redis_rdb_last_save_timestamp_seconds",
        "Time of the last snapshot, or of startup if there is none.",
    )
    .whole(|r| r.facts.saves.last_unix)
    .info("rdb_last_save_time"),
    gauge("redis_rdb_last_bgsave_status", "Whether the last snapshot succeeded.")
        .whole(|r| r.facts.saves.last_error.is_none().into())
        .redis(&["redis_aof_last_bgrewrite_status"]),
    gauge(
        "redis_rdb_bgsave_in_progress",
        "Whether a snapshot is being written other than for WAL compaction.",
    )
    .whole(|r| r.facts.saves.is_plain().into())
    .info("rdb_bgsave_in_progress"),
    gauge(
        "redis_aof_rewrite_in_progress",
        "Whether a snapshot is being written to compact the WAL.",
    )
    .whole(|r| r.facts.saves.rewrite_in_progress.into())
    .info("aof_rewrite_in_progress"),
    // Replication.
    gauge("redis_connected_slaves", "Nodes that replicate groups from this node.")
        .whole(|r| r.facts.followers.len() as u64)
        .info("connected_slaves"),
    gauge(
        "redis_master_repl_offset",
        "Replication offset, in records, of the groups for which this node is the primary.",
    )
    .whole(|r| r.facts.records)
    .info("master_repl_offset"),
    // The cluster. Without a majority a node takes the others for dead, so it shows only that.
    gauge("crabcache_cluster_lease", "Whether this node holds a lease from a quorum.")
        .whole(|r| r.facts.seen.is_some_and(|seen| seen.leased).into())
        .shown_if(|r| r.facts.seen.is_some()),
    nodes("up").whole(|r| r.facts.seen.map_or(0, |seen| seen.nodes_up.into())),
    nodes("down").whole(|r| r.facts.seen.map_or(0, |seen| seen.nodes_down.into())),
    groups("total").whole(|r| of_groups(r).total.into()),
    groups("without_primary").whole(|r| of_groups(r).without_primary.into()),
    groups("under_replicated").whole(|r| of_groups(r).under_replicated.into()),
    groups("one_copy").whole(|r| of_groups(r).one_copy.into()),
    groups("moving").whole(|r| of_groups(r).moving.into()),
    counter("crabcache_cluster_groups_lost_total", "Groups whose data was lost.")
        .whole(|r| of_groups(r).lost)
        .shown_if(has_majority),
    gauge("crabcache_cluster_copy_lag_seconds", "Maximum replication lag.")
        .real(|r| r.facts.seen.map_or(0.0, |seen| seen.behind_ms as f64 / 1000.0))
        .shown_if(has_majority),
    gauge("crabcache_sync_groups", "Groups with synchronous replication.")
        .whole(|r| of_sync(r).groups.into())
        .shown_if(has_sync),
    gauge("crabcache_sync_groups_unavailable", "Synchronous groups below min_isr.")
        .whole(|r| (of_sync(r).below_min_isr + of_sync(r).offline).into())
        .shown_if(has_sync),
    gauge("crabcache_sync_in_sync_min", "Live members of the smallest in-sync set.")
        .whole(|r| of_sync(r).in_sync_min.into())
        .shown_if(has_sync),
    gauge("crabcache_sync_commit_lag_seconds", "Age of this node's oldest uncommitted write.")
        .real(|r| of_sync(r).commit_lag_ms as f64 / 1000.0)
        .shown_if(has_sync),
    gauge("crabcache_write_delay_seconds", "Delay imposed on writes because of replication lag.")
        .real(|r| r.facts.write_delay_ms as f64 / 1000.0),
    write_age("log").real(|r| r.facts.write_ages.unlogged_ms as f64 / 1000.0),
    write_age("replication").real(|r| r.facts.write_ages.unreplicated_ms as f64 / 1000.0),
    write_age("commit").real(|r| r.facts.write_ages.uncommitted_ms as f64 / 1000.0),
    // Constants that dashboards expect.
    gauge("redis_up", "Whether the node is up.").whole(|_| 1),
    gauge("redis_memory_used_startup_bytes", "Memory used at startup.").whole(|_| 0),
    // Messages.
    gauge("redis_tracking_total_keys", "Keys tracked for client-side caching.")
        .whole(|r| r.facts.messages.tracked_keys)
        .info("tracking_total_keys"),
    gauge("redis_tracking_total_items", "Tracked keys, counted for each client.")
        .whole(|r| r.facts.messages.tracked_items)
        .info("tracking_total_items"),
    gauge("redis_tracking_total_prefixes", "Key prefixes tracked in broadcast mode.")
        .whole(|r| r.facts.messages.tracking_prefixes)
        .info("tracking_total_prefixes"),
    gauge("redis_pubsub_channels", "Channels with subscribers.")
        .whole(|r| r.facts.messages.channels)
        .info("pubsub_channels"),
    gauge("redis_pubsub_patterns", "Patterns with subscribers.")
        .whole(|r| r.facts.messages.patterns)
        .info("pubsub_patterns"),
    gauge("crabcache_event_streams", "Open streams of server-sent events.")
        .whole(|r| r.facts.messages.event_streams),
];

fn has_majority(reading: &Reading) -> bool {
    reading.facts.seen.is_some_and(|seen| seen.leased)
}

fn of_groups(reading: &Reading) -> Groups {
    reading.facts.seen.map(|seen| seen.groups).unwrap_or_default()
}

fn of_sync(reading: &Reading) -> super::SyncFacts {
    reading.facts.seen.and_then(|seen| seen.sync).unwrap_or_default()
}

fn has_sync(reading: &Reading) -> bool {
    has_majority(reading) && of_sync(reading).groups > 0
}

fn has_log(reading: &Reading) -> bool {
    reading.facts.log.health != LogHealth::Off
}

fn is_loading(reading: &Reading) -> bool {
    reading.facts.loading
}

fn has_recovered(reading: &Reading) -> bool {
    reading.facts.log.recovery.is_some()
}

fn has_snapshot(reading: &Reading) -> bool {
    reading.facts.saves.is_there
}

fn has_saved(reading: &Reading) -> bool {
    reading.facts.saves.last_ms.is_some()
}

fn seconds(ms: Option<u64>) -> f64 {
    ms.unwrap_or_default() as f64 / 1000.0
}

/// Age of the last snapshot.
fn snapshot_age(saves: &SaveFacts, now_ms: u64) -> f64 {
    (now_ms as f64 / 1000.0 - saves.last_unix as f64).max(0.0)
}
