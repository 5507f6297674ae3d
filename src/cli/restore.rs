//! `crabcache restore`: creates a data directory from a backup, or from the files of Redis or
//! Valkey. `wal::backup` knows the file formats.

use super::WRONG_USE;
use super::backup::{Progress, describe, fail, say};
use crate::wal::backup::{self, Imported};
use clap::Args;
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
    /// Restore this database of --rdb and ignore the others [default: database 0, with exit code 1
    /// if others have keys].
    #[arg(long, value_name = "N", requires = "rdb")]
    db: Option<u64>,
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

/// Restores or verifies. The exit code is 0 if nothing is missing.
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
    match result {
        Ok(_) if options.quiet => {}
        Ok(facts) => say(&format!("{outcome}: {}", describe(&facts))),
        Err(error) => return fail(&error),
    }
    ExitCode::SUCCESS
}

fn import(options: &RestoreOptions, from: &Path, directory: &Path) -> ExitCode {
    let mut progress = Progress::new(options.quiet, "read");
    let imported = backup::import(from, options.db, directory, &mut |bytes| progress.report(bytes));
    let Imported { facts, expired, left_behind } = match imported {
        Ok(imported) => imported,
        Err(error) => return fail(&error),
    };
    if !options.quiet {
        say(&format!("restored to {}: {}", directory.display(), describe(&facts)));
        if expired > 0 {
            say(&format!("already expired: {expired} keys"));
        }
    }
    left_behind.iter().for_each(|line| eprintln!("crabcache: not restored: {line}"));
    if left_behind.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
