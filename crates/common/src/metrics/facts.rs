//! Facts about a node that are not counters: plain values, shared by INFO, STATS and HTTP.

use super::{LogFacts, SaveFacts, StandbyFacts, WriteAges};
use crate::insight;
use cluster::database::{DATABASES, Database, DatabaseSet, Numbering};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A node with replicas of groups that this one leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FollowerFacts {
    /// Host for clients.
    pub host: String,
    /// Port for clients.
    pub port: u16,
    /// Records that it has not acknowledged.
    pub lag_records: u64,
    /// Age of the oldest of them, in milliseconds.
    pub lag_ms: u64,
}

/// A line of the keyspace section of INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceFacts {
    /// All keys.
    pub keys: u64,
    /// Keys with a TTL.
    pub expiring_keys: u64,
    /// Their mean TTL in milliseconds.
    pub mean_ttl_ms: u64,
}

/// Statistics of scripts and functions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptFacts {
    /// Scripts that are known by their SHA-1.
    pub scripts: u64,
    /// Libraries of functions.
    pub libraries: u64,
    /// Functions.
    pub functions: u64,
    /// Memory of the workers' runtimes for scripts.
    pub script_runtime_bytes: u64,
    /// Memory of the workers' runtimes for functions.
    pub function_runtime_bytes: u64,
    /// Memory of the script cache.
    pub script_bytes: u64,
    /// Memory of the libraries' sources.
    pub library_bytes: u64,
}

impl ScriptFacts {
    /// Memory of all Lua runtimes.
    pub fn runtime_bytes(&self) -> u64 {
        self.script_runtime_bytes + self.function_runtime_bytes
    }
}

/// Statistics of the clients that receive pushed messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageFacts {
    /// Channels with subscribers.
    pub channels: u64,
    /// Patterns with subscribers.
    pub patterns: u64,
    /// Clients with subscriptions.
    pub subscribers: u64,
    /// Clients that keep copies of values.
    pub trackers: u64,
    /// Keys that are registered for them.
    pub tracked_keys: u64,
    /// Registrations of these keys, one for each client.
    pub tracked_items: u64,
    /// Prefixes whose keys are reported without registration.
    pub tracking_prefixes: u64,
    /// Open streams of server-sent events.
    pub event_streams: u64,
}

/// Connections that were refused before their first command, and the state of certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessFacts {
    /// Connections closed because of an address list.
    pub denied: u64,
    /// Connections closed because their address had too many.
    pub limited: u64,
    /// Connections whose PROXY header or TLS handshake failed.
    pub failed_handshakes: u64,
    /// When the certificate for clients expires, in seconds since the Unix epoch.
    pub client_expiry: Option<u64>,
    /// When the certificate for other nodes expires.
    pub node_expiry: Option<u64>,
    /// When the first trusted authority expires.
    pub ca_expiry: Option<u64>,
    /// When the authority that has signed the certificate for clients expires.
    pub issuer_expiry: Option<u64>,
    /// The checksum of the certificates that a cluster's node has loaded.
    pub node_checksum: Option<String>,
    /// Why the certificate files could not be reloaded.
    pub certificate_error: Option<String>,
    /// Whether `server.requirepass` is set but not in force.
    pub ignores_password: bool,
}

/// Numbers of groups by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups {
    /// All.
    pub total: u32,
    /// Groups whose primary is down.
    pub without_primary: u32,
    /// Groups with fewer live replicas than they should have.
    pub under_replicated: u32,
    /// Groups with a single live replica, although they should have more.
    pub one_copy: u32,
    /// Groups whose replicas are not on their target nodes.
    pub moving: u32,
    /// Groups lost since the cluster was formed.
    pub lost: u64,
}

/// The groups of the synchronous databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncFacts {
    /// Their replication factor.
    pub replication_factor: u32,
    /// Fewest copies with which a group serves.
    pub min_isr: u32,
    /// Their number.
    pub groups: u32,
    /// The live members of the smallest in-sync set.
    pub in_sync_min: u32,
    /// Groups with some live in-sync members, but too few.
    pub below_min_isr: u32,
    /// Groups without any.
    pub offline: u32,
    /// The age of the oldest uncommitted record.
    pub commit_lag_ms: u64,
}

/// The cluster as this node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeenCluster {
    /// Whether this node reaches a majority. Without one it takes the others for dead.
    pub leased: bool,
    /// Its groups.
    pub groups: Groups,
    /// Nodes that seem to be up.
    pub nodes_up: u32,
    /// Nodes that seem to be down.
    pub nodes_down: u32,
    /// How far the replicas of this node's groups are behind, in milliseconds.
    pub behind_ms: u64,
    /// Its synchronous groups, if there are any.
    pub sync: Option<SyncFacts>,
}

