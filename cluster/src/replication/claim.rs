//! Lets several threads apply records at once, without holding the state machine meanwhile.
//!
//! An applier *claims* the groups of a message, applies the records that fit, and then releases the
//! groups with their new positions. In between, a group's data is ahead of its position. Whatever
//! replaces that data or changes the group's role must therefore wait until it is not claimed: the
//! steps of an incoming resync, and a control state that [`Replication::reassigned_by`] reports.

use super::replica::Fit;
use super::{ASK_RETRY_MS, Piece, Replication};
use crate::control::{ControlState, Position};
use crate::group_set::GroupSet;
use crate::message::STREAM_SALT;
use crate::mutant::Mutant;
use crate::node::NodeId;
use crate::record::frame::{Frame, FrameError};
use crate::record::{Header, Record};
use crate::slot::Group;
use crate::time::Millis;

/// The exclusive right to apply records to some groups.
#[derive(Debug)]
#[must_use = "the groups take no other records until the claim is released"]
pub struct Claim {
    from: NodeId,
    groups: GroupSet,
}

impl<P: Piece> Replication<P> {
    /// Whether records are being applied to any of these groups.
    pub fn is_claimed(&self, groups: &GroupSet) -> bool {
        !self.claimed.intersection(groups).is_empty()
    }

    /// The groups that this node would no longer follow as before under a new control state.
    pub fn reassigned_by(&self, state: &ControlState) -> GroupSet {
        let is_reassigned = |group: &Group| {
            let (held, config) = (self.held(*group), state.group(*group));
            let continues = config.is_holder(self.me.node)
                && config.epoch == held.epoch
                && config.primary.is_some_and(|primary| held.follows(primary.node));
            config.version != held.version && !continues && !Mutant::ReassignWhileApplying.is_on()
        };
        Group::with_pinned().filter(is_reassigned).collect()
    }

    /// Keeps the `records` that are to be applied, and claims their groups. None of the groups may
    /// be claimed already. Missing records are requested again, and those of a group that is not
    /// ready are skipped until [`Replication::resume`].
    pub fn claim(
        &mut self,
        from: NodeId,
        records: &mut Vec<Record<'_>>,
        now: Millis,
        is_ready: impl Fn(Group) -> bool,
    ) -> Claim {
        let mut groups = GroupSet::default();
        let Some(peer) = self.peers.get_mut(&from) else {
            records.clear();
            return Claim { from, groups };
        };
        records.retain(|Record { header, .. }| {
            let group = header.group;
            debug_assert!(!self.claimed.contains(group), "a group has one applier at a time");
            let held = &mut self.groups[usize::from(group.number())];
            let at = if groups.contains(group) { Some(held.claimed_to) } else { held.position };
            match held.fit(at, from, header, self.sync_groups.contains(group)) {
                Fit::Next if is_ready(group) => {
                    held.claimed_to = Position { epoch: header.epoch, seq: header.seq };
                    groups.insert(group);
                    if Mutant::AckWhileApplying.is_on() {
                        held.position = Some(held.claimed_to);
                        peer.acks.insert(group);
                    }
                    return true;
                }
                Fit::Next => self.deferred.insert(group),
                Fit::Known => peer.acks.insert(group),
                // The primary streams, so it has cancelled that resync and ignores its result.
                Fit::Gap if held.is_saving() && !Mutant::SaveHidesGap.is_on() => {
                    self.deferred.insert(group);
                }
                Fit::Gap if self.deferred.contains(group) => {}
                Fit::Gap if held.asked.is_none_or(|at| now.since(at) >= ASK_RETRY_MS) => {
                    held.asked = Some(now);
                    peer.asks.insert(group);
                }
                Fit::Gap | Fit::Foreign => {}
            }
            false
        });
        self.claimed = self.claimed.union(&groups);
        Claim { from, groups }
    }

    /// Ends a claim. `applied` has the first records of each group, in order. The caller must
    /// either claim the others again or [`Replication::defer`] their groups.
    pub fn end_claim(&mut self, claim: Claim, applied: impl IntoIterator<Item = Header>) {
        let Claim { from, groups } = claim;
        self.claimed = self.claimed.difference(&groups);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        for Header { group, epoch, seq, .. } in applied {
            let held = &mut self.groups[usize::from(group.number())];
            (held.position, held.asked) = (Some(Position { epoch, seq }), None);
            // Any incoming resync is older than this record.
            held.stop_receiving();
            peer.acks.insert(group);
        }
    }

    /// Notes that records of these groups were skipped.
    pub fn defer(&mut self, groups: &GroupSet) {
        self.deferred = self.deferred.union(groups);
    }

    /// Requests the skipped records of the groups that can take them now.
    pub fn resume(&mut self, mut is_ready: impl FnMut(Group) -> bool) {
        for group in self.deferred.clone().iter().filter(|group| is_ready(*group)) {
            if !self.held(group).is_saving() || Mutant::SaveDropsRequest.is_on() {
                self.deferred.remove(group);
                self.ask(group);
            }
        }
    }

    /// Claims and applies the frame of a [`crate::message::Message::Append`] in one step. `apply`
    /// returns whether it succeeded; if not, the group needs a resync.
    ///
    /// # Errors
    /// When the frame is invalid. The connection is then unusable.
    pub fn append(
        &mut self,
        from: NodeId,
        frame: &[u8],
        now: Millis,
        mut apply: impl FnMut(&Record<'_>) -> bool,
    ) -> Result<(), FrameError> {
        let mut records = Frame::read(frame, STREAM_SALT)?.records().collect();
        let claim = self.claim(from, &mut records, now, |_| true);
        let mut failed = GroupSet::default();
        records.retain(|record| {
            let is_applied = !failed.contains(record.header.group) && apply(record);
            if !is_applied {
                failed.insert(record.header.group);
            }
            is_applied
        });
        self.end_claim(claim, records.iter().map(|record| record.header));
        for group in failed.iter() {
            // A part of the record may have been applied.
            self.void(group);
            self.ask(group);
        }
        Ok(())
    }
}
