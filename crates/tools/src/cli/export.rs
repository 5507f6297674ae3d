//! `crabcache export`: converts a backup to an RDB file. A running node or cluster is first backed
//! up to a temporary file.

mod rdb_file;

use super::SharedCheck;
use super::backup::download::{Download, Source};
use super::backup::sections::{self, Section};
use super::backup::{BackupFailure, Progress};
use super::client::ServerOptions;
use super::completeness::{Evidence, Policy};
use super::files::{Output, Temporary, is_standard, report_on, with_input};
use super::migrate::{FileSource, MigrateError, Report, exit_code, indexes_left_behind};
use clap::Args;
use cluster::database::Database;
use crabcache_wal::wal::backup::{DatabaseMap, KeyFile, Renumbering, describe_sources};
use rdb_file::{Flavor, Module, RdbFile};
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
    /// The modules that this server has, separated by commas. Keys that need another one are left
    /// out, with exit code 1.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    modules: Vec<Module>,
    /// What to leave out, separated by commas. An RDB file never has users, settings or search
    /// indexes, and a source with indexes gives exit code 1 unless they are named here.
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    without: Vec<Section>,
    /// Export only keys that match this pattern, such as 'user:*'. Implies --without
    /// functions,indexes.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Export only this database [default: all].
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Give a database another number, such as 16=1. May be repeated. Database 16, which other
    /// servers lack, otherwise becomes 0 if that is empty.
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

impl ExportOptions {
    /// The sections of a backup that are not exported, and whose loss the user accepts.
    fn left_out(&self) -> Vec<Section> {
        let mut sections = [&self.without[..], &[Section::Users, Section::Settings]].concat();
        if self.pattern.is_some() {
            sections.extend([Section::Functions, Section::Indexes]);
        }
        sections
    }
}

/// Exports. The exit code is 0 if the file has all selected keys and libraries, unchanged, and the
/// server that the options describe starts from it.
pub(super) fn run(options: &ExportOptions, load: SharedCheck<'_>) -> ExitCode {
    exit_code(export(options, load))
}

fn export(options: &ExportOptions, load: SharedCheck<'_>) -> Result<bool, MigrateError> {
    let map = DatabaseMap::new(None, &options.map)?;
    if options.modules.contains(&Module::Bloom) && !options.flavor.is_redis() {
        let reason = "--modules: Valkey's module cannot load these Bloom filters, so `bloom` needs \
            --for redis";
        return Err(MigrateError::Usage(reason.into()));
    }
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
    let appendix = source.sections(&options.left_out())?;
    let Temporary { file, name } = &mut backup;
    let download = Download::new(file, name, appendix, options.rate, options.quiet);
    if let (_, Some(warning)) = source.copy(download, Policy::of(options.allow_partial))? {
        report.note(warning);
    }
    Ok(backup)
}

fn verify(options: &ExportOptions, backup: &Path) -> Result<KeyFile, MigrateError> {
    let mut progress = Progress::new(options.quiet, "verified");
    let mut file = KeyFile::verify_own(backup, &mut |bytes| progress.report(bytes))?;
    sections::leave_out(&mut file.contents, &options.left_out());
    Ok(file)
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
    let appendix = &file.contents.appendix;
    if let Some(line) = sections::missing(appendix, &[Section::Functions], &options.left_out()) {
        report.problem(line);
    }
    report.note("an RDB file holds no users or settings; ACL LIST shows the users".into());
    let indexes = appendix.indexes.iter().flat_map(|all| all.definitions());
    let names = indexes.map(|((database, name), _)| (database.number().into(), name.as_slice()));
    let selected = names.filter(|(number, _)| options.db.is_none_or(|it| it == *number));
    if let Some(line) = indexes_left_behind(selected) {
        report.problem(format!("{line}. To accept that, add --without indexes"));
    }

    let (pattern, quiet) = (options.pattern.as_deref(), options.quiet);
    let mut target = RdbFile::new(output, options.flavor, &options.modules, report, load)?;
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
    let mut sources = map.sources(selected.clone(), Database::SPREAD)?;
    // By default, Redis and Valkey have databases 0 to 15 and refuse a file with any other.
    for number in selected.filter(|number| map.target(*number).is_none()) {
        if let Some(other) = sources.insert(Database::SPREAD, number) {
            let is_free = |it: &Database| *it != Database::STANDALONE && !sources.contains_key(it);
            let free = (1..).map_while(Database::new).find(is_free);
            let advice = free.map_or("choose one database with --db".to_owned(), |free| {
                format!("add --map {number}={free}, which is empty")
            });
            return Err(MigrateError::Usage(format!(
                "Redis and Valkey have no database {number}, and the keys of database {other} \
                 already go to 0: {advice}, or --map {number}=16 for a server with `databases 17`"
            )));
        }
    }
    if let Some(number) = chosen.filter(|_| sources.is_empty()) {
        return Err(MigrateError::Usage(format!("--db: database {number} has no keys")));
    }
    describe_sources(&sources).into_iter().for_each(|line| report.note(line));
    if sources.contains_key(&Database::STANDALONE) {
        report.note("the file has database 16: start the server with `--databases 17`".into());
    }
    Ok(sources.into_iter().map(|(to, from)| (from, to.number().into())).collect())
}
