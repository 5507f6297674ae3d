//! `crabcache restore`: creates a data directory from a backup, or from the files of Redis or
//! Valkey. `wal::backup` knows the file formats.

use super::backup::sections::{self, Section};
use super::backup::{Progress, describe};
use super::completeness::{self, Evidence, Policy};
use super::files::{Output, is_standard, with_input};
use super::migrate::{FileSource, MigrateError, Outcome, Report, Sink, exit_code};
use super::{Product, SharedCheck};
use clap::Args;
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_protocol::command::types::streams::PRODUCER_ID_TOO_LONG;
use crabcache_wal::wal::backup::{
    self, BackupError, DatabaseMap, DirectoryWriter, KeyFile, Renumbering, StoredKey,
    describe_sources, library_name, loses_producers,
};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Options of `restore`.
#[derive(Args, Debug)]
pub(super) struct RestoreOptions {
    /// Backup file written by `crabcache backup`, or - for standard input.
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
    /// Restore a truncated or corrupt append-only file up to the damage. The exit code is still 1.
    #[arg(long, requires = "rdb", conflicts_with = "from")]
    allow_truncated: bool,
    /// Exit with 0 although the backup is of one node of a cluster, or of an incomplete standby.
    #[arg(long, conflicts_with = "rdb")]
    allow_partial: bool,
    /// Accept a backup that was made without these, or leave them out of --rdb. Separated by
    /// commas.
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    without: Vec<Section>,
    /// Data directory to create. It must be empty or not exist.
    #[arg(long, value_name = "DIR", required_unless_present = "verify_only")]
    data_dir: Option<PathBuf>,
    /// Also write the backup's users to this new file outside --data-dir, for server.acl_file.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["rdb", "verify_only"])]
    acl_file: Option<PathBuf>,
    /// Verify that the backup file is intact and complete, without restoring it.
    #[arg(long, conflicts_with = "data_dir")]
    verify_only: bool,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Restores or verifies. The exit code is 0 if the file is complete and nothing is left behind.
pub(super) fn run(options: &RestoreOptions, check_library: SharedCheck<'_>) -> ExitCode {
    exit_code(match (&options.from, &options.rdb, &options.data_dir) {
        (Some(from), ..) => with_input(from, |path| from_backup(options, from, path)),
        (None, Some(rdb), Some(directory)) => {
            with_input(rdb, |path| from_redis(options, path, directory, check_library))
        }
        (None, ..) => Err(MigrateError::Usage("--rdb needs --data-dir".into())),
    })
}

/// A backup already has the form of a snapshot, so it is copied as a whole.
fn from_backup(options: &RestoreOptions, name: &Path, from: &Path) -> Result<bool, MigrateError> {
    KeyFile::check_backup(from)?;
    let mut progress = Progress::new(options.quiet, "verified");
    let mut seen = |bytes| progress.report(bytes);
    let users =
        options.acl_file.as_ref().map(|path| write_users(from, path, &mut seen)).transpose()?;
    let facts = match &options.data_dir {
        Some(directory) => backup::restore(from, directory, &mut seen)?,
        None => backup::verify(from, &mut seen)?,
    };
    let mut report = Report::with_verb("restored");
    let evidence = Evidence::of_backup(&facts);
    report.check_source(evidence, options.allow_partial);
    let needed: &[Section] = match options.data_dir {
        Some(_) => &[Section::Functions],
        None => &[Section::Functions, Section::Users],
    };
    if let Some(line) = sections::missing(&facts.appendix, needed, &options.without) {
        report.problem(line);
    }
    let is_whole = completeness::check_source(evidence, Policy::Reject).is_ok()
        && sections::missing(&facts.appendix, needed, &[]).is_none();
    let outcome = match &options.data_dir {
        Some(directory) => format!("restored to {}", directory.display()),
        None if is_whole => format!("{} is complete", name.display()),
        None => format!("{} is intact", name.display()),
    };
    if let Some(directory) = options.data_dir.as_ref().filter(|_| !report.is_complete()) {
        report.problem(format!(
            "all that the backup has is restored, and a node can start from {}",
            directory.display()
        ));
    }
    let import = format!("crabcache import {} --no-keys", name.display());
    if let Some(users) = users {
        report.note(format!("set server.acl_file to {}", users.finish()?.display()));
    } else if options.data_dir.is_some() && facts.appendix.users.is_some() {
        report.note(format!("`{import} --users` restores the users"));
    }
    if options.data_dir.is_some() && facts.appendix.settings.is_some() {
        report.note(format!("`{import} --settings` restores the cluster settings"));
    }
    Ok(report.conclude(&format!("{outcome}: {}", describe(&facts)), options.quiet))
}

/// Writes the users of a backup to an ACL file, which the caller finishes.
fn write_users(from: &Path, to: &Path, seen: &mut dyn FnMut(u64)) -> Result<Output, MigrateError> {
    let usage = |reason: &str| MigrateError::Usage(format!("--acl-file: {reason}"));
    if is_standard(to) || to.exists() {
        return Err(usage("name a file that does not exist yet"));
    }
    let users = backup::verify(from, seen)?.appendix.users;
    let users = users.ok_or_else(|| usage("the backup has no users"))?;
    let mut output = Output::create(to, false)?;
    for (name, rules) in users {
        writeln!(output.file, "user {name} {rules}").map_err(BackupError::io(to))?;
    }
    Ok(output)
}

fn from_redis(
    options: &RestoreOptions,
    from: &Path,
    path: &Path,
    check_library: SharedCheck<'_>,
) -> Result<bool, MigrateError> {
    let map = DatabaseMap::new(options.db, &options.map)?;
    DirectoryWriter::check(path)?;
    let mut progress = Progress::new(options.quiet, "verified");
    let mut seen = |bytes| progress.report(bytes);
    let mut file = KeyFile::verify_redis(from, options.allow_truncated, &mut seen)?;
    sections::leave_out(&mut file.contents, &options.without);
    let (contents, mut report) = (&file.contents, Report::with_verb("restored"));
    let sources = map.sources(contents.live_keys.keys().copied(), Database::SPREAD)?;
    match map.omission(&contents.live_keys) {
        Some(reason) if sources.is_empty() => {
            return Err(MigrateError::Fatal(format!("{}: not restored: {reason}", from.display())));
        }
        Some(reason) => report.omit(&format!("{reason}; restore again to an empty directory")),
        None => {}
    }
    describe_sources(&sources).into_iter().for_each(|line| report.note(line));
    let route = |number: &u64| Some((*number, map.target(*number)?.number().into()));
    let routes = contents.databases.iter().filter_map(route).collect();
    let mut target = Directory { writer: DirectoryWriter::create(path)?, report, check_library };
    FileSource { file: &file, routes, pattern: None, rate: 0, quiet: options.quiet }
        .send(&mut target)?;

    let Directory { writer, mut report, .. } = target;
    if contents.redis_indexes.has_undecoded || !contents.redis_indexes.entries.is_empty() {
        report.problem("to accept the loss of the search indexes, add --without indexes".into());
    }
    let numbers = sources.iter().flat_map(|(to, from)| [u64::from(to.number()), *from]);
    let identity: Vec<_> = numbers.chain(contents.checksum).collect();
    let mut refused = |database, name: &[u8], kind: &str, reason: &str| {
        report.database = sources.get(&database).copied().unwrap_or(0);
        report.fail(name, kind, reason);
    };
    let facts = writer.finish(&identity, &mut refused, &mut seen)?;
    let headline = format!("restored to {}: {}", path.display(), describe(&facts));
    Ok(report.conclude(&headline, options.quiet))
}

/// A data directory as a target.
struct Directory<'a> {
    writer: DirectoryWriter,
    report: Report,
    check_library: SharedCheck<'a>,
}

