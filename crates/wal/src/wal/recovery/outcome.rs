//! The result of recovery, combined from the examined files and the work of all threads.

use super::damage::{self, Corrupt, Cut, Damage, Why};
use super::header::HEADER_BYTES;
use super::order::{Break, Broken, Recovered};
use super::plan::Plan;
use super::replay::{FramePosition, Replayed};
use super::survey::{self, FileSurvey};
use cluster::record::{Epoch, GroupTime, Header, Kind, Seq};
use cluster::slot::Group;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

/// The result of recovery.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// How far each group was recovered, without empty ones.
    pub groups: Vec<(Group, Recovered)>,
    /// Number of log records applied.
    pub applied: u64,
    /// Number of log records that were covered by snapshots or revoked.
    pub skipped: u64,
    /// Number of records that were refused because an earlier one is missing.
    pub refused: u64,
    /// Groups with refused records that were never known to be synced, as after a crash. A
    /// `Truncate` for each must be logged first, or the records would count at the next start.
    pub truncate: Vec<(Group, Epoch, Seq)>,
    /// Where the log was cut off.
    pub cut: Option<Cut>,
    /// Last files that were never used.
    pub blank: Vec<PathBuf>,
    /// Unreadable places.
    pub damages: Vec<Damage>,
    /// Groups that lost data, or may have.
    pub corrupt: Vec<Corrupt>,
    /// Groups whose log continues from a received copy that no snapshot contains, because the node
    /// stopped before the copy was on disk. Nothing of them was applied. In a cluster, another node
    /// still has them; a node without a cluster never receives copies, so a snapshot is missing
    /// there.
    pub unsaved: Vec<Group>,
    /// Latest time of any group.
    pub time: GroupTime,
    /// Files of the log.
    pub segments: Vec<FileFacts>,
    /// Snapshots in use, with the last record that they contain of each group.
    pub snapshots: Vec<FileFacts>,
    /// First segment needed by the snapshots; 0 if unknown.
    pub log_from: u64,
    /// Next free segment number, after [`Outcome::cut_tails`] was called.
    pub segment_next: u64,
    /// Next free snapshot number.
    pub snapshot_next: u64,
}

/// A file, as needed to decide when it can be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFacts {
    /// Its number.
    pub number: u64,
    /// Where it is.
    pub path: PathBuf,
    /// Size of the file.
    pub bytes: u64,
    /// Last record of each group in the file.
    pub last: Vec<(Group, Seq)>,
}

impl Outcome {
    /// Whether no synced data was lost.
    pub fn is_sound(&self) -> bool {
        self.damages.is_empty() && self.corrupt.is_empty()
    }

    /// Truncates the torn end and removes unused files. Call this before a new segment is started,
    /// because a torn end in any but the last file counts as damage.
    ///
    /// # Errors
    /// When a file cannot be changed; nothing may be logged then.
    pub fn cut_tails(&self) -> io::Result<()> {
        self.cut.as_ref().map_or(Ok(()), damage::cut_tail)?;
        damage::remove_blank(&self.blank)
    }

    pub(super) fn new(plan: &Plan, blank: Vec<PathBuf>, threads: &[Replayed]) -> Outcome {
        let mut out = Outcome { blank, damages: damages(plan), ..Outcome::default() };
        out.unsaved = plan.unsaved().collect();
        out.cut = plan.log.last().and_then(|file| file.cut.clone());
        out.segments = plan.log.iter().filter(|f| f.salt.is_some()).map(facts).collect();
        out.snapshots = plan.snapshots.iter().filter(|f| f.is_whole()).map(facts).collect();
        out.log_from = survey::log_from(&plan.snapshots);
        out.segment_next = plan.log.last().map_or(1, |file| file.number + 1);
        out.snapshot_next = plan.snapshots.last().map_or(1, |file| file.number + 1);
        out.applied = threads.iter().map(|thread| thread.applied).sum();
        out.skipped = threads.iter().map(|thread| thread.skipped).sum();
        let Some(first) = threads.first() else { return out };
        out.refused = first.order.refused();
        let mut corrupt = BTreeMap::new();
        for (group, bad) in threads.iter().flat_map(|thread| &thread.bad) {
            let files = if bad.in_snapshot { &plan.snapshots } else { &plan.log };
            let at = (Why::Payload, files[bad.file].path.clone(), bad.offset);
            corrupt.insert(*group, (at, Some(bad.standing)));
        }
        for broken in &first.broken {
            out.judge_broken(plan, first, broken, &mut corrupt);
        }
        out.suspect(plan, first, &mut corrupt);
        for group in Group::with_pinned() {
            let bad = corrupt.get(&group).and_then(|(_, standing)| *standing);
            let standing = bad.unwrap_or_else(|| first.order.standing(group));
            if standing != Recovered::default() {
                out.groups.push((group, standing));
                out.time = out.time.max(standing.time);
            }
        }
        let named = |(group, ((why, path, offset), _))| Corrupt { group, why, path, offset };
        out.corrupt = corrupt.into_iter().map(named).collect();
        out
    }

