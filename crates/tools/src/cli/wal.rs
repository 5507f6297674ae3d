//! `crabcache wal`: inspects, checks and repairs the log of a stopped node. Knows no format;
//! `wal::recovery` does.

use super::WRONG_USE;
use clap::{Args, Subcommand};
use crabcache_common::folder::CONTROL_FOLDER;
use crabcache_wal::wal::recovery::inspect::inspect;
use crabcache_wal::wal::recovery::repair::{self, Action, Repair, repair};
use crabcache_wal::wal::recovery::{Outcome, RecoveryError, group_name};
use crabcache_wal::wal::{lock, segment};
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// What to do with the log.
#[derive(Debug, Subcommand)]
pub(super) enum WalCommand {
    /// Print the frames and records of one file. Changes nothing.
    Inspect {
        /// A .wal or .snap file.
        file: PathBuf,
    },
    /// Check the log and snapshots and report what recovery would find. Changes nothing; exits with
    /// 1 if there is damage.
    Verify(Verify),
    /// Truncate a torn write; with --force also drop damaged data, so that the node can start. Stop
    /// the node first. Exits with 1 if damage remains.
    Repair(RepairOptions),
}

/// Options of `verify`.
#[derive(Args, Debug)]
pub(super) struct Verify {
    /// The node's data directory, which holds wal/ and snapshots/.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Options of `repair`.
#[derive(Args, Debug)]
pub(super) struct RepairOptions {
    /// The node's data directory, which holds wal/ and snapshots/.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Only print what would be done.
    #[arg(long)]
    dry_run: bool,
    /// Move damaged files aside and keep what is readable; for each group of keys that lost a
    /// record, drop everything after the gap.
    #[arg(long)]
    force: bool,
}

/// Runs the subcommand; the exit code is 0 if nothing is wrong.
pub(super) fn run(options: WalCommand) -> ExitCode {
    let done = match options {
        WalCommand::Inspect { file } => {
            inspect(&file, &mut io::stdout().lock()).map(|()| ExitCode::SUCCESS)
        }
        WalCommand::Verify(options) => check(&options),
        WalCommand::Repair(options) => mend(&options),
    };
    done.unwrap_or_else(|error| {
        eprintln!("crabcache: {error}");
        ExitCode::FAILURE
    })
}

/// Prints a line. A closed pipe is not an error.
fn tell(line: fmt::Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{line}");
}

fn check(options: &Verify) -> Result<ExitCode, RecoveryError> {
    let dir = options.data_dir.join(segment::FOLDER);
    if !dir.is_dir() {
        eprintln!("crabcache: {} does not exist", dir.display());
        return Ok(ExitCode::from(WRONG_USE));
    }
    if lock::is_owned(&options.data_dir) {
        eprintln!(
            "crabcache: a node is using this directory: records that are being written may be \
             reported as damaged"
        );
    }
    let outcome = repair::check(&dir)?;
    let found = Found { clustered: is_clustered(&options.data_dir), outcome };
    if options.json {
        tell(format_args!("{}", json(&found)))
    } else {
        say(&found)
    }
    Ok(if found.is_well() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The result of a check.
struct Found {
    clustered: bool,
    outcome: Outcome,
}

impl Found {
    fn is_sound(&self) -> bool {
        self.outcome.is_sound() && (self.clustered || self.outcome.unsaved.is_empty())
    }

    /// Whether no action is needed. False if complete frames follow a write that was cut short,
    /// even though a power failure explains them.
    fn is_well(&self) -> bool {
        self.is_sound() && self.outcome.cut.as_ref().is_none_or(|cut| cut.frames == 0)
    }
}

/// Whether this is the folder of a cluster's node, which fetches missing data from other nodes.
fn is_clustered(data_dir: &Path) -> bool {
    data_dir.join(CONTROL_FOLDER).is_dir()
}

fn say(found: &Found) {
    let outcome = &found.outcome;
    let (files, snapshots) = (outcome.segments.len(), outcome.snapshots.len());
    tell(format_args!("{files} log files, {snapshots} snapshots, {} groups", outcome.groups.len()));
    tell(format_args!(
        "{} records to apply, {} covered by snapshots",
        outcome.applied, outcome.skipped
    ));
    if let Some(cut) = &outcome.cut {
        let (path, at) = (cut.path.display(), cut.offset);
        tell(format_args!(
            "torn write: {path} at offset {at}, {} bytes, {} frames",
            cut.bytes, cut.frames
        ));
    }
    for damage in &outcome.damages {
        tell(format_args!("DAMAGE: {} at offset {}", damage.path.display(), damage.offset));
    }
    for corrupt in &outcome.corrupt {
        let (group, why) = (group_name(corrupt.group), corrupt.why.name());
        tell(format_args!(
            "{group}: {why}, {} at offset {}",
            corrupt.path.display(),
            corrupt.offset
        ));
    }
    if !outcome.unsaved.is_empty() {
        let groups = outcome.unsaved.len();
        tell(format_args!(
            "{groups} groups were received from other nodes and are not in a snapshot yet"
        ));
    }
    tell(format_args!(
        "{}",
        match (found.is_sound(), found.is_well()) {
            (true, true) => "OK: no damage found",
            (true, false) => {
                "TRUNCATED, with complete frames after the torn write: expected after a power \
                 failure, otherwise a sign of corruption. Starting the node or running `wal \
                 repair` moves them to a separate file"
            }
            (false, _) => "DAMAGED: try wal repair --force --dry-run",
        }
    ));
}

fn json(found: &Found) -> serde_json::Value {
    let outcome = &found.outcome;
    let cut = outcome.cut.as_ref().map(|cut| {
        serde_json::json!({ "file": cut.path, "offset": cut.offset, "bytes": cut.bytes,
            "frames": cut.frames })
    });
    let damages = outcome.damages.iter().map(|damage| {
        serde_json::json!({ "file": damage.path, "offset": damage.offset,
            "snapshot": damage.snapshot })
    });
    let corrupt = outcome.corrupt.iter().map(|corrupt| {
        serde_json::json!({ "group": corrupt.group.number(), "why": corrupt.why.name(),
            "database": corrupt.group.database().number(),
            "file": corrupt.path, "offset": corrupt.offset })
    });
    serde_json::json!({
        "sound": found.is_sound(),
        "unsaved": outcome.unsaved.len(),
        "segments": outcome.segments.len(),
        "snapshots": outcome.snapshots.len(),
        "groups": outcome.groups.len(),
        "applied": outcome.applied,
        "skipped": outcome.skipped,
        "refused": outcome.refused,
        "cut": cut,
        "damages": damages.collect::<Vec<_>>(),
        "corrupt": corrupt.collect::<Vec<_>>(),
    })
}

fn mend(options: &RepairOptions) -> Result<ExitCode, RecoveryError> {
    let RepairOptions { data_dir, dry_run, force } = options;
    let dir = data_dir.join(segment::FOLDER);
    if !dir.is_dir() {
        eprintln!("crabcache: {} does not exist", dir.display());
        return Ok(ExitCode::from(WRONG_USE));
    }
    let owned = lock::take(data_dir).map_err(|error| {
        let path = data_dir.clone();
        RecoveryError::Io { path, source: error }
    })?;
    if owned.is_none() && !dry_run {
        eprintln!("crabcache: a node is using {}: stop it first", data_dir.display());
        return Ok(ExitCode::from(WRONG_USE));
    }
    let done = repair(&dir, Repair { dry_run: *dry_run, force: *force })?;
    let word = if *dry_run { "would " } else { "" };
    let damage_left = done.iter().any(|action| matches!(action, Action::NeedsForce(..)));
    for action in &done {
        match action {
            Action::NeedsForce(path, at) => tell(format_args!(
                "{} is damaged at offset {at}: use --force to repair it",
                path.display()
            )),
            Action::GiveUp(path, groups) => tell(format_args!(
                "{word}drop the records after the last valid one for {groups} groups, in {}",
                path.display()
            )),
            Action::Cut(cut) => {
                tell(format_args!(
                    "{word}truncate {} at offset {}",
                    cut.path.display(),
                    cut.offset
                ));
            }
            Action::Remove(path) => {
                tell(format_args!("{word}remove {}, which was never used", path.display()))
            }
            Action::Aside { from, to } => {
                tell(format_args!("{word}move {} to {}", from.display(), to.display()));
            }
            Action::Salvage(path) => {
                tell(format_args!("{word}write the remaining records to {}", path.display()))
            }
        }
    }
    if done.is_empty() {
        tell(format_args!("nothing to repair"));
    }
    Ok(if damage_left { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
