//! Forms a cluster from what its seeds hold: each group continues from its most complete copy.

use super::command::{ControlCommand, Rejection};
use super::functions::Functions;
use super::history::{
    Conflict, HeldGroup, History, HistoryId, Holdings, Origin, common_origin, missing_groups,
};
use super::indexes::Indexes;
use super::placement::place;
use super::settings::{ExtendedSettings, Replication, Settings};
use super::state::{ControlState, GroupConfig};
use super::users::Users;
use crate::database::DatabaseSet;
use crate::features::{RECOVERY_PROTOCOL, SEARCH_PROTOCOL};
use crate::node::{ClusterId, Member, NodeId, Registration};
use crate::record::Epoch;
use crate::slot::{GROUPS, GROUPS_WITH_PINNED};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

/// Everything that a seed brings to a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedData {
    /// Its groups.
    pub holdings: Holdings,
    /// Its copy of its previous cluster's users; of version 0 if it has none.
    pub users: Users,
    /// The same for function libraries.
    pub functions: Functions,
    /// The databases that were synchronous there. Messages carry them separately.
    #[serde(skip)]
    pub synchronous: DatabaseSet,
    /// The search indexes of its data. Messages carry them separately.
    #[serde(skip)]
    pub indexes: Indexes,
}

/// The first entry of a cluster's control log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    cluster: ClusterId,
    history: HistoryId,
    settings: Settings,
    extended: ExtendedSettings,
    seeds: Vec<(Registration, Holdings)>,
    users: Users,
    functions: Functions,
    /// Only the proposer has them here; see [`Founding::into_command`].
    #[serde(skip)]
    indexes: Indexes,
}

impl Founding {
    /// Combines the data of these seeds. The newest users, libraries and indexes of its origin are
    /// kept, and synchronous databases stay synchronous.
    ///
    /// # Errors
    /// When two seeds have data of different origins.
    pub fn new(
        cluster: ClusterId,
        history: HistoryId,
        mut settings: Settings,
        seeds: Vec<(Registration, SeedData)>,
    ) -> Result<Founding, Conflict> {
        let origin = common_origin(seeds.iter().map(|(it, data)| (it.node, &data.holdings)))?;
        let is_related = |data: &&SeedData| origin.is_none_or(|it| it == data.holdings.origin);
        let related = || seeds.iter().map(|(_, data)| data).filter(is_related);
        let users = related().map(|data| &data.users).max_by_key(|it| it.version);
        let functions = related().map(|data| &data.functions).max_by_key(|it| it.version);
        let indexes = related().map(|data| &data.indexes).max_by_key(|it| it.version);
        let previous: DatabaseSet = related().flat_map(|data| data.synchronous.iter()).collect();
        if previous == DatabaseSet::ALL {
            settings.replication = Replication::Sync;
        }
        let added = previous.without(settings.synchronous());
        match settings.chosen_sync_databases() {
            None if added.is_empty() || added == DatabaseSet::PINNED => {
                settings.extended.sync_databases = added;
                settings.fit_to_nodes(seeds.len());
            }
            chosen => {
                let listed = chosen.unwrap_or_default().iter().chain(added.iter());
                settings.set_sync_databases(Some(listed.collect()));
            }
        }
        Ok(Founding {
            cluster,
            history,
            extended: settings.extended,
            settings,
            users: users.cloned().unwrap_or_default(),
            functions: functions.cloned().unwrap_or_default(),
            indexes: indexes.cloned().unwrap_or_default(),
            seeds: seeds.into_iter().map(|(it, data)| (it, data.holdings)).collect(),
        })
    }

    /// The command that forms the cluster.
    pub fn into_command(mut self) -> ControlCommand {
        let indexes = std::mem::take(&mut self.indexes);
        match indexes.entries.is_empty() {
            true => ControlCommand::Found(Box::new(self)),
            false => ControlCommand::FoundIndexed(Box::new(self), indexes),
        }
    }

    /// How many groups of a previous cluster no seed has. They start empty.
    pub fn missing_groups(&self) -> usize {
        missing_groups(self.seeds.iter().map(|(_, held)| held)).len()
    }

    fn origin(&self) -> Result<Option<Origin>, Conflict> {
        common_origin(self.seeds.iter().map(|(seed, held)| (seed.node, held)))
    }

    /// The copies of each group, at most one per node.
    fn copies(&self) -> Vec<Copies> {
        let mut all = vec![Copies::new(); usize::from(GROUPS_WITH_PINNED)];
        for (seed, holdings) in &self.seeds {
            for held in &holdings.groups {
                all[usize::from(held.group.number())].push((seed.node, *held));
            }
        }
        all.iter_mut().for_each(|copies| copies.dedup_by_key(|(node, _)| *node));
        all
    }
}

