//! Synchronous databases for operators: their status, turning the mode on, and recovery.

use super::asked::Asked;
use super::changes::Change;
use super::settings::name_and_value;
use super::status::{Seen, live_copies};
use crate::limits::operators::{ADMIN_NEWS_LOOK_MS, ADMIN_SYNC_MS_MAX};
use crate::server::peers::{PeerQuery, Peers};
use crate::worker::Shared;
use cluster::control::{self, ControlCommand, ControlState, GroupChange, GroupConfig, Settings};
use cluster::database::name_groups;
use cluster::discard::{Grounds, may_discard};
use cluster::node::{Node, NodeId};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::metrics::SyncFacts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node's reply to [`PeerQuery::Commits`].
#[derive(Default, Serialize, Deserialize)]
pub(in crate::server) struct NodeCommits {
    /// The revision of the settings that its commands obey.
    revision: u64,
    /// Whether all synchronous groups that it leads can serve.
    is_open: bool,
    lag_ms: u64,
}

impl NodeCommits {
    pub(in crate::server) fn of(shared: &Shared) -> NodeCommits {
        let Some(view) = shared.views.get() else { return NodeCommits::default() };
        let (state, now) = (view.state(), clock::monotonic_nanos());
        let mut led = view.primary_of().iter().filter(|group| state.is_sync(*group));
        let is_open = led.all(|group| shared.is_open(&view, group, now));
        NodeCommits { revision: state.revision, is_open, lag_ms: shared.commits.lag_ms() }
    }
}

fn groups(state: &ControlState) -> impl Iterator<Item = (Group, &GroupConfig)> {
    state.settings.synchronous().iter().flat_map(|it| it.groups()).map(|it| (it, state.group(it)))
}

impl Seen {
    /// The synchronous groups, if there are any, with this node's commit lag.
    pub(in crate::server) fn sync(&self) -> Option<SyncFacts> {
        let (state, settings) = (&*self.published.state, &self.published.state.settings);
        let sizes = || groups(state).map(|(_, config)| live_copies(state, config, &self.up) as u32);
        let min_isr = settings.extended.min_isr.into();
        Some(SyncFacts {
            in_sync_min: sizes().min()?,
            replication_factor: settings.sync_factor() as u32,
            min_isr,
            groups: sizes().count() as u32,
            below_min_isr: sizes().filter(|size| (1..min_isr).contains(size)).count() as u32,
            offline: sizes().filter(|size| *size == 0).count() as u32,
            commit_lag_ms: self.commit_lag_ms,
        })
    }
}

/// The numbers of the synchronous databases.
pub(in crate::server) fn databases(state: &ControlState) -> Vec<u8> {
    state.settings.synchronous().iter().map(|database| database.number()).collect()
}

/// Raises this node's commit lag to the largest in the cluster.
pub(in crate::server) async fn of_cluster(
    peers: Peers,
    own: Option<SyncFacts>,
) -> Option<SyncFacts> {
    let own = own?;
    let others = peers.ask_all::<NodeCommits>(&PeerQuery::Commits).await;
    let commit_lag_ms = others.iter().fold(own.commit_lag_ms, |max, (_, it)| max.max(it.lag_ms));
    Some(SyncFacts { commit_lag_ms, ..own })
}

/// Whether a request sets the replication mode.
pub(super) fn names_mode(asked: &Asked) -> bool {
    let Asked::Settings { pairs, .. } = asked else { return false };
    let mut names = pairs.iter().map(|it| name_and_value(it).0.trim_start_matches("cluster."));
    names.any(|name| ["replication", "sync_databases"].contains(&name))
}

/// Refuses to turn the mode on while an unreachable node may still be an asynchronous primary.
pub(super) fn check_switch(
    state: &ControlState,
    settings: &Settings,
    up: &BTreeSet<NodeId>,
) -> Result<(), String> {
    let turns_on = !settings.synchronous().without(state.settings.synchronous()).is_empty();
    match state.nodes.iter().find(|(id, node)| node.is_member() && !up.contains(id)) {
        Some((id, _)) if turns_on => Err(format!(
            "ERR node {} is down: start or remove it before a database becomes synchronous",
            id.number()
        )),
        _ => Ok(()),
    }
}

