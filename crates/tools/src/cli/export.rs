//! `crabcache export`: converts a backup to an RDB file. A running node or cluster is first backed
//! up to a temporary file.

mod rdb_file;

use super::SharedCheck;
use super::backup::download::{Download, Source};
use super::backup::sections::Section;
use super::backup::{BackupFailure, Progress};
use super::client::ServerOptions;
use super::completeness::{Evidence, Policy};
use super::files::{Output, Temporary, is_standard, report_on, with_input};
use super::migrate::{FileSource, MigrateError, Report, exit_code, indexes_left_behind};
use clap::Args;
use cluster::database::Database;
use crabcache_wal::wal::backup::{DatabaseMap, KeyFile, Renumbering};
use rdb_file::{Flavor, RdbFile};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Options of `export`.
#[derive(Args, Debug)]
pub(super) struct ExportOptions {
    /// RDB file to write, or - for standard output.
    #[arg(long, value_name = "FILE")]
    rdb: PathBuf,
    /// Export this backup, or - for standard input, instead of a running node or cluster.
    #[arg(long, value_name = "FILE", conflicts_with = "address")]
    from: Option<PathBuf>,
    #[command(flatten)]
    server: ServerOptions,
    /// The server that will load the file.
    #[arg(long = "for", value_name = "SERVER", default_value = "any")]
    flavor: Flavor,
    /// Export only keys that match this pattern, such as 'user:*', and no function libraries.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Export only this database [default: all].
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Give a database another number, such as 16=0 for the standalone port. May be repeated.
    #[arg(long, value_name = "FROM=TO")]
    map: Vec<Renumbering>,
    /// Accept a backup that has only one node's part of a cluster's data, or a standby that may
    /// lack data.
    #[arg(long)]
    allow_partial: bool,
    /// Overwrite the file if it exists.
    #[arg(long)]
    replace: bool,
    /// Maximum read rate from the nodes in MiB per second; 0 means no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Exports. The exit code is 0 if the file has all selected keys and libraries, unchanged.
pub(super) fn run(options: &ExportOptions, load: SharedCheck<'_>) -> ExitCode {
    exit_code(export(options, load))
}

fn export(options: &ExportOptions, load: SharedCheck<'_>) -> Result<bool, MigrateError> {
    let mut map = DatabaseMap::new(None, &options.map)?;
    map.keep_standalone();
    let source = options.from.as_ref().and_then(|path| path.canonicalize().ok());
    if source.is_some() && source == options.rdb.canonicalize().ok() {
        return Err(MigrateError::Usage("--rdb would overwrite the file of --from".into()));
    }
    let output = Output::create(&options.rdb, options.replace)?;
    let mut report = Report::with_verb("exported");
    if let Some(from) = &options.from {
        with_input(from, |path| {
            convert(options, &map, &verify(options, path)?, &output, &mut report, load)
        })?;
    } else {
        let backup = back_up(options, &mut report);
        let backup = backup.map_err(|error| MigrateError::Fatal(error.to_string()))?;
        convert(options, &map, &verify(options, &backup.path())?, &output, &mut report, load)?;
    }
    let headline = format!("exported to {}: {} keys", output.finish()?.display(), report.copied);
    Ok(report.conclude_with(&headline, options.quiet, &|line| report_on(&options.rdb, line)))
}

/// Backs the server up beside the output, since the directory for temporary files may be small.
fn back_up(options: &ExportOptions, report: &mut Report) -> Result<Temporary, BackupFailure> {
    let mut backup = Temporary::new(options.rdb.parent().filter(|_| !is_standard(&options.rdb)))?;
    let target = options.server.target();
    let mut source = Source::everything(&target)?;
    let (appendix, refusals) = source.sections(&[Section::Users, Section::Settings])?;
    if options.pattern.is_none() {
        refusals.iter().for_each(|refusal| report.problem(refusal.to_string()));
    }
    let Temporary { file, name } = &mut backup;
    let download = Download::new(file, name, appendix, options.rate, options.quiet);
    if let (_, Some(warning)) = source.copy(download, Policy::of(options.allow_partial))? {
        report.note(warning);
    }
    Ok(backup)
}

fn verify(options: &ExportOptions, backup: &Path) -> Result<KeyFile, MigrateError> {
    let mut progress = Progress::new(options.quiet, "verified");
    Ok(KeyFile::verify_own(backup, &mut |bytes| progress.report(bytes))?)
}

fn convert(
    options: &ExportOptions,
    map: &DatabaseMap,
    file: &KeyFile,
    output: &Output,
    report: &mut Report,
    load: SharedCheck<'_>,
) -> Result<(), MigrateError> {
    let routes = routes(options.db, map, file, report)?;
    let evidence = Evidence::of_file(&file.contents, options.db);
    report.check_source(evidence, options.allow_partial);
    if file.contents.appendix.functions.is_none() {
        report.note("the backup was made without function libraries".into());
    }
    report.note("an RDB file holds no users or settings; ACL LIST shows the users".into());
    let indexes = file.contents.appendix.indexes.iter().flat_map(|all| all.definitions());
    let names = indexes.map(|((database, name), _)| (database.number().into(), name.as_slice()));
    let selected = names.filter(|(number, _)| options.db.is_none_or(|it| it == *number));
    indexes_left_behind(selected).into_iter().for_each(|line| report.note(line));

    let (pattern, quiet) = (options.pattern.as_deref(), options.quiet);
    let mut target = RdbFile::new(output, options.flavor, report, load)?;
    FileSource { file, routes, pattern, rate: 0, quiet }.send(&mut target)?;
    target.finish()?;
    report.note_pattern(pattern);
    Ok(())
}

/// For each database of the backup that is exported, its number in the RDB file.
fn routes(
    chosen: Option<u64>,
    map: &DatabaseMap,
    file: &KeyFile,
    report: &mut Report,
) -> Result<BTreeMap<u64, u64>, MigrateError> {
    let all = file.contents.databases.iter().copied();
    let selected = all.filter(|number| chosen.is_none_or(|it| it == *number));
    let sources = map.sources(selected, Database::SPREAD)?;
    if let Some(number) = chosen.filter(|_| sources.is_empty()) {
        return Err(MigrateError::Usage(format!("--db: database {number} has no keys")));
    }
    if sources.contains_key(&Database::STANDALONE) {
        let advice = "start the server with `--databases 17`, or export with --map 16=N";
        report.note(format!("the file has database 16: {advice}"));
    }
    Ok(sources.into_iter().map(|(to, from)| (from, to.number().into())).collect())
}
