//! Decides what a primary of the active cluster sends next about one group.

use super::log_ids::{LogIds, unlabelled};
use super::{Backlog, Cursor, Step, Upstream};
use crate::control::Position;
use crate::discard::{Grounds, may_discard};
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
    /// Its seal and the IDs of its log are in here.
    pub upstream: Upstream,
    /// The last record that all in-sync replicas have. Later ones are not sent, so that a failover
    /// does not leave the standby ahead.
    pub replicated: Seq,
    /// Whether it has no keys.
    pub is_empty: bool,
    /// Since this epoch, every new primary was a running in-sync replica.
    pub continuous_since: Epoch,
    /// The epoch in which it was last recreated.
    pub recreated: Epoch,
    /// Whether the standby has accepted all recreations of groups so far.
    pub is_recreation_accepted: bool,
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
    /// Copy the group, and then call [`Subscription::after_copy`].
    Copy,
    /// The standby has been sent everything.
    Current,
    /// Nothing can be sent now. The standby has been sent all records from before this time.
    Behind(GroupTime),
}

/// A standby's group at the start of a subscription.
#[derive(Clone, Copy, Debug)]
pub struct Held {
    /// The time of its last record, which is never earlier than that of the record at its cursor.
    pub time: GroupTime,
    /// Whether it has no keys.
    pub is_empty: bool,
    /// Whether it has no memory for the next records, but enough for their result.
    pub prefers_copy: bool,
}

/// How far a standby has been sent a group.
#[derive(Clone, Copy, Debug)]
pub struct Subscription {
    /// Its position is labelled with the ID of the log, except while `copied` is set.
    cursor: Cursor,
    /// What the standby has reported, until it is sent a record.
    held: Option<Held>,
    /// The time of the copy that ends at the cursor, until its end has been sent.
    copied: Option<GroupTime>,
    /// The switchover whose seal was sent last.
    sealed: Option<u64>,
}

impl Subscription {
    /// Creates a subscription that continues at `cursor`.
    pub fn new(cursor: Cursor, held: Option<Held>) -> Subscription {
        Subscription { cursor, held, copied: None, sealed: None }
    }

    /// Creates a subscription whose standby has been sent all parts of a copy as of this record.
    pub fn after_copy(position: Position, time: GroupTime) -> Subscription {
        Subscription { copied: Some(time), ..Subscription::new(Cursor::After(position), None) }
    }

    /// Decides on the next step, and writes its payload to the empty `payload`.
    pub fn poll<V: Clone + AsRef<[u8]>>(
        &mut self,
        head: &Head,
        backlog: &Backlog<V>,
        payload: &mut Selection<V>,
    ) -> Next {
        let labelled = match self.cursor {
            Cursor::Start => return head.copy_or_wait(),
            Cursor::After(position) => position,
            Cursor::AfterSeal(position) => return self.resume_at_seal(head, position),
        };
        let from = unlabelled(labelled);
        if let Some(time) = self.copied {
            return self.end_copy(head, from, time);
        }
        if !head.log_ids().matches(labelled) {
            return self.replace(head, from, false);
        }
        // This notices a restore after which the log has got no new ID.
        let held = self.held.filter(|_| !Mutant::IgnoredWriteTime.is_on());
        if held.is_some_and(|held| backlog.is_later(head.group, from, held.time)) {
            return self.copy_if(head, false);
        }
        let seal = head.switchover.and_then(|id| head.upstream.seal_of(id));
        if let Some(seal) = seal.filter(|seal| seal.at == from) {
            let is_new = self.sealed.replace(seal.id) != Some(seal.id);
            return if is_new { Next::Send(Step::Sealed(seal.id)) } else { Next::Current };
        }
        if from == head.position {
            return Next::Current;
        }
        let prefers_copy = self.held.is_some_and(|held| held.prefers_copy)
            && !Mutant::FullStandbyIsNotCopied.is_on();
        let Some(records) = backlog.after(head.group, from).filter(|_| !prefers_copy) else {
            // The backlog receives records a moment after they were executed.
            let newest = backlog.newest(head.group).unwrap_or_default();
            let is_late = newest.epoch < head.position.epoch
                || from.epoch == head.position.epoch && newest < from && from < head.position;
            return if is_late {
                Next::Behind(GroupTime(0))
            } else {
                self.replace(head, from, head.has_writes(from, backlog))
            };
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
            next = Next::Send(Step::Records(self.advance(head, record.position), record.time));
        }
        next
    }