/// Facts about a node at one moment.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// Version of CrabCache.
    pub version: &'static str,
    /// Redis version reported to clients.
    pub redis_version: &'static str,
    /// Identifies the build, with 16 hexadecimal digits.
    pub build_id: String,
    /// 40 hexadecimal digits, new at each start.
    pub run_id: String,
    /// The system, as `uname -srm` gives it.
    pub os: String,
    /// The keys of each database in the whole cluster, if INFO is to report those instead of the
    /// node's.
    pub cluster_keyspace: Option<[KeyspaceFacts; DATABASES]>,
    /// The numbers under which INFO shows the databases.
    pub numbering: Numbering,
    /// The memory quotas of the databases that have one.
    pub quotas: BTreeMap<Database, u64>,
    /// User and system CPU seconds of the first worker, which always serves. Only INFO reads them.
    pub first_worker_cpu_seconds: (f64, f64),
    /// Process number.
    pub process_id: u32,
    /// Path of the program.
    pub executable: String,
    /// Path of the configuration file; empty when there is none.
    pub config_file: String,
    /// Port for clients.
    pub tcp_port: u16,
    /// Start of the node, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Current time in milliseconds since the Unix epoch, from the node's clock.
    pub now_ms: u64,
    /// Current time of the wall clock, which may be adjusted.
    pub unix_ms: u64,
    /// Current monotonic time in nanoseconds, from the same clock as the workers' signs of life.
    pub monotonic_nanos: u64,
    /// Memory of the machine in bytes.
    pub system_memory_bytes: u64,
    /// Memory limit of the data; 0: none.
    pub max_memory_bytes: u64,
    /// Limit on the number of items; 0: none.
    pub max_items: u64,
    /// The eviction policy, by name.
    pub policy: &'static str,
    /// Number of workers that serve connections.
    pub workers_active: u64,
    /// Most connections.
    pub max_clients: u64,
    /// Whether data is still being loaded.
    pub loading: bool,
    /// Whether the node has had complete replicas of all its groups at some time since it started.
    pub settled: bool,
    /// The state of snapshots.
    pub saves: SaveFacts,
    /// The state of the write-ahead log.
    pub log: LogFacts,
    /// Whether a backup is in progress.
    pub backup_in_progress: bool,
    /// When the last complete backup was stored, in seconds since the Unix epoch; 0 if none was.
    pub backup_last_unix: u64,
    /// Whether the node is part of a cluster.
    pub cluster_enabled: bool,
    /// The state of the cluster in numbers, by the names of CLUSTER INFO; empty without one.
    pub cluster: Vec<(&'static str, u64)>,
    /// Records logged in the groups that this node leads.
    pub records: u64,
    /// The nodes that replicate the groups that this node leads.
    pub followers: Vec<FollowerFacts>,
    /// Keys that blocked clients wait for.
    pub blocking_keys: u64,
    /// Those of them that XREADGROUP waits for, which also ends when its key is deleted.
    pub group_blocking_keys: u64,
    /// Clients of this node that watch keys.
    pub watching_clients: u64,
    /// Keys of this node that clients of any node watch.
    pub watched_keys: u64,
    /// Clients that receive messages.
    pub messages: MessageFacts,
    /// The memory that holds no keys.
    pub memory: insight::OtherMemory,
    /// Bytes of collections that compaction has moved.
    pub compacted_bytes: u64,
    /// Whether collections are being compacted.
    pub is_compacting: bool,
    /// The search indexes of all databases.
    pub search_indexes: u64,
    /// Scripts and functions.
    pub scripts: ScriptFacts,
    /// Refused connections and certificates.
    pub access: AccessFacts,
    /// Events that the audit log has dropped.
    pub audit_dropped: u64,
    /// The cluster at the last look; `None` without one.
    pub seen: Option<SeenCluster>,
    /// The cluster's pair; `None` if it is active and has no peer.
    pub standby: Option<StandbyFacts>,
    /// Whether writes belong here: the cluster is active, as far as this node can tell.
    pub is_active: bool,
    /// The pinned databases that this node leads under a lease; without a cluster, all databases.
    pub primary_of: DatabaseSet,
    /// Findings for operators, as codes and levels.
    pub findings: Vec<(String, &'static str)>,
    /// Estimated misses and the configured prefixes of each database; empty if that is disabled.
    pub insight: Vec<insight::Totals>,
    /// The ages of the oldest writes that are not safe yet.
    pub write_ages: WriteAges,
    /// By how many milliseconds writers are slowed down.
    pub write_delay_ms: u64,
    /// Number of commands in the slow log.
    pub slowlog_len: u64,
    /// ID of the latest one; 0 if there was none.
    pub slowlog_last_id: u64,
    /// Duration of the latest one in microseconds; 0 if there was none.
    pub slowlog_last_micros: u64,
}

impl NodeFacts {
    /// Whole seconds since the start.
    pub fn uptime_seconds(&self) -> u64 {
        self.now_ms.saturating_sub(self.started_ms) / 1000
    }
}
