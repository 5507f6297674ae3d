//! `crabcache restore`: creates a data directory from a backup, or from the files of Redis or
//! Valkey. `wal::backup` knows the file formats.

use super::WRONG_USE;
use super::backup::{Progress, describe, fail, say};
use crate::wal::backup::{self, BackupError, DatabaseMap, Imported, Renumbering, describe_sources};
use clap::Args;
use cluster::database::{Database, name_databases};
use cluster::group_set::GroupSet;
use cluster::slot::{GROUPS, Group};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Options of `restore`.
#[derive(Args, Debug)]
pub(super) struct RestoreOptions {
    /// Backup file written by `crabcache backup`.
    #[arg(long, value_name = "FILE", required_unless_present = "rdb")]
    from: Option<PathBuf>,
    /// Data of Redis or Valkey: an RDB file such as dump.rdb, an append-only file, or an
    /// appendonlydir. Files may be gzipped.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["from", "verify_only"])]
    rdb: Option<PathBuf>,
    /// Restore only this database of --rdb, as database 0 [default: all, with their numbers].
    #[arg(long, value_name = "N", requires = "rdb", conflicts_with = "from")]
    db: Option<u64>,
    /// Give a database another number, such as 0=16 for the standalone port. Numbers above 15 need
    /// this. May be repeated.
    #[arg(long, value_name = "FROM=TO", requires = "rdb", conflicts_with = "from")]
    map: Vec<Renumbering>,
    /// Data directory to create. It must be empty or not exist.
    #[arg(long, value_name = "DIR", required_unless_present = "verify_only")]
    data_dir: Option<PathBuf>,
    /// Verify the backup file without restoring it.
    #[arg(long, conflicts_with = "data_dir")]
    verify_only: bool,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Restores or verifies. The exit code is 0 if nothing in the file is left behind.
pub(super) fn run(options: &RestoreOptions) -> ExitCode {
    let from = match (&options.from, &options.rdb, &options.data_dir) {
        (Some(from), ..) => from,
        (None, Some(rdb), Some(directory)) => return import(options, rdb, directory),
        // The parser of the options allows no other case.
        (None, ..) => return ExitCode::from(WRONG_USE),
    };
    let mut progress = Progress::new(options.quiet, "verified");
    let mut seen = |bytes| progress.report(bytes);
    let (result, outcome) = match &options.data_dir {
        Some(directory) => (
            backup::restore(from, directory, &mut seen),
            format!("restored to {}", directory.display()),
        ),
        None => (backup::verify(from, &mut seen), format!("{} is complete", from.display())),
    };
    let facts = match result {
        Ok(facts) => facts,
        Err(error) => return fail(&error),
    };
    if !options.quiet {
        say(&format!("{outcome}: {}", describe(&facts)));
    }
    if let Some(warning) = partial_backup_warning(&facts.absent) {
        eprintln!("crabcache: {warning}");
    }
    ExitCode::SUCCESS
}

/// Warns that the backup holds only part of a cluster, if it does.
pub(super) fn partial_backup_warning(absent: &GroupSet) -> Option<String> {
    let (pinned, spread): (Vec<Group>, _) = absent.iter().partition(|one| one.is_pinned());
    let pinned: Vec<Database> = pinned.into_iter().map(Group::database).collect();
    let mut missing = Vec::new();
    if !spread.is_empty() {
        missing.push(format!("{} of the {GROUPS} groups of database 0", spread.len()));
    }
    if !pinned.is_empty() {
        missing.push(name_databases(&pinned));
    }
    (!missing.is_empty()).then(|| {
        format!(
            "this backup has only part of a cluster's data: its node did not store {}; their keys \
             are in the backups of other nodes",
            missing.join(" or ")
        )
    })
}

fn import(options: &RestoreOptions, from: &Path, directory: &Path) -> ExitCode {
    let mut progress = Progress::new(options.quiet, "read");
    let map = DatabaseMap::new(options.db, &options.map).map_err(BackupError::Map);
    let mut seen = |bytes| progress.report(bytes);
    let imported = map.and_then(|map| backup::import(from, &map, directory, &mut seen));
    let Imported { facts, databases, expired, left_behind } = match imported {
        Ok(imported) => imported,
        Err(BackupError::Map(error)) => {
            eprintln!("crabcache: {error}");
            return ExitCode::from(WRONG_USE);
        }
        Err(error) => return fail(&error),
    };
    if !options.quiet {
        say(&format!("restored to {}: {}", directory.display(), describe(&facts)));
        describe_sources(&databases).iter().for_each(|line| say(line));
        if expired > 0 {
            say(&format!("already expired: {expired} keys"));
        }
    }
    left_behind.iter().for_each(|line| eprintln!("crabcache: not restored: {line}"));
    if left_behind.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