    /// Moves the cursor to a record that is being sent, and returns the position for the standby.
    fn advance(&mut self, head: &Head, position: Position) -> Position {
        let labelled = head.log_ids().label(position);
        (self.cursor, self.held) = (Cursor::After(labelled), None);
        labelled
    }

    /// A copy may contain unreplicated writes, so it counts only once the replicas have them.
    fn end_copy(&mut self, head: &Head, position: Position, time: GroupTime) -> Next {
        if position.epoch != head.position.epoch {
            *self = Subscription::new(Cursor::Start, None);
            return head.copy_or_wait();
        }
        if head.replicated < position.seq && !Mutant::UnreplicatedCopy.is_on() {
            return Next::Behind(GroupTime(0));
        }
        self.copied = None;
        Next::Send(Step::CopyEnd(self.advance(head, position), time))
    }

    fn resume_at_seal(&mut self, head: &Head, position: Position) -> Next {
        // This cluster logs no deletion of a key that it has evicted, so the other would keep it.
        let is_complete = !head.upstream.is_partial || Mutant::ResumePartialGroup.is_on();
        // A new log ID replaces the position, so a standby that asks only afterwards needs a copy.
        let is_same = head.upstream.position == position || Mutant::AnySealResumes.is_on();
        match head.upstream.seal_of(head.link) {
            Some(seal) if is_complete && is_same => {
                // A seal that arrived twice was logged again, and a failover can lose that record.
                if head.replicated < seal.at.seq && !Mutant::ResumeAtUnreplicatedSeal.is_on() {
                    return Next::Behind(GroupTime(0));
                }
                Next::Send(Step::Records(self.advance(head, seal.at), GroupTime(0)))
            }
            Some(_) => head.copy_or_wait(),
            // A later switchover has replaced the seal, unless the group has lost it with its data.
            None => {
                let has_seal = head.upstream.seal.is_some();
                self.copy_if(head, has_seal && head.continuous_since <= Epoch(1))
            }
        }
    }

    /// Decides on a standby that has the group up to `from`, but cannot continue from there.
    fn replace(&self, head: &Head, from: Position, has_writes: bool) -> Next {
        let is_accepted = head.is_recreation_accepted || self.is_standby_empty();
        self.copy_if(head, has_writes || is_accepted && head.recreated > from.epoch)
    }

    /// Deletions are writes too, so an empty group is replaced freely only by another empty one.
    fn copy_if(&self, head: &Head, has_writes: bool) -> Next {
        let source_has_writes = has_writes || head.is_empty && self.is_standby_empty();
        if may_discard(Grounds::Outdated { source_has_writes }) || Mutant::IgnoredRollback.is_on() {
            head.copy_or_wait()
        } else {
            Next::Send(Step::Diverged)
        }
    }

    fn is_standby_empty(&self) -> bool {
        self.held.is_some_and(|held| held.is_empty)
    }
}

impl Head {
    fn log_ids(&self) -> LogIds {
        self.upstream.log_ids().unwrap_or_default()
    }

    /// Whether the group is known to have all writes up to a position with the ID of its log.
    fn has_writes<V: Clone + AsRef<[u8]>>(&self, from: Position, backlog: &Backlog<V>) -> bool {
        let is_continuous =
            self.continuous_since <= from.epoch || Mutant::UnknownHistoryIsCopied.is_on();
        match from {
            _ if from > self.position || from.seq > self.position.seq => false,
            _ if from.epoch == self.position.epoch => true,
            _ => backlog.contains(self.group, from).unwrap_or(is_continuous),
        }
    }

    /// No copy begins during a switchover. It would empty a group that the standby may already have
    /// reported as sealed.
    fn copy_or_wait(&self) -> Next {
        let waits = self.switchover.is_some() && !Mutant::CopyWhileDraining.is_on();
        if waits { Next::Behind(GroupTime(0)) } else { Next::Copy }
    }
}

