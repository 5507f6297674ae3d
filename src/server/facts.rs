//! Facts about this node: version, address, age and effective settings.

use super::Server;
use crate::dispatch::NodeContext;
use crate::messages::Kind;
use cluster::database::{Database, DatabaseSet, Numbering};
use cluster::node::NodeId;
use cluster::replication::Lag;
use crabcache_common::clock;
use crabcache_common::config::Config;
use crabcache_common::metrics::{
    AccessFacts, FollowerFacts, LogFacts, LogHealth, MessageFacts, NodeFacts, RecoveryFacts,
    ScriptFacts, WriteAges, system_memory_bytes, system_name,
};
use crabcache_wal::wal::log::LogState;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Version of CrabCache.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Redis version reported to clients, some of which refuse others.
pub(super) const REDIS_VERSION: &str = "7.4.0";

/// Facts that do not change while a node runs.
#[derive(Clone, Debug)]
pub struct Identity {
    run_id: String,
    build_id: String,
    os: String,
    system_memory_bytes: u64,
    process_id: u32,
    executable: String,
    started_ms: u64,
    started_nanos: u64,
    address: SocketAddr,
    config_file: Option<PathBuf>,
}

impl Identity {
    /// Creates the identity of a node that starts now, with its address and settings file.
    pub fn new(address: SocketAddr, config_file: Option<&Path>) -> Identity {
        let chance: String = (0..3).map(|_| format!("{:016x}", clock::random_u64())).collect();
        let executable = std::env::current_exe().unwrap_or_default();
        Identity {
            run_id: chance[..40].to_owned(),
            build_id: format!("{:016x}", fnv(VERSION.as_bytes())),
            os: system_name(),
            system_memory_bytes: system_memory_bytes(),
            process_id: std::process::id(),
            executable: executable.display().to_string(),
            started_ms: clock::now().0,
            started_nanos: clock::monotonic_nanos(),
            address,
            // Redis reports the absolute path.
            config_file: config_file
                .map(|path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned())),
        }
    }
}

impl Server {
    fn script_facts(&self) -> ScriptFacts {
        let [scripts, libraries, functions] =
            self.shared.scripting.counts().map(|count| count as u64);
        let memory = self.shared.scripting.memory();
        ScriptFacts {
            scripts,
            libraries,
            functions,
            script_runtime_bytes: memory.script_runtimes,
            function_runtime_bytes: memory.function_runtimes,
            script_bytes: memory.scripts,
            library_bytes: memory.libraries,
        }
    }

    /// Number of log records of the groups that this node leads, and the nodes that replicate them.
    fn followers(&self) -> (u64, Vec<FollowerFacts>) {
        let Some(copies) = self.shared.copies() else { return Default::default() };
        let (records, nodes) = copies.behind();
        let view = self.shared.views.get();
        let facts = |(node, lag): (NodeId, Lag)| {
            let at = view.as_ref().and_then(|view| view.reached(node, 0));
            let (host, port) = at.map(|at| (at.host.clone(), at.port)).unwrap_or_default();
            FollowerFacts { host, port, lag_records: lag.records, lag_ms: lag.ms }
        };
        let nodes = nodes.into_iter().filter(|(_, lag)| lag.groups > 0);
        (records, nodes.map(facts).collect())
    }

    fn write_ages(&self) -> WriteAges {
        let shared = &self.shared;
        WriteAges {
            unlogged_ms: shared.log.as_ref().map_or(0, |log| log.unlogged_ms()),
            unreplicated_ms: shared.copies().map_or(0, |it| it.unreplicated_ms()),
            uncommitted_ms: shared.commits.lag_ms(),
        }
    }

    /// Whether the node has its data, and in a cluster its copies.
    fn is_settled(&self) -> bool {
        let copies = self.shared.copies();
        !self.shared.status.flags().is_loading() && copies.is_none_or(|copies| copies.is_settled())
    }

    fn led_databases(&self) -> DatabaseSet {
        if !self.is_cluster_node() {
            return DatabaseSet::ALL;
        }
        let Some(view) = self.shared.views.leased() else { return DatabaseSet::default() };
        let leads = |it: &Database| it.group().is_some_and(|it| view.primary_of().contains(it));
        Database::pinned().filter(leads).collect()
    }

    fn message_facts(&self) -> MessageFacts {
        let NodeContext { channels, tracking, .. } = &self.shared.node;
        MessageFacts {
            channels: channels.count(Kind::Channel) as u64,
            patterns: channels.count(Kind::Pattern) as u64,
            subscribers: channels.clients() as u64,
            trackers: tracking.clients() as u64,
            tracked_keys: tracking.keys() as u64,
            tracked_items: tracking.items() as u64,
            tracking_prefixes: tracking.prefixes() as u64,
            event_streams: self.shared.streams.count() as u64,
        }
    }

    fn access_facts(&self, config: &Config) -> AccessFacts {
        let (guard, certificates) = (&self.shared.guard, &self.shared.certificates);
        let expiry = certificates.expiry();
        AccessFacts {
            denied: guard.addresses.denied(),
            limited: guard.addresses.limited(),
            failed_handshakes: guard.failed_handshakes(),
            client_expiry: expiry.client,
            node_expiry: expiry.node,
            ca_expiry: expiry.ca,
            issuer_expiry: expiry.issuer,
            node_checksum: certificates.node_checksum(),
            certificate_error: certificates.error(),
            ignores_password: self.ignores_password(config),
        }
    }

