//! Repairs a damaged log on an operator's request. Damaged files are renamed, never deleted.

use super::damage::{self, Cut, RecoveryError};
use super::header::{self, FileHeader, HEADER_BYTES, Sort};
use super::stream::FrameStream;
use super::survey::{self, FileSurvey, Piece};
use super::{BadPayload, Outcome, Recovered, Target};
use cluster::record::frame::FrameWriter;
use cluster::record::{Epoch, GroupTime, Header, Kind, Meaning, Salt, Seq};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::folder;
use crabcache_protocol::command::effect::Effect;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

/// What a repair may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Repair {
    /// Only report what would be done.
    pub dry_run: bool,
    /// Make a damaged log usable: replace each damaged or missing file by one with its readable
    /// frames, and drop everything after a gap in a group.
    pub force: bool,
}

/// A step of a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// None without force, because there is damage at this place.
    NeedsForce(PathBuf, u64),
    /// Cut the torn end off the last file.
    Cut(Cut),
    /// Delete an unused last file.
    Remove(PathBuf),
    /// Rename a file that is damaged or has no complete header.
    Aside {
        /// The old path.
        from: PathBuf,
        /// The new path.
        to: PathBuf,
    },
    /// Write the readable frames of a damaged file to its old place.
    Salvage(PathBuf),
    /// Drop what this many groups have after their last good record, by an entry in this file.
    GiveUp(PathBuf, usize),
}

/// Repairs the log in `dir` and its snapshots. No node may be using them. With force, a node can
/// start afterwards.
///
/// # Errors
/// When a file cannot be read or changed, or needs a newer version.
pub fn repair(dir: &Path, how: Repair) -> Result<Vec<Action>, RecoveryError> {
    let snapshots = survey::survey_snapshots(&header::snapshots_beside(dir), 1, &|_| ())?;
    let (mut log, blank) = survey::survey_log(dir, 1, &|_| ())?;
    survey::complete_log(dir, &mut log, &snapshots);
    if how.force && !how.dry_run {
        crate::wal::intact::remove(dir).map_err(|error| RecoveryError::io(dir, error))?;
    }
    let mut done = Vec::new();
    for file in log.iter() {
        let Some(at) = file.damages().next() else { continue };
        if how.force {
            replace(file, how, &mut done)?;
        } else {
            done.push(Action::NeedsForce(file.path.clone(), at));
        }
    }
    for (i, file) in snapshots.iter().enumerate().filter(|(_, file)| !file.is_whole()) {
        // A damaged snapshot that a later one replaces is not needed.
        let needless =
            snapshots[i + 1..].iter().any(FileSurvey::is_whole) && !is_missed(dir, file)?;
        if needless || how.force {
            move_aside(&file.path, how, &mut done)?;
        } else {
            let at = file.damages().next().unwrap_or(file.bytes);
            done.push(Action::NeedsForce(file.path.clone(), at));
        }
    }
    let sound = log.last().filter(|file| file.damages().next().is_none());
    if let Some(cut) = sound.and_then(|file| file.cut.clone()) {
        if !how.dry_run {
            damage::cut_tail(&cut).map_err(|error| RecoveryError::io(&cut.path, error))?;
        }
        done.push(Action::Cut(cut));
    }
    for path in blank {
        let failed = |error| RecoveryError::io(&path, error);
        if !damage::is_blank(&path).map_err(failed)? {
            move_aside(&path, how, &mut done)?;
            continue;
        }
        if !how.dry_run {
            damage::remove_blank(std::slice::from_ref(&path)).map_err(failed)?;
        }
        done.push(Action::Remove(path));
    }
    if how.force {
        give_up(dir, how, &mut done)?;
    } else if !done.iter().any(|action| matches!(action, Action::NeedsForce(..))) {
        // Even undamaged files may lack records.
        let broken = check(dir)?.corrupt;
        let place = |bad: &super::Corrupt| Action::NeedsForce(bad.path.clone(), bad.offset);
        done.extend(broken.iter().map(place));
        done.dedup();
    }
    Ok(done)
}

/// Whether a group may need data from a damaged snapshot, since later snapshots need not contain
/// all groups.
fn is_missed(dir: &Path, file: &FileSurvey) -> Result<bool, RecoveryError> {
    let found = check(dir)?;
    Ok(!found.unsaved.is_empty() || found.corrupt.iter().any(|bad| bad.path == file.path))
}

/// Replaces a log file by its readable frames.
fn replace(file: &FileSurvey, how: Repair, done: &mut Vec<Action>) -> Result<(), RecoveryError> {
    let aside = damage::aside(&file.path);
    if file.path.exists() {
        move_aside(&file.path, how, done)?;
    }
    if !how.dry_run {
        salvage(file, &aside).map_err(|error| RecoveryError::io(&file.path, error))?;
    }
    done.push(Action::Salvage(file.path.clone()));
    Ok(())
}

