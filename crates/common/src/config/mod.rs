//! Settings: plain values with defaults, read from a TOML file, the environment and `--set`, and
//! changed by CONFIG SET. Knows which values are allowed, not what they do.

mod api;
mod audit;
mod cluster;
mod databases;
mod error;
mod fraction;
mod guard;
mod insight;
mod keys;
mod layers;
mod listeners;
pub mod machine;
mod passwords;
pub mod redis;
mod rewrite;
mod secret;
mod sentinel;
pub mod shared;
mod standby;
pub mod text;
mod tls;
mod trace;
mod users;
mod value;
mod wal;

pub use ::cluster::control::{Join, Replication};
pub use api::Api;
pub use audit::{Audit, AuditLevel};
pub use cluster::{Cluster, host_and_port, host_of, without_brackets};
pub use databases::Databases;
pub use error::{ConfigError, Place};
pub use guard::Guard;
pub use insight::Insight;
pub use keys::{Effective, KEYS, Key, Scope};
pub use layers::Given;
pub use listeners::{
    Advertised, Listener, Routing, Service, is_local_listener, is_memcached_listener,
    is_proxy_listener, is_replicated_listener, is_tls_listener, listener_name,
};
pub use passwords::password_in_variable;
pub use rewrite::{replace_file, rewrite, rewrite_users};
pub use secret::Secret;
pub use sentinel::{Master, Sentinel};
pub use standby::Standby;
pub use tls::{CertificateUsers, ClientCertificates, Port, Tls};
pub use trace::Trace;
pub use users::{read_acl_file, read_acl_file_and_text};
pub use value::{Setting, format_duration, format_size, parse_duration, parse_size, plural};
pub use wal::{Data, OnError, Wal, WalPolicy};

use crate::limits;
use ::cluster::database::{Database, DatabaseSet};
use crabcache_engine::engine::Policy;
use crabcache_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX, VALUE_BYTES_MAX_RELAXED};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use values::stream::BLOCK_ENTRIES_MAX;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Where arq, BullMQ, Celery, RQ and SAQ keep jobs, results and locks in strings or in hashes with
/// a TTL, which look like cache entries.
const KEEP_PREFIXES: [&str; 7] =
    ["arq:", "bull:", "celery-task-meta-", "celery-taskset-meta-", "chord-unlock-", "rq:", "saq:"];

/// All settings of a node. `config/crabcache.toml` documents each of them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    /// Section `server`: listener and limits for clients.
    pub server: Server,
    /// Section `sentinel`: what the Sentinel port offers.
    pub sentinel: Sentinel,
    /// Section `tls`: TLS for clients.
    pub tls: Tls,
    /// Section `guard`: limits on clients by their address.
    pub guard: Guard,
    /// Part of section `guard`: the audit log.
    pub audit: Audit,
    /// Section `http`: metrics and health.
    pub http: Http,
    /// Section `api`: the REST API.
    pub api: Api,
    /// Section `memory`: memory limit and eviction.
    pub memory: Memory,
    /// Section `databases`: policies and quotas of the pinned databases.
    pub databases: Databases,
    /// Section `data`: where data is stored on disk.
    pub data: Data,
    /// Section `wal`: the write-ahead log and the snapshots.
    pub wal: Wal,
    /// Section `cluster`: the other nodes.
    pub cluster: Cluster,
    /// Section `standby`: the cluster in another region.
    pub standby: Standby,
    /// Section `log`.
    pub log: Log,
    /// Section `trace`.
    pub trace: Trace,
    /// Section `slowlog`.
    pub slowlog: Slowlog,
    /// Section `metrics`.
    pub metrics: Metrics,
    /// Section `insight`.
    pub insight: Insight,
    /// Which keys are not merely left at their default.
    pub given: Given,
}

impl Config {
    /// Loads the defaults, then `file`, then the environment (`CRABCACHE_SECTION__KEY`), then
    /// `sets` (`section.key=value`). Later values override earlier ones.
    ///
    /// # Errors
    /// The first thing that is wrong, with its place and what was expected there; then what does
    /// not go together.
    pub fn load(
        file: Option<&Path>,
        env: impl Iterator<Item = (String, String)>,
        sets: &[String],
    ) -> Result<Config, ConfigError> {
        Config::load_with_flags(file, env, &[], sets)
    }
}

