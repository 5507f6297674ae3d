//! Examines each file: where complete frames are, where it is damaged, and where the log was cut
//! off. Applies and writes nothing.

use super::header::{self, FileHeader, HEADER_BYTES, NoHeader, Sort};
use super::stream::{End, FrameStream};
use super::{Cut, RecoveryError};
use crate::limits::RECOVERY_MISSING_FILES_MAX;
use cluster::record::{Header, Meaning, Salt, Seq};
use cluster::slot::{GROUPS_WITH_PINNED, Group};
use std::fs::File;
use std::path::{Path, PathBuf};

/// Content of a log or snapshot file.
#[derive(Clone, Debug)]
pub(super) struct FileSurvey {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    /// `None` if the header is damaged or the file is missing.
    pub(super) salt: Option<Salt>,
    pub(super) bytes: u64,
    pub(super) pieces: Vec<Piece>,
    /// How far the file was synced, according to its `Synced` records.
    pub(super) synced: u64,
    pub(super) cut: Option<Cut>,
    /// Valid control records with their positions.
    pub(super) controls: Vec<(Spot, Header)>,
    /// Last record of each group.
    pub(super) last: Vec<(Group, Seq)>,
    /// Whether the record that closes a snapshot is the last one.
    pub(super) closed: bool,
    /// Whether nothing was ever written to the file.
    pub(super) blank: bool,
    /// First segment needed by this snapshot; 0 if unknown.
    pub(super) log_from: u64,
}

/// Position of a record in a file: offset of its frame, and index in the frame.
pub(super) type Spot = (u64, usize);

/// A section of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    /// Complete frames, up to `to`.
    Frames { from: u64, to: u64 },
    /// Unreadable data that was written once.
    Damage { at: u64 },
}

/// Consecutive frames, and what ends them.
struct Run {
    from: u64,
    to: u64,
    end: End,
    frames: u64,
    controls: Vec<(Spot, Header)>,
    last: Vec<Seq>,
    synced: u64,
    closed: bool,
    log_from: u64,
}

impl FileSurvey {
    /// A file that is missing or has a damaged header.
    pub(super) fn lost(path: PathBuf, number: u64) -> FileSurvey {
        FileSurvey {
            number,
            path,
            salt: None,
            bytes: 0,
            pieces: vec![Piece::Damage { at: 0 }],
            synced: 0,
            cut: None,
            controls: Vec::new(),
            last: Vec::new(),
            closed: false,
            blank: false,
            log_from: 0,
        }
    }

    /// Offsets of all damage, in order.
    pub(super) fn damages(&self) -> impl Iterator<Item = u64> {
        self.pieces.iter().filter_map(|piece| match piece {
            Piece::Frames { .. } => None,
            Piece::Damage { at } => Some(*at),
        })
    }

    /// Whether this is a valid snapshot: complete and undamaged.
    pub(super) fn is_whole(&self) -> bool {
        self.closed && self.cut.is_none() && self.damages().next().is_none()
    }
}

/// Examines one file. `last` means that no log file follows, so that it may end with an interrupted
/// write.
pub(super) fn survey(
    path: &Path,
    number: u64,
    sort: Sort,
    last: bool,
) -> Result<FileSurvey, RecoveryError> {
    let failed = |error| RecoveryError::io(path, error);
    let file = File::open(path).map_err(failed)?;
    let bytes = file.metadata().map_err(failed)?.len();
    let lost = FileSurvey { bytes, ..FileSurvey::lost(path.to_owned(), number) };
    let found = match FileHeader::read(&file, sort).map_err(failed)? {
        Ok(found) => found,
        Err(NoHeader::Version(version)) => {
            return Err(RecoveryError::Version { path: path.to_owned(), version });
        }
        Err(NoHeader::Blank) => {
            return Ok(FileSurvey { blank: blank(&file, bytes).map_err(failed)?, ..lost });
        }
        // The file was truncated before its header was complete, so it cannot have contained a
        // frame.
        Err(NoHeader::Damaged) => return Ok(FileSurvey { blank: bytes < HEADER_BYTES, ..lost }),
    };
    if found.number != number {
        // A file gets its new number before its new header.
        return Ok(FileSurvey { blank: found.number < number, ..lost });
    }
    let mut stream = FrameStream::new(file, found.salt, HEADER_BYTES, bytes);
    let runs = runs(&mut stream, bytes).map_err(failed)?;
    let salt = Some(found.salt);
    let mut out = FileSurvey { salt, pieces: Vec::new(), ..lost };
    out.synced = runs.iter().map(|run| run.synced).max().unwrap_or(0);
    judge(&mut out, &runs, last)?;
    Ok(out)
}

