//! INFO: text with the field names of Redis 7, for clients, exporters and consoles. Pure: formats
//! given values, and knows neither engine nor sockets.

mod merge;
mod persistence;
mod replication;
mod text;

pub(super) use merge::merge;

use super::deployment::{Deployment, Progress};
use super::stats::hit_ratio;
use crabcache_common::metrics::{Detail, KeyspaceFacts, METRICS, Reading};
use crabcache_protocol::command::reply::{Reply, ReplyWriter};
use persistence::persistence;
use replication::replication;
use text::{Hundredths, Text, human};

/// A section of INFO.
struct Section {
    /// Name in requests.
    name: &'static str,
    /// Name in the heading.
    title: &'static str,
    /// Whether it is included by default.
    is_default: bool,
    write: Writer,
}

/// Writes the fields of a section.
enum Writer {
    /// They describe the node.
    Node(fn(&mut Text, &Reading)),
    /// They depend on the connection's listener.
    Listener(fn(&mut Text, &Report<'_>)),
}

/// What INFO reports to a connection.
#[derive(Clone, Copy)]
pub(super) struct Report<'a> {
    pub(super) reading: &'a Reading,
    pub(super) deployment: &'a Deployment,
    pub(super) progress: &'a Progress,
}

/// All sections in order.
const SECTIONS: [Section; 14] = [
    Section { name: "server", title: "Server", is_default: true, write: Writer::Listener(server) },
    Section { name: "clients", title: "Clients", is_default: true, write: Writer::Node(clients) },
    Section { name: "memory", title: "Memory", is_default: true, write: Writer::Node(memory) },
    Section {
        name: "persistence",
        title: "Persistence",
        is_default: true,
        write: Writer::Node(persistence),
    },
    Section { name: "stats", title: "Stats", is_default: true, write: Writer::Node(stats) },
    Section {
        name: "replication",
        title: "Replication",
        is_default: true,
        write: Writer::Listener(replication),
    },
    Section { name: "cpu", title: "CPU", is_default: true, write: Writer::Node(cpu) },
    Section { name: "modules", title: "Modules", is_default: true, write: Writer::Node(modules) },
    Section {
        name: "commandstats",
        title: "Commandstats",
        is_default: false,
        write: Writer::Node(commandstats),
    },
    Section {
        name: "errorstats",
        title: "Errorstats",
        is_default: true,
        write: Writer::Node(errorstats),
    },
    Section {
        name: "latencystats",
        title: "Latencystats",
        is_default: false,
        write: Writer::Node(latencystats),
    },
    Section {
        name: "cluster",
        title: "Cluster",
        is_default: true,
        write: Writer::Node(|text, reading| text.fields(reading, "cluster_enabled")),
    },
    Section {
        name: "keyspace",
        title: "Keyspace",
        is_default: true,
        write: Writer::Node(keyspace),
    },
    Section {
        name: "crabcache",
        title: "CrabCache",
        is_default: false,
        write: Writer::Node(crabcache),
    },
];

/// Text of the requested sections: `default`, `all`, `everything` or names in any case. Without a
/// request, the default ones. Unknown names add nothing.
pub(super) fn render<'n>(report: &Report<'_>, names: impl Iterator<Item = &'n [u8]>) -> String {
    let wanted = wanted(names);
    let mut text = Text(String::with_capacity(8 * 1024));
    for (section, _) in SECTIONS.iter().zip(wanted).filter(|(_, wanted)| *wanted) {
        text.heading(section.title);
        match section.write {
            Writer::Node(write) => write(&mut text, report.reading),
            Writer::Listener(write) => write(&mut text, report),
        }
    }
    text.0
}

/// Whether these names select the keyspace section.
pub(super) fn has_keyspace<'n>(names: impl Iterator<Item = &'n [u8]>) -> bool {
    SECTIONS.iter().zip(wanted(names)).any(|(section, wanted)| wanted && section.name == "keyspace")
}