/// Listener and limits for clients.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// Address to listen on.
    pub bind: IpAddr,
    /// Port to listen on; 0: any free one.
    pub port: u16,
    /// Address under which clients reach that port.
    pub advertise: Advertised,
    /// Port whose connections always forward, in a cluster; 0: none.
    pub forward_port: u16,
    /// Address under which clients reach that port.
    pub forward_advertise: Advertised,
    /// Port that looks like a single Redis, in a cluster; 0: none.
    pub standalone_port: u16,
    /// Address under which clients reach that port.
    pub standalone_advertise: Advertised,
    /// Port that answers like a Redis Sentinel, in a cluster; 0: none.
    pub sentinel_port: u16,
    /// Address under which clients reach that port.
    pub sentinel_advertise: Advertised,
    /// Path of a Unix socket for clients; empty: none.
    pub unix_socket: PathBuf,
    /// Permission bits of the files of Unix sockets; 0: those that the umask leaves.
    pub unix_socket_mode: u32,
    /// More listeners.
    pub listeners: Vec<Listener>,
    /// Worker threads; 0: one per core.
    pub workers: usize,
    /// Tokens that AUTH accepts; none: no authentication.
    pub tokens: Vec<Secret>,
    /// The password of the user `default`.
    pub requirepass: Option<Secret>,
    /// Users, each as `NAME RULE…`.
    pub users: Vec<Secret>,
    /// The file of ACL LOAD and ACL SAVE; empty: none.
    pub acl_file: PathBuf,
    /// Most entries of ACL LOG.
    pub acl_log_len: usize,
    /// Whether `default` has all rights on this node, whatever its stored rules say.
    pub reset_default_user: bool,
    /// Whether addresses other than loopback require a token or password.
    pub protected: bool,
    /// Whether the number of serving workers follows the load.
    pub elastic: bool,
    /// Most connections at a time.
    pub max_clients: usize,
    /// Longest time without a command before a connection is closed; zero: no limit.
    pub idle_timeout: Duration,
    /// Longest pause within a command before a connection is closed; zero: no limit.
    pub partial_timeout: Duration,
    /// Time limit for authentication, where it is required; zero: no limit.
    pub auth_timeout: Duration,
    /// Longest time without accepting reply bytes before a connection is closed; zero: no limit.
    pub write_timeout: Duration,
    /// Unsent reply bytes at which a connection is no longer read. A single reply may be larger.
    pub output_limit: usize,
    /// Bytes of unread messages at which a subscriber is closed.
    pub subscriber_limit: usize,
    /// Most keys that are registered for clients that keep copies; 0: no limit.
    pub tracking_keys: usize,
    /// Letters of the keyspace notifications that are sent, as in Redis.
    pub keyspace_events: String,
    /// Most bytes of unexecuted input per connection.
    pub query_limit: usize,
    /// How strictly keys and values are checked.
    pub validation: Validation,
    /// How long a script may run before other clients are told so; twice as long at most.
    pub script_time: Duration,
    /// Whether the time limit also stops a script that has written.
    pub stop_writing_scripts: bool,
    /// The servers (`host:port`) to which MIGRATE may connect.
    pub migrate_targets: Vec<String>,
    /// Connections that the system queues before they are accepted.
    pub tcp_backlog: u32,
    /// Idle time after which the system checks whether a client still exists; zero: never.
    pub tcp_keepalive: Duration,
}

impl Server {
    /// Number of workers: as configured, or one per core.
    pub fn worker_count(&self) -> usize {
        if self.workers == 0 { machine::cores() } else { self.workers }
    }
}

impl Default for Server {
    fn default() -> Server {
        Server {
            bind: LOOPBACK,
            port: 7001,
            advertise: Advertised::default(),
            forward_port: 7201,
            forward_advertise: Advertised::default(),
            standalone_port: 7401,
            standalone_advertise: Advertised::default(),
            sentinel_port: 0,
            sentinel_advertise: Advertised::default(),
            unix_socket: PathBuf::new(),
            unix_socket_mode: 0o700,
            listeners: Vec::new(),
            workers: 0,
            tokens: Vec::new(),
            requirepass: None,
            users: Vec::new(),
            acl_file: PathBuf::new(),
            acl_log_len: 128,
            reset_default_user: false,
            protected: true,
            elastic: true,
            max_clients: 10_000,
            idle_timeout: Duration::ZERO,
            partial_timeout: Duration::from_secs(30),
            auth_timeout: Duration::from_secs(10),
            write_timeout: Duration::from_secs(60),
            output_limit: 1 << 20,
            subscriber_limit: 32 << 20,
            tracking_keys: 1_000_000,
            keyspace_events: String::new(),
            query_limit: 64 << 20,
            validation: Validation::Normal,
            script_time: Duration::from_millis(limits::SCRIPT_MS_MAX_DEFAULT),
            stop_writing_scripts: false,
            migrate_targets: Vec::new(),
            tcp_backlog: 1024,
            tcp_keepalive: Duration::from_secs(300),
        }
    }
}

/// How strictly keys and values are checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Validation {
    /// Short keys of printable text; values as in `Normal`.
    Strict,
    /// Any bytes; moderate sizes.
    #[default]
    Normal,
    /// Any bytes; values up to Redis's limit.
    Relaxed,
}

impl Validation {
    /// Longest key.
    pub fn key_bytes_max(self) -> usize {
        match self {
            Validation::Strict => limits::KEY_BYTES_MAX_STRICT,
            Validation::Normal | Validation::Relaxed => KEY_BYTES_MAX,
        }
    }