fn move_aside(from: &Path, how: Repair, done: &mut Vec<Action>) -> Result<(), RecoveryError> {
    let to = damage::aside(from);
    if !how.dry_run {
        rename(from, &to)?;
    }
    done.push(Action::Aside { from: from.to_owned(), to });
    Ok(())
}

/// Revokes the records after a gap in each incomplete group, so that the log is consistent again. A
/// dry run reports this for the unchanged log.
fn give_up(dir: &Path, how: Repair, done: &mut Vec<Action>) -> Result<(), RecoveryError> {
    let found = check(dir)?;
    if found.corrupt.is_empty() {
        return Ok(());
    }
    let path = dir.join(Sort::Segment.name(found.segment_next));
    if !how.dry_run {
        write_truncates(&path, &found).map_err(|error| RecoveryError::io(&path, error))?;
    }
    done.push(Action::GiveUp(path, found.corrupt.len()));
    Ok(())
}

fn write_truncates(path: &Path, found: &Outcome) -> std::io::Result<()> {
    let temporary = path.with_extension("salvage");
    let salt = Salt::new((clock::random_u64() as u32).max(1));
    let salt = salt.ok_or(std::io::ErrorKind::InvalidData)?;
    let header = FileHeader { salt, number: found.segment_next, created_ms: clock::now().0 };
    let mut bytes = header.bytes(Sort::Segment);
    let mut frame = FrameWriter::begin(&mut bytes, salt);
    for corrupt in &found.corrupt {
        let standing = found.groups.iter().find(|(group, _)| *group == corrupt.group);
        let Recovered { epoch, seq, time } = standing.map_or_else(Recovered::default, |(_, s)| *s);
        let header = Header { kind: Kind::Truncate, group: corrupt.group, epoch, seq, time };
        // A thousand short records always fit.
        let _ = frame.push(header, &[]);
    }
    frame.finish();
    let mut out = folder::private_file().open(&temporary)?;
    out.write_all(&bytes)?;
    out.sync_all()?;
    fs::rename(&temporary, path)?;
    damage::sync_folder(path)
}

/// Reports what a start would find, including undecodable payloads. Never writes.
///
/// # Errors
/// As [`super::recover`].
pub fn check(dir: &Path) -> Result<Outcome, RecoveryError> {
    super::recover(dir, 1, &Checker, &|_| ())
}

/// Accepts the same payloads as the engine.
struct Checker;

impl Target for Checker {
    fn apply(&self, group: Group, mut payload: &[u8], _: GroupTime) -> Result<(), BadPayload> {
        while !payload.is_empty() {
            let effect = Effect::decode(&mut payload).map_err(|_| BadPayload)?;
            if effect.key().is_some_and(|key| group.database().group_of(key) != group) {
                return Err(BadPayload);
            }
        }
        Ok(())
    }

    fn forget(&self, _: Group) {}

    fn set_log(&self, _: Group, _: Epoch, _: Seq, _: GroupTime) {}
}

fn rename(from: &Path, to: &Path) -> Result<(), RecoveryError> {
    let moved = fs::rename(from, to).and_then(|()| damage::sync_folder(to));
    moved.map_err(|error| RecoveryError::io(from, error))
}

/// Writes the complete frames of `file`, which was renamed to `aside`, to its old place.
fn salvage(file: &FileSurvey, aside: &Path) -> std::io::Result<()> {
    let temporary = file.path.with_extension("salvage");
    let mut out = folder::private_file().open(&temporary)?;
    // Without a salt, no frame of the file can be recognised, and any salt will do.
    let salt = file.salt.or_else(|| Salt::new(1)).ok_or(std::io::ErrorKind::InvalidData)?;
    let created_ms = 0;
    let header = FileHeader { salt, number: file.number, created_ms };
    out.write_all(&header.bytes(Sort::Segment))?;
    if file.salt.is_some() {
        let source = File::open(aside)?;
        let mut stream = FrameStream::new(source, salt, HEADER_BYTES, HEADER_BYTES);
        for piece in &file.pieces {
            let Piece::Frames { from, to } = *piece else { continue };
            stream.resume(from, to);
            while stream.offset() < to {
                let Ok((_, frame)) = stream.next_frame()? else {
                    return Err(std::io::ErrorKind::InvalidData.into());
                };
                // Offsets differ in the new file.
                if frame.records().any(|record| record.header.kind.meaning() != Meaning::Note) {
                    out.write_all(frame.bytes())?;
                }
            }
        }
    }
    out.sync_all()?;
    fs::rename(&temporary, &file.path)?;
    damage::sync_folder(&file.path)
}