/// Whether these names select the section about CPU time.
pub(super) fn has_cpu<'n>(names: impl Iterator<Item = &'n [u8]>) -> bool {
    SECTIONS.iter().zip(wanted(names)).any(|(section, wanted)| wanted && section.name == "cpu")
}

/// The numbers that the sections of these names need.
pub(super) fn detail<'n>(names: impl Iterator<Item = &'n [u8]>) -> Detail {
    let mut wanted = SECTIONS.iter().zip(wanted(names)).filter(|(_, wanted)| *wanted);
    if wanted.all(|(section, _)| section.is_default) { Detail::Brief } else { Detail::Full }
}

/// Whether these names select the replication section.
pub(super) fn has_replication<'n>(names: impl Iterator<Item = &'n [u8]>) -> bool {
    of_primary(names).contains(&"replication")
}

/// Whether these names select a section that counts commands or errors.
pub(super) fn has_counts<'n>(names: impl Iterator<Item = &'n [u8]>) -> bool {
    let mut wanted = SECTIONS.iter().zip(wanted(names)).filter(|(_, wanted)| *wanted);
    wanted.any(|(section, _)| matches!(section.name, "stats" | "commandstats" | "errorstats"))
}

/// Of the sections that these names select, those in which a database's primary has a part.
pub(super) fn of_primary<'n>(names: impl Iterator<Item = &'n [u8]>) -> Vec<&'static str> {
    let wanted = SECTIONS.iter().zip(wanted(names)).filter(|(_, wanted)| *wanted);
    wanted.map(|(section, _)| section.name).filter(|name| merge::SECTIONS.contains(name)).collect()
}

fn wanted<'n>(names: impl Iterator<Item = &'n [u8]>) -> [bool; SECTIONS.len()] {
    let mut wanted = [false; SECTIONS.len()];
    let mut any = false;
    for name in names {
        any = true;
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        let (all, default) = (is("all") || is("everything"), is("default"));
        for (wanted, section) in wanted.iter_mut().zip(&SECTIONS) {
            let other = if section.name == "modules" { "module_list" } else { section.name };
            *wanted |= all || default && section.is_default || is(section.name) || is(other);
        }
    }
    if any { wanted } else { SECTIONS.map(|section| section.is_default) }
}

/// `a / b`, or 0 if that is undefined.
fn ratio(a: f64, b: f64) -> f64 {
    if b > 0.0 { a / b } else { 0.0 }
}

fn server(text: &mut Text, report: &Report<'_>) {
    let Report { reading, deployment, .. } = *report;
    let facts = &reading.facts;
    text.field("redis_version", facts.redis_version);
    text.fields(reading, "redis_git_sha1:00000000 redis_git_dirty:0");
    text.field("redis_build_id", &facts.build_id);
    text.field("redis_mode", if facts.cluster_enabled { "cluster" } else { "standalone" });
    text.field("server_name", "crabcache");
    text.field("crabcache_version", facts.version);
    text.field("os", &facts.os);
    text.field("arch_bits", usize::BITS);
    text.field("monotonic_clock", "POSIX clock_gettime");
    text.fields(
        reading,
        "multiplexing_api:epoll atomicvar_api:c11-builtin gcc_version:0.0.0 process_id \
         process_supervised:no",
    );
    text.field("run_id", &facts.run_id);
    text.field("tcp_port", deployment.port);
    text.field("server_time_usec", facts.now_ms * 1000);
    text.fields(reading, "uptime_in_seconds");
    text.field("uptime_in_days", facts.uptime_seconds() / 86_400);
    text.fields(reading, "hz:10 configured_hz:10");
    text.field("lru_clock", (facts.now_ms / 1000) & 0x00ff_ffff);
    text.field("executable", &facts.executable);
    text.field("config_file", &facts.config_file);
    text.fields(reading, "io_threads_active:0 workers_active");
    text.field("availability_zone", &deployment.zone);
}