    /// Judges a group whose log has a gap: a crash explains it after the last sync, but not before.
    fn judge_broken(
        &mut self,
        plan: &Plan,
        first: &Replayed,
        broken: &Broken<FramePosition>,
        corrupt: &mut Corrupts,
    ) {
        let standing = first.order.standing(broken.group);
        self.truncate.push((broken.group, standing.epoch, standing.seq));
        let why = match broken.why {
            Break::Gap => Why::Gap,
            Break::Base => Why::Snapshot,
        };
        // The start of a file does not prove that a batch which continues in it is complete.
        let tells = |file: &FileSurvey| file.synced > HEADER_BYTES;
        let synced = plan.log.iter().rposition(tells).map(|at| (at, plan.log[at].synced));
        let synced = synced.unwrap_or_default();
        let place = (broken.place.file, broken.place.offset);
        let log_damaged = self.damages.iter().any(|damage| !damage.snapshot);
        if why == Why::Snapshot || place < synced || log_damaged {
            let path = plan.log[broken.place.file].path.clone();
            let at = (why, path, broken.place.offset);
            corrupt.entry(broken.group).or_insert((at, None));
        }
    }

    /// Adds groups that may have lost data to damage although they show no gap.
    fn suspect(&self, plan: &Plan, first: &Replayed, corrupt: &mut Corrupts) {
        let log: Vec<&Damage> = self.damages.iter().filter(|damage| !damage.snapshot).collect();
        let logged: Vec<Group> =
            plan.log.iter().flat_map(|file| file.last.iter().map(|(group, _)| *group)).collect();
        let logged: std::collections::BTreeSet<Group> = logged.into_iter().collect();
        for group in Group::with_pinned() {
            let standing = first.order.standing(group);
            if let Some(damage) = log.get(first.order.confirmed(group) as usize) {
                let at = (Why::Unknown, damage.path.clone(), damage.offset);
                corrupt.entry(group).or_insert((at, None));
            }
            let start = plan.start_number(group);
            let newer = |file: &&FileSurvey| start.is_none_or(|start| file.number > start);
            let damaged = plan.snapshots.iter().filter(|file| !file.is_whole()).filter(newer);
            for file in damaged {
                let why = match base_in(file, group) {
                    Some(base) if (base.epoch, base.seq) <= (standing.epoch, standing.seq) => {
                        continue;
                    }
                    Some(_) => Why::Snapshot,
                    None if logged.contains(&group) => continue,
                    None => Why::Unknown,
                };
                let at = (why, file.path.clone(), file.damages().next().unwrap_or(file.bytes));
                corrupt.entry(group).or_insert((at, None));
            }
        }
    }
}

type Corrupts = BTreeMap<Group, ((Why, PathBuf, u64), Option<Recovered>)>;

fn base_in(file: &FileSurvey, group: Group) -> Option<&Header> {
    let bases = file.controls.iter().map(|(_, header)| header);
    bases.filter(|header| header.kind == Kind::Base).find(|header| header.group == group)
}

fn damages(plan: &Plan) -> Vec<Damage> {
    let of = |file: &FileSurvey, snapshot| {
        let path = file.path.clone();
        file.damages()
            .map(move |offset| Damage { path: path.clone(), offset, snapshot })
            .collect::<Vec<_>>()
    };
    let log = plan.log.iter().flat_map(|file| of(file, false));
    let snapshots = plan.snapshots.iter().filter(|file| !file.is_whole()).flat_map(|file| {
        let found = of(file, true);
        let path = file.path.clone();
        // It contains only complete frames, but not the one that closes it.
        let open = Damage { path, offset: file.bytes, snapshot: true };
        if found.is_empty() { vec![open] } else { found }
    });
    log.chain(snapshots).collect()
}

fn facts(file: &FileSurvey) -> FileFacts {
    let FileSurvey { number, path, bytes, last, .. } = file.clone();
    FileFacts { number, path, bytes, last }
}
