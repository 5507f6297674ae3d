//! Where a group stands relative to the other cluster's log, and how each step changes that.

use super::log_ids::{LogIds, Succession};
use super::wire::{put_number, put_position, take_position};
use super::{Pairing, Role};
use crate::control::Position;
use crate::mutant::Mutant;
use crate::record::{Epoch, GroupTime, Seq, varint};
use crate::slot::Group;

/// A group's position in the log of the active cluster. The default means that it has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Upstream {
    /// The [`Pairing::link`] under which the group has received `position`; 0 for its own log,
    /// and `u64::MAX` if `position` holds the [IDs of that log](Upstream::with_new_log_id) instead.
    pub link: u64,
    /// The last record that the group contains. If the group has diverged, the epoch is 0, which no
    /// record has, and the sequence number is the [`Pairing::version`] of that time.
    pub position: Position,
    /// Whether the group has only a part of a copy. `position` then means nothing.
    pub is_copying: bool,
    /// Whether it lacks keys that the active cluster has, because it has evicted them.
    pub is_partial: bool,
    /// Set if the active cluster has stopped writes at `position`.
    pub seal: Option<Seal>,
}

/// Marks the point at which a group has the same data in both clusters. After a switchover, the
/// former active cluster follows from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The ID of the switchover.
    pub id: u64,
    /// The record with the seal in this cluster's own log.
    pub at: Position,
}

/// From where a standby needs a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// It needs a copy.
    Start,
    /// It needs the records after this one of the source.
    After(Position),
    /// It needs the records after the last switchover's seal, which is this record of its own.
    AfterSeal(Position),
}

/// What the active cluster sends about a group. The steps that change data have a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The payload has the effects of all records up to this one, which has this time.
    Records(Position, GroupTime),
    /// The group is emptied for a copy.
    CopyBegin,
    /// The payload is the next part of the copy.
    CopyPart,
    /// The copy is complete as of this record.
    CopyEnd(Position, GroupTime),
    /// No write follows unless the switchover with this ID is cancelled.
    Sealed(u64),
    /// The source may have lost writes that the standby has. This ends the subscription.
    Diverged,
    /// Another node leads the group. This ends the subscription.
    Moved,
}

/// A record that a primary must log before it serves a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settlement {
    /// Whether the record empties the group.
    pub flushes: bool,
    /// The group's state afterwards.
    pub upstream: Upstream,
}

/// The value of [`Upstream::link`] in a group that stores the IDs of its own log.
const LOG_IDS_LINK: u64 = u64::MAX;

const COPYING: u8 = 1;
const PARTIAL: u8 = 2;
const SEALED: u8 = 4;

impl Step {
    /// The source's time for the standby's record. Others keep the time of the record before.
    pub fn time(self) -> GroupTime {
        match self {
            Step::Records(_, time) | Step::CopyEnd(_, time) => time,
            _ => GroupTime(0),
        }
    }
}

impl Upstream {
    /// From where the group continues under this link.
    pub fn cursor(&self, link: u64) -> Cursor {
        match self.seal {
            _ if self.is_copying || link == 0 => Cursor::Start,
            _ if self.link == link => Cursor::After(self.position),
            Some(seal) if seal.id == link => {
                Cursor::AfterSeal(self.log_ids().map_or(self.position, |ids| ids.label(seal.at)))
            }
            _ => Cursor::Start,
        }
    }

    /// Whether the group keeps writes that the active cluster may have lost. This is stored, since
    /// a cluster that was restored from old files uses the group's position again for other writes.
    pub fn is_diverged(&self) -> bool {
        self.link != 0 && !self.is_copying && self.position.epoch == Epoch(0)
    }

    /// From where a standby requests the group; `None` while it waits for an operator, whose
    /// `standby follow --discard` commits the next version of the pairing.
    pub fn request(&self, pairing: &Pairing) -> Option<Cursor> {
        if !self.is_diverged() || self.link != pairing.link {
            return Some(self.cursor(pairing.link));
        }
        let is_accepted =
            pairing.version > self.position.seq.0 || Mutant::DivergenceIsForgotten.is_on();
        is_accepted.then_some(Cursor::Start)
    }

    /// The seal of this switchover, if the group has it.
    pub fn seal_of(&self, switchover: u64) -> Option<Seal> {
        self.seal.filter(|seal| seal.id == switchover)
    }

    pub(super) fn log_ids(&self) -> Option<LogIds> {
        (self.link == LOG_IDS_LINK).then(|| LogIds::unpack(self.position))
    }

    /// The state that a new primary must log, if its log needs a new ID. `last` is the epoch of the
    /// last record before its own epoch. The state must be in the same frame as the start of that
    /// epoch, because a replica that took over with only the start would keep the old ID.
    pub fn with_new_log_id(
        self,
        pairing: &Pairing,
        last: Epoch,
        succession: Succession,
    ) -> Option<Upstream> {
        let ids = self.log_ids().unwrap_or_default().renewed(last, succession)?;
        let has_standby = pairing.role.is_source() && pairing.peer.is_some();
        has_standby.then_some(Upstream { link: LOG_IDS_LINK, position: ids.pack(), ..self })
    }