fn clients(text: &mut Text, reading: &Reading) {
    text.fields(
        reading,
        "connected_clients cluster_connections:0 maxclients client_recent_max_input_buffer \
         client_recent_max_output_buffer blocked_clients",
    );
    text.field("tracking_clients", reading.facts.messages.trackers);
    text.field("pubsub_clients", reading.facts.messages.subscribers);
    text.field("watching_clients", reading.facts.watching_clients);
    text.fields(reading, "clients_in_timeout_table:0");
    text.field("total_watched_keys", reading.facts.watched_keys);
    text.field("total_blocking_keys", reading.facts.blocking_keys);
    text.field("total_blocking_keys_on_nokey", reading.facts.group_blocking_keys);
}

fn memory(text: &mut Text, reading: &Reading) {
    let (used, dataset) = (reading.sum(|s| s.used_bytes), reading.dataset_bytes());
    let percent = |part: u64, whole: u64| Hundredths(ratio(part as f64 * 100.0, whole as f64), "%");
    // Tools divide by these, which are never 0 in Redis.
    text.bytes("used_memory", used.max(1));
    text.fields(reading, "used_memory_rss+");
    text.bytes("used_memory_peak", reading.memory_peak_bytes.max(1));
    text.field("used_memory_peak_perc", percent(used, reading.memory_peak_bytes));
    text.fields(reading, "used_memory_overhead used_memory_startup:0 used_memory_dataset");
    text.field("used_memory_dataset_perc", percent(dataset, used));
    text.field("allocator_allocated", reading.allocated_bytes().max(1));
    text.field("allocator_active", reading.process.resident_bytes);
    text.field("allocator_resident", reading.process.resident_bytes);
    text.fields(reading, "total_system_memory+");
    script_memory(text, reading);
    text.fields(reading, "maxmemory+");
    text.field("maxmemory_policy", reading.facts.policy);
    fragmentation(text, reading, used);
    text.fields(
        reading,
        "mem_not_counted_for_evict:0 mem_replication_backlog:0 mem_total_replication_buffers:0 \
         mem_clients_slaves:0 mem_clients_normal mem_cluster_links:0 mem_aof_buffer:0 \
         mem_allocator:mimalloc active_defrag_running lazyfree_pending_objects:0 \
         lazyfreed_objects:0 mem_subscriptions mem_tracking mem_watches mem_blocked mem_messages \
         mem_counted_overhead mem_counted_requests mem_data_budget mem_fragmented mem_search \
         search_number_of_indexes mem_compacted compressed_keys mem_compression_saved \
         mem_compression_dictionaries",
    );
}

fn script_memory(text: &mut Text, reading: &Reading) {
    let scripts = reading.facts.scripts;
    text.field("used_memory_lua", scripts.script_runtime_bytes);
    text.field("used_memory_vm_eval", scripts.script_runtime_bytes);
    text.field("used_memory_lua_human", human(scripts.script_runtime_bytes));
    text.field("used_memory_scripts_eval", scripts.script_bytes);
    text.field("number_of_cached_scripts", scripts.scripts);
    text.field("number_of_functions", scripts.functions);
    text.field("number_of_libraries", scripts.libraries);
    text.field("used_memory_vm_functions", scripts.function_runtime_bytes);
    text.fields(reading, "used_memory_vm_total+");
    text.field("used_memory_functions", scripts.library_bytes);
    text.bytes("used_memory_scripts", scripts.script_bytes + scripts.library_bytes);
}

fn fragmentation(text: &mut Text, reading: &Reading, used: u64) {
    let (resident, allocated) = (reading.process.resident_bytes, reading.allocated_bytes());
    let over = |part: u64| resident.wrapping_sub(part).cast_signed();
    let times = |part: u64| Hundredths(ratio(resident as f64, part as f64), "");
    text.field("allocator_frag_ratio", times(allocated));
    text.field("allocator_frag_bytes", over(allocated));
    text.fields(reading, "allocator_rss_ratio:1.00 allocator_rss_bytes:0");
    text.fields(reading, "rss_overhead_ratio:1.00 rss_overhead_bytes:0");
    text.field("mem_fragmentation_ratio", times(used));
    text.field("mem_fragmentation_bytes", over(used));
}

