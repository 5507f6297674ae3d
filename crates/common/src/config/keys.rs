//! A table of all keys: name, scope, when a change takes effect, type and bounds. The file, the
//! environment, `--set`, CONFIG GET, CONFIG SET and the cluster's shared settings all use it.

use super::Config;
use super::api::Origins;
use super::cluster::{Hosts, Name, TimeOrAuto};
use super::databases::ByDatabase;
use super::guard::Networks;
use super::insight::Prefixes;
use super::listeners::{Endpoint, FileMode, Listeners};
use super::sentinel::Masters;
use super::tls::Ports;
use super::trace::{CollectorUrl, Fraction};
use super::users::{Password, UserList};
use super::value::{
    Address, Expected, Flag, Folder, Kind, Letters, Number, Raw, Secrets, Setting, Size, Time, Word,
};
use crate::limits;
use std::ops::RangeInclusive;
use values::stream::BLOCK_ENTRIES_MAX;

/// When a change of a key takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effective {
    /// At once; CONFIG SET can change it.
    Live,
    /// At the next start.
    AtStart,
}

/// Whether a key belongs to one node or to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only the node's own configuration sets it.
    Node,
    /// `crabcache cluster config set` sets it for all nodes. A node's configuration overrides that.
    Cluster,
}

/// A row of the table of keys.
pub struct Key {
    /// `section.key`.
    pub name: &'static str,
    /// Whether it belongs to one node or to its cluster.
    pub scope: Scope,
    /// When a change takes effect.
    pub effective: Effective,
    get: fn(&Config) -> Setting,
    set: fn(&mut Config, &Raw) -> Result<(), Expected>,
}

impl Key {
    /// Finds a key by name.
    pub fn find(name: &str) -> Option<&'static Key> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// The part of the name before the dot.
    pub fn section(&self) -> &'static str {
        self.name.split('.').next().unwrap_or_default()
    }

    /// The key's value in `config`.
    pub fn get(&self, config: &Config) -> Setting {
        (self.get)(config)
    }

    /// Whether the value must never be shown.
    pub(super) fn is_secret(&self) -> bool {
        self.name == "server.requirepass"
            || matches!(self.get(&Config::default()), Setting::Hidden(_))
    }

    pub(super) fn set(&self, config: &mut Config, raw: &Raw) -> Result<(), Expected> {
        (self.set)(config, raw)
    }

    /// The name without its section, unless people who write that mean something else.
    pub(super) fn short_name(&self) -> Option<&'static str> {
        // `tls`, `user` and `backlog` are seldom about the link to another cluster.
        self.name.split_once('.').filter(|(section, _)| *section != "standby").map(|(_, name)| name)
    }

    /// The first key with the most similar name, if any is similar.
    pub(super) fn nearest(name: &str) -> Option<&'static str> {
        KEYS.iter()
            .map(|key| (strsim::levenshtein(name, key.name).min(misplaced(name, key)), key.name))
            .min_by_key(|(distance, _)| *distance)
            .filter(|(distance, _)| *distance <= EDITS_TOLERATED)
            .map(|(_, nearest)| nearest)
    }
}

/// Most edits between names that count as similar.
const EDITS_TOLERATED: usize = 3;

/// Returns 1 if only the section is missing or wrong, otherwise the largest number.
fn misplaced(name: &str, key: &Key) -> usize {
    if name.rsplit('.').next() == key.short_name() { 1 } else { usize::MAX }
}

macro_rules! key {
    ($section:ident . $field:ident, $scope:ident, $effective:ident, $kind:ty, $bound:expr) => {
        key!($section.$field in $section, $scope, $effective, $kind, $bound)
    };
    // The fields of a section can belong to several structs.
    (
        $section:ident . $field:ident in $part:ident,
        $scope:ident, $effective:ident, $kind:ty, $bound:expr
    ) => {
        Key {
            name: concat!(stringify!($section), ".", stringify!($field)),
            scope: Scope::$scope,
            effective: Effective::$effective,
            get: |config| <$kind as Kind<_>>::show(&config.$part.$field),
            set: |config, raw| {
                config.$part.$field = <$kind as Kind<_>>::read(raw, $bound)?;
                Ok(())
            },
        }
    };
}

const KIB: u64 = 1024;
const GIB: u64 = 1 << 30;
const SEGMENT_BYTES: RangeInclusive<u64> =
    limits::WAL_SEGMENT_BYTES_MIN..=limits::WAL_SEGMENT_BYTES_MAX;