/// Warns if raising `min_isr` makes groups unavailable that can serve now.
pub(super) fn min_isr_warning(
    state: &ControlState,
    settings: &Settings,
    up: &BTreeSet<NodeId>,
) -> Option<String> {
    let is_blocked = |(group, config): &(Group, &GroupConfig)| {
        let blocked = state.settings.floor(group.database())..settings.floor(group.database());
        blocked.contains(&live_copies(state, config, up))
    };
    let blocked: Vec<Group> = groups(state).filter(is_blocked).map(|(group, _)| group).collect();
    (!blocked.is_empty()).then(|| {
        let (what, min_isr) = (name_groups(&blocked), settings.extended.min_isr);
        format!("warning: {what} will refuse commands until {min_isr} replicas are in sync")
    })
}

/// Waits until every node that is up obeys the current settings and can commit.
pub(super) async fn until_in_force(peers: &Peers) -> Result<(), String> {
    let Some(admin) = peers.shared.admin() else { return Ok(()) };
    let (state, others) = (admin.published().state.clone(), peers.up().len());
    let until = clock::boot_millis() + ADMIN_SYNC_MS_MAX;
    let is_ready = |node: &NodeCommits| node.revision >= state.revision && node.is_open;
    while !state.settings.synchronous().is_empty() {
        let replies = peers.ask_all(&PeerQuery::Commits).await;
        let ready = replies.iter().filter(|(_, node)| is_ready(node)).count();
        if ready >= others && is_ready(&NodeCommits::of(&peers.shared)) {
            break;
        }
        if clock::boot_millis() >= until {
            return Err(
                "ERR the setting is stored, but not all synchronous groups can commit yet: \
                run the same command again to keep waiting"
                    .into(),
            );
        }
        tokio::time::sleep(Duration::from_millis(ADMIN_NEWS_LOOK_MS)).await;
    }
    Ok(())
}

/// Restarts the synchronous groups and pinned databases without a live primary. The leader replaces
/// the node named here with the one that has the longest log.
pub(super) fn recover(
    state: &ControlState,
    up: &BTreeSet<NodeId>,
    accepts_loss: bool,
) -> Result<Change, String> {
    let is_able =
        |id: &&NodeId| up.contains(id) && state.nodes.get(id).is_some_and(Node::takes_copies);
    let (mut changes, mut down) = (Vec::new(), BTreeSet::new());
    let may_wait = |(group, _): &(Group, _)| group.is_pinned() || state.is_sync(*group);
    for (group, config) in state.groups_with_pinned().filter(may_wait) {
        if config.primary.is_some_and(|primary| up.contains(&primary.node)) {
            continue;
        }
        let node = config.target.iter().chain(up).find(is_able);
        let to = node.and_then(|node| state.member(*node)).ok_or("ERR no active node is up")?;
        let (version, change) = (config.version, control::Change::Recreate { to });
        changes.push(GroupChange { group, version, change });
        down.extend(
            config.nodes().filter(|node| !up.contains(node) && state.member(*node).is_some()),
        );
    }
    if changes.is_empty() {
        return Ok(Change::Nothing(
            "every synchronous group and pinned database has a primary".into(),
        ));
    }
    let what = name_groups(&changes.iter().map(|change| change.group).collect::<Vec<_>>());
    if !may_discard(Grounds::Operator { accepts_loss }) {
        let advice = |id: &NodeId| format!("node {} is down and may have them; ", id.number());
        return Err(format!(
            "ERR recovering {what} can lose acknowledged writes; {}to continue, run `crabcache \
             cluster recover --accept-data-loss`",
            down.iter().map(advice).collect::<String>()
        ));
    }
    let told = format!("recovered {what} from the most complete replicas that are left");
    Ok(Change::Order(Box::new(ControlCommand::Change(changes)), told))
}