fn stats(text: &mut Text, reading: &Reading) {
    let rates = &reading.rates;
    let kib = |bytes: f64| Hundredths(bytes / 1024.0, "");
    text.fields(reading, "total_connections_received total_commands_processed");
    text.field("instantaneous_ops_per_sec", rates.ops_per_sec.round());
    text.fields(
        reading,
        "total_net_input_bytes total_net_output_bytes total_net_repl_input_bytes:0 \
         total_net_repl_output_bytes:0",
    );
    text.field("instantaneous_input_kbps", kib(rates.bytes_in_per_sec));
    text.field("instantaneous_output_kbps", kib(rates.bytes_out_per_sec));
    text.field("expired_subkeys", reading.expired_fields);
    text.fields(
        reading,
        "instantaneous_input_repl_kbps:0.00 instantaneous_output_repl_kbps:0.00 \
         rejected_connections sync_full:0 sync_partial_ok:0 sync_partial_err:0 expired_keys \
         expired_stale_perc:0.00 expired_time_cap_reached_count:0 \
         expire_cycle_cpu_milliseconds:0 evicted_keys evicted_clients:0 \
         total_eviction_exceeded_time:0 current_eviction_exceeded_time:0 keyspace_hits \
         keyspace_misses pubsub_channels pubsub_patterns pubsubshard_channels:0 \
         latest_fork_usec:0 total_forks:0 migrate_cached_sockets:0 slave_expires_tracked_keys:0 \
         active_defrag_hits:0 active_defrag_misses:0 active_defrag_key_hits:0 \
         active_defrag_key_misses:0 total_active_defrag_time:0 current_active_defrag_time:0 \
         tracking_total_keys tracking_total_items tracking_total_prefixes \
         unexpected_error_replies:0 total_error_replies dump_payload_sanitizations:0 \
         total_reads_processed total_writes_processed io_threaded_reads_processed:0 \
         io_threaded_writes_processed:0 client_query_buffer_limit_disconnections \
         client_output_buffer_limit_disconnections reply_buffer_shrinks:0 \
         reply_buffer_expands:0 eventloop_cycles:0 acl_access_denied_auth \
         acl_access_denied_cmd acl_access_denied_key acl_access_denied_channel",
    );
}

fn cpu(text: &mut Text, reading: &Reading) {
    text.field("used_cpu_sys", format_args!("{:.6}", reading.process.cpu_system_seconds));
    text.field("used_cpu_user", format_args!("{:.6}", reading.process.cpu_user_seconds));
    text.fields(reading, "used_cpu_sys_children:0.000000 used_cpu_user_children:0.000000");
    let (user, system) = reading.facts.first_worker_cpu_seconds;
    text.field("used_cpu_sys_main_thread", format_args!("{system:.6}"));
    text.field("used_cpu_user_main_thread", format_args!("{user:.6}"));
}

/// The modules of Redis whose commands are built in, with the versions that clients look for.
const MODULES: [(&str, i64); 3] = [("ReJSON", 20803), ("bf", 20802), ("search", 21005)];

fn modules(text: &mut Text, _: &Reading) {
    for (name, version) in MODULES {
        let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
        text.field("module", format_args!("name={name},ver={version},{rest}"));
    }
}

/// Writes the reply of MODULE LIST.
pub(super) fn write_modules(out: &mut impl ReplyWriter) {
    out.array(MODULES.len());
    for (name, version) in MODULES {
        let fields = [
            ("name", Reply::bulk(name)),
            ("ver", Reply::Integer(version)),
            ("path", Reply::bulk("")),
            ("args", Reply::Array(Vec::new())),
        ];
        Reply::Map(fields.map(|(name, value)| (Reply::bulk(name), value)).into()).write(out);
    }
}