/// All keys, in the order of `config/crabcache.toml`.
pub static KEYS: &[Key] = &[
    key!(server.bind, Node, AtStart, Address, ()),
    key!(server.port, Node, AtStart, Number, 0..=65535),
    key!(server.advertise, Node, AtStart, Endpoint, ()),
    key!(server.forward_port, Node, AtStart, Number, 0..=65535),
    key!(server.forward_advertise, Node, AtStart, Endpoint, ()),
    key!(server.standalone_port, Node, AtStart, Number, 0..=65535),
    key!(server.standalone_advertise, Node, AtStart, Endpoint, ()),
    key!(server.sentinel_port, Node, AtStart, Number, 0..=65535),
    key!(server.sentinel_advertise, Node, AtStart, Endpoint, ()),
    key!(server.unix_socket, Node, AtStart, Folder, ()),
    key!(server.unix_socket_mode, Node, AtStart, FileMode, ()),
    key!(server.listeners, Node, AtStart, Listeners, ()),
    key!(server.workers, Node, AtStart, Number, 0..=limits::WORKERS_MAX as u64),
    key!(server.elastic, Node, AtStart, Flag, ()),
    key!(server.tokens, Node, AtStart, Secrets, ()),
    key!(server.requirepass, Node, AtStart, Password, ()),
    key!(server.users, Node, AtStart, UserList, ()),
    key!(server.acl_file, Node, AtStart, Folder, ()),
    key!(server.acl_log_len, Cluster, Live, Number, 0..=limits::acl::LOG_LEN_MAX as u64),
    key!(server.reset_default_user, Node, AtStart, Flag, ()),
    key!(server.protected, Node, AtStart, Flag, ()),
    key!(server.max_clients, Cluster, Live, Number, 1..=limits::CLIENTS_MAX as u64),
    key!(server.idle_timeout, Cluster, Live, Time, ()),
    key!(server.partial_timeout, Cluster, Live, Time, ()),
    key!(server.auth_timeout, Cluster, Live, Time, ()),
    key!(server.write_timeout, Cluster, Live, Time, ()),
    key!(server.output_limit, Cluster, Live, Size, KIB..=64 * GIB),
    key!(server.subscriber_limit, Cluster, Live, Size, KIB..=64 * GIB),
    key!(server.tracking_keys, Cluster, Live, Number, 0..=u64::from(u32::MAX)),
    key!(server.keyspace_events, Cluster, Live, Letters, ()),
    key!(server.query_limit, Cluster, Live, Size, 64 * KIB..=64 * GIB),
    key!(server.validation, Cluster, Live, Word, ()),
    key!(server.script_time, Cluster, Live, Time, ()),
    key!(server.stop_writing_scripts, Cluster, Live, Flag, ()),
    key!(server.migrate_targets, Cluster, Live, Hosts, ()),
    key!(server.tcp_backlog, Node, AtStart, Number, 1..=65535),
    key!(server.tcp_keepalive, Cluster, Live, Time, ()),
    key!(sentinel.masters, Node, AtStart, Masters, ()),
    key!(sentinel.require_auth, Node, AtStart, Flag, ()),
    key!(tls.port, Node, AtStart, Number, 0..=65535),
    key!(tls.advertise, Node, AtStart, Endpoint, ()),
    key!(tls.enable_on, Node, AtStart, Ports, ()),
    key!(tls.cert, Node, AtStart, Folder, ()),
    key!(tls.key, Node, AtStart, Folder, ()),
    key!(tls.ca, Node, AtStart, Folder, ()),
    key!(tls.clients, Node, AtStart, Word, ()),
    key!(tls.users, Node, AtStart, Word, ()),
    key!(guard.allow, Cluster, Live, Networks, ()),
    key!(guard.deny, Cluster, Live, Networks, ()),
    key!(guard.connections_per_address, Cluster, Live, Number, 0..=limits::CLIENTS_MAX as u64),
    key!(guard.trusted_proxies, Cluster, Live, Networks, ()),
    key!(guard.rate_per_address, Cluster, Live, Number, 0..=u64::from(u32::MAX)),
    key!(guard.wait, Cluster, Live, Time, ()),
    key!(guard.audit in audit, Cluster, Live, Word, ()),
    key!(guard.audit_file in audit, Node, Live, Folder, ()),
    key!(http.bind, Node, AtStart, Address, ()),
    key!(http.port, Node, AtStart, Number, 0..=65535),
    key!(api.bind, Node, AtStart, Address, ()),
    key!(api.port, Node, AtStart, Number, 0..=65535),
    key!(api.origins, Node, AtStart, Origins, ()),
    key!(api.max_connections, Node, AtStart, Number, 1..=limits::CLIENTS_MAX as u64),
    key!(memory.max_memory, Cluster, Live, Size, limits::MAX_MEMORY_BYTES_MIN..=u64::MAX),
    key!(memory.max_items, Cluster, Live, Number, 0..=u64::MAX),
    key!(memory.policy, Cluster, Live, Word, ()),
    key!(memory.keep_prefixes, Cluster, Live, Prefixes, ()),
    key!(memory.compression, Cluster, Live, Flag, ()),
    key!(memory.shards, Node, AtStart, Number, 0..=limits::SHARDS_MAX as u64),
    key!(memory.stream_block_entries, Cluster, Live, Number, 1..=BLOCK_ENTRIES_MAX as u64),
    key!(databases.policy, Cluster, Live, ByDatabase, ()),
    key!(databases.max_memory, Cluster, Live, ByDatabase, ()),
    key!(data.dir, Node, AtStart, Folder, ()),
    key!(data.keep_snapshots, Node, AtStart, Number, 1..=100),
    key!(wal.policy, Node, AtStart, Word, ()),
    key!(wal.interval, Node, AtStart, Time, ()),
    key!(wal.on_error, Node, AtStart, Word, ()),
    key!(wal.stall_timeout, Node, AtStart, Time, ()),
    key!(wal.segment_bytes, Node, AtStart, Size, SEGMENT_BYTES),
    key!(wal.buffer_bytes, Node, AtStart, Size, limits::WAL_BUFFER_BYTES_MIN..=64 * GIB),
    key!(wal.wal_ttl, Node, AtStart, Time, ()),
    key!(wal.snapshot_ttl, Node, AtStart, Time, ()),
    key!(wal.snapshot_rate, Node, AtStart, Size, 0..=u64::MAX),
    key!(cluster.enabled, Node, AtStart, Flag, ()),
    key!(cluster.bind, Node, AtStart, Address, ()),
    key!(cluster.port, Node, AtStart, Number, 0..=65535),
    key!(cluster.data_port, Node, AtStart, Number, 0..=65535),
    key!(cluster.advertise, Node, AtStart, Name, ()),
    key!(cluster.seeds, Node, AtStart, Hosts, ()),
    key!(cluster.zone, Node, AtStart, Name, ()),
    key!(cluster.require_zone, Node, AtStart, Flag, ()),
    key!(cluster.weight, Node, AtStart, Number, 1..=::cluster::control::WEIGHT_MAX as u64),
    key!(cluster.replication, Node, AtStart, Word, ()),
    key!(cluster.sync_databases, Node, AtStart, ByDatabase, ()),
    key!(cluster.replication_factor, Node, AtStart, Number, 1..=limits::REPLICATION_FACTOR_MAX),
    key!(cluster.lost_group_after, Node, AtStart, TimeOrAuto, ()),
    key!(cluster.join, Node, AtStart, Word, ()),
    key!(cluster.join_token, Node, AtStart, Folder, ()),
    key!(cluster.ca, Node, AtStart, Folder, ()),
    key!(cluster.cert, Node, AtStart, Folder, ()),
    key!(cluster.key, Node, AtStart, Folder, ()),
    key!(cluster.leave_wait, Cluster, Live, Time, ()),
    key!(cluster.gone_after, Node, AtStart, Time, ()),
    key!(cluster.gso, Node, AtStart, Flag, ()),
    key!(cluster.routing, Cluster, Live, Word, ()),
    key!(cluster.replica_staleness_max, Cluster, Live, Time, ()),
    key!(standby.peer, Node, AtStart, Hosts, ()),
    key!(standby.user, Node, AtStart, Name, ()),
    key!(standby.token_file, Node, AtStart, Folder, ()),
    key!(standby.tls, Node, AtStart, Flag, ()),
    key!(standby.cacert, Node, AtStart, Folder, ()),
    key!(standby.cert, Node, AtStart, Folder, ()),
    key!(standby.key, Node, AtStart, Folder, ()),
    key!(standby.backlog, Node, AtStart, Size, 0..=1024 * GIB),
    key!(log.level, Node, AtStart, Word, ()),
    key!(log.format, Node, AtStart, Word, ()),
    key!(trace.endpoint, Node, AtStart, CollectorUrl, ()),
    key!(trace.sample, Node, AtStart, Fraction, ()),
    key!(trace.headers, Node, AtStart, Secrets, ()),
    key!(slowlog.threshold, Cluster, Live, Time, ()),
    key!(slowlog.max_len, Cluster, Live, Number, 0..=limits::SLOWLOG_LEN_MAX as u64),
    key!(slowlog.latency, Cluster, Live, Time, ()),
    key!(metrics.redis_compat, Cluster, Live, Flag, ()),
    key!(insight.enabled, Cluster, Live, Flag, ()),
    key!(insight.prefixes, Cluster, Live, Prefixes, ()),
];

/// Flags that no longer exist, each with what replaces it. They may still be set to false, since
/// files that were copied from the documented one have them.
pub(super) const REMOVED_FLAGS: &[(&str, &str)] = &[(
    "cluster.announce_replicas",
    "add a listener with the option \"replicated\" to server.listeners",
)];

#[cfg(test)]
mod tests {
    use super::{KEYS, Key};
    use crate::config::Config;
    use crate::config::value::Raw;

    #[test]
    fn what_a_key_shows_it_reads_again() {
        let config = Config::default();
        for key in KEYS {
            let mut copy = config.clone();
            let shown = Raw::Text(key.get(&config).plain());
            assert_eq!(key.set(&mut copy, &shown), Ok(()), "{}", key.name);
            assert_eq!(copy, config, "{}", key.name);
        }
    }

    #[test]
    fn near_misses() {
        for (name, nearest) in [
            ("server.prot", Some("server.port")),
            ("memory.maxmemory", Some("memory.max_memory")),
            ("max_memory", Some("memory.max_memory")),
            ("http.workers", Some("server.workers")),
            ("something.else.entirely", None),
        ] {
            assert_eq!(Key::nearest(name), nearest, "{name}");
        }
    }
}
