//! Determines the starting point of recovery: the newest complete snapshot of each group, and the
//! log records that later ones revoked.

use super::order::Recovered;
use super::survey::{FileSurvey, Spot};
use cluster::record::{Header, Kind};
use cluster::slot::{GROUPS_WITH_PINNED, Group};

/// The examined files, and what follows from them.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) log: Vec<FileSurvey>,
    pub(super) snapshots: Vec<FileSurvey>,
    starts: Vec<Option<Start>>,
    /// For each group, the `Base`, `Truncate` and `Drop` records of the log with their positions.
    controls: Vec<Vec<(RecordPosition, Header)>>,
    /// For each group, whether its log continues from a copy that no snapshot contains.
    unsaved: Vec<bool>,
}

/// Position of a record in the log: the file, and the place in it.
type RecordPosition = (usize, Spot);

#[derive(Clone, Copy, Debug)]
struct Start {
    file: usize,
    base: Header,
}

impl Plan {
    pub(super) fn new(log: Vec<FileSurvey>, snapshots: Vec<FileSurvey>) -> Plan {
        let groups = usize::from(GROUPS_WITH_PINNED);
        let (starts, unsaved) = (vec![None; groups], vec![false; groups]);
        let controls = vec![Vec::new(); groups];
        let mut plan = Plan { log, snapshots, starts, controls, unsaved };
        for (i, file) in plan.log.iter().enumerate() {
            for (at, header) in &file.controls {
                plan.controls[number(header.group)].push(((i, *at), *header));
            }
        }
        let begun: Vec<Option<(RecordPosition, Header)>> =
            Group::with_pinned().map(|g| plan.begun(g)).collect();
        for (file, survey) in plan.snapshots.iter().enumerate().filter(|(_, s)| s.is_whole()) {
            for (_, base) in survey.controls.iter().filter(|(_, h)| h.kind == Kind::Base) {
                let at = number(base.group);
                let start = &mut plan.starts[at];
                let newer = |old: Start| (base.epoch, base.seq) >= (old.base.epoch, old.base.seq);
                let counts = begun[at].is_none_or(|(_, begun)| reaches(base, &begun));
                let taken_back = plan.controls[at]
                    .iter()
                    .filter(|(place, _)| begun[at].is_none_or(|(begun, _)| *place > begun))
                    .any(|(_, control)| control.revokes_snapshot(base));
                if counts && !taken_back && start.is_none_or(newer) {
                    *start = Some(Start { file, base: *base });
                }
            }
        }
        for (at, begun) in begun.iter().enumerate() {
            plan.unsaved[at] = begun.is_some() && plan.starts[at].is_none();
        }
        plan
    }

    /// The copy from which the log of `group` continues, unless it was revoked.
    fn begun(&self, group: Group) -> Option<(RecordPosition, Header)> {
        let mut controls = self.controls[number(group)].iter().rev();
        let &(place, base) = controls.find(|(_, control)| control.kind == Kind::Base)?;
        (!self.is_taken_back(&base, place)).then_some((place, base))
    }

    /// Groups that were received as copies but are in no snapshot, so that this node has nothing of
    /// them.
    pub(super) fn unsaved(&self) -> impl Iterator<Item = Group> {
        Group::with_pinned().filter(|group| self.unsaved[number(*group)])
    }

    /// How far the snapshot of `group` reaches.
    pub(super) fn start(&self, group: Group) -> Recovered {
        self.starts[number(group)].map_or_else(Recovered::default, |start| Recovered {
            epoch: start.base.epoch,
            seq: start.base.seq,
            time: start.base.time,
        })
    }

    /// Number of the snapshot file that `group` starts from.
    pub(super) fn start_number(&self, group: Group) -> Option<u64> {
        self.starts[number(group)].map(|start| self.snapshots[start.file].number)
    }

    /// Whether `group` starts from this snapshot.
    pub(super) fn is_start(&self, group: Group, file: usize) -> bool {
        self.starts[number(group)].is_some_and(|start| start.file == file)
    }

    /// Whether any group starts from this snapshot.
    pub(super) fn is_used(&self, file: usize) -> bool {
        self.starts.iter().flatten().any(|start| start.file == file)
    }

    /// Whether the record at `place` was revoked later, or belongs to a group that does not count.
    pub(super) fn is_dead(&self, header: &Header, place: RecordPosition) -> bool {
        self.unsaved[number(header.group)] || self.is_taken_back(header, place)
    }

    fn is_taken_back(&self, header: &Header, place: RecordPosition) -> bool {
        let later = self.controls[number(header.group)].iter().filter(|(at, _)| *at > place);
        later.into_iter().any(|(_, control)| control.revokes(header))
    }
}

/// Whether a snapshot contains the copy described by `begun`; earlier snapshots do not.
fn reaches(base: &Header, begun: &Header) -> bool {
    (base.epoch, base.seq) >= (begun.epoch, begun.seq)
}

fn number(group: Group) -> usize {
    usize::from(group.number())
}
