//! Settings of a cluster's node: how to find and reach other nodes, and how to form a new cluster.
//! Knows no certificate and no connection.

use super::value::{Expected, Kind, Raw, Words, parse_duration};
use super::{ConfigError, LOOPBACK, Routing, Setting};
use ::cluster::control::{Join, Replication, Settings};
use ::cluster::database::DatabaseSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The cluster a node belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Whether the node belongs to a cluster.
    pub enabled: bool,
    /// Address to listen on for other nodes.
    pub bind: IpAddr,
    /// UDP port for control; 0: any free one.
    pub port: u16,
    /// UDP port for data; 0: any free one.
    pub data_port: u16,
    /// Host or address under which other nodes reach this one; empty: `bind`.
    pub advertise: String,
    /// Control addresses (`host:port`) of the nodes to contact at the first start.
    pub seeds: Vec<String>,
    /// Failure domain of this node. Replicas of an item are placed in different ones.
    pub zone: String,
    /// Whether the node refuses to start without a zone.
    pub require_zone: bool,
    /// Its share of groups and load, relative to other nodes.
    pub weight: u8,
    /// When a write is acknowledged with regard to replicas.
    pub replication: Replication,
    /// Replicas of each item, including the primary; at most one per node.
    pub replication_factor: u8,
    /// Databases that are synchronous in a new cluster, whatever `replication` is; `None`: `auto`.
    pub sync_databases: Option<DatabaseSet>,
    /// How long a new cluster waits for a group whose nodes are all down before it empties it.
    /// `None`: `auto`.
    pub lost_group_after: Option<Duration>,
    /// What a node that is not a seed must present to join.
    pub join: Join,
    /// File with the one-time token for joining; empty: none.
    pub join_token: PathBuf,
    /// Certificate of the cluster's authority.
    pub ca: PathBuf,
    /// Certificate of this node, which identifies the node and its cluster.
    pub cert: PathBuf,
    /// Key of this node's certificate.
    pub key: PathBuf,
    /// Longest time that a node waits at shutdown for others to fully replicate its data.
    pub leave_wait: Duration,
    /// How far a replica may be behind its primary and still serve reads; zero: no limit.
    pub replica_staleness_max: Duration,
    /// A node that shut down cleanly and stays away for this long is removed; zero: never.
    pub gone_after: Duration,
    /// Whether the system may split packets for the node.
    pub gso: bool,
    /// How connections handle commands for other nodes by default.
    pub routing: Routing,
}

impl Default for Cluster {
    fn default() -> Cluster {
        Cluster {
            enabled: false,
            bind: LOOPBACK,
            port: 7101,
            data_port: 7301,
            advertise: String::new(),
            seeds: Vec::new(),
            zone: String::new(),
            require_zone: false,
            weight: 1,
            replication: Replication::Async,
            replication_factor: 2,
            sync_databases: None,
            lost_group_after: None,
            join: Join::Token,
            join_token: PathBuf::new(),
            ca: PathBuf::new(),
            cert: PathBuf::new(),
            key: PathBuf::new(),
            leave_wait: Duration::from_secs(5),
            replica_staleness_max: Duration::from_secs(1),
            gone_after: Duration::ZERO,
            gso: true,
            routing: Routing::default(),
        }
    }
}

impl Cluster {
    /// Checks that these settings are consistent.
    ///
    /// # Errors
    /// A node of a cluster that could not prove it, could not be reached, or has one port for two
    /// things.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let together = |reason: String| Err(ConfigError::Together { reason });
        if !self.settings().synchronous().is_empty() && (!self.enabled || self.seeds.is_empty()) {
            let reason = "synchronous replication (cluster.replication, cluster.sync_databases) \
                needs other nodes: set cluster.enabled and cluster.seeds";
            return together(reason.into());
        }
        if !self.enabled {
            return Ok(());
        }
        if self.require_zone && self.zone.is_empty() {
            let reason = "cluster.require_zone is set, but cluster.zone is empty; in Kubernetes, \
                the pod lacks the label topology.kubernetes.io/zone";
            return together(reason.into());
        }
        let files = [("ca", &self.ca), ("cert", &self.cert), ("key", &self.key)];
        if let Some((name, _)) = files.iter().find(|(_, path)| path.as_os_str().is_empty()) {
            return together(format!(
                "cluster.enabled requires cluster.{name}: create certificates and keys with \
                 `crabcache cluster ca init` and `crabcache cluster ca issue`"
            ));
        }
        if self.port == self.data_port && self.port != 0 {
            return together(format!(
                "cluster.port and cluster.data_port are both {}, expected two different ports",
                self.port
            ));
        }
        if self.bind.is_unspecified() && self.advertise.is_empty() {
            return together(format!(
                "cluster.bind is {}, which other nodes cannot reach: set cluster.advertise to the \
                 address they should use",
                self.bind
            ));
        }
        Ok(())
    }

    /// Settings of the whole cluster, if this node forms one.
    pub fn settings(&self) -> Settings {
        let (replication, factor, join) = (self.replication, self.replication_factor, self.join);
        let mut settings = Settings { replication, factor, join, ..Settings::default() };
        let millis = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
        settings.set_sync_databases(self.sync_databases);
        settings.set_lost_group_after_ms(self.lost_group_after.map(millis));
        settings
    }

    /// The host under which other nodes reach this one.
    pub fn host(&self) -> String {
        if self.advertise.is_empty() { self.bind.to_string() } else { self.advertise.clone() }
    }
}

