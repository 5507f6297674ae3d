//! The invariants of a pair of clusters.

use super::group::{Data, Items, live};
use super::world::{Cluster, GROUPS};
use crate::control::{HistoryId, Position};
use crate::standby::{Cursor, Role};
use std::collections::BTreeMap;

pub(super) type Violation = &'static str;

pub(super) struct Checks {
    /// The items of each group at each record of each cluster.
    past: BTreeMap<(u64, usize, Position), Items>,
    /// Whether both clusters may write, because of a promotion or because they are not paired.
    may_be_split: bool,
    /// The number of losses of data so far, and of those that an operator has accepted.
    losses: u64,
    accepted_losses: u64,
    /// The groups that have lost data since the last switchover began.
    damaged: [bool; GROUPS],
    /// The last switchover: the cluster that takes over, its ID, and the writes it must have.
    handed_over: Option<(usize, u64, [u64; GROUPS])>,
}

impl Checks {
    pub(super) fn new() -> Checks {
        Checks {
            past: BTreeMap::new(),
            may_be_split: true,
            losses: 0,
            accepted_losses: 0,
            damaged: [false; GROUPS],
            handed_over: None,
        }
    }

    pub(super) fn remember(&mut self, history: HistoryId, group: usize, data: &Data) {
        self.past.insert((history.number(), group, data.position), data.items);
    }

    /// Notes that a group, or else a whole cluster, was lost. Returns the number of the loss.
    pub(super) fn note_loss(&mut self, group: Option<usize>) -> u64 {
        match group {
            Some(group) => self.damaged[group] = true,
            None => (self.damaged, self.may_be_split) = ([true; GROUPS], true),
        }
        self.losses += 1;
        self.losses
    }

    pub(super) fn accept_losses(&mut self) {
        self.accepted_losses = self.losses;
    }

    pub(super) fn note_promotion(&mut self) {
        self.may_be_split = true;
    }

    pub(super) fn may_be_split(&self) -> bool {
        self.may_be_split
    }

    pub(super) fn note_yield(&mut self, index: usize, cluster: &Cluster, id: u64) {
        let writes = std::array::from_fn(|group| cluster.groups[group].primary.data.writes());
        self.handed_over = Some((1 - index, id, writes));
    }

    /// A cluster is about to execute a write.
    pub(super) fn check_single_writer(&self, other: &Cluster) -> Result<(), Violation> {
        let writes = (0..GROUPS).any(|group| other.seen_by(group).pairing.role == Role::Active);
        if writes && !self.may_be_split { Err("both clusters accept writes") } else { Ok(()) }
    }

    /// A standby is about to apply a step from data with this origin.
    pub(super) fn check_kept(&self, data: &Data, origin: u64) -> Result<(), Violation> {
        let has_data = !data.upstream.is_copying && data.items != Items::default();
        let is_unaccepted = origin != data.origin && origin > self.accepted_losses;
        if has_data && is_unaccepted { Err("a loss reaches the standby") } else { Ok(()) }
    }

    pub(super) fn check(&mut self, clusters: &[Cluster; 2], now: u64) -> Result<(), Violation> {
        for (index, cluster) in clusters.iter().enumerate() {
            let (side, source) = (cluster.latest(), clusters[1 - index].latest());
            let is_known = |group| cluster.seen_by(group).pairing == side.pairing;
            if side.follows(&source) && side.pairing.peer == Some(source.history) {
                self.may_be_split &= !(0..GROUPS).all(is_known);
            }
            for group in 0..GROUPS {
                self.check_prefix(cluster, group, now)?;
                let data = &cluster.groups[group].primary.data;
                // The loss is repaired once the standby has copied the group again.
                let is_same = data.origin == clusters[1 - index].groups[group].primary.data.origin;
                if is_same && side.follows(&source) && source.pairing.role == Role::Active {
                    self.handed_over.take_if(|_| self.damaged[group]);
                    self.damaged[group] = false;
                }
            }
        }
        self.check_lossless(clusters)
    }

    /// A group of a standby is the source's group at one of its records, perhaps without some keys.
    fn check_prefix(&self, cluster: &Cluster, group: usize, now: u64) -> Result<(), Violation> {
        let (pairing, data) = (cluster.seen_by(group).pairing, &cluster.groups[group].primary.data);
        let (Role::Standby, Some(peer), Cursor::After(position)) =
            (pairing.role, pairing.peer, data.upstream.cursor(pairing.link))
        else {
            return Ok(());
        };
        let source = self.past.get(&(peer.number(), group, position));
        let source = live(*source.ok_or("the standby is at a record that never existed")?, now);
        let mut both = live(data.items, now).into_iter().zip(source);
        let is_prefix =
            both.all(|(own, its)| own == its || own.is_none() && data.upstream.is_partial);
        is_prefix.then_some(()).ok_or("the standby's group is not a prefix of the source's")
    }

    fn check_lossless(&self, clusters: &[Cluster; 2]) -> Result<(), Violation> {
        let Some((index, id, writes)) = self.handed_over else { return Ok(()) };
        let cluster = &clusters[index];
        let lacks_writes = (0..GROUPS).any(|group| {
            let pairing = cluster.seen_by(group).pairing;
            let has_taken_over = pairing.link == id && pairing.role.is_source();
            let is_short = cluster.groups[group].primary.data.writes() < writes[group];
            has_taken_over && pairing.flush.is_empty() && is_short && !self.damaged[group]
        });
        if lacks_writes { Err("a switchover has lost a write") } else { Ok(()) }
    }
}