    /// The state after a step that is logged as the record `own`; `None` if the step cannot follow.
    pub fn after(self, pairing: &Pairing, step: Step, own: Position) -> Option<Upstream> {
        let link = pairing.link;
        let at = |position| Upstream { link, position, is_copying: false, seal: None, ..self };
        match (step, self.is_copying) {
            (Step::CopyBegin, _) => Some(Upstream::copying(link)),
            (Step::CopyPart, true) => Some(self),
            (Step::CopyEnd(position, _), true) | (Step::Records(position, _), false) => {
                Some(at(position))
            }
            (Step::Diverged, false) => {
                Some(at(Position { epoch: Epoch(0), seq: Seq(pairing.version) }))
            }
            (Step::Sealed(id), false) if self.link == link => {
                Some(Upstream { seal: Some(Seal { id, at: own }), ..self })
            }
            _ => None,
        }
    }

    fn copying(link: u64) -> Upstream {
        Upstream { link, is_copying: true, ..Upstream::default() }
    }

    /// The record that the cluster's role requires of the group, if any. `own` is the position of
    /// its next record. Each primary checks this, so a role takes effect in spite of failovers.
    pub fn settle(&self, pairing: &Pairing, group: Group, own: Position) -> Option<Settlement> {
        let is_usable = self.cursor(pairing.link) != Cursor::Start;
        if pairing.role == Role::Standby {
            let upstream = Upstream::copying(pairing.link);
            let is_settled = is_usable || self.is_copying && self.link == pairing.link;
            return (!is_settled).then_some(Settlement { flushes: true, upstream });
        }
        let flushes = self.is_copying || is_usable && pairing.flush.contains(group.database());
        let upstream = match pairing.role.switchover() {
            Some(id) if self.seal_of(id).is_none() => {
                let ids = self.log_ids().filter(|_| !Mutant::SealDropsLogIds.is_on());
                let (link, position) = ids.map_or((0, own), |ids| (LOG_IDS_LINK, ids.pack()));
                Upstream { link, position, seal: Some(Seal { id, at: own }), ..Upstream::default() }
            }
            _ if flushes => Upstream::default(),
            _ => return None,
        };
        Some(Settlement { flushes, upstream })
    }

    /// Appends its stored form: flags, link, position and perhaps the seal.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let flags =
            [(self.is_copying, COPYING), (self.is_partial, PARTIAL), (self.seal.is_some(), SEALED)];
        out.push(flags.into_iter().map(|(is_set, flag)| if is_set { flag } else { 0 }).sum());
        put_number(out, self.link);
        put_position(out, self.position);
        if let Some(Seal { id, at }) = self.seal {
            put_number(out, id);
            put_position(out, at);
        }
    }

    /// Reads what [`Upstream::encode`] has written, which must be all of `bytes`.
    pub fn decode(bytes: &[u8]) -> Option<Upstream> {
        let (&flags, mut rest) = bytes.split_first()?;
        let (link, position) = (varint::take(&mut rest)?, take_position(&mut rest)?);
        let seal = match flags & SEALED {
            0 => None,
            _ => Some(Seal { id: varint::take(&mut rest)?, at: take_position(&mut rest)? }),
        };
        let (is_copying, is_partial) = (flags & COPYING != 0, flags & PARTIAL != 0);
        let is_valid = rest.is_empty() && flags & !(COPYING | PARTIAL | SEALED) == 0;
        is_valid.then_some(Upstream { link, position, is_copying, is_partial, seal })
    }
}

#[cfg(test)]
mod tests {
    use super::{Cursor, Pairing, Position, Seal, Succession, Upstream};
    use crate::control::HistoryId;
    use crate::record::{Epoch, Seq};

    #[test]
    fn stored_form_does_not_change() {
        let at = |epoch, seq| Position { epoch: Epoch(epoch), seq: Seq(seq) };
        let seal = Some(Seal { id: 9, at: at(3, 4) });
        let upstream =
            Upstream { link: 7, position: at(2, 300), is_copying: false, is_partial: true, seal };
        let mut bytes = Vec::new();
        upstream.encode(&mut bytes);
        assert_eq!(bytes, [6, 7, 2, 0xac, 2, 9, 3, 4]);
        assert_eq!(Upstream::decode(&bytes), Some(upstream));
        assert!((0..bytes.len()).all(|len| Upstream::decode(&bytes[..len]).is_none()));
        assert_eq!(Upstream::decode(&[8, 0, 0, 0]), None);
        assert_eq!(Upstream::decode(&[0, 0, 0, 0, 0]), None);
    }

    #[test]
    fn log_ids_are_stored_as_a_position_under_a_reserved_link() {
        let at = |epoch, seq| Position { epoch: Epoch(epoch), seq: Seq(seq) };
        let pairing = Pairing { peer: Some(HistoryId::from_random(9)), ..Pairing::default() };
        let restart = |upstream: Upstream, last, random| {
            let succession = Succession { continuous_since: Epoch(last + 1), random };
            upstream.with_new_log_id(&pairing, Epoch(last), succession).unwrap()
        };
        let upstream = restart(restart(Upstream::default(), 1, 5), 3, 6);
        let stored = [&[0][..], &[0xff; 9], &[1, 4, 0x85, 0x80, 0x80, 0x80, 0x60]].concat();
        assert_eq!(Upstream::decode(&stored), Some(upstream));
        assert_eq!((upstream.cursor(7), upstream.is_diverged()), (Cursor::Start, false));
        let labelled = [at(3, 8), at(4, 9)].map(|it| upstream.log_ids().unwrap().label(it));
        assert_eq!(labelled, [at(0x5_0000_0003, 8), at(0x6_0000_0004, 9)]);
    }
}