impl Words for Replication {
    const WORDS: &'static [(&'static str, Replication)] =
        &[(Replication::NAMES[0], Replication::Async), (Replication::NAMES[1], Replication::Sync)];
}

impl Words for Join {
    const WORDS: &'static [(&'static str, Join)] =
        &[(Join::NAMES[0], Join::Token), (Join::NAMES[1], Join::Certificate)];
}

/// A time, or `auto`.
pub(super) struct TimeOrAuto;

impl Kind<Option<Duration>> for TimeOrAuto {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Option<Duration>, Expected> {
        match raw.text() {
            Some("auto") => Ok(None),
            text => text
                .and_then(parse_duration)
                .map(Some)
                .ok_or_else(|| "a duration such as \"30s\" or \"5m\", or \"auto\"".into()),
        }
    }

    fn show(value: &Option<Duration>) -> Setting {
        value.map_or_else(|| Setting::Text("auto".into()), Setting::Time)
    }
}

/// Name of a host or zone. Empty: none.
pub(super) struct Name;

/// List of hosts with ports.
pub(super) struct Hosts;

/// Whether a text consists of characters allowed in names and addresses.
fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX
        && text.bytes().all(|c| c.is_ascii_alphanumeric() || b".-_:[]%".contains(&c))
}

/// Longest host name (RFC 1035).
const NAME_BYTES_MAX: usize = 253;

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn host_and_port(host: &str, port: u16) -> String {
    let host = without_brackets(host);
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Removes the brackets from `[fd00::1]`; returns any other host unchanged.
pub fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

/// The host of `host:port`, without brackets.
pub fn host_of(address: &str) -> &str {
    without_brackets(address.rsplit_once(':').map_or(address, |(host, _)| host))
}

/// Whether [`host_and_port`] could have produced the text.
fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let host_is_right = match bare {
        Some(bare) => bare.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && !host.contains([':', '[', ']']) && is_name(host),
    };
    host_is_right && port.parse::<u16>().is_ok_and(|port| port != 0)
}

impl Kind<String> for Name {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<String, Expected> {
        let Raw::Text(text) = raw else { return Err("a name such as \"node-1\"".into()) };
        let text = text.trim();
        if is_name(text) {
            return Ok(text.to_owned());
        }
        Err("a name of letters, digits, \".\", \"-\", \"_\" such as \"node-1\"".into())
    }

    fn show(value: &String) -> Setting {
        Setting::Text(value.clone())
    }
}

impl Kind<Vec<String>> for Hosts {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<String>, Expected> {
        let list = raw.list().unwrap_or_else(|| vec![String::new()]);
        if list.iter().all(|one| is_host_and_port(one)) {
            return Ok(list);
        }
        Err("a list of host:port such as [\"node-1:7101\", \"10.0.0.2:7101\"]".into())
    }

    fn show(value: &Vec<String>) -> Setting {
        Setting::List(value.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::{host_and_port, is_host_and_port, is_name};

    #[test]
    fn a_required_zone_must_be_set() {
        let cluster = super::Cluster { enabled: true, require_zone: true, ..Default::default() };
        assert!(cluster.check().unwrap_err().to_string().contains("cluster.zone is empty"));
    }

    #[test]
    fn hosts_and_ports() {
        for right in ["node-1:7101", "10.0.0.2:1", "[::1]:65535", "a.b_c:7101"] {
            assert!(is_host_and_port(right), "{right}");
        }
        for wrong in ["", "node", ":7101", "::1:7101", "node:0", "node:65536", "a b:1", "[x]:1"] {
            assert!(!is_host_and_port(wrong), "{wrong}");
        }
        for (host, text) in [
            ("node-1", "node-1:7101"),
            ("10.0.0.2", "10.0.0.2:7101"),
            ("fd00::1", "[fd00::1]:7101"),
            ("[fd00::1]", "[fd00::1]:7101"),
        ] {
            assert_eq!(host_and_port(host, 7101), text);
            assert!(is_host_and_port(text), "{text}");
        }
        assert!(is_name("") && is_name("eu-west.1") && !is_name("a\"b") && !is_name("a/b"));
    }
}
