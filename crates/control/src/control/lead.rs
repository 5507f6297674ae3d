//! The work of the leader: forms the cluster, asks how far replicas are, and proposes the planner's
//! changes. Decides nothing itself.

use super::Store;
use super::core::{Core, leader};
use super::message::{AskPositions, Iam, Proposed};
use super::positions::Answer;
use super::publish::Published;
use super::pulse::now;
use super::types::Metrics;
use crate::limits::{
    CONTROL_FORM_MS_MAX, CONTROL_LOOK_MS, CONTROL_LOOK_MS_MIN, CONTROL_PLANNED_MS, CONTROL_REST_MS,
    RAFT_FUNCTIONS_BYTES_MAX,
};
use cluster::control::{
    ControlState, Health, Silences, plan, plan_departure, plan_replication, positions_wanted,
};
use cluster::node::{ClusterId, NodeId, Registration};
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_common::logging;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The leader's view when it last found nothing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rest {
    applied_index: u64,
    health: Health,
    since: Millis,
}

/// Leads whenever this node is the leader, for ever.
pub(super) async fn lead(core: Arc<Core>) {
    let mut changes = core.shared.changes();
    let (mut term, mut planned, mut rest) = (None, Millis(0), None);
    let mut silences = Silences::default();
    loop {
        let published = core.shared.get();
        let is_leader = published.leader == Some(core.me());
        // Where nothing is to be done, only changes are worth a look, and now and then the time.
        let pause_ms = if is_leader && rest.is_none() { CONTROL_LOOK_MS } else { CONTROL_REST_MS };
        if timeout(Duration::from_millis(pause_ms), changes.changed()).await.is_ok() {
            sleep(Duration::from_millis(CONTROL_LOOK_MS_MIN)).await;
        }
        changes.mark_unchanged();
        // The voters elect another leader as soon as this one is silent.
        let has_resigned = core.has_resigned();
        core.raft().inspect(|raft| raft.runtime_config().heartbeat(!has_resigned));
        if has_resigned {
            (term, rest) = (None, None);
            continue;
        }
        core.shorten_log().await;
        let metrics = core.metrics().filter(|metrics| leader(metrics) == Some(core.me()));
        let Some(metrics) = metrics else {
            (term, rest) = (None, None);
            core.has_looked.store(false, Ordering::Relaxed);
            continue;
        };
        let term = *term.get_or_insert_with(|| {
            silences = Silences::default();
            Term { since: now(), log_end: metrics.last_log_index }
        });
        if !term.has_applied_past(&metrics) {
            continue;
        }
        let state = core.state();
        if state.is_formed() {
            core.look(&state, &mut planned, &mut rest, &mut silences).await;
            core.has_looked.store(true, Ordering::Relaxed);
            if !core.has_resigned() {
                core.follow_voters().await;
            }
        } else {
            core.form(&metrics, now().since(term.since) >= CONTROL_FORM_MS_MAX).await;
        }
    }
}

/// The time in which this node leads.
#[derive(Clone, Copy)]
struct Term {
    since: Millis,
    /// The end of its log when it began.
    log_end: Option<u64>,
}

impl Term {
    /// Whether everything is applied that may have been committed before. An applied entry of the
    /// present term does not say so: a leader that starts again soon enough leads on in its term.
    fn has_applied_past(&self, metrics: &Metrics) -> bool {
        let applied = metrics.last_applied;
        applied.map(|applied| applied.leader_id.term) == Some(metrics.current_term)
            && applied.map(|applied| applied.index) >= self.log_end
    }
}

impl Core {
    /// Cuts the log of this node, after a snapshot, if libraries of functions make it long.
    async fn shorten_log(&self) {
        if self.log.text_bytes() < RAFT_FUNCTIONS_BYTES_MAX / 2 {
            return;
        }
        let (Some(raft), Some(metrics)) = (self.raft(), self.metrics()) else { return };
        // If openraft has ended, that is detected elsewhere.
        if metrics.last_applied > metrics.snapshot {
            let _ = raft.trigger().snapshot().await;
        }
        if let Some(covered) = metrics.snapshot {
            let _ = raft.trigger().purge_log(covered.index).await;
        }
    }

    /// Proposes the first entry when all voters have identified themselves, or after some time
    /// without the rest, who can join later.
    async fn form(self: &Arc<Core>, metrics: &Metrics, late: bool) {
        let config = metrics.membership_config.membership();
        let seats: Vec<(u64, u64)> = config.nodes().map(|(id, seat)| (*id, seat.store)).collect();
        if !late && self.add_founders(metrics).await {
            return;
        }
        let mut nodes: Vec<Registration> = Vec::new();
        {
            let mut seen = self.seen.lock();
            seen.insert(self.me(), self.iam());
            let of_seat = |iam: &&Iam| seats.contains(&(iam.registration.node.number(), iam.store));
            nodes.extend(seen.values().filter(of_seat).map(|iam| iam.registration.clone()));
        }
        if nodes.len() < seats.len() && !late {
            return;
        }
        let half = || u128::from(clock::random_u64());
        let chance = || (half() << 64) | half();
        let cluster = self.options.cluster.unwrap_or_else(|| ClusterId(chance().max(1)));
        let mut settings = self.options.settings.clone();
        if settings.hash_seed == 0 {
            settings.hash_seed = clock::random_u64();
        }
        let formed = match self.first_command(cluster, settings, nodes, late).await {
            Ok(command) => self.write(command).await,
            Err(reason) => return self.shared.trouble(Some(reason)),
        };
        logging::info!(%cluster, ?formed, "forming the cluster");
    }

