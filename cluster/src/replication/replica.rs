//! The replica's side of replication: which records it accepts, what it requests, and how it
//! receives a resync. Knows nothing of other replicas.

use super::leases::Promise;
use super::{Output, Piece, Replication};
use crate::control::Position;
use crate::message::{Acked, Have, Message, ResyncBegin, ResyncDone, ResyncEnd};
use crate::mutant::Mutant;
use crate::node::NodeId;
use crate::record::{Epoch, Header, Kind, Meaning, Seq};
use crate::slot::Group;
use crate::time::Millis;

/// A node's state for a group that it does not lead.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplicaState {
    /// The version of the configuration that was applied last.
    pub(super) version: u64,
    /// Whether this node should have a replica.
    pub(super) keeps: bool,
    /// The epoch in which records are expected from `primary`, if there is one.
    pub(super) epoch: Epoch,
    primary: Option<NodeId>,
    /// The replica's position; `None` if it is incomplete, or while the end of this node's own log
    /// is not known yet.
    pub(super) position: Option<Position>,
    /// While the group is claimed, its position once all claimed records are applied.
    pub(super) claimed_to: Position,
    transfer: Transfer,
    /// When the primary was last asked for what is missing.
    pub(super) asked: Option<Millis>,
    /// Whether this replica lacks items that others at the same position have.
    pub(super) is_incomplete: bool,
    /// Whether the replica counts in a failover, but cannot continue with records.
    needs_resync: bool,
    /// The resync for which the primary was asked whether the old data may be dropped.
    pub(super) requested_discard: Option<u64>,
    pub(super) is_in_sync: bool,
    /// Whether the group has further replicas, which this node would serve after a failover.
    pub(super) has_siblings: bool,
    /// The last record that none of them can still need.
    pub(super) replicated: Seq,
    /// When the primary last confirmed that this learner has all its records.
    pub(super) caught_up: Option<Millis>,
    pub(super) promise: Promise,
    /// The last position that was reported as stored. No resync may go back behind it.
    stored: Position,
}

/// The transition that a replica is going through, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Transfer {
    /// Nothing: records arrive, or are awaited.
    #[default]
    Idle,
    /// This node led until just now, and its log has yet to report where it ended.
    Stopping,
    /// A resync is arriving. The old data stays until it is complete.
    Receiving { id: u64 },
    /// A resync has arrived and is being written to disk. If it is `abandoned`, its sender no
    /// longer waits for it.
    Saving { id: u64, abandoned: bool },
}

/// How a record relates to a replica's position.
pub(super) enum Fit {
    Next,
    Known,
    Gap,
    Foreign,
}

impl ReplicaState {
    pub(super) fn follows(&self, node: NodeId) -> bool {
        self.keeps && self.primary == Some(node) && self.transfer != Transfer::Stopping
    }

    /// Notes that the sender of a resync will neither continue it nor wait until it is saved.
    fn sender_gone(&mut self) {
        match &mut self.transfer {
            Transfer::Receiving { .. } => self.transfer = Transfer::Idle,
            Transfer::Saving { abandoned, .. } => *abandoned = true,
            Transfer::Idle | Transfer::Stopping => {}
        }
    }

    /// Whether the resync with this ID is arriving.
    fn receives(&self, id: u64) -> bool {
        self.transfer == Transfer::Receiving { id }
    }

    /// Whether a resync is being written to disk. No position is reported meanwhile.
    pub(super) fn is_saving(&self) -> bool {
        matches!(self.transfer, Transfer::Saving { .. })
    }

    /// Ignores the rest of an incoming resync.
    pub(super) fn stop_receiving(&mut self) {
        if let Transfer::Receiving { .. } = self.transfer {
            self.transfer = Transfer::Idle;
        }
    }

    pub(super) fn have(&self, group: Group) -> Option<Have> {
        let is_idle = matches!(self.transfer, Transfer::Idle | Transfer::Receiving { .. });
        let ready = self.keeps && self.primary.is_some() && is_idle;
        // An incomplete replica requests a full resync.
        let position = self.position.filter(|_| !self.is_incomplete && !self.needs_resync);
        ready.then_some(Have { group, epoch: self.epoch, position })
    }

    /// Like [`ReplicaState::have`], for a report that is sent now. The primary will rely on the
    /// position, so a permission to drop the data that is still on its way no longer counts.
    pub(super) fn report(&mut self, group: Group) -> Option<Have> {
        if self.requested_discard.take().is_some() {
            self.stop_receiving();
        }
        self.have(group)
    }

    pub(super) fn acked(&self, group: Group) -> Option<Acked> {
        let seq = self.position.filter(|at| at.epoch == self.epoch)?.seq;
        Some(Acked { group, epoch: self.epoch, seq })
    }

