//! The node-wide state that commands depend on.

use super::admission::NodeState;
use super::{
    Buffers, GroupLoads, Left, NodeFlags, NodeStatus, Origin, Queries, ReplicaLedger, Views,
    Waiters, WatchTickets, WriteDelay,
};
use crate::audit::Audit;
use crate::catalog::Catalog;
use crate::messages::{Channels, Events, Kind, Tracking};
use crate::script::Scripting;
use crate::trace::Tracer;
use crabcache_common::acl::Acl;
use crabcache_common::clock;
use crabcache_common::metrics::Metrics;
use crabcache_engine::engine::Engine;
use crabcache_protocol::command::spec::Spec;
use crabcache_wal::wal::commits::Commits;
use crabcache_wal::wal::log::{Log, LogState};
use std::borrow::Cow;
use std::sync::Arc;

/// State shared by all threads that execute commands.
pub struct NodeContext {
    /// The data.
    pub engine: Arc<Engine>,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Memory taken by waiting commands and unsent replies.
    pub buffers: Buffers,
    /// Subscriptions to channels.
    pub channels: Arc<Channels>,
    /// Keyspace notifications.
    pub events: Arc<Events>,
    /// Keys that clients cache.
    pub tracking: Arc<Tracking>,
    /// Settings, pauses and shutdown.
    pub status: NodeStatus,
    /// The write-ahead log, if there is one.
    pub log: Option<Arc<Log>>,
    /// The progress of synchronous groups.
    pub commits: Arc<Commits>,
    /// The cluster, if there is one.
    pub views: Views,
    /// How up to date this node's replicas are.
    pub replicas: ReplicaLedger,
    /// CPU time by group.
    pub loads: GroupLoads,
    /// The delay of writers while replicas lag.
    pub pressure: WriteDelay,
    /// Clients that are blocked on keys.
    pub waiters: Arc<Waiters>,
    /// Watches of clients of other nodes.
    pub watch_tickets: Arc<WatchTickets>,
    /// Scripts and functions.
    pub scripting: Scripting,
    /// The definitions of search indexes.
    pub(crate) catalog: Catalog,
    pub(crate) queries: Queries,
    /// Users and their permissions.
    pub acl: Acl,
    /// The audit log.
    pub audit: Arc<Audit>,
    /// OpenTelemetry spans.
    pub tracer: Tracer,
}

impl NodeContext {
    /// The memory left for waiting commands and unsent replies.
    #[inline]
    pub fn buffers_left(&self) -> Left {
        self.buffers.left(self.engine.max_memory())
    }

    /// Updates the flag that says whether MONITOR or keyspace notifications are in use. Call it
    /// regularly.
    pub fn observe(&self) {
        let is_observed = self.events.are_on() || self.channels.count(Kind::Monitor) > 0;
        self.status.set_observed(is_observed);
    }

    /// Delays writers because replicas lag, or stops them before their next write.
    pub(crate) fn set_write_delay(&self, delay_ms: u64) {
        self.pressure.set(delay_ms);
        self.status.set_backlogged(delay_ms >= cluster::replication::DELAY_MS_STOPPED);
    }

    /// Stops writers if the log has become full. Call it before a batch of commands.
    #[inline]
    pub(crate) fn check_log(&self) {
        if let Some(log) = &self.log {
            log.announce_fullness();
        }
    }

    /// The error with which the node's state makes it refuse a client's command now, if any.
    pub(crate) fn refusal(&self, spec: &Spec) -> Option<Cow<'static, str>> {
        self.state(self.status.flags()).refuses(spec, Origin::Client)
    }

    /// The state that decides whether commands may run. `flags` are those of `status`.
    pub(super) fn state(&self, flags: NodeFlags) -> NodeState {
        let mut state = NodeState {
            is_loading: flags.is_loading(),
            is_busy: flags.is_busy(),
            is_full: flags.is_full(),
            is_backlogged: flags.is_backlogged(),
            ..NodeState::default()
        };
        if flags.is_paused() {
            (state.paused, _) = self.status.asked_pause_at(clock::monotonic_nanos());
            state.is_held = self.status.is_held();
        }
        if flags.is_refusing()
            && let Some(LogState::Failing(reason)) = self.log.as_ref().map(|log| log.state())
        {
            state.log_failure = Some(reason);
        }
        state
    }
}