/// Whether a file without a header is empty apart from that.
fn blank(file: &File, bytes: u64) -> std::io::Result<bool> {
    use std::io::Read;
    let mut reader = std::io::BufReader::with_capacity(64 * 1024, file.take(bytes));
    let mut chunk = [0; 4096];
    loop {
        match reader.read(&mut chunk)? {
            0 => return Ok(true),
            read if chunk[..read].iter().any(|&byte| byte != 0) => return Ok(false),
            _ => {}
        }
    }
}

/// All sections of complete frames in a file, including those after damage.
fn runs(stream: &mut FrameStream, bytes: u64) -> std::io::Result<Vec<Run>> {
    let mut found = Vec::new();
    loop {
        let run = run(stream)?;
        let (to, unknown) = (run.to, matches!(run.end, End::Unknown(_)));
        found.push(run);
        if unknown {
            return Ok(found);
        }
        let Some(next) = stream.find_frame(to + 1)? else { return Ok(found) };
        stream.resume(next, bytes);
    }
}

fn run(stream: &mut FrameStream) -> std::io::Result<Run> {
    let from = stream.offset();
    let last = vec![Seq(0); usize::from(GROUPS_WITH_PINNED)];
    let (controls, end) = (Vec::new(), End::Clean);
    let (to, frames, synced, closed, log_from) = (from, 0, 0, false, 0);
    let mut run = Run { from, to, end, frames, controls, last, synced, closed, log_from };
    loop {
        match stream.next_frame()? {
            Ok((at, frame)) => {
                run.frames += 1;
                run.closed = false;
                for (i, record) in frame.records().enumerate() {
                    run.note((at, i), &record.header, record.payload);
                }
            }
            Err(end) => {
                (run.to, run.end) = (stream.offset(), end);
                return Ok(run);
            }
        }
    }
}

impl Run {
    fn note(&mut self, at: Spot, header: &Header, payload: &[u8]) {
        let group = usize::from(header.group.number());
        match header.kind.meaning() {
            Meaning::Note => {
                let offset = payload.try_into().map(u64::from_le_bytes).unwrap_or(0);
                self.synced = self.synced.max(offset);
                self.closed = offset == at.0;
                self.log_from = header.seq.0.saturating_sub(1);
            }
            Meaning::Data => {
                self.last[group] = self.last[group].max(header.seq);
            }
            Meaning::Base | Meaning::Forget => {
                self.last[group] = self.last[group].max(header.seq);
                self.controls.push((at, *header));
            }
        }
    }
}