    /// Classifies a record. It fits if it follows one of its own epoch, or begins an epoch at the
    /// position that this replica reported. Its sender has then either abandoned any resync that it
    /// began, or sent the record before that resync.
    pub(super) fn fit(
        &self,
        at: Option<Position>,
        from: NodeId,
        header: &Header,
        is_sync: bool,
    ) -> Fit {
        let is_of_log = header.kind.meaning() == Meaning::Data;
        let Some(at) = at else {
            // A resync has emptied this replica, although its primary had cancelled it.
            let is_streamed = is_sync && self.follows(from) && header.epoch == self.epoch;
            return if is_streamed { Fit::Gap } else { Fit::Foreign };
        };
        let is_expected = header.epoch == self.epoch || header.epoch == at.epoch;
        if !self.follows(from) || !is_expected || !is_of_log {
            return Fit::Foreign;
        }
        let begins = header.kind == Kind::EpochStart;
        if at.epoch == header.epoch && header.seq <= at.seq {
            Fit::Known
        } else if header.seq == at.seq.next() && begins == (at.epoch < header.epoch) {
            Fit::Next
        } else {
            Fit::Gap
        }
    }
}

impl<P: Piece> Replication<P> {
    /// Acknowledges synchronous groups as far as they are `durable`. Returns whether some records
    /// are not yet; then call it again after the log has synced.
    pub fn report_stored(&mut self, durable: impl Fn(Group) -> Seq) -> bool {
        let mut waits = false;
        if self.synchronous.is_empty() {
            return false;
        }
        for (&node, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.up.is_some()) {
            let (mut list, owed) = (Vec::new(), peer.acks.intersection(&self.sync_groups));
            for group in std::mem::take(&mut peer.unstored).union(&owed).iter() {
                let held = &mut self.groups[usize::from(group.number())];
                let is_settled = held.follows(node) && held.have(group).is_some();
                peer.acks.remove(group);
                if held.is_saving() && !Mutant::SaveDropsAcknowledgement.is_on() {
                    peer.unstored.insert(group);
                }
                let Some(mut acked) = held.acked(group).filter(|_| is_settled) else { continue };
                let durable = durable(group);
                if durable < acked.seq && !Mutant::AckBeforeSync.is_on() {
                    (acked.seq, waits) = (durable, true);
                    peer.unstored.insert(group);
                }
                let position = Position { epoch: acked.epoch, seq: acked.seq };
                if held.stored < position || !peer.unstored.contains(group) {
                    held.stored = held.stored.max(position);
                    list.push(acked);
                }
            }
            if !list.is_empty() {
                self.outputs.push_back(Output::Send(node, Message::Stored(list)));
            }
        }
        waits
    }

    /// Whether the effects of a [`Message::ResyncChunk`] are to be applied.
    pub fn takes_chunk(&self, from: NodeId, group: Group, id: u64) -> bool {
        let held = self.held(group);
        held.follows(from) && held.receives(id)
    }

    /// Whether this resync is still the expected one.
    pub fn awaits(&self, group: Group, id: u64) -> bool {
        self.held(group).receives(id)
    }

    pub(super) fn resync_begin(&mut self, from: NodeId, begin: &ResyncBegin) {
        let is_wanted = !self.leaving || self.is_sync(begin.group);
        let held = &mut self.groups[usize::from(begin.group.number())];
        // Each resync has its own stream, so a cancelled one may arrive after its successor.
        let is_outdated = match held.transfer {
            Transfer::Receiving { id } | Transfer::Saving { id, abandoned: false } => begin.id < id,
            _ => false,
        };
        if is_wanted && !is_outdated && held.follows(from) && held.epoch == begin.epoch {
            // The result of a save is no longer awaited, so its position must not be reported.
            held.needs_resync |= held.is_saving() && !Mutant::InterruptedSaveCounts.is_on();
            // Keep the old data until the resync is complete: it may be the last replica.
            held.transfer = Transfer::Receiving { id: begin.id };
            held.requested_discard = None;
        }
    }

    /// Notes that a resync has replaced the group's data. The replica counts as complete unless
    /// verification fails. If the resync is abandoned before it is saved, it is requested again.
    pub fn placed(&mut self, end: &ResyncEnd) {
        let held = self.held_mut(end.group);
        (held.position, held.needs_resync) = (Some(end.position), true);
        held.replicated = end.position.seq;
    }

    /// Requests a resync because a record was unusable. The replica keeps its data meanwhile.
    pub fn request_resync(&mut self, group: Group) {
        self.held_mut(group).needs_resync = true;
        self.ask(group);
    }

    /// Notes that the group's old data is gone while the incoming resync is still incomplete.
    pub fn void(&mut self, group: Group) {
        self.held_mut(group).position = None;
    }

    /// Abandons a resync of the group from a disconnected node, since parts of it are missing.
    pub(super) fn forget_resync(&mut self, from: NodeId, group: Group) {
        let held = self.held_mut(group);
        if held.primary == Some(from) {
            held.sender_gone();
        }
    }

