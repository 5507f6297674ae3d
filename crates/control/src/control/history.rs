//! Compares this node's data with that of the other seeds or of its cluster, and ends the node if
//! they have different histories. `cluster::control::History` has the rules.

use super::codec;
use super::core::{Core, encoded};
use super::forming::Answer;
use super::message::{Affiliation, Kind};
use crate::limits::{CONTROL_CONFLICT_LINGER_MS, CONTROL_HISTORY_MS_MAX};
use bytes::Bytes;
use cluster::control::{
    Conflict, ControlCommand, ControlState, Founding, History, HistoryId, Indexes, Origin,
    SeedData, Settings, common_origin, missing_groups,
};
use cluster::database::{DatabaseSet, name_groups};
use cluster::discard::{Grounds, may_discard};
use cluster::node::{ClusterId, NodeId, Registration};
use crabcache_common::{clock, logging};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const HOW_TO_IMPORT: &str = "start a single node on that directory, save its keys with `crabcache \
    backup`, and add them to the cluster with `crabcache import`";

/// What a node has loaded from its data directory.
#[derive(Clone, Debug, Default)]
pub struct LocalData {
    /// The directory, for messages.
    pub directory: String,
    /// Whether the data was written beside the present control store.
    pub is_member: bool,
    /// The data.
    pub seed: SeedData,
}

/// The reply to [`Kind::History`].
#[derive(Serialize, Deserialize)]
enum Report {
    /// The node's cluster is not formed yet. The number is [`Registration::start`].
    Seed(u64, Box<SeedData>),
    Formed(History),
    /// Like `Seed`, with the databases that were synchronous in its previous cluster.
    SynchronousSeed(u64, Box<SeedData>, DatabaseSet),
    /// Like `SynchronousSeed`, from a node that has had search indexes.
    IndexedSeed(u64, Box<SeedData>, DatabaseSet, Indexes),
}

impl Core {
    fn has_data(&self) -> bool {
        !self.options.data.seed.holdings.groups.is_empty()
    }

    fn report(&self) -> Report {
        let (start, data) = (self.registration.start, &self.options.data.seed);
        let seed = || {
            let seed = Box::new(data.clone());
            if data.indexes.version > 0 {
                Report::IndexedSeed(start, seed, data.synchronous, data.indexes.clone())
            } else if data.synchronous.is_empty() {
                Report::Seed(start, seed)
            } else {
                Report::SynchronousSeed(start, seed, data.synchronous)
            }
        };
        self.state().history().map_or_else(seed, Report::Formed)
    }

    /// The encoded reply to another node.
    pub(super) fn tell_history(&self) -> Bytes {
        encoded(&self.report())
    }

    async fn ask_history(&self, address: &str) -> Result<Report, String> {
        if address == self.registration.addresses.control {
            return Ok(self.report());
        }
        let transport = self.transport().ok_or("the control plane is starting")?;
        let bound = Duration::from_millis(CONTROL_HISTORY_MS_MAX);
        let called = transport.call_address(address, Kind::History as u8, encoded(&()), bound);
        let (_, reply) = called.await.map_err(|error| format!("{address}: {error}"))?;
        codec::decode(&reply).map_err(|error| format!("{address}: {error}"))
    }

    /// Whether another node reports the history of this node's cluster. Unlike `ask_history`, this
    /// verifies that the reply comes from that node, since another may have taken its address.
    pub(super) async fn shares_history_with(&self, node: NodeId) -> bool {
        let report = self.visit(node, Kind::History, encoded(&()), CONTROL_HISTORY_MS_MAX).await;
        let Some(Report::Formed(theirs)) = report else { return false };
        self.state().history().is_some_and(|own| own.id == theirs.id)
    }

    /// Asks these seeds for their data. A seed that has any must reply, and so must the others
    /// unless it `is_late`.
    async fn survey(
        self: &Arc<Core>,
        seeds: Vec<Registration>,
        is_late: bool,
    ) -> Result<Vec<(Registration, SeedData)>, String> {
        let mut asked = JoinSet::new();
        for seed in seeds {
            let core = self.clone();
            let address = self.address_of(seed.node).unwrap_or(seed.addresses.control.clone());
            asked.spawn(async move { (core.ask_history(&address).await, seed) });
        }
        let mut found = Vec::new();
        for (report, seed) in asked.join_all().await {
            let address = &seed.addresses.control;
            match report {
                Ok(Report::Seed(start, data)) if start == seed.start => found.push((seed, *data)),
                Ok(Report::SynchronousSeed(start, data, synchronous)) if start == seed.start => {
                    found.push((seed, SeedData { synchronous, ..*data }));
                }
                Ok(Report::IndexedSeed(start, data, synchronous, indexes))
                    if start == seed.start =>
                {
                    found.push((seed, SeedData { synchronous, indexes, ..*data }));
                }
                Err(_) if self.without.lock().contains(address) || is_late && !seed.restored => {
                    found.push((seed, SeedData::default()));
                }
                _ => return Err(format!("waiting for seed {address} to report its data")),
            }
        }
        found.sort_by_key(|(seed, _)| seed.node);
        Ok(found)
    }

