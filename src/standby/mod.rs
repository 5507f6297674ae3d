//! Carries out the decisions of `cluster::standby`: links a cluster with one in another region.
//!
//! On the active cluster, `feed` answers the standby's requests. On the standby, `link` sends them
//! and applies the replies. On both, `peer` watches the other cluster, and `roles` acts on the role
//! of this one. The engine learns that role from `replication`, and `server` has the commands.

mod connection;
mod feed;
mod link;
mod peer;
mod progress;
mod roles;

pub use connection::{Connection, LinkError};
pub use peer::{Details, PeerRequest, PeerState, Reader, Subscribed, Summary, explain};

use crate::dispatch::ClusterView;
use crate::worker::Shared;
use cluster::control::{ControlCommand, Outcome, Rejection};
use cluster::record::Seq;
use cluster::slot::Group;
use cluster::standby::{Backlog, Pairing, Role};
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_common::config;
use crabcache_common::metrics::StandbyFacts;
use crabcache_engine::engine::{GroupState, Policy, StatsReader, StoreStats};
use crabcache_replication::replication::{Followers, StandbyBacklog};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tokio::sync::watch;
use tokio::task::LocalSet;

/// A node's part in a pair of clusters.
pub struct Standby {
    shared: Arc<Shared>,
    settings: config::Standby,
    followers: Arc<Followers>,
    backlog: Arc<StandbyBacklog>,
    /// The cluster's role, as published last.
    pairing: watch::Sender<Pairing>,
    feeds: feed::Feeds,
    peer: peer::Watched,
    progress: Mutex<progress::Progress>,
}

/// What a node contributes to a command about the whole cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// Its role, lag and errors.
    pub facts: StandbyFacts,
    /// Whether it has `standby.peer`.
    pub is_configured: bool,
    /// The version of the pairing that all its groups obey.
    pub version: u64,
    /// The groups that it leads.
    pub led: Vec<u16>,
    /// Those whose replicas all have the seal of the requested switchover.
    pub sealed: Vec<u16>,
    /// The keys in the groups that it leads.
    pub keys: u64,
    /// The keys in each group of `led`.
    pub group_keys: Vec<u64>,
    /// The groups that keep writes which the active cluster has lost.
    pub diverged: Vec<u16>,
    /// Whether some groups count as copying only because a switchover has just ended.
    pub is_resuming: bool,
    /// Whether it would evict keys without the extra memory of a standby.
    pub is_over_limit: bool,
}

fn now() -> Millis {
    Millis(clock::boot_millis())
}

impl Standby {
    /// Creates the node's part. It contacts no other cluster before [`Standby::start`].
    pub fn new(
        shared: Arc<Shared>,
        settings: config::Standby,
        followers: Arc<Followers>,
        backlog: Arc<StandbyBacklog>,
    ) -> Standby {
        let (pairing, feeds, peer, progress) = Default::default();
        Standby { shared, settings, followers, backlog, pairing, feeds, peer, progress }
    }

    /// Starts the thread `pair`, if the settings name another cluster. It ends when `stopped`.
    ///
    /// # Errors
    /// When a file of the settings is invalid, or the system refuses a thread.
    pub fn start(
        self: &Arc<Standby>,
        mut stopped: watch::Receiver<bool>,
    ) -> io::Result<Option<JoinHandle<()>>> {
        if !self.is_configured() {
            return Ok(None);
        }
        connection::check(&self.settings).map_err(io::Error::other)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let standby = self.clone();
        let run = move || {
            LocalSet::new().block_on(&runtime, async {
                tokio::select! {
                    _ = stopped.wait_for(|stop| *stop) => {}
                    () = standby.watch_peer() => {}
                    () = standby.act_on_roles() => {}
                }
            });
            // A lookup of a name cannot be cancelled.
            runtime.shutdown_background();
        };
        thread::Builder::new().name("pair".into()).spawn(run).map(Some)
    }

    /// The records for the standby, which replication supplies.
    pub fn backlog(&self) -> Arc<StandbyBacklog> {
        self.backlog.clone()
    }

    /// Whether the settings name another cluster.
    pub fn is_configured(&self) -> bool {
        !self.settings.peer.is_empty()
    }

    /// Notes the cluster's role after each published state. Never blocks.
    pub fn observe(&self, pairing: Pairing) {
        let before = *self.pairing.borrow();
        if before == pairing {
            return;
        }
        if before.role.name() != pairing.role.name() {
            let (role, term) = (pairing.role.name(), pairing.term);
            tracing::info!(role, term, "the cluster has a new role in its pair");
        }
        if (before.link, before.role.is_source()) != (pairing.link, pairing.role.is_source()) {
            self.progress.lock().restart();
            self.peer.forget();
        }
        self.pairing.send_replace(pairing);
    }