fn commandstats(text: &mut Text, reading: &Reading) {
    for (name, command) in reading.counted.used_commands() {
        let micros = command.nanos / 1000;
        let mean = ratio(command.nanos as f64 / 1000.0, command.calls as f64);
        text.line(format_args!(
            "cmdstat_{name}:calls={},usec={micros},usec_per_call={mean:.2},rejected_calls={},\
             failed_calls={}",
            command.calls, command.rejected, command.failed
        ));
    }
}

fn errorstats(text: &mut Text, reading: &Reading) {
    for (code, count) in &reading.counted.errors {
        text.line(format_args!("errorstat_{code}:count={count}"));
    }
}

fn latencystats(text: &mut Text, reading: &Reading) {
    for (name, command) in reading.counted.used_commands().filter(|(_, c)| c.calls > 0) {
        let micros = |quantile| command.latency.quantile(quantile) as f64 / 1000.0;
        text.line(format_args!(
            "latency_percentiles_usec_{name}:p50={:.3},p99={:.3},p99.9={:.3}",
            micros(0.5),
            micros(0.99),
            micros(0.999)
        ));
    }
}

fn keyspace(text: &mut Text, reading: &Reading) {
    let facts = &reading.facts;
    for database in facts.numbering.databases() {
        let of_cluster = facts.cluster_keyspace.as_ref().map(|all| all[database.index()]);
        let KeyspaceFacts { keys, expiring_keys, mean_ttl_ms } =
            of_cluster.unwrap_or_else(|| reading.keyspace(database));
        if let Some(shown) = facts.numbering.shown(database).filter(|_| keys > 0) {
            text.line(format_args!(
                "db{shown}:keys={keys},expires={expiring_keys},avg_ttl={mean_ttl_ms}"
            ));
        }
    }
}

