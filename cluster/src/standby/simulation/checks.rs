//! The invariants of a pair of clusters.

use super::group::{Data, Items, live};
use super::world::{Cluster, GROUPS};
use crate::control::{HistoryId, Position};
use crate::standby::log_ids::unlabelled;
use crate::standby::{Cursor, Head, Role, Side};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub(super) type Violation = &'static str;

/// A record's history, group and position, and when it was logged, since positions can repeat.
type RecordId = (u64, usize, Position, u64);

/// The records of a group from this position on.
fn records_from(history: HistoryId, group: usize, first: Position) -> Range<RecordId> {
    (history.number(), group, first, 0)..(history.number(), group + 1, Position::default(), 0)
}

pub(super) struct Checks {
    /// The items of each group at each record of each cluster.
    past: BTreeMap<RecordId, Items>,
    /// The records that were lost when a group returned to a snapshot.
    rolled_back: BTreeSet<RecordId>,
    /// The pairings, by cluster and version, that `standby follow --discard` has proposed.
    discards: BTreeSet<(u64, u64)>,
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
            rolled_back: BTreeSet::new(),
            discards: BTreeSet::new(),
            may_be_split: true,
            losses: 0,
            accepted_losses: 0,
            damaged: [false; GROUPS],
            handed_over: None,
        }
    }

    pub(super) fn remember(&mut self, history: HistoryId, group: usize, data: &Data, now: u64) {
        self.past.insert((history.number(), group, data.position, now), data.items);
    }

    /// The record that had this position at this time.
    fn find(&self, history: HistoryId, group: usize, at: Position, time: u64) -> Option<&RecordId> {
        let id = |time| (history.number(), group, unlabelled(at), time);
        self.past.range(id(0)..=id(time)).next_back().map(|(record, _)| record)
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

    pub(super) fn note_rollback(&mut self, history: HistoryId, group: usize, saved: &Data) {
        self.note_loss(Some(group));
        let lost = records_from(history, group, saved.next_position());
        self.rolled_back.extend(self.past.range(lost).map(|(record, _)| *record));
    }

    pub(super) fn note_discard(&mut self, standby: &Side) {
        self.discards.insert((standby.history.number(), standby.pairing.version));
    }

    pub(super) fn accept_losses(&mut self) {
        self.accepted_losses = self.losses;
    }

    /// Whether any failure was worse than a failover.
    pub(super) fn has_seen_loss(&self) -> bool {
        self.losses > 0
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
        // `check_replaced` covers a diverged group.
        let has_data = !data.upstream.is_copying && !data.upstream.is_diverged() && data.has_keys();
        let is_unaccepted = origin != data.origin && origin > self.accepted_losses;
        if has_data && is_unaccepted { Err("a loss reaches the standby") } else { Ok(()) }
    }

    /// The source is about to report that a standby's data has diverged.
    pub(super) fn check_diverged(
        &self,
        data: &Data,
        (standby, source): (&Side, &Side),
        head: &Head,
    ) -> Result<(), Violation> {
        let Cursor::After(position) = data.upstream.cursor(standby.pairing.link) else {
            return Ok(());
        };
        let record = self.find(source.history, head.group.number().into(), position, data.sent_at);
        let is_kept = record.is_some_and(|record| !self.rolled_back.contains(record));
        if is_kept && head.continuous_since <= unlabelled(position).epoch {
            Err("the standby has diverged although nothing was lost since its position")
        } else {
            Ok(())
        }
    }

    /// The source is about to replace a standby's data with a copy.
    pub(super) fn check_replaced(
        &self,
        data: &Data,
        (standby, source): (&Side, &Side),
        head: &Head,
    ) -> Result<(), Violation> {
        let Cursor::After(position) = data.upstream.cursor(standby.pairing.link) else {
            return Ok(());
        };
        let is_better = if data.upstream.is_diverged() {
            let id = standby.history.number();
            let later = position.seq.0..standby.pairing.version;
            !later.into_iter().any(|version| self.discards.contains(&(id, version)))
        } else {
            let record =
                self.find(source.history, head.group.number().into(), position, data.sent_at);
            let is_accepted = head.is_recreation_accepted || !data.has_keys();
            record.is_some_and(|record| self.rolled_back.contains(record))
                && !(is_accepted && head.recreated > unlabelled(position).epoch)
        };
        if is_better && (data.has_keys() || !head.is_empty) {
            Err("the better copy is given up")
        } else {
            Ok(())
        }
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
        let upstream = data.upstream;
        let (Role::Standby, Some(peer), Cursor::After(position), false) =
            (pairing.role, pairing.peer, upstream.cursor(pairing.link), upstream.is_diverged())
        else {
            return Ok(());
        };
        let source = self.find(peer, group, position, data.sent_at).map(|id| &self.past[id]);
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