type Copies = Vec<(NodeId, HeldGroup)>;

impl ControlState {
    /// Forms the cluster as an empty one, and then gives the groups to the seeds that hold them.
    pub(super) fn found(&mut self, founding: &Founding) -> Result<(), Rejection> {
        let nodes: Vec<Registration> = founding.seeds.iter().map(|(it, _)| it.clone()).collect();
        if nodes.iter().any(|node| node.protocol.max < RECOVERY_PROTOCOL) {
            return Err(Rejection::Protocol);
        }
        let origin = founding.origin().map_err(|_| Rejection::Nodes)?;
        let settings = Settings { extended: founding.extended, ..founding.settings.clone() };
        self.form(founding.cluster, &settings, &nodes)?;
        let with_data = founding.seeds.iter().filter(|(_, held)| !held.groups.is_empty());
        let adopted = with_data.map(|(_, held)| held.fingerprint()).collect();
        self.stored_history = Some(History { id: founding.history, adopted });
        self.users = Arc::new(founding.users.clone());
        self.functions = Arc::new(founding.functions.clone());
        if origin.is_some() {
            self.adopt(founding.copies());
        }
        Ok(())
    }

    /// Like [`ControlState::found`], for data that has search indexes.
    pub(super) fn found_indexed(
        &mut self,
        founding: &Founding,
        indexes: &Indexes,
    ) -> Result<(), Rejection> {
        if founding.seeds.iter().any(|(seed, _)| seed.protocol.max < SEARCH_PROTOCOL) {
            return Err(Rejection::Protocol);
        }
        self.found(founding)?;
        self.indexes = Arc::new(indexes.clone());
        Ok(())
    }

    fn adopt(&mut self, mut all: Vec<Copies>) {
        // No record of the new cluster may be mistaken for an existing one.
        let last = all.iter().flatten().map(|(_, held)| held.epoch.0).max().unwrap_or(0);
        let epoch = Epoch(last.saturating_add(1));
        for (copies, config) in all.iter_mut().zip(&self.groups) {
            copies.sort_by_key(|(node, held)| {
                (Reverse((held.epoch, held.seq, held.is_complete)), rank(&config.target, *node))
            });
        }
        for (index, target) in self.targets_near(&all).into_iter().enumerate() {
            self.groups[index] = Arc::new(self.adopted_group(&all[index], target, epoch));
        }
    }

    /// Targets that leave the data where it is as far as the balance allows, since a full node has
    /// no memory for swapping its groups.
    fn targets_near(&self, all: &[Copies]) -> Vec<Vec<NodeId>> {
        let holders = |copies: &Copies| copies.iter().map(|(node, _)| *node).collect::<Vec<_>>();
        let (slots, pinned) = all.split_at(usize::from(GROUPS));
        let current: Vec<_> = slots.iter().map(holders).collect();
        let mut targets = place(&current, &self.candidates(|_| true), &self.settings);
        // The pinned databases follow the last one.
        let shared = pinned.iter().rfind(|it| !it.is_empty()).map(holders).unwrap_or_default();
        for config in &self.groups[slots.len()..] {
            let others = config.target.iter().filter(|node| !shared.contains(node));
            targets.push(shared.iter().chain(others).take(config.target.len()).copied().collect());
        }
        targets
    }

    /// The configuration of a group with these copies, of which the first is the most complete.
    fn adopted_group(&self, copies: &Copies, target: Vec<NodeId>, epoch: Epoch) -> GroupConfig {
        let Some(&(first, best)) = copies.first() else {
            return GroupConfig { epoch, emptied: epoch, ..self.new_group(target) };
        };
        // Incomplete copies differ even at the same position.
        let equal = copies.iter().filter(|it| it.0 == first || it.1 == best && best.is_complete);
        let mut in_sync: Vec<Member> = equal.filter_map(|(node, _)| self.member(*node)).collect();
        in_sync.sort_by_key(|member| rank(&target, member.node));
        let primary = in_sync.first().copied();
        // At version 1, a node without data would take its empty replica for a complete one.
        let mut config = GroupConfig { version: 2, epoch, primary, in_sync, ..Default::default() };
        for node in target.iter().copied().chain(copies.iter().map(|(node, _)| *node)) {
            if !config.is_holder(node) {
                config.learners.push(node);
            }
        }
        GroupConfig { target, ..config }
    }
}

/// The node's place in the target; other nodes come last.
fn rank(target: &[NodeId], node: NodeId) -> usize {
    target.iter().position(|wanted| *wanted == node).unwrap_or(usize::MAX)
}
