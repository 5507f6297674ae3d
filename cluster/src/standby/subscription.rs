//! Decides what a primary of the active cluster sends next about one group.

use super::{Backlog, Cursor, Step, Upstream};
use crate::control::Position;
use crate::mutant::Mutant;
use crate::record::select::Selection;
use crate::record::{Epoch, GroupTime, Seq};
use crate::slot::Group;

/// A step takes no further records once its payload has this size.
const STEP_BYTES: usize = 64 * 1024;

/// A group on its primary at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Head {
    /// The group.
    pub group: Group,
    /// Its last record.
    pub position: Position,
    /// Its seal is in here.
    pub upstream: Upstream,
    /// The last record that all in-sync replicas have. Later ones are not sent, since a failover
    /// could leave the standby ahead, which costs a copy.
    pub replicated: Seq,
    /// The epoch in which it was last recreated, unless the standby has accepted all losses.
    pub recreated: Epoch,
    /// The link of the pair.
    pub link: u64,
    /// The ID of the switchover in progress.
    pub switchover: Option<u64>,
}

/// What to do next for a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send this step, and poll again.
    Send(Step),
    /// Copy the group, and then call [`Subscription::new`] with its position.
    Copy,
    /// The standby has been sent everything.
    Current,
    /// Nothing can be sent now. The standby has been sent all records from before this time.
    Behind(GroupTime),
}

/// How far a standby has been sent a group.
#[derive(Clone, Copy, Debug)]
pub struct Subscription {
    cursor: Cursor,
    /// The switchover whose seal was sent last.
    sealed: Option<u64>,
}

impl Subscription {
    /// Creates a subscription that continues at `cursor`.
    pub fn new(cursor: Cursor) -> Subscription {
        Subscription { cursor, sealed: None }
    }

    /// Decides on the next step, and writes its payload to the empty `payload`.
    pub fn poll<V: Clone + AsRef<[u8]>>(
        &mut self,
        head: &Head,
        backlog: &Backlog<V>,
        payload: &mut Selection<V>,
    ) -> Next {
        let from = match self.cursor {
            Cursor::Start => return head.copy_or_wait(),
            Cursor::After(position) => position,
            Cursor::AfterSeal(position) => return self.resume_at_seal(head, position),
        };
        let seal = head.switchover.and_then(|id| head.upstream.seal_of(id));
        if let Some(seal) = seal.filter(|seal| seal.at == from) {
            let is_new = self.sealed.replace(seal.id) != Some(seal.id);
            return if is_new { Next::Send(Step::Sealed(seal.id)) } else { Next::Current };
        }
        if from == head.position {
            return Next::Current;
        }
        let Some(records) = backlog.after(head.group, from) else {
            // The backlog receives records a moment after they were executed.
            let newest = backlog.newest(head.group).unwrap_or_default();
            let is_late = newest.epoch < head.position.epoch
                || from.epoch == head.position.epoch && newest < from && from < head.position;
            return if is_late { Next::Behind(GroupTime(0)) } else { head.start_over(from.epoch) };
        };
        let last = head.replicated.min(seal.map_or(head.position, |seal| seal.at).seq);
        let mut next = Next::Behind(GroupTime(0));
        for record in records {
            // The records may be of a later log, if the group was replaced after `head` was read.
            let is_sendable = record.position.seq <= last && record.position <= head.position;
            if !is_sendable || payload.len() >= STEP_BYTES {
                return if let Next::Send(_) = next { next } else { Next::Behind(record.time) };
            }
            payload.append(&record.payload);
            self.cursor = Cursor::After(record.position);
            next = Next::Send(Step::Records(record.position, record.time));
        }
        next
    }

    fn resume_at_seal(&mut self, head: &Head, position: Position) -> Next {
        // This cluster logs no deletion of a key that it has evicted, so the other would keep it.
        let is_complete = !head.upstream.is_partial || Mutant::ResumePartialGroup.is_on();
        let is_same = head.upstream.position == position || Mutant::AnySealResumes.is_on();
        match head.upstream.seal_of(head.link).filter(|_| is_complete && is_same) {
            Some(seal) => {
                self.cursor = Cursor::After(seal.at);
                Next::Send(Step::Records(seal.at, GroupTime(0)))
            }
            None => head.start_over(Epoch(1)),
        }
    }
}

impl Head {
    /// Decides on a standby that has the group as of `epoch`, but cannot continue from there.
    fn start_over(&self, epoch: Epoch) -> Next {
        let is_recreated = self.recreated > epoch && !Mutant::IgnoredRecreation.is_on();
        if is_recreated { Next::Send(Step::Recreated) } else { self.copy_or_wait() }
    }

    /// No copy begins during a switchover. It would empty a group that the standby may already have
    /// reported as sealed.
    fn copy_or_wait(&self) -> Next {
        let waits = self.switchover.is_some() && !Mutant::CopyWhileDraining.is_on();
        if waits { Next::Behind(GroupTime(0)) } else { Next::Copy }
    }
}
