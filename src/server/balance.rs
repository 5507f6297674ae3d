//! Runs the balancer on the Raft leader: collects the nodes' loads, proposes its swaps and keeps
//! its advice for operators. Decides nothing itself.

use super::Operator;
use super::admin_cluster::status::numbers;
use super::board::{brief, masked};
use super::peers::PeerQuery;
use crate::limits::scale::{
    BALANCE_POLL_MS, LOAD_EVICTED_PERCENT, LOAD_FULL_PERCENT, LOAD_HOT_KEYS_MAX, SWAPS_SHOWN_MAX,
};
use crate::worker::ClusterAdmin;
use cluster::control::{Balance, Balancer, ControlState, NodeLoad, Outcome};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::metrics::Process;
use crabcache_common::vitals::{Finding, SwapReport, balance_findings};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// A node's reply to [`PeerQuery::Load`].
#[derive(Serialize, Deserialize)]
pub(super) struct LoadReport {
    load: NodeLoad,
    /// The keys that its clients use most, each with its samples and its group.
    hot_keys: Vec<(u64, Group, String)>,
}

/// What a node keeps about balancing.
#[derive(Default)]
pub(super) struct BalanceState {
    /// The monotonic nanoseconds and the CPU seconds of its last report.
    reported: (u64, f64),
    pub(super) findings: Vec<Finding>,
    pub(super) swaps: Vec<SwapReport>,
}