    pub(super) fn resync_end(&mut self, from: NodeId, end: ResyncEnd) {
        if !self.takes_chunk(from, end.group, end.id) {
            self.refuse_resync(from, end.group, end.id);
            return;
        }
        let held = self.held_mut(end.group);
        let is_old = |at: Position| at.epoch == held.epoch && at.seq > end.position.seq;
        if held.position.is_some_and(is_old) || is_old(held.stored) {
            // The primary has streamed newer records since, which must not be undone.
            held.stop_receiving();
            if held.position.is_none() {
                self.ask(end.group);
            }
            self.refuse_resync(from, end.group, end.id);
            return;
        }
        self.outputs.push_back(Output::Verify(end));
    }

    /// Reports an unusable resync to its sender, so that it stops waiting.
    pub(super) fn refuse_resync(&mut self, from: NodeId, group: Group, id: u64) {
        if self.takes_chunk(from, group, id) {
            self.held_mut(group).stop_receiving();
        }
        let done = ResyncDone { group, id, complete: false };
        self.outputs.push_back(Output::Send(from, Message::ResyncDone(done)));
    }

    pub(super) fn verified(&mut self, end: &ResyncEnd, matches: bool) {
        let held = &mut self.groups[usize::from(end.group.number())];
        let Some(primary) = held.primary else { return };
        if !held.receives(end.id) {
            return;
        }
        held.transfer = Transfer::Idle;
        (held.is_incomplete, held.needs_resync) = (false, false);
        held.position = matches.then_some(end.position);
        if matches {
            held.transfer = Transfer::Saving { id: end.id, abandoned: false };
            self.outputs.push_back(Output::Save(end.group, end.id));
        } else {
            self.refuse_resync(primary, end.group, end.id);
            self.ask_after_failure(end.group);
        }
    }

    /// Handles the result of saving a resync. If it was not `written`, it must be sent again.
    pub(super) fn saved(&mut self, group: Group, id: u64, written: bool) {
        let held = self.held_mut(group);
        let Transfer::Saving { id: saving, abandoned } = held.transfer else { return };
        if saving != id {
            return;
        }
        held.transfer = Transfer::Idle;
        let Some(primary) = held.primary else { return };
        if abandoned {
            held.is_incomplete |= !written;
            self.ask(group);
            return;
        }
        held.needs_resync |= !written;
        let done = ResyncDone { group, id, complete: written };
        self.outputs.push_back(Output::Send(primary, Message::ResyncDone(done)));
        if !written {
            self.ask_after_failure(group);
        }
    }

    /// Requests another resync, because the primary ignores the failure of one that it has
    /// cancelled.
    fn ask_after_failure(&mut self, group: Group) {
        if !Mutant::FailedResyncIsNotRepeated.is_on() {
            self.ask(group);
        }
    }

    /// Applies a configuration in which this node does not lead the group. It follows `primary` if
    /// `keeps` is set, and otherwise drops its replica.
    pub(super) fn follow(
        &mut self,
        group: Group,
        epoch: Epoch,
        primary: Option<NodeId>,
        keeps: bool,
        now: Millis,
    ) {
        let led = self.depose(group, now);
        let held = self.held_mut(group);
        let had = held.keeps || led.is_some() || held.position.is_some();
        let news = held.epoch != epoch || held.primary != primary || !held.keeps;
        (held.epoch, held.primary, held.keeps) = (epoch, primary, keeps);
        if news {
            (held.asked, held.caught_up) = (None, None);
            held.sender_gone();
        }
        match led {
            // Its log has ended already, for a hand-over.
            Some(Some(position)) => held.position = Some(position),
            Some(None) => {
                (held.transfer, held.position) = (Transfer::Stopping, None);
                self.outputs.push_back(Output::Stop(group));
            }
            None => {}
        }
        if !keeps {
            let held = self.held_mut(group);
            held.position = None;
            if held.transfer != Transfer::Stopping {
                held.transfer = Transfer::Idle;
            }
            if had && held.transfer != Transfer::Stopping {
                self.outputs.push_back(Output::Drop(group));
            }
        } else if news || led.is_some() {
            self.ask(group);
        }
    }

    /// Requests the records after the replica's position, if the primary is connected.
    pub(super) fn ask(&mut self, group: Group) {
        let Some(primary) = self.held(group).primary else { return };
        if self.held(group).have(group).is_some()
            && let Some(peer) = self.peers.get_mut(&primary).filter(|peer| peer.up.is_some())
        {
            peer.asks.insert(group);
        }
    }

    /// The log of a group that this node led has ended.
    pub(super) fn log_ended(&mut self, group: Group, position: Position) {
        let held = self.held_mut(group);
        if held.transfer != Transfer::Stopping {
            return;
        }
        held.transfer = Transfer::Idle;
        if held.keeps {
            held.position = Some(position);
            self.ask(group);
        } else {
            self.outputs.push_back(Output::Drop(group));
        }
    }

    /// Stops following a group that this node now leads, and returns the replica's position.
    pub(super) fn unfollow(&mut self, group: Group) -> Option<Position> {
        let held = self.held_mut(group);
        let position = held.position.take();
        let ReplicaState { version, is_in_sync, promise, .. } = *held;
        *held = ReplicaState { version, is_in_sync, promise, ..ReplicaState::default() };
        position
    }
}