    /// Commits the next state of the pairing.
    ///
    /// # Errors
    /// Why it was not committed, or why that is unknown.
    pub async fn commit(&self, pairing: Pairing) -> Result<(), String> {
        let admin = self.shared.admin().ok_or("the node is still starting")?;
        match admin.propose(ControlCommand::Pair(pairing)).await.map_err(|it| it.to_string())? {
            Outcome::Done => Ok(()),
            Outcome::Rejected(Rejection::Revision) => {
                Err("the cluster's role was changed at the same time".into())
            }
            outcome => Err(format!("the cluster refused the new role: {outcome:?}")),
        }
    }

    /// Whether writes belong in this cluster. After a start, that is known only once the node has
    /// tried to reach its peer, which may have been promoted meanwhile.
    pub fn is_active(&self) -> bool {
        let Some(view) = self.shared.views.get() else { return false };
        let (pairing, sides) = (view.state().pairing, view.state().side().zip(self.peer.state()));
        pairing.role.is_source()
            && (!self.is_configured() || peer::is_detached(&pairing) || self.peer.was_polled())
            && sides.is_none_or(|(own, peer)| !own.is_unpaired_half(&peer.side))
    }

    /// The node's role, lag and errors; `None` in a cluster that is active and has no peer. Never
    /// waits for a shard.
    pub fn facts(&self) -> Option<StandbyFacts> {
        let pairing = *self.pairing.borrow();
        let view = self.shared.views.get()?;
        let has_active_peer = self.has_active_peer(&view);
        if pairing.role == Role::Active && pairing.peer.is_none() && !has_active_peer {
            return None;
        }
        let mut facts = self.progress.lock().facts(view.primary_of(), &pairing, now());
        (facts.backlog_bytes, facts.backlog_ms) =
            (self.backlog.with(Backlog::bytes), self.backlog_ms());
        facts.has_active_peer = has_active_peer;
        if facts.is_paired {
            self.add_peer_errors(&view, &mut facts);
        }
        Some(facts)
    }

    /// The node's part in a command. `switchover` selects the seals to report.
    pub fn report(&self, switchover: Option<u64>) -> NodeReport {
        let Some(view) = self.shared.views.leased() else {
            return NodeReport::default();
        };
        let (states, pairing) =
            (self.shared.engine.group_states(view.primary_of()), view.state().pairing);
        let is_sealed = |state: &&GroupState| {
            let seal = switchover.and_then(|id| state.upstream.seal_of(id));
            seal.is_some_and(|seal| {
                (pairing.role.is_source() || state.upstream.link == pairing.link)
                    && state.position.epoch == view.topology().holders(state.group).epoch
                    && seal.at.seq <= self.replicated(&view, state.group)
            })
        };
        let is_resuming = self.progress.lock().is_resuming(pairing.link);
        let mut facts = self.facts().unwrap_or_default();
        if pairing.role == Role::Standby {
            // A switchover relies on this, so it must be as recent as the seals.
            facts.groups.partial = states.iter().filter(|it| it.upstream.is_partial).count() as u32;
        }
        let diverged =
            states.iter().filter(|it| pairing.role == Role::Standby && it.upstream.is_diverged());
        NodeReport {
            facts,
            is_resuming,
            is_over_limit: pairing.role == Role::Standby && self.is_over_limit(),
            group_keys: states.iter().map(|state| state.keys).collect(),
            diverged: diverged.map(|state| state.group.number()).collect(),
            is_configured: self.is_configured(),
            version: states.iter().map(|it| it.pairing.version).fold(pairing.version, u64::min),
            led: states.iter().map(|state| state.group.number()).collect(),
            sealed: states.iter().filter(is_sealed).map(|state| state.group.number()).collect(),
            keys: states.iter().map(|state| state.keys).sum(),
        }
    }

    fn is_over_limit(&self) -> bool {
        let engine = &self.shared.engine;
        let shards = StatsReader::new(engine.clone()).all_shards();
        let needed: u64 = shards.iter().map(StoreStats::bytes_after_cleaning).sum();
        let may_evict = |(shard, stats): (usize, &StoreStats)| {
            let policy = || engine.try_lock(shard).map(|mut it| it.store().policy());
            stats.items > 0 && policy() != Some(Policy::NoEviction)
        };
        engine.max_memory().is_some_and(|limit| needed > limit)
            && shards.iter().enumerate().any(may_evict)
    }

    /// How far the backlog reaches back, once it is full.
    fn backlog_ms(&self) -> Option<u64> {
        let oldest = self.backlog.with(Backlog::reaches_back_to)?;
        Some(clock::now().0.saturating_sub(oldest.0))
    }

    /// The last record of a group that this node leads which all its in-sync replicas have, and
    /// which is on disk if clients wait for that.
    fn replicated(&self, view: &ClusterView, group: Group) -> Seq {
        let replicas = view.topology().holders(group).replicas.iter();
        let log = self.shared.log.as_ref().filter(|log| log.is_gating());
        let durable = log.map_or(Seq(u64::MAX), |log| log.last_durable(group));
        replicas.map(|node| self.followers.acknowledged(*node, group)).fold(durable, Seq::min)
    }
}