impl Operator {
    /// Balances the cluster whenever this node leads it. Never returns.
    pub async fn balance(self: Arc<Operator>) {
        let (mut balancer, mut sampled_ms) = (Balancer::default(), clock::boot_millis());
        loop {
            clock::ticks::next(BALANCE_POLL_MS).await;
            let Some(admin) = self.shared.admin() else { continue };
            let state = admin.published().state.clone();
            let leads = self.is_leader();
            let mut empty = GroupSet::default();
            if leads && state.is_large() && !state.is_settled() {
                let replies = self.ask_every_node::<Vec<Group>>(PeerQuery::EmptyGroups).await;
                empty = replies.into_values().flatten().collect();
            }
            admin.set_empty_groups(empty);
            let settings = state.settings.extended;
            if !leads || settings.balance == Balance::Off {
                let mut shown = self.balance.lock();
                (balancer, shown.findings, shown.swaps) = Default::default();
            } else if clock::boot_millis() - sampled_ms >= u64::from(settings.balance_interval_ms) {
                sampled_ms = clock::boot_millis();
                balancer = self.check_balance(admin, balancer).await.unwrap_or_default();
            }
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        let published = self.shared.admin().map(|admin| admin.published());
        published.is_some_and(|it| it.me.is_some_and(|me| it.leader == Some(me.node)))
    }

    /// Queries this node and the others that are up, and waits as long as a call may last.
    async fn ask_every_node<T: DeserializeOwned>(&self, query: PeerQuery) -> BTreeMap<NodeId, T> {
        let (peers, server) = (self.server.peers(), self.server.clone());
        let mut nodes: Vec<_> = peers.up().into_iter().filter_map(NodeId::new).collect();
        let mut replies = join_all(nodes.iter().map(|id| peers.ask_while_up(*id, &query))).await;
        replies.push(spawn_blocking(move || server.answer_peer(&query)).await.unwrap_or_default());
        nodes.extend(self.shared.views.get().map(|view| view.me()));
        let replies = nodes.into_iter().zip(replies);
        replies.filter_map(|(id, it)| Some((id, serde_json::from_slice(&it?).ok()?))).collect()
    }

    async fn check_balance(
        &self,
        admin: &dyn ClusterAdmin,
        mut balancer: Balancer,
    ) -> Option<Balancer> {
        let (mut loads, mut hot_keys) = (BTreeMap::new(), Vec::new());
        for (node, report) in self.ask_every_node::<LoadReport>(PeerQuery::Load).await {
            loads.insert(node, report.load);
            hot_keys.extend(report.hot_keys);
        }
        let state: Arc<ControlState> = admin.published().state.clone();
        let check = move || (balancer.check(&state, &loads), balancer, state);
        let (mut advice, balancer, state) = spawn_blocking(check).await.ok()?;
        let mut started_ms = None;
        if let Some(command) = advice.command.take() {
            match admin.propose(command).await {
                Ok(Outcome::Changed(all)) if all.iter().all(Result::is_ok) => {
                    started_ms = Some(clock::now().0);
                }
                outcome => tracing::warn!(?outcome, "cannot start all swaps of groups"),
            }
        }
        let hottest = |group| Some(hot_keys.iter().filter(|it| it.1 == group).max()?.2.clone());
        let mut shown = self.balance.lock();
        shown.findings = balance_findings(&advice, hottest);
        shown.swaps.retain(|swap| swap.started_ms.is_some());
        // Advice is listed in order of execution, and started swaps newest first.
        if started_ms.is_none() {
            advice.swaps.reverse();
        }
        for swap in &advice.swaps {
            let swap = SwapReport::new(swap, |it| numbers(&state.group(it).target), started_ms);
            if started_ms.is_some() {
                tracing::info!(
                    hot = swap.hot_slots,
                    cold = swap.cold_slots,
                    reason = swap.reason,
                    "swapping slots"
                );
            }
            shown.swaps.insert(0, swap);
        }
        shown.swaps.truncate(SWAPS_SHOWN_MAX);
        Some(balancer)
    }

    /// The groups that this node leads and that have no keys.
    pub(super) fn empty_groups(&self) -> Option<Vec<Group>> {
        let view = self.shared.views.get()?;
        Some(view.primary_of().iter().filter(|it| self.shared.engine.is_group_empty(*it)).collect())
    }

    /// What this node has measured since the last call. A stopping node reports nothing, which
    /// pauses balancing.
    pub(super) fn load_report(&self) -> Option<LoadReport> {
        if self.shared.copies().is_some_and(|copies| copies.is_leaving()) {
            return None;
        }
        let (view, engine) = (self.shared.views.get()?, &self.shared.engine);
        let now = (clock::monotonic_nanos(), Process::cpu_seconds());
        let before = std::mem::replace(&mut self.balance.lock().reported, now);
        let ms = (now.0.saturating_sub(before.0) / 1_000_000).max(1);
        let worker_seconds = ms as f64 / 1e3 * self.shared.metrics.worker_count() as f64;
        let free = match self.shared.status.flags().is_refusing() {
            true => 0,
            false => engine.capacity().map_or(u64::MAX, |it| it.free_bytes()),
        };
        let bytes = |group| Some((group, engine.try_group_bytes(group, clock::now())?));
        let percent = engine.max_memory().unwrap_or(u64::MAX) / 100;
        let spare =
            (percent * LOAD_FULL_PERCENT).saturating_sub(self.server.shard_stats.used_bytes());
        let load = NodeLoad {
            cpu: self.shared.loads.take().map(|(group, nanos)| (group, nanos / ms)).collect(),
            bytes: view.primary_of().iter().filter_map(bytes).collect(),
            cpu_percent: (100.0 * (now.1 - before.1) / worker_seconds) as u64,
            is_full: spare == 0,
            // A cache is always full, and makes space for a few ordinary groups by evicting.
            spare_bytes: spare.max(percent * LOAD_EVICTED_PERCENT).min(free),
        };
        Some(LoadReport { load, hot_keys: self.hottest_keys() })
    }

    /// All users see the same findings, so a key is masked unless all of them may read it.
    fn hottest_keys(&self) -> Vec<(u64, Group, String)> {
        let (counts, users) = (self.shared.hot.peek(), self.shared.acl.users());
        let mut keys: Vec<_> = counts.hot_keys().collect();
        keys.sort_by_key(|(_, samples)| *samples);
        let entries = keys.into_iter().rev().take(LOAD_HOT_KEYS_MAX).map(|(key, samples)| {
            let is_public =
                users.all().all(|it| !it.is_on() || it.may_read(Some(Database::SPREAD), key));
            (
                samples,
                Database::SPREAD.group_of(key),
                if is_public { brief(key) } else { masked(key) },
            )
        });
        entries.collect()
    }
}