impl Sink for Directory<'_> {
    fn add(&mut self, database: u64, key: StoredKey) -> Result<(), MigrateError> {
        let database = u8::try_from(database).ok().and_then(Database::new);
        let Some(database) = database else { unreachable!("the routes lead to databases") };
        let outcome = match &key.payload {
            _ if key.deadline_ms.is_some_and(|deadline| deadline <= clock::now().0) => {
                Outcome::Gone
            }
            Err(reason) => Outcome::Failed(reason.clone()),
            Ok(payload) => {
                self.writer.add(database, &key.name, payload, key.deadline_ms)?;
                if loses_producers(payload, clock::now().0) {
                    self.report.omit(&format!("some IDMP IDs: {PRODUCER_ID_TOO_LONG}"));
                }
                Outcome::Copied
            }
        };
        self.report.record_key(&key, outcome)
    }

    fn add_library(&mut self, code: &[u8]) -> Result<(), MigrateError> {
        match completeness::check_library(code, &[Product::CrabCache], self.check_library) {
            Ok(_) => {
                self.writer.add_library(code);
                self.report.libraries += 1;
            }
            Err(text) => {
                self.report.omit(&format!("function libraries {}: {text}", library_name(code)))
            }
        }
        Ok(())
    }

    fn report(&mut self) -> &mut Report {
        &mut self.report
    }
}
