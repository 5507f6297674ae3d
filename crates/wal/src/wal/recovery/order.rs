//! Decides in which order records count: for each group without gaps, and each frame completely or
//! not at all. Pure: sees headers and positions, never a payload or a file.
//!
//! The exact rule: a frame counts once each of its records is the next of its group, follows such a
//! record in the same frame, or is already covered. Until then the frame waits, and so do later
//! records of its groups. Frames that still wait at the end, and those that contain a broken group,
//! are refused as a whole, which breaks all groups that they would have continued. If a snapshot
//! contains only half of a frame, that half stays.

use cluster::record::{Epoch, GroupTime, Header, Kind, Meaning, Seq};
use cluster::slot::{GROUPS_WITH_PINNED, Group};
use std::collections::{BTreeMap, BTreeSet};

/// How far a group has been recovered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Epoch of its last record.
    pub epoch: Epoch,
    /// Its last record.
    pub seq: Seq,
    /// Latest time of the group.
    pub time: GroupTime,
}

/// A record that may be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offered {
    /// The record's header.
    pub header: Header,
    /// Whether a later `Truncate` or `Drop` revoked it.
    pub dead: bool,
}

/// The decision about a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Apply the marked records.
    Apply,
    /// Wait; [`Order::next_ready`] returns its place when it can be applied.
    Wait,
    /// Never apply it.
    Refuse,
}

/// Why a group ends before its log does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Break {
    /// A record is missing, in this group or in one that shares a frame with it.
    Gap,
    /// The log continues from a missing snapshot.
    Base,
}

/// A group that ends before its log does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken<P> {
    /// Which.
    pub group: Group,
    /// Why.
    pub why: Break,
    /// Place of the first frame that could not be applied.
    pub place: P,
}

#[derive(Clone, Copy, Debug)]
struct State<P> {
    standing: Recovered,
    broken: Option<(Break, P)>,
    /// Number of damaged places that are known to have contained nothing of the group.
    confirmed: u32,
}

/// Orders the frames of a log; `P` is the position of a frame.
#[derive(Debug)]
pub struct Order<P> {
    groups: Vec<State<P>>,
    waiting: BTreeMap<u64, (P, Vec<Offered>)>,
    /// Frames that wait for the record before this one.
    ahead: BTreeSet<(Group, Seq, u64)>,
    ready: BTreeSet<u64>,
    waited: u64,
    waiting_max: usize,
    damages: u32,
    armed: u32,
    refused: u64,
}

enum Readiness {
    Now,
    Covered,
    Later,
    Never(Break),
}

impl<P: Copy> Order<P> {
    /// Starts where the snapshots end. At most `waiting_max` frames may wait.
    pub fn new(start: impl Fn(Group) -> Recovered, waiting_max: usize) -> Order<P> {
        let begin = |group| State { standing: start(group), broken: None, confirmed: 0 };
        Order {
            groups: Group::with_pinned().map(begin).collect(),
            waiting: BTreeMap::new(),
            ahead: BTreeSet::new(),
            ready: BTreeSet::new(),
            waited: 0,
            waiting_max,
            damages: 0,
            armed: 0,
            refused: 0,
        }
    }

    /// Offers the frame at `place`. `marks` receives one entry per record: whether to apply it.
    pub fn offer(&mut self, place: P, records: &[Offered], marks: &mut Vec<bool>) -> Verdict {
        match self.try_frame(records, marks) {
            Readiness::Now | Readiness::Covered => Verdict::Apply,
            Readiness::Never(why) => {
                self.refuse(place, records, why);
                Verdict::Refuse
            }
            Readiness::Later => {
                self.hold(place, records);
                Verdict::Wait
            }
        }
    }

    /// Returns the place of a waiting frame that can be applied now, with `marks` as in
    /// [`Order::offer`].
    pub fn next_ready(&mut self, marks: &mut Vec<bool>) -> Option<P> {
        while let Some(id) = self.ready.pop_first() {
            let Some((place, records)) = self.waiting.remove(&id) else { continue };
            self.unlink(id, &records);
            match self.try_frame(&records, marks) {
                Readiness::Now | Readiness::Covered => return Some(place),
                Readiness::Never(why) => self.refuse(place, &records, why),
                Readiness::Later => {
                    self.link(id, &records);
                    self.waiting.insert(id, (place, records));
                }
            }
        }
        None
    }

    /// Reports an unreadable place, which may have contained records of any group.
    pub fn damage(&mut self) {
        self.damages += 1;
    }

    /// Reports the end of a sync. Records may be out of order within a batch, but not across syncs.
    pub fn synced(&mut self) {
        self.armed = self.damages;
    }

    /// How far `group` has been recovered.
    pub fn standing(&self, group: Group) -> Recovered {
        self.groups[usize::from(group.number())].standing
    }

    /// Number of damaged places, counted from the first, that are known to have contained nothing
    /// of `group`.
    pub fn confirmed(&self, group: Group) -> u32 {
        self.groups[usize::from(group.number())].confirmed
    }

    /// Whether `group` accepts no more records.
    pub fn is_broken(&self, group: Group) -> bool {
        self.groups[usize::from(group.number())].broken.is_some()
    }