    /// Checks that these blank seeds can form a cluster. If their histories conflict, those with
    /// data end.
    pub(super) async fn compare_seeds(self: &Arc<Core>, answers: &[Answer]) -> Result<(), String> {
        let seeds = answers.iter().filter_map(|(_, iam)| iam.as_ref().ok());
        let mut seeds: Vec<_> = seeds.map(|iam| iam.registration.clone()).collect();
        seeds.iter().try_for_each(|seed| self.check_version(seed))?;
        seeds.retain(|seed| seed.restored);
        let seeds = self.survey(seeds, false).await?;
        let holdings = seeds.iter().map(|(seed, data)| (seed.node, &data.holdings));
        let Err(conflict) = common_origin(holdings) else { return self.check_complete(&seeds) };
        let reason = describe(conflict);
        if seeds.iter().any(|(seed, _)| seed.node == self.me()) {
            self.shared.trouble(Some(reason.clone()));
            sleep(Duration::from_millis(CONTROL_CONFLICT_LINGER_MS)).await;
            self.refuse_data(&reason);
        }
        Err(reason)
    }

    /// Waits for an operator while the seeds lack groups of their previous cluster. A node that has
    /// them could not join later, because the new cluster has another history.
    fn check_complete(&self, seeds: &[(Registration, SeedData)]) -> Result<(), String> {
        let missing = missing_groups(seeds.iter().map(|(_, data)| &data.holdings));
        let accepts_loss = *self.accepts_missing_groups.lock();
        if missing.is_empty() || may_discard(Grounds::Operator { accepts_loss }) {
            return Ok(());
        }
        Err(format!(
            "the seeds have data of an earlier cluster, but lack {}. List every node that has \
             data in cluster.seeds, and restart the nodes. If that data is lost, send `crabcache \
             cluster form --accept-data-loss` to the first running seed",
            name_groups(&missing)
        ))
    }

    /// Makes the seeds with data founders, also if this node leads without having begun to form.
    pub(super) fn note_seeds_with_data(&self, answers: &[Answer]) {
        let seeds = answers.iter().filter_map(|(_, iam)| iam.as_ref().ok());
        let with_data = seeds.filter(|iam| iam.registration.restored);
        self.founders.lock().extend(with_data.map(|iam| iam.membership()));
    }

    /// The command that forms a cluster of these nodes, with their data.
    pub(super) async fn first_command(
        self: &Arc<Core>,
        cluster: ClusterId,
        settings: Settings,
        nodes: Vec<Registration>,
        is_late: bool,
    ) -> Result<ControlCommand, String> {
        nodes.iter().try_for_each(|seed| self.check_version(seed))?;
        let seeds = self.survey(nodes, is_late).await?;
        for (seed, data) in seeds.iter().filter(|(seed, _)| seed.restored) {
            let (node, groups) = (seed.node.number(), data.holdings.groups.len());
            logging::info!(node, groups, "the new cluster keeps {}", data.holdings.origin);
        }
        let history = HistoryId::from_random(clock::random_u64());
        let founding = Founding::new(cluster, history, settings, seeds).map_err(describe)?;
        let groups = founding.missing_groups();
        if groups > 0 {
            logging::error!(
                groups,
                "no seed has a copy of some groups of the previous cluster, so they start empty; \
                 `crabcache import` can add their keys from a backup"
            );
        }
        Ok(founding.into_command())
    }

    /// Checks this node's data against the cluster of the member at `address`, before it joins.
    pub(super) async fn compare_with_member(&self, address: &str) -> Result<(), String> {
        if !self.has_data() {
            return Ok(());
        }
        let iam = self.ask_who(address).await?;
        self.check_version(&iam.registration)?;
        let history = match iam.affiliation {
            Affiliation::Member { cluster: ClusterId(0), .. } | Affiliation::Blank { .. } => None,
            Affiliation::Member { .. } => match self.ask_history(address).await? {
                Report::Formed(history) => Some(history),
                Report::Seed(..) | Report::SynchronousSeed(..) | Report::IndexedSeed(..) => None,
            },
        };
        let history = history.ok_or("the cluster is being formed")?;
        let is_own = self.replaced || self.state().history().is_some_and(|it| it.id == history.id);
        self.check_history(&history, is_own)
    }

    /// Whether this node's data may be used in a state of its own store. If not, the node ends.
    pub(super) fn fits(&self, state: &ControlState) -> bool {
        state.history().is_none_or(|history| self.check_history(&history, true).is_ok())
    }

    /// `is_own`: whether this node's control store belongs to that history.
    fn check_history(&self, history: &History, is_own: bool) -> Result<(), String> {
        let LocalData { is_member, seed: SeedData { holdings, .. }, .. } = &self.options.data;
        if history.accepts(holdings, *is_member && is_own) {
            return Ok(());
        }
        let reason = format!(
            "this node has {}, which the cluster (history {}) would overwrite. To join, move the \
             data directory away. To keep its keys too, {HOW_TO_IMPORT}",
            holdings.origin, history.id
        );
        self.refuse_data(&reason);
        Err(reason)
    }

    fn refuse_data(&self, reason: &str) {
        let reason = format!("{reason}. The data in {} is unchanged", self.options.data.directory);
        self.shared.update(|published| published.must_end = Some(reason));
    }
}

fn describe(Conflict(seeds): Conflict) -> String {
    let [one, other] = seeds.map(|(node, origin)| format!("node {} has {origin}", node.number()));
    let hint = match seeds.iter().any(|(_, origin)| matches!(origin, Origin::Unrecorded(_))) {
        true => ". If one cluster wrote both, see \"Nodes with data\" in docs/operate/cluster.md",
        false => "",
    };
    format!(
        "the seeds have data of different histories: {one}, and {other}. Move one of the data \
         directories away, and start the nodes again. To keep its keys too, {HOW_TO_IMPORT}{hint}"
    )
}