#[cfg(test)]
mod tests {
    use super::{Backlog, Cursor, Head, Held, Next, Position, Step, Subscription, Upstream};
    use crate::control::HistoryId;
    use crate::mutant::{ACTIVE, Mutant};
    use crate::record::select::Selection;
    use crate::record::{Epoch, GroupTime, Header, Kind, Seq};
    use crate::slot::Group;
    use crate::standby::{Pairing, Succession};
    use crate::time::Millis;

    fn at(epoch: u64, seq: u64) -> Position {
        Position { epoch: Epoch(epoch), seq: Seq(seq) }
    }

    /// The first step for a standby that had the position `from` at `time`. The primary has loaded
    /// its log up to record 4 of epoch 2, and has written one record of epoch 3 at time 20.
    fn first_step(upstream: Upstream, from: Position, time: u64) -> Next {
        let held = Held { time: GroupTime(time), is_empty: false, prefers_copy: false };
        first_step_with(upstream, from, held)
    }

    fn first_step_with(upstream: Upstream, from: Position, held: Held) -> Next {
        let (group, position) = (Group::new(0).unwrap(), at(3, 5));
        let (Position { epoch, seq }, mut backlog) = (position, Backlog::<Vec<u8>>::new(10_000));
        let payload = |bytes| Selection { bytes, values: Vec::new() };
        let header = Header { kind: Kind::Effects, group, epoch, seq, time: GroupTime(20) };
        backlog.seed(group, at(2, 4));
        backlog.push(&header, payload(vec![0]), Millis(0));
        let head = Head {
            group,
            position,
            upstream,
            replicated: seq,
            is_empty: false,
            continuous_since: epoch,
            recreated: Epoch(0),
            is_recreation_accepted: false,
            link: 1,
            switchover: None,
        };
        let mut subscription = Subscription::new(Cursor::After(from), Some(held));
        subscription.poll(&head, &backlog, &mut payload(Vec::new()))
    }

    #[test]
    fn a_repeated_position_is_recognised_by_its_time() {
        let step = |time| first_step(Upstream::default(), at(3, 5), time);
        assert_eq!([19, 20].map(step), [Next::Send(Step::Diverged), Next::Current]);
        ACTIVE.set(Some(Mutant::IgnoredWriteTime));
        assert_eq!(step(19), Next::Current);
    }

    #[test]
    fn a_full_standby_gets_a_copy_instead_of_the_records_that_do_not_fit() {
        let held = Held { time: GroupTime(20), is_empty: false, prefers_copy: true };
        let step = || first_step_with(Upstream::default(), at(2, 4), held);
        assert_eq!(step(), Next::Copy);
        ACTIVE.set(Some(Mutant::FullStandbyIsNotCopied));
        assert_eq!(step(), Next::Send(Step::Records(at(3, 5), GroupTime(20))));
    }

    #[test]
    fn only_a_standby_of_the_same_log_follows_across_a_restart() {
        let pairing = Pairing { peer: Some(HistoryId::from_random(9)), ..Pairing::default() };
        let restart = |upstream: Upstream, last, random| {
            let succession = Succession { continuous_since: Epoch(last + 1), random };
            upstream.with_new_log_id(&pairing, Epoch(last), succession).unwrap()
        };
        let upstream = restart(restart(Upstream::default(), 1, 7), 2, 8);
        let step =
            |(id, epoch, seq): (u64, _, _)| first_step(upstream, at(id << 32 | epoch, seq), 20);
        let records = Next::Send(Step::Records(at(8 << 32 | 3, 5), GroupTime(20)));
        let same = [(7, 2, 3), (7, 2, 4), (8, 3, 5)];
        assert_eq!(same.map(step), [Next::Copy, records, Next::Current]);
        let other = [(0, 2, 3), (6, 2, 4), (7, 2, 5), (7, 3, 5)];
        assert_eq!(other.map(step), [Next::Send(Step::Diverged); 4]);
    }
}