    /// Checks the whole cluster once. `planned` is when something was last planned; only groups
    /// without a primary cannot wait. The view in `rest` is not planned again until time may have
    /// changed the result.
    async fn look(
        self: &Arc<Core>,
        state: &ControlState,
        planned: &mut Millis,
        rest: &mut Option<Rest>,
        silences: &mut Silences,
    ) {
        let Some(mut health) = self.health() else { return };
        let seen = Rest {
            applied_index: self.shared.get().applied_index,
            health: health.clone(),
            since: rest.as_ref().map_or(now(), |rest| rest.since),
        };
        if rest.as_ref() == Some(&seen) && now().since(seen.since) < CONTROL_REST_MS {
            return;
        }
        *rest = None;
        let wanted = positions_wanted(state, &health);
        if wanted.is_empty() && now().since(*planned) < CONTROL_PLANNED_MS {
            return;
        }
        let is_at_rest = wanted.is_empty();
        self.ask_positions(&wanted, state, &mut health).await;
        silences.update(state, &wanted, &mut health, now());
        let mut commands = plan(state, &health, now());
        commands.extend(plan_departure(state, &health, self.options.gone_after_ms, now()));
        commands.extend(plan_replication(state, &health));
        if is_at_rest && commands.is_empty() {
            *rest = Some(Rest { since: now(), ..seen });
        }
        for command in commands {
            *planned = now();
            let proposed = self.write(command).await;
            // The first one has the groups without a primary.
            self.has_looked.store(true, Ordering::Relaxed);
            if !matches!(proposed, Proposed::Done(..)) {
                if !self.has_resigned() {
                    logging::warn!(?proposed, "cannot apply the placement plan");
                }
                return;
            }
        }
    }

    /// Health of the other nodes as seen by this one; `None` before it is registered.
    fn health(&self) -> Option<Health> {
        let (state, reports) = (self.state(), self.shared.impairments());
        let guard = self.liveness.lock();
        let liveness = guard.as_ref()?;
        Some(Health {
            ending: self.shared.ending(),
            empty_groups: self.shared.empty_groups.lock().clone(),
            has_disks: !matches!(self.options.store, Store::Memory),
            ..liveness.health(liveness.reachability(&state, &reports, now()))
        })
    }

    /// Asks possible successors for their log positions, and adds the answers that arrive in time.
    async fn ask_positions(
        self: &Arc<Core>,
        wanted: &BTreeMap<NodeId, Vec<Group>>,
        state: &ControlState,
        health: &mut Health,
    ) {
        let mut asked = JoinSet::new();
        for (node, groups) in wanted.clone() {
            let (core, ask) = (self.clone(), AskPositions { groups });
            asked.spawn(async move { (node, core.positions_of(node, ask).await) });
        }
        for (node, answer) in asked.join_all().await {
            let start = state.nodes.get(&node).map(|known| known.start);
            match answer {
                Answer::Replicas(of, replicas) if start == Some(of) => {
                    health.add_answer(node, replicas)
                }
                Answer::Busy => {
                    health.busy.extend(wanted[&node].iter().map(|group| (node, *group)))
                }
                Answer::Replicas(..) | Answer::Silent => {}
            }
        }
    }

    /// Whether this node has recently received anything from another node, or is that node.
    pub(super) fn hears(&self, node: NodeId, now: Millis) -> bool {
        node == self.me()
            || self.liveness.lock().as_ref().is_some_and(|liveness| liveness.hears(node, now))
    }

    /// The voters that this node hears, and itself. One without a lease counts as down, but it can
    /// vote, and it may be the only one that can win: leases end also where the leader does.
    pub(super) fn heard_voters(&self, published: &Published) -> Vec<NodeId> {
        published.voters.iter().copied().filter(|voter| self.hears(*voter, now())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Metrics, Millis, Term};
    use crate::control::types::LogId;
    use openraft::CommittedLeaderId;

    #[test]
    fn a_leader_plans_once_it_has_applied_what_it_found_in_its_log() {
        let at = |term, index| Some(LogId::new(CommittedLeaderId::new(term, 1), index));
        let begun = Term { since: Millis(0), log_end: Some(9) };
        let ready = |last_applied| {
            let mut metrics = Metrics::new_initial(1);
            (metrics.current_term, metrics.last_applied) = (3, last_applied);
            begun.has_applied_past(&metrics)
        };
        assert!(!ready(None));
        assert!(!ready(at(2, 9)), "an entry of its own comes first");
        assert!(!ready(at(3, 8)), "started again in the same term, it has not caught up");
        assert!(ready(at(3, 9)) && ready(at(3, 12)));
    }
}