    /// Number of refused records.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// Ends the log: refuses all waiting frames and returns the groups that end early.
    pub fn finish(&mut self) -> Vec<Broken<P>> {
        while let Some((id, (place, records))) = self.waiting.pop_first() {
            self.unlink(id, &records);
            self.refuse(place, &records, Break::Gap);
        }
        let broken = |group: Group| {
            let (why, place) = self.groups[usize::from(group.number())].broken?;
            Some(Broken { group, why, place })
        };
        Group::with_pinned().filter_map(broken).collect()
    }

    /// Accepts the whole frame, or changes nothing.
    fn try_frame(&mut self, records: &[Offered], marks: &mut Vec<bool>) -> Readiness {
        marks.clear();
        let mut undo = Vec::new();
        for offered in records {
            let at = usize::from(offered.header.group.number());
            let before = self.groups[at];
            let turn = if offered.dead { Readiness::Covered } else { self.take(&offered.header) };
            match turn {
                Readiness::Now | Readiness::Covered => marks.push(matches!(turn, Readiness::Now)),
                Readiness::Later | Readiness::Never(_) => {
                    undo.into_iter().rev().for_each(|(at, state)| self.groups[at] = state);
                    return self.worst(records, turn);
                }
            }
            if records.len() > 1 {
                undo.push((at, before));
            }
        }
        for (offered, _) in records.iter().zip(&*marks).filter(|(_, mark)| **mark) {
            self.wake(offered.header.group, offered.header.seq.next());
        }
        Readiness::Now
    }

    /// Refuses a frame at once that would have to wait, if a later group in it is broken.
    fn worst(&self, records: &[Offered], turn: Readiness) -> Readiness {
        let broken = |o: &&Offered| self.counts(o) && self.is_broken(o.header.group);
        let found = records.iter().find(broken);
        if found.is_some() && matches!(turn, Readiness::Later) {
            Readiness::Never(Break::Gap)
        } else {
            turn
        }
    }

    /// Whether a record is neither revoked nor covered.
    fn counts(&self, offered: &Offered) -> bool {
        let standing = self.standing(offered.header.group);
        let header = &offered.header;
        let covered = header.seq <= standing.seq || header.epoch < standing.epoch;
        let is_kept = matches!(header.kind.meaning(), Meaning::Data | Meaning::Base);
        !offered.dead && !covered && is_kept
    }

    fn take(&mut self, header: &Header) -> Readiness {
        let armed = self.armed;
        let state = &mut self.groups[usize::from(header.group.number())];
        let standing = &mut state.standing;
        match header.kind.meaning() {
            Meaning::Data => {}
            Meaning::Base => {
                return match (header.epoch.cmp(&standing.epoch), header.seq <= standing.seq) {
                    (std::cmp::Ordering::Less, _) | (std::cmp::Ordering::Equal, true) => {
                        Readiness::Covered
                    }
                    (std::cmp::Ordering::Greater, _) => Readiness::Never(Break::Base),
                    (std::cmp::Ordering::Equal, false) => Readiness::Later,
                };
            }
            Meaning::Forget | Meaning::Note => return Readiness::Covered,
        }
        if header.epoch < standing.epoch {
            return Readiness::Covered;
        }
        if header.seq <= standing.seq {
            state.confirmed = armed;
            return Readiness::Covered;
        }
        if state.broken.is_some() {
            return Readiness::Never(Break::Gap);
        }
        if header.seq != standing.seq.next() {
            return Readiness::Later;
        }
        state.confirmed = armed;
        standing.epoch = header.epoch;
        standing.seq = header.seq;
        standing.time = standing.time.max(header.time);
        Readiness::Now
    }

    fn hold(&mut self, place: P, records: &[Offered]) {
        let id = self.waited;
        self.waited += 1;
        self.link(id, records);
        self.waiting.insert(id, (place, records.to_vec()));
        if self.waiting.len() > self.waiting_max
            && let Some((id, (place, records))) = self.waiting.pop_first()
        {
            self.unlink(id, &records);
            self.refuse(place, &records, Break::Gap);
        }
    }

    fn refuse(&mut self, place: P, records: &[Offered], why: Break) {
        let mut whys = Some(why);
        for offered in records {
            if self.counts(offered) || matches!(why, Break::Base) {
                self.refused += 1;
                let group = offered.header.group;
                let state = &mut self.groups[usize::from(group.number())];
                if state.broken.is_none() {
                    state.broken = Some((whys.take().unwrap_or(Break::Gap), place));
                    self.wake(group, Seq(u64::MAX));
                }
            }
        }
    }

    /// Checks the frames again that wait with a record of `group` up to `seq`.
    fn wake(&mut self, group: Group, seq: Seq) {
        let found = self.ahead.range((group, Seq(0), 0)..=(group, seq, u64::MAX));
        self.ready.extend(found.map(|(_, _, id)| *id));
    }

    fn link(&mut self, id: u64, records: &[Offered]) {
        self.ahead.extend(records.iter().map(|offered| key(&offered.header, id)));
    }

    fn unlink(&mut self, id: u64, records: &[Offered]) {
        records.iter().for_each(|offered| {
            self.ahead.remove(&key(&offered.header, id));
        });
    }
}

/// Determines when a waiting record is checked again: a base once everything it covers is there.
fn key(header: &Header, id: u64) -> (Group, Seq, u64) {
    let seq = if header.kind == Kind::Base { header.seq.next() } else { header.seq };
    (header.group, seq, id)
}

/// Groups are numbered without gaps, so a state for each takes little memory.
const _: () = assert!(GROUPS_WITH_PINNED <= 4096);
