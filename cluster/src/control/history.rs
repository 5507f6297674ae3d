//! Decides whose data a cluster may take. Log positions can be compared only within one history,
//! and every forming of a cluster begins a new one.

use super::state::ControlState;
use crate::node::{ClusterId, NodeId};
use crate::record::{Epoch, Seq};
use crate::slot::Group;
use crate::standby::Side;
use rapidhash::v3::rapidhash_v3;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Identifies one forming of a cluster. A [`ClusterId`] cannot, because it comes from the
/// certificate authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryId(u64);

impl HistoryId {
    /// The ID with this number. 0 and 1 stand for none in the header of a backup.
    pub fn new(number: u64) -> Option<HistoryId> {
        (number > 1).then_some(HistoryId(number))
    }

    /// An ID made of any random number.
    pub fn from_random(random: u64) -> HistoryId {
        HistoryId(random.max(2))
    }

    /// Its number.
    pub fn number(self) -> u64 {
        self.0
    }
}

/// What wrote a node's data. Copies of a group are comparable if their origins are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The cluster with this history.
    Cluster(HistoryId),
    /// A single node, or `restore` from a file without a history. The number is a fingerprint of
    /// the data, so only identical directories have the same origin.
    Other(u64),
    /// The same for a directory without any record, which may also be a member's.
    Unrecorded(u64),
}

/// A node's copy of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldGroup {
    /// The group.
    pub group: Group,
    /// The epoch of its last record.
    pub epoch: Epoch,
    /// Its last record; 0 if it has keys that were never logged.
    pub seq: Seq,
    /// False if the node once dropped keys for lack of memory.
    pub is_complete: bool,
}

/// The data with which a node has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// What wrote it.
    pub origin: Origin,
    /// Its groups, in order.
    pub groups: Vec<HeldGroup>,
}

/// The history of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Its ID, which the members record in their data directories.
    pub id: HistoryId,
    /// Fingerprints of the holdings from which it was formed. They identify a seed that has not
    /// recorded the ID yet.
    pub(super) adopted: BTreeSet<u64>,
}

/// Two seeds whose data cannot be combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conflict(pub [(NodeId, Origin); 2]);

/// A hash of these numbers. It is stored, so it must never change.
pub fn fingerprint(numbers: impl IntoIterator<Item = u64>) -> u64 {
    rapidhash_v3(&numbers.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<u8>>())
}

/// The origin that all seeds with data share; `None` if none has any.
///
/// # Errors
/// The first two that differ.
pub fn common_origin<'a>(
    seeds: impl IntoIterator<Item = (NodeId, &'a Holdings)>,
) -> Result<Option<Origin>, Conflict> {
    let with_data = seeds.into_iter().filter(|(_, held)| !held.groups.is_empty());
    let mut origins = with_data.map(|(node, held)| (node, held.origin));
    let Some(first) = origins.next() else { return Ok(None) };
    match origins.find(|(_, origin)| *origin != first.1) {
        Some(other) => Err(Conflict([first, other])),
        None => Ok(Some(first.1)),
    }
}

/// The groups of a previous cluster that none of these seeds has.
pub fn missing_groups<'a>(seeds: impl IntoIterator<Item = &'a Holdings>) -> Vec<Group> {
    let of_cluster = seeds.into_iter().filter(|held| matches!(held.origin, Origin::Cluster(_)));
    let held: BTreeSet<Group> = of_cluster.flat_map(|it| &it.groups).map(|it| it.group).collect();
    Group::with_pinned().filter(|group| !held.is_empty() && !held.contains(group)).collect()
}

impl Default for Holdings {
    fn default() -> Holdings {
        Holdings { origin: Origin::Unrecorded(0), groups: Vec::new() }
    }
}

impl Holdings {
    /// Ignores groups without records, which disappear when their keys expire.
    pub(super) fn fingerprint(&self) -> u64 {
        let (Origin::Cluster(HistoryId(id)) | Origin::Other(id) | Origin::Unrecorded(id)) =
            self.origin;
        let logged = self.groups.iter().filter(|held| held.seq > Seq(0));
        let numbers = logged.flat_map(|it| [it.group.number().into(), it.epoch.0, it.seq.0]);
        fingerprint(numbers.chain([id]))
    }
}

impl History {
    /// The history of a cluster that an older release has formed.
    pub fn of_older_cluster(cluster: ClusterId) -> History {
        let id = HistoryId::from_random(fingerprint([cluster.0 as u64, (cluster.0 >> 64) as u64]));
        History { id, adopted: BTreeSet::new() }
    }

    /// Whether a node with this data may take part in the cluster, which may then overwrite it.
    /// Data without a record belongs to the cluster if the node already `is_member`.
    pub fn accepts(&self, held: &Holdings, is_member: bool) -> bool {
        let is_own = match held.origin {
            Origin::Cluster(id) => id == self.id,
            Origin::Other(_) => false,
            Origin::Unrecorded(_) => is_member,
        };
        is_own || held.groups.is_empty() || self.adopted.contains(&held.fingerprint())
    }
}

impl ControlState {
    /// The cluster's history; `None` before it is formed.
    pub fn history(&self) -> Option<History> {
        let older = || self.is_formed().then(|| History::of_older_cluster(self.cluster));
        self.stored_history.clone().or_else(older)
    }

    /// The cluster as the other one of a pair sees it; `None` before it is formed.
    pub fn side(&self) -> Option<Side> {
        Some(Side { history: self.history()?.id, pairing: self.pairing, losses: self.groups_lost })
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Cluster(id) => write!(f, "data of the cluster with history {id}"),
            Origin::Other(_) => f.write_str("data of a single node or a restored file"),
            Origin::Unrecorded(_) => f.write_str("data of a single node or an older release"),
        }
    }
}
