//! The node's health for load balancers and supervisors: healthy while its workers respond, ready
//! while it accepts clients.

use crate::limits::WORKER_STALL_MS_MAX;
use cluster::database::{Database, DatabaseSet};
use crabcache_common::metrics::{LogHealth, Metrics, NodeFacts};
use serde::Serialize;

/// The health of the node.
#[derive(Debug, Serialize)]
pub(super) struct Health {
    status: &'static str,
    ready: bool,
    /// Why a request for `/ready` has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    settled: bool,
    version: &'static str,
    uptime_seconds: u64,
    workers: usize,
    stalled_workers: Vec<usize>,
    loading: bool,
    /// The cluster's role, if it is part of a pair.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    #[serde(skip)]
    is_active: bool,
    #[serde(skip)]
    primary_of: DatabaseSet,
    log: Log,
    /// Codes of what operators should know; see docs/operate/playbooks.md.
    findings: Vec<String>,
}

/// The state of the log.
#[derive(Debug, Serialize)]
struct Log {
    policy: &'static str,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// `wal.on_error`.
    on_error: &'static str,
    /// Progress of loading.
    #[serde(skip_serializing_if = "Option::is_none")]
    loading: Option<Loading>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_error: Option<String>,
}

#[derive(Debug, Serialize)]
struct Loading {
    stage: &'static str,
    bytes: u64,
    bytes_total: u64,
}

impl Log {
    fn new(facts: &NodeFacts) -> Log {
        let (log, at) = (&facts.log, facts.log.load);
        let stage = if at.is_applying { "applying" } else { "checking" };
        let loading = Loading { stage, bytes: at.bytes, bytes_total: at.bytes_total };
        Log {
            policy: log.policy,
            state: log.health.name(),
            reason: log.health.reason().map(str::to_owned),
            on_error: log.on_error,
            loading: facts.loading.then_some(loading),
            snapshot_error: facts.saves.last_error.clone(),
        }
    }
}

/// The most serious problem. A failing log does not make the node unhealthy, since a restart would
/// lose what is not on disk.
fn status(healthy: bool, facts: &NodeFacts) -> &'static str {
    match &facts.log.health {
        _ if !healthy => "stalled",
        LogHealth::Failing(_) => "log_failing",
        LogHealth::GivenUp(_) => "log_given_up",
        LogHealth::Off | LogHealth::Loading | LogHealth::Well if facts.loading => "loading",
        LogHealth::Off | LogHealth::Loading | LogHealth::Well => "ok",
    }
}

impl Health {
    /// The health according to these facts and metrics.
    pub(super) fn new(facts: &NodeFacts, metrics: &Metrics, accepting: bool) -> Health {
        let stalled_workers = metrics.stalled(facts.monotonic_nanos, WORKER_STALL_MS_MAX);
        let healthy = stalled_workers.is_empty();
        Health {
            status: status(healthy, facts),
            ready: healthy && accepting && !facts.loading,
            reason: None,
            settled: facts.settled,
            version: facts.version,
            uptime_seconds: facts.uptime_seconds(),
            workers: metrics.worker_count(),
            stalled_workers,
            loading: facts.loading,
            role: facts.standby.as_ref().map(|standby| standby.role.clone()),
            is_active: facts.is_active,
            primary_of: facts.primary_of,
            log: Log::new(facts),
            findings: facts.findings.iter().map(|(code, _)| code.clone()).collect(),
        }
    }

    /// Whether a supervisor should leave the node running.
    pub(super) fn is_healthy(&self) -> bool {
        self.stalled_workers.is_empty()
    }

    /// Why a load balancer should send no clients; `None` if it should.
    pub(super) fn unready_reason(&self) -> Option<&'static str> {
        (!self.ready).then_some(match (self.is_healthy(), self.loading) {
            (false, _) => "a worker is stalled",
            (true, true) => "this node is loading its data",
            (true, false) => "this node is starting or stopping, or cannot serve its cluster now",
        })
    }

    /// Adds the reason for which a check has failed.
    pub(super) fn with_reason(self, reason: Option<String>) -> Health {
        Health { reason, ..self }
    }

    /// Whether writes belong in the node's cluster.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether the node is the primary of all keys of a database.
    pub(super) fn is_primary_of(&self, database: Database) -> bool {
        self.primary_of.contains(database)
    }

    /// Whether the node's cluster is a standby.
    pub(super) fn is_standby(&self) -> bool {
        self.role.as_deref() == Some("standby")
    }

    /// Whether the next node may be restarted.
    pub(super) fn is_settled(&self) -> bool {
        self.settled
    }

    /// As JSON.
    pub(super) fn json(&self) -> String {
        // Only numbers and plain strings are in it, which always have a JSON form.
        serde_json::to_string(self).unwrap_or_default()
    }
}
