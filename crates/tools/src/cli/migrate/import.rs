//! `crabcache import`: writes the keys of a backup, a snapshot or an RDB file to a running node or
//! cluster. The whole file is verified before the first write.

use super::loader::Loader;
use super::report::Report;
use super::target::Target;
use super::{MigrateError, endpoint, exit_code};
use crate::cli::backup::{Progress, pace, say};
use crate::cli::client::ConnectOptions;
use crate::cli::cluster::wait::Line;
use crate::cli::restore::partial_backup_warning;
use crate::clock;
use crate::engine::glob_match;
use crate::wal::backup::{DatabaseMap, KeyFile, Renumbering, StoredKey, describe_sources};
use clap::Args;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

const BAR_CHARS: u64 = 30;

/// Options of `import`.
#[derive(Args, Debug)]
pub(in crate::cli) struct ImportOptions {
    /// A backup, a snapshot from a data directory, or an RDB file of Redis or Valkey.
    file: PathBuf,
    /// Client address of any node, or a redis:// or rediss:// URL [default: CRABCACHE_ADDRESS, or
    /// 127.0.0.1:7001].
    #[arg(long, short, alias = "to", value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    connect: ConnectOptions,
    /// Import only keys that match this pattern, such as 'user:*'.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Import only this database of the file [default: all].
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Give a database another number, such as 0=16 for the standalone port. May be repeated.
    #[arg(long, value_name = "FROM=TO")]
    map: Vec<Renumbering>,
    /// Overwrite keys and function libraries that already exist.
    #[arg(long)]
    replace: bool,
    /// Verify the file and count what would be imported, without writing.
    #[arg(long)]
    dry_run: bool,
    /// Maximum write rate in MiB per second; 0 means no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Imports. The exit code is 0 if the target then has every selected key that has not expired.
pub(in crate::cli) fn run(options: &ImportOptions) -> ExitCode {
    exit_code(import(options))
}

fn import(options: &ImportOptions) -> Result<bool, MigrateError> {
    let to = endpoint::of_address("--address", options.address.as_deref(), &options.connect)?;
    if let Some(number) = to.database.filter(|number| *number != 0) {
        let reason = format!("--address: the URL names a database: use --map FROM={number}");
        return Err(MigrateError::Usage(reason));
    }
    let mut progress = Progress::new(options.quiet, "verified");
    let file = KeyFile::verify(&options.file, &mut |bytes| progress.report(bytes))?;
    let mut loader = Loader::new(Target::connect(to)?, options.replace);
    loader.is_dry_run = options.dry_run;
    let routes = routes(options, &file, &mut loader)?;
    let (mut line, mut skipped) = (Line::new(options.quiet), 0);
    let (began_nanos, mut read) = (clock::monotonic_nanos(), 0);
    let written = file.read::<MigrateError>(&mut |key| {
        let before = loader.report.bytes;
        match routes.get(&key.database).filter(|_| matches(options, &key)) {
            Some(database) => loader.add(*database, key)?,
            None => skipped += 1,
        }
        read += 1;
        if loader.report.bytes != before || read % (file.contents.keys / 100).max(1024) == 0 {
            line.show(&bar(read, file.contents.keys));
            pace(began_nanos, loader.report.bytes, options.rate.saturating_mul(1 << 20));
        }
        Ok(())
    });
    let written = written.and_then(|()| finish(options, &file, &mut loader));
    if written.is_ok() {
        line.show(&bar(read, read));
    }
    line.end();
    if written.is_ok() && read > 0 && skipped == read {
        eprintln!("crabcache: --match selects none of the file's keys");
    }
    print(options, &loader.report, skipped);
    if let Some(warning) = partial_backup_warning(&file.contents.absent) {
        eprintln!("crabcache: {warning}");
    }
    written.map(|()| loader.report.is_complete())
}

fn matches(options: &ImportOptions, key: &StoredKey) -> bool {
    options.pattern.as_ref().is_none_or(|pattern| glob_match(pattern.as_bytes(), &key.name))
}

/// For each database of the file that is imported, its number on the target's port.
fn routes(
    options: &ImportOptions,
    file: &KeyFile,
    loader: &mut Loader,
) -> Result<BTreeMap<u64, u64>, MigrateError> {
    let (mut map, offer) = (DatabaseMap::new(None, &options.map)?, loader.target.databases()?);
    let is_chosen = |number: &u64| options.db.is_none_or(|chosen| chosen == *number);
    let chosen = || file.contents.databases.iter().copied().filter(is_chosen);
    if let Some(number) = options.db.filter(|_| chosen().next().is_none()) {
        return Err(MigrateError::Usage(format!(
            "--db: the file has no keys in database {number}"
        )));
    }
    if !file.is_rdb() {
        map.keep_standalone();
        let is_spread = |number| map.target(number).is_some_and(|it| !it.is_pinned());
        if offer.numbering.zero.is_pinned() && chosen().any(is_spread) {
            let reason =
                "--address: the standalone port cannot reach database 0: use the main port";
            return Err(MigrateError::Usage(reason.into()));
        }
    }
    let sources = map.sources(chosen(), offer.numbering.zero)?;
    describe_sources(&sources).into_iter().for_each(|line| loader.report.note(line));
    chosen().map(|number| Ok((number, offer.route(&map, number)?))).collect()
}

fn finish(
    options: &ImportOptions,
    file: &KeyFile,
    loader: &mut Loader,
) -> Result<(), MigrateError> {
    loader.flush()?;
    let libraries = if options.pattern.is_none() { &file.contents.libraries[..] } else { &[] };
    if !libraries.is_empty() {
        loader.report.note(format!("function libraries: {}", libraries.len()));
    }
    if options.dry_run {
        return Ok(());
    }
    libraries.iter().try_for_each(|code| loader.add_library(code, options.replace))?;
    loader.target.check_no_evictions(&mut loader.report)?;
    loader.target.check_no_lost_writes(&mut loader.report)
}

fn print(options: &ImportOptions, report: &Report, skipped: u64) {
    if !options.quiet {
        let verb = if options.dry_run { "would import" } else { "imported" };
        say(&format!("{verb}: {} keys", report.copied));
        for (count, what) in [
            (report.existed, "already present (--replace overwrites them)"),
            (report.gone, "already expired"),
            (skipped, "not selected"),
        ] {
            if count > 0 {
                say(&format!("{what}: {count}"));
            }
        }
        report.notes().iter().for_each(|line| say(line));
    }
    report.failures().for_each(|line| eprintln!("crabcache: {line}"));
}

fn bar(done: u64, total: u64) -> String {
    let (total, width) = (total.max(done).max(1), BAR_CHARS as usize);
    let filled = "#".repeat((done * BAR_CHARS / total) as usize);
    format!("[{filled:-<width$}] {:3} %  {done} of {total} keys", done * 100 / total)
}
