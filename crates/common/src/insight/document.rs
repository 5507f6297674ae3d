//! The JSON of CRABCACHE INSIGHT and `/v1/insight`. Its names are escaped, and limited to those
//! that the user may see. Ratios are from 0 to 1.

use super::OtherMemory;
use serde::{Deserialize, Serialize};

/// What fills a node or cluster, and what more memory would gain.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Document {
    /// Whether any node that replied has `insight.enabled`.
    pub enabled: bool,
    /// The nodes that are included; 0 stands for a node without a cluster.
    pub nodes: Vec<u64>,
    /// The members that are not included.
    pub missing: Vec<MissingNode>,
    /// Whether names were withheld from the user.
    pub restricted: bool,
    /// Whether a scan is running or about to start.
    pub scanning: bool,
    /// Time since the oldest included scan began; `None` until every node has completed one.
    pub age_ms: Option<u64>,
    /// Approximate memory of replicas.
    pub replica_bytes: u64,
    /// Memory that holds no key.
    pub overhead_bytes: u64,
    /// How much less memory the keys and replicas take than is shown, because of compression.
    pub compression_saved_bytes: u64,
    /// The memory that belongs to no database.
    pub other_memory: OtherMemory,
    /// The databases, in ascending order.
    pub databases: Vec<DatabaseSection>,
}

/// A member whose keys and traffic are not included.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MissingNode {
    /// Its number.
    pub node: u64,
    /// Why it is missing.
    pub reason: MissingReason,
}

/// Why a member is not included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingReason {
    /// It is down.
    Down,
    /// It has `insight.enabled = false`.
    Disabled,
    /// It did not reply in time.
    #[serde(other)]
    NoReply,
}

/// One database.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseSection {
    /// Its number.
    pub db: u8,
    /// The sum of all prefixes.
    #[serde(flatten)]
    pub total: Usage,
    /// The prefixes, largest first, then `(other)` and `(hidden)`.
    pub prefixes: Vec<PrefixUsage>,
    /// The largest keys, largest first.
    pub largest: Vec<KeyUsage>,
    /// The hit ratio by memory over the last hour.
    pub curve: Option<HitCurve>,
    /// The hit ratio by memory over the last day.
    pub day_curve: Option<HitCurve>,
    /// A sentence on whether more memory would help.
    pub advice: String,
    /// A stable name for the kind of advice.
    pub advice_code: String,
}

/// The keys that share a prefix.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PrefixUsage {
    /// A pattern such as `user:*:cart`.
    pub prefix: String,
    /// One of its keys that the user may read, or the beginning of one followed by `…`.
    pub example: Option<String>,
    /// The memory and traffic of its keys.
    #[serde(flatten)]
    pub usage: Usage,
}

/// The memory and traffic of some keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// The number of keys.
    pub keys: u64,
    /// Their memory on the primaries.
    pub bytes: u64,
    /// Keys that never expire.
    pub no_ttl_keys: u64,
    /// Memory of the keys that never expire.
    pub no_ttl_bytes: u64,
    /// Hits and misses per second.
    pub reads_per_s: f64,
    /// Changes and deletions per second.
    pub writes_per_s: f64,
    /// Evicted keys per second.
    pub evictions_per_s: f64,
    /// Expired keys per second.
    pub expirations_per_s: f64,
    /// `None` if there are too few samples.
    pub hit_ratio: Option<f64>,
}

/// One of the largest keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyUsage {
    /// The key, or its beginning followed by `…`.
    pub key: String,
    /// Its type, as TYPE reports it.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its memory.
    pub bytes: u64,
    /// Whether it expires.
    pub has_ttl: bool,
}

/// The hit ratio at several sizes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HitCurve {
    /// The longest period that it covers.
    pub window_s: u64,
    /// The part of that period for which any node has figures. A node starts again when its limit,
    /// policy or share of the slots changes, as in a failover.
    pub covered_s: Option<u64>,
    /// The part for which all included nodes have figures.
    pub covered_by_all_s: Option<u64>,
    /// The measured hit ratio; `None` without reads.
    pub hit_ratio: Option<f64>,
    /// Whether the simulation has agreed with the measurements in the last hour.
    pub reliable: bool,
    /// The sizes, in ascending order.
    pub points: Vec<CurvePoint>,
}

/// The estimated hit ratio at one size.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CurvePoint {
    /// The size as a multiple of the current one.
    pub scale: f64,
    /// The size on all nodes together, including replicas.
    pub memory_bytes: u64,
    /// `None` while the simulation is warming up or has too few samples.
    pub hit_ratio: Option<f64>,
}