/// Decides which sections count, and what is between them.
fn judge(out: &mut FileSurvey, runs: &[Run], last: bool) -> Result<(), RecoveryError> {
    let mut table = vec![Seq(0); usize::from(GROUPS_WITH_PINNED)];
    let mut counted = 0;
    for (i, run) in runs.iter().enumerate() {
        counted = i + 1;
        out.pieces.push(Piece::Frames { from: run.from, to: run.to });
        out.controls.extend_from_slice(&run.controls);
        table.iter_mut().zip(&run.last).for_each(|(all, seq)| *all = (*all).max(*seq));
        let broken = match run.end {
            End::Clean => 0,
            End::Broken { bytes } => bytes,
            End::Unknown(error) => {
                let path = out.path.clone();
                return Err(RecoveryError::Unknown { path, offset: run.to, error });
            }
        };
        let behind = &runs[i + 1..];
        if behind.is_empty() && broken == 0 && run.to >= out.synced {
            break;
        }
        if last && run.to >= out.synced {
            let end = behind.last().map_or(0, |run| run.to).max(run.to + broken);
            let frames = behind.iter().map(|run| run.frames).sum();
            let (path, offset) = (out.path.clone(), run.to);
            out.cut = Some(Cut { path, offset, bytes: end - offset, frames });
            break;
        }
        out.pieces.push(Piece::Damage { at: run.to });
    }
    out.closed = runs[counted - 1].closed && counted == runs.len();
    out.log_from = runs[counted - 1].log_from;
    let group = |(i, seq)| Group::from_number(i as u16).map(|group| (group, seq));
    out.last = table.into_iter().enumerate().filter(|(_, s)| s.0 > 0).filter_map(group).collect();
    Ok(())
}

/// The log files in order, including missing ones between them, followed by unused files.
pub(super) fn survey_log(
    dir: &Path,
    threads: usize,
    seen: &(dyn Fn(u64) + Sync),
) -> Result<(Vec<FileSurvey>, Vec<PathBuf>), RecoveryError> {
    let mut listed =
        header::list(dir, Sort::Segment).map_err(|error| RecoveryError::io(dir, error))?;
    let mut blank = Vec::new();
    let mut tail = None;
    while let Some((number, path)) = listed.last() {
        let found = survey(path, *number, Sort::Segment, true)?;
        if !found.blank {
            tail = Some(found);
            break;
        }
        blank.extend(listed.pop().map(|(_, path)| path));
    }
    listed.pop();
    let found = super::parallel(threads, &listed, &|(number, path): &(u64, PathBuf)| {
        let found = survey(path, *number, Sort::Segment, false)?;
        seen(found.bytes);
        Ok(found)
    })?;
    let mut files: Vec<FileSurvey> = Vec::new();
    for file in found.into_iter().chain(tail) {
        if let Some(before) = files.last().map(|before| before.number) {
            files.extend(missing(dir, before + 1, file.number));
        }
        files.push(file);
    }
    Ok((files, blank))
}

/// Segments that should exist, as missing files.
fn missing(dir: &Path, from: u64, to: u64) -> impl Iterator<Item = FileSurvey> {
    let lost = |number| FileSurvey::lost(dir.join(Sort::Segment.name(number)), number);
    (from..to).take(RECOVERY_MISSING_FILES_MAX).map(lost)
}

/// Adds the segments missing at the start of the log, according to the valid snapshots.
pub(super) fn complete_log(dir: &Path, log: &mut Vec<FileSurvey>, snapshots: &[FileSurvey]) {
    let from = log_from(snapshots);
    if from > 0 {
        let first = log.first().map_or(from + 1, |file| file.number);
        log.splice(..0, missing(dir, from, first));
    }
}

/// First segment needed by the valid snapshots; 0 if unknown.
pub(super) fn log_from(snapshots: &[FileSurvey]) -> u64 {
    snapshots.iter().filter(|file| file.is_whole()).map(|file| file.log_from).max().unwrap_or(0)
}

/// All snapshots, oldest first.
pub(super) fn survey_snapshots(
    dir: &Path,
    threads: usize,
    seen: &(dyn Fn(u64) + Sync),
) -> Result<Vec<FileSurvey>, RecoveryError> {
    let listed =
        header::list(dir, Sort::Snapshot).map_err(|error| RecoveryError::io(dir, error))?;
    super::parallel(threads, &listed, &|(number, path): &(u64, PathBuf)| {
        let found = survey(path, *number, Sort::Snapshot, false)?;
        seen(found.bytes);
        Ok(found)
    })
}