fn crabcache(text: &mut Text, reading: &Reading) {
    let latency = reading.counted.latency();
    let hits = hit_ratio(reading.sum(|s| s.hits), reading.sum(|s| s.misses));
    text.fields(
        reading,
        "shards max_items live_bytes index_bytes big_bytes dead_bytes loose_bytes incoming_bytes",
    );
    text.field("hit_ratio", format_args!("{:.6}", hits.unwrap_or_default()));
    text.fields(reading, "admitted_keys turned_away_keys");
    for (name, quantile) in [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p99.9", 0.999)] {
        let micros = latency.quantile(quantile) as f64 / 1000.0;
        text.line(format_args!("latency_usec_{name}:{micros:.3}"));
    }
    text.fields(reading, "protocol_errors timed_out_connections");
    if let Some(checksum) = &reading.facts.access.node_checksum {
        text.field("cluster_certificates", checksum);
    }
    for metric in METRICS {
        if let Some(name) = metric.info_crabcache {
            text.field(name, metric.number(reading));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Deployment, Progress, Report, human};
    use crate::server::stats::tests::example;
    use crabcache_common::metrics::{NodeFacts, Reading};
    use std::collections::BTreeSet;

    /// INFO everything of the example node, with LF for CR LF.
    const GOLDEN: &str = include_str!("info_golden.txt");

    fn render<'n>(reading: &Reading, names: impl Iterator<Item = &'n [u8]>) -> String {
        let deployment = &Deployment::single(reading.facts.tcp_port);
        super::render(&Report { reading, deployment, progress: &Progress::default() }, names)
    }

    fn info(names: &[&str]) -> String {
        render(&example(), names.iter().map(|n| n.as_bytes()))
    }

    fn titles(text: &str) -> Vec<&str> {
        text.lines().filter_map(|l| l.strip_prefix("# ")).collect()
    }

    #[test]
    fn everything_is_as_recorded() {
        let text = info(&["everything"]);
        assert_eq!(text.matches('\n').count(), text.matches("\r\n").count());
        let text = text.replace("\r\n", "\n");
        assert_eq!(text, GOLDEN, "INFO has changed; if that is meant, record it:\n{text}");
    }

    #[test]
    fn sections_are_chosen_as_in_redis() {
        let default = [
            "Server",
            "Clients",
            "Memory",
            "Persistence",
            "Stats",
            "Replication",
            "CPU",
            "Modules",
            "Errorstats",
            "Cluster",
            "Keyspace",
        ];
        assert_eq!(titles(&info(&[])), default);
        assert_eq!(titles(&info(&["DEFAULT"])), default);
        assert_eq!(info(&["all"]), info(&["Everything"]));
        assert_eq!(titles(&info(&["all"])).len(), 14);
        // In their own order, each once, unknown ones left out.
        let some = info(&["keyspace", "CPU", "nosuch", "cpu"]);
        assert_eq!(titles(&some), ["CPU", "Keyspace"]);
        assert!(titles(&info(&["default", "commandstats"])).contains(&"Commandstats"));
        assert!(info(&["module_list"]).starts_with("# Modules\r\nmodule:name=ReJSON,"));
        assert_eq!(info(&["nosuch"]), "");
        assert!(info(&["cluster"]).ends_with("cluster_enabled:0\r\n"));
    }

    #[test]
    fn each_field_is_there_once_and_has_a_value() {
        let text = info(&["everything"]);
        let mut seen = BTreeSet::new();
        for line in text.split("\r\n").filter(|l| !l.is_empty() && !l.starts_with('#')) {
            let (name, value) = line.split_once(':').unwrap();
            // As in Redis, each module has a line with this name.
            assert!(seen.insert(name) || name == "module", "twice: {name}");
            assert!(
                !value.is_empty() || ["config_file", "availability_zone"].contains(&name),
                "{line}"
            );
        }
    }

    #[test]
    fn an_empty_keyspace_has_no_line() {
        let mut reading = example();
        reading.shards.iter_mut().for_each(|s| s.items = 0);
        assert_eq!(render(&reading, [&b"keyspace"[..]].into_iter()), "# Keyspace\r\n");
    }

    #[test]
    fn databases_have_the_numbers_of_the_connection() {
        let mut reading = example();
        reading.pinned = vec![Default::default(); 16];
        (reading.pinned[2].items, reading.pinned[15].items) = (3, 16);
        let lines = |reading: &Reading| {
            let text = render(reading, [&b"keyspace"[..]].into_iter());
            text.lines().filter_map(|l| Some(l.split_once(',')?.0.to_owned())).collect::<Vec<_>>()
        };
        assert_eq!(lines(&reading), ["db0:keys=1000", "db3:keys=3", "db16:keys=16"]);
        reading.facts.numbering.zero = cluster::database::Database::STANDALONE;
        assert_eq!(lines(&reading), ["db0:keys=16", "db3:keys=3"]);
    }

    #[test]
    fn loading_and_cluster_are_told() {
        let facts = NodeFacts { loading: true, cluster_enabled: true, ..NodeFacts::default() };
        let text = render(&Reading { facts, ..example() }, [].into_iter());
        for line in
            ["loading:1", "loading_eta_seconds:1", "cluster_enabled:1", "redis_mode:cluster"]
        {
            assert!(text.contains(&format!("\r\n{line}\r\n")), "{line}");
        }
    }

    #[test]
    fn sizes_read_as_in_redis() {
        let cases = [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (943 * 1024 + 112, "943.11K")];
        for (bytes, text) in cases {
            assert_eq!(human(bytes).to_string(), text);
        }
        assert_eq!(human(25_276_510_208).to_string(), "23.54G");
        assert_eq!(human(u64::MAX).to_string(), "16384.00P");
        for bytes in 1024..20_000 {
            assert_eq!(human(bytes).to_string(), format!("{:.2}K", bytes as f64 / 1024.0));
        }
    }
}
