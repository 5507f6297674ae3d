//! Answers `stats` from the reply of INFO.

use super::VERSION;

/// The command whose reply [`each`] reads.
pub(super) const COMMAND: &[&[u8]] = &[b"INFO", b"default", b"commandstats"];

/// Memcached's names, each with the fields of INFO that add up to it. Of a field with several
/// numbers, the first counts.
const NAMES: &[(&str, &[&str])] = &[
    ("pid", &["process_id"]),
    ("uptime", &["uptime_in_seconds"]),
    ("pointer_size", &["arch_bits"]),
    ("max_connections", &["maxclients"]),
    ("curr_connections", &["connected_clients"]),
    ("total_connections", &["total_connections_received"]),
    ("rejected_connections", &["rejected_connections"]),
    ("cmd_get", &["keyspace_hits", "keyspace_misses"]),
    ("cmd_set", &["cmdstat_set", "cmdstat_append"]),
    ("cmd_flush", &["cmdstat_flushdb"]),
    ("cmd_touch", &["cmdstat_expire", "cmdstat_getex"]),
    ("get_hits", &["keyspace_hits"]),
    ("get_misses", &["keyspace_misses"]),
    ("bytes_read", &["total_net_input_bytes"]),
    ("bytes_written", &["total_net_output_bytes"]),
    ("limit_maxbytes", &["maxmemory"]),
    ("bytes", &["used_memory"]),
    ("curr_items", &["db0"]),
    ("reclaimed", &["expired_keys"]),
    ("evictions", &["evicted_keys"]),
];

/// Calls `write` with the name and the value of each statistic.
pub(super) fn each(info: &[u8], mut write: impl FnMut(&str, &str)) {
    let info = String::from_utf8_lossy(info);
    let number = |field: &str| -> Option<u64> {
        let text = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
        text.split(',').next()?.rsplit('=').next()?.parse().ok()
    };
    write("version", VERSION);
    write("time", &(number("server_time_usec").unwrap_or(0) / 1_000_000).to_string());
    for (name, fields) in NAMES {
        let sum = fields.iter().filter_map(|field| number(field)).fold(0, u64::saturating_add);
        write(name, &sum.to_string());
    }
}