    /// What the node says about itself now.
    pub fn facts(&self) -> NodeFacts {
        let identity = &self.identity;
        let monotonic_nanos = clock::monotonic_nanos();
        let since_ms = monotonic_nanos.saturating_sub(identity.started_nanos) / 1_000_000;
        let (seen, findings) = self.operator.upgrade().map(|it| it.seen_last()).unwrap_or_default();
        let (saves, standby) = (self.save_facts(), self.standby.get().and_then(|it| it.facts()));
        let config = self.config.lock();
        let latest = self.shared.slowlog.latest(1).pop();
        let (records, followers) = self.followers();
        NodeFacts {
            version: VERSION,
            redis_version: REDIS_VERSION,
            build_id: identity.build_id.clone(),
            run_id: identity.run_id.clone(),
            os: identity.os.clone(),
            cluster_keyspace: None,
            numbering: Numbering::default(),
            quotas: config.databases.max_memory.clone(),
            first_worker_cpu_seconds: (0.0, 0.0),
            process_id: identity.process_id,
            executable: identity.executable.clone(),
            config_file: identity
                .config_file
                .as_ref()
                .map_or_else(String::new, |path| path.display().to_string()),
            tcp_port: identity.address.port(),
            started_ms: identity.started_ms,
            // Changes of the wall clock must not affect the uptime.
            now_ms: identity.started_ms + since_ms,
            unix_ms: clock::now().0,
            monotonic_nanos,
            system_memory_bytes: identity.system_memory_bytes,
            max_memory_bytes: config.memory.max_bytes().unwrap_or(0),
            max_items: config.memory.items_bound().unwrap_or(0),
            policy: config.memory.policy_in_force().name(),
            workers_active: self.shared.load.active() as u64,
            max_clients: config.server.max_clients as u64,
            loading: self.shared.status.flags().is_loading(),
            settled: self.is_settled(),
            saves,
            cluster_enabled: self.is_cluster_node(),
            cluster: self.cluster_figures(),
            records,
            followers,
            log: self.log_facts(&config),
            seen,
            standby,
            is_active: self.standby.get().is_none_or(|standby| standby.is_active()),
            primary_of: self.led_databases(),
            findings,
            insight: self.shared.insight.totals(),
            write_ages: self.write_ages(),
            write_delay_ms: self.shared.pressure.delay_ms(),
            backup_in_progress: self.backups.is_busy(),
            backup_last_unix: self.backups.last_unix(),
            blocking_keys: self.shared.waiters.keys() as u64,
            group_blocking_keys: self.shared.waiters.keys_anywhere(true) as u64,
            watching_clients: self.shared.clients.watching() as u64,
            watched_keys: self.shared.engine.watched_keys() as u64,
            memory: self.shared.other_memory(),
            compacted_bytes: self.shared.metrics.compaction.moved_bytes.get(),
            search_indexes: self.shared.catalog.index_count() as u64,
            is_compacting: self.shared.metrics.compaction.running.get() > 0,
            messages: self.message_facts(),
            scripts: self.script_facts(),
            access: self.access_facts(&config),
            audit_dropped: self.shared.audit.dropped(),
            slowlog_len: self.shared.slowlog.len() as u64,
            slowlog_last_id: latest.as_ref().map_or(0, |entry| entry.id),
            slowlog_last_micros: latest.as_ref().map_or(0, |entry| entry.micros),
        }
    }

    /// Sets the kernel's ID of the first worker, which INFO reports as the main thread.
    pub fn set_first_worker(&self, thread: libc::pid_t) {
        let _ = self.first_worker.set(thread);
    }

    /// Sets what the start loaded, and how long it took.
    pub fn set_recovery(&self, found: RecoveryFacts) {
        *self.recovery.lock() = Some(found);
    }

    fn log_facts(&self, config: &Config) -> LogFacts {
        let shared = &self.shared;
        let recovery = *self.recovery.lock();
        let load = shared.metrics.load.get();
        let on_error = config.wal.on_error.name();
        let facts = LogFacts { recovery, load, on_error, ..LogFacts::default() };
        let Some(log) = &shared.log else { return facts };
        let figures = log.figures();
        let number = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LogFacts {
            policy: log.policy().name(),
            health: match log.state() {
                LogState::Failing(reason) => LogHealth::Failing(reason),
                LogState::GivenUp(reason) => LogHealth::GivenUp(reason),
                LogState::Well if log.is_stalled() => LogHealth::Failing(log.stall_reason()),
                LogState::Well if shared.status.flags().is_loading() => LogHealth::Loading,
                LogState::Well => LogHealth::Well,
            },
            written_bytes: number(&figures.written_bytes),
            syncs: number(&figures.syncs),
            slow_syncs: number(&figures.slow_syncs),
            errors: number(&figures.errors),
            unsynced_bytes: number(&figures.unsynced_bytes),
            waiting_bytes: log.waiting_bytes(),
            segments: number(&figures.segments),
            bytes: number(&figures.log_bytes),
            sync_latency: figures.sync_latency.distribution(),
            ..facts
        }
    }

    /// Address on which the node listens.
    pub fn address(&self) -> SocketAddr {
        self.identity.address
    }

    /// The settings file it was started with.
    pub(super) fn config_file(&self) -> Option<&Path> {
        self.identity.config_file.as_deref()
    }

    /// Time of the start in seconds since the Unix epoch.
    pub(super) fn started_seconds(&self) -> u64 {
        self.identity.started_ms / 1000
    }
}

/// FNV-1a, to derive a short ID from a text.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
