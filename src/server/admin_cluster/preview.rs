//! Changes of the cluster in two steps, for the dashboard: a preview of what a request would move,
//! and then the change, unless the cluster's revision differs from the preview's.

use super::asked::{Asked, Verb};
use super::changes::{self, Change};
use super::memory::{self, NodeMemory};
use super::plan::placed;
use super::status::Seen;
use super::{Completed, NO_CLUSTER, Order, forecast, outcome_of};
use crate::server::Operator;
use cluster::control::{ControlCommand, ControlState, GroupConfig};
use cluster::node::NodeId;
use crabcache_protocol::command::session::CrabcacheOp;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// What a request would do.
#[derive(Debug, Default, Serialize)]
pub(in crate::server) struct Preview {
    summary: String,
    /// The revision that the request must name.
    revision: u64,
    /// Groups that would get another primary or other replicas.
    groups: usize,
    /// An estimate of the data to copy.
    bytes: u64,
    /// The least time that this takes at `resync_rate`; `None` without that limit.
    seconds: Option<u64>,
}

/// A request that the cluster's current state allows.
struct Checked {
    asked: Asked,
    seen: Seen,
    change: Change,
    sizes: BTreeMap<u64, NodeMemory>,
}

impl Operator {
    /// Applies the checks of CRABCACHE to a request.
    async fn check_request(
        &self,
        op: CrabcacheOp,
        args: &[String],
        revision: Option<u64>,
    ) -> Result<Checked, String> {
        let admin = self.shared.admin().ok_or(NO_CLUSTER)?;
        let asked = Asked::read(op, &args.iter().map(String::as_bytes).collect::<Vec<_>>())?;
        let sizes = self.cluster_memory(admin.published().me.map(|me| me.node)).await;
        let seen = self.seen_cluster(admin);
        let state = &seen.published.state;
        if !state.is_formed() {
            return Err("ERR there is no cluster yet".into());
        }
        if let Some(shown) = revision.filter(|shown| *shown != state.revision) {
            return Err(format!(
                "ERR the cluster has changed since this plan was made (revision {}, not {shown}): \
                 review the new plan",
                state.revision
            ));
        }
        let change = changes::change(&asked, state, &seen.up)?;
        memory::check_fit(&asked, state, &sizes)?;
        Ok(Checked { asked, seen, change, sizes })
    }

    /// Describes a subcommand of CRABCACHE, given the arguments after it.
    pub(in crate::server) async fn preview(
        &self,
        op: CrabcacheOp,
        args: &[String],
    ) -> Result<Preview, String> {
        let checked = self.check_request(op, args, None).await?;
        let revision = checked.seen.published.state.revision;
        Ok(match &checked.change {
            Change::Nothing(text) => {
                Preview { summary: text.clone(), revision, ..Preview::default() }
            }
            Change::Order(command, text) | Change::Part(command, text, _) => {
                Preview { summary: checked.summary(text), revision, ..checked.estimate(command) }
            }
        })
    }

    /// Executes a subcommand of CRABCACHE if the cluster is at this revision. Unlike the command,
    /// it does not decide again after a concurrent change.
    pub(in crate::server) async fn change_at(
        &self,
        op: CrabcacheOp,
        args: &[String],
        revision: u64,
    ) -> Result<String, String> {
        let Checked { asked, seen, .. } = self.check_request(op, args, Some(revision)).await?;
        let admin = self.shared.admin().ok_or(NO_CLUSTER)?;
        match Order::of(admin, &asked, &seen.published.state, &seen.up)? {
            Completed::Now(text) => Ok(text),
            Completed::Later(reply) => reply.await,
            Completed::Ordered(Order { outcome, told, left, .. }) => {
                let failed = |reason| super::majority::failure(&self.shared, &reason);
                outcome_of(outcome.await.map_err(failed)?, &told, left)
            }
        }
    }
}

impl Checked {
    /// Describes the request in advance. `result` is the command's reply once it has succeeded.
    fn summary(&self, result: &str) -> String {
        let Asked::Node { node, verb, force } = self.asked else { return result.into() };
        let effect = match verb {
            Verb::Drain => "moves its groups to other nodes and stays in the cluster",
            Verb::Undrain => "receives groups again",
            Verb::Remove => "moves its groups to other nodes; once it is empty, forget it",
            Verb::Forget => "leaves the cluster permanently",
            Verb::Failover => "stops being a primary, and its replicas take over",
        };
        let mut summary = format!("node {} {effect}", node.number());
        summary.extend(result.find("; ").map(|at| &result[at..]));
        summary.extend(forecast::hit_ratio(&self.asked, &self.seen.published.state, &self.sizes));
        let unforced = Asked::Node { node, verb, force: false };
        if force
            && let Err(objection) =
                changes::change(&unforced, &self.seen.published.state, &self.seen.up)
        {
            let objection = objection.trim_start_matches("ERR ");
            summary = format!("{summary}. This overrides the warning: {objection}");
        }
        summary
    }

    /// Applies the command to a copy of the state, and lets the planner place the groups.
    fn estimate(&self, command: &ControlCommand) -> Preview {
        let (before, up) = (&self.seen.published.state, &self.seen.up);
        let mut after = ControlState::clone(before);
        after.apply(command);
        if matches!(self.asked, Asked::Node { verb: Verb::Failover, .. }) {
            let pairs = before.groups_with_pinned().zip(after.groups_with_pinned());
            let groups = pairs.filter(|((_, old), (_, new))| old.primary != new.primary).count();
            return Preview { groups, ..Preview::default() };
        }
        let targets: Vec<_> = after.groups().map(|(_, config)| config.target.clone()).collect();
        let (mut groups, mut replicas, mut senders) = (0, 0, BTreeSet::new());
        for ((_, config), target) in before.groups().zip(placed(&targets, &after, up)) {
            groups += usize::from(config.target != target);
            let is_new =
                |node: &&NodeId| !config.target.contains(node) && !config.is_holder(**node);
            for _ in target.iter().filter(is_new) {
                replicas += 1;
                senders.extend(config.primary.map(|primary| primary.node));
            }
        }
        // A node that is emptied also gives up its pinned databases.
        let emptied = memory::emptied_node(&self.asked, before).filter(|_| replicas > 0);
        let pinned = emptied.and_then(|node| self.sizes.get(&node.number()));
        let bytes = replicas * self.bytes_per_group() + pinned.map_or(0, |it| it.pinned_bytes);
        let rate = before.settings.resync_bytes_per_second.saturating_mul(senders.len() as u64);
        let seconds = (rate > 0).then(|| bytes.div_ceil(rate));
        Preview { groups, bytes, seconds, ..Preview::default() }
    }

    /// The average size of a group of slots on the nodes that have reported theirs.
    fn bytes_per_group(&self) -> u64 {
        let has_reported = |node: &NodeId| self.sizes.contains_key(&node.number());
        let held = |(_, config): (_, &GroupConfig)| config.nodes().filter(has_reported).count();
        let replicas: usize = self.seen.published.state.groups().map(held).sum();
        let bytes: u64 = self.sizes.values().map(|size| size.spread_bytes).sum();
        bytes.checked_div(replicas as u64).unwrap_or(0)
    }
}