    /// Longest value.
    pub fn value_bytes_max(self) -> usize {
        match self {
            Validation::Strict | Validation::Normal => VALUE_BYTES_MAX,
            Validation::Relaxed => VALUE_BYTES_MAX_RELAXED,
        }
    }

    /// Whether a key consists of allowed characters. `Strict` requires UTF-8 without control
    /// characters, and at least one. [`Validation::key_bytes_max`] limits the length.
    pub fn allows_key(self, key: &[u8]) -> bool {
        match self {
            Validation::Strict => std::str::from_utf8(key)
                .is_ok_and(|text| !text.is_empty() && !text.chars().any(char::is_control)),
            Validation::Normal | Validation::Relaxed => true,
        }
    }
}

/// Metrics and health.
#[derive(Clone, Debug, PartialEq)]
pub struct Http {
    /// Address to listen on.
    pub bind: IpAddr,
    /// Port to listen on; 0: do not listen.
    pub port: u16,
}

impl Default for Http {
    fn default() -> Http {
        Http { bind: LOOPBACK, port: 9090 }
    }
}

/// Memory limit and eviction.
#[derive(Clone, Debug, PartialEq)]
pub struct Memory {
    /// Limit on the resident bytes of the data.
    pub max_memory: MaxMemory,
    /// Limit on the number of items; 0: none.
    pub max_items: u64,
    /// Which items are evicted at a limit; `None`: chosen by the node.
    pub policy: Option<Policy>,
    /// Prefixes of the keys that the policy `auto` never evicts.
    pub keep_prefixes: Vec<String>,
    /// Whether cold strings are compressed before anything is evicted.
    pub compression: bool,
    /// Number of shards, rounded up to a power of two; 0: chosen by the node.
    pub shards: usize,
    /// Most entries of a block of a stream.
    pub stream_block_entries: usize,
    /// The synchronous databases. Not a setting: the node learns them from its cluster.
    pub synchronous: DatabaseSet,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory {
            max_memory: MaxMemory::default(),
            max_items: 0,
            policy: None,
            keep_prefixes: KEEP_PREFIXES.map(String::from).into(),
            compression: true,
            shards: 0,
            stream_block_entries: BLOCK_ENTRIES_MAX,
            synchronous: DatabaseSet::default(),
        }
    }
}

impl Memory {
    /// The limit in bytes, with `auto` resolved for this machine; `None`: no limit.
    pub fn max_bytes(&self) -> Option<u64> {
        match self.max_memory {
            MaxMemory::Auto => machine::memory_bytes().map(machine::for_data),
            MaxMemory::Unbounded => None,
            MaxMemory::Bytes(bytes) => Some(bytes),
        }
    }

    /// The limit on the number of items; `None`: no limit.
    pub fn items_bound(&self) -> Option<u64> {
        (self.max_items > 0).then_some(self.max_items)
    }

    /// The effective policy of database 0.
    pub fn policy_in_force(&self) -> Policy {
        self.policy.unwrap_or(self.automatic_policy(Database::SPREAD))
    }

    /// What the policy `auto` means for a database.
    fn automatic_policy(&self, database: Database) -> Policy {
        match self.synchronous.contains(database) || database.is_pinned() {
            true => Policy::NoEviction,
            false => Policy::CacheEntries,
        }
    }
}

/// Limit on the resident bytes of the data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MaxMemory {
    /// 75 % of the smaller of the machine's memory and the control group's limits; less in small
    /// containers.
    #[default]
    Auto,
    /// No limit.
    Unbounded,
    /// This many bytes.
    Bytes(u64),
}

/// What is logged, and in which format.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Log {
    /// The least severe level that is logged.
    pub level: Level,
    /// Format of log lines.
    pub format: Format,
}

/// Severity of a log line, most severe first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Something failed.
    Error,
    /// Something is unusual.
    Warn,
    /// An event that operators want to know about.
    #[default]
    Info,
    /// Details for developers.
    Debug,
    /// Everything.
    Trace,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The log of slow commands.
#[derive(Clone, Debug, PartialEq)]
pub struct Slowlog {
    /// Commands that take longer are recorded; zero: all; `None`: none.
    pub threshold: Option<Duration>,
    /// Number of commands recorded.
    pub max_len: usize,
    /// Events that take at least this long are recorded for LATENCY; zero: none.
    pub latency: Duration,
}

impl Default for Slowlog {
    fn default() -> Slowlog {
        Slowlog {
            threshold: Some(Duration::from_millis(10)),
            max_len: 128,
            latency: Duration::ZERO,
        }
    }
}

/// Content of `/metrics`.
#[derive(Clone, Debug, PartialEq)]
pub struct Metrics {
    /// Whether to include the names of redis_exporter, for dashboards made for it.
    pub redis_compat: bool,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics { redis_compat: true }
    }
}
