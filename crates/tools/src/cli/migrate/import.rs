//! `crabcache import`: sends the keys of a file to a running node or cluster. The whole file is
//! verified before the first write.

use super::appendix::{AppendixOptions, Changes};
use super::evictions::Evictions;
use super::file::UNDECODED_INDEXES;
use super::indexes::catalog::{self, Catalog};
use super::indexes::{ACCEPT_LOSS, IndexWriter};
use super::loader::{Loader, WriteOptions};
use super::target::{Offer, Target};
use super::{FileSource, MigrateError, Report, Sink, endpoint, exit_code, indexes, verify};
use crate::cli::SharedCheck;
use crate::cli::backup::Progress;
use crate::cli::backup::sections::{self, Section};
use crate::cli::client::ConnectOptions;
use crate::cli::completeness::Evidence;
use crate::cli::files::with_input;
use clap::{Args, ValueEnum};
use crabcache_wal::wal::backup::{
    Contents, DatabaseMap, KeyFile, Renumbering, StoredKey, describe_sources,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// What `--without` can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    Functions,
    Indexes,
}

/// Options of `import`.
#[derive(Args, Debug)]
pub(in crate::cli) struct ImportOptions {
    /// A backup, a snapshot from a data directory, an RDB file, an append-only file or an
    /// appendonlydir; - for standard input.
    file: PathBuf,
    /// Client address of any node, or a redis:// or rediss:// URL [default: CRABCACHE_ADDRESS, or
    /// 127.0.0.1:7001].
    #[arg(long, short, alias = "to", value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    connect: ConnectOptions,
    /// Import only keys that match this pattern, such as 'user:*', and no function libraries or
    /// search indexes.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Import only this database of the file [default: all].
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Give a database another number, such as 0=1. May be repeated.
    #[arg(long, value_name = "FROM=TO")]
    map: Vec<Renumbering>,
    /// What to leave out, separated by commas. A backup that was made without functions gives exit
    /// code 1 unless they are named here.
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    without: Vec<Part>,
    /// Overwrite keys, function libraries and search indexes that already exist.
    #[arg(long)]
    replace: bool,
    /// Exit with 0 although the file is of one node of a cluster or of an incomplete standby,
    /// streams lose their IDMP IDs, or the target already has keys with other values.
    #[arg(long)]
    allow_partial: bool,
    /// Exit with 0 although some checks could not be made, which are listed as "not checked".
    #[arg(long)]
    allow_unchecked: bool,
    #[command(flatten)]
    appendix: AppendixOptions,
    /// Import no keys, function libraries or search indexes, but only --users or --settings.
    #[arg(long, requires = "appendix", conflicts_with_all = ["pattern", "db", "map"])]
    no_keys: bool,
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
pub(in crate::cli) fn run(options: &ImportOptions, load: SharedCheck<'_>) -> ExitCode {
    exit_code(with_input(&options.file, |path| import(options, path, load)))
}

fn import(
    options: &ImportOptions,
    path: &Path,
    load: SharedCheck<'_>,
) -> Result<bool, MigrateError> {
    let to = endpoint::of_address("--address", options.address.as_deref(), &options.connect)?;
    if let Some(number) = to.database.filter(|number| *number != 0) {
        let reason = format!("--address: the URL names a database: use --map FROM={number}");
        return Err(MigrateError::Usage(reason));
    }
    let mut progress = Progress::new(options.quiet, "verified");
    let mut file = KeyFile::verify(path, &mut |bytes| progress.report(bytes))?;
    let wants_functions = options.pattern.is_none() && !options.without.contains(&Part::Functions);
    if !wants_functions {
        file.contents.libraries.clear();
    }
    let ImportOptions { replace, dry_run: is_dry_run, allow_partial, rate, quiet, .. } = *options;
    let write = WriteOptions { replace, is_dry_run, allow_partial, ..WriteOptions::default() };
    let mut loader = Loader::new(Target::connect(to)?, write);
    let (appendix, server) = (&file.contents.appendix, &mut loader.writer.target.server);
    let mut changes = Changes::plan(&options.appendix, appendix, server, &mut loader.report)?;
    let mut written = Ok(());
    if !options.no_keys {
        let (offer, pattern) = (loader.writer.target.databases()?, options.pattern.as_deref());
        let catalog = selected_indexes(options, &file.contents, &mut loader.report);
        let routes = routes(options, &file, (&catalog, &offer), &mut loader.report)?;
        let evidence = Evidence::of_file(&file.contents, options.db);
        loader.report.check_source(evidence, options.allow_partial);
        // A snapshot never has libraries.
        if wants_functions
            && !file.is_rdb()
            && KeyFile::check_backup(path).is_ok()
            && let Some(line) = sections::missing(appendix, &[Section::Functions], &[])
        {
            loader.report.problem(line);
        }
        if !is_dry_run {
            changes.apply_storage_settings(&mut loader.writer.target, &mut loader.report)?;
        }
        let Loader { writer, report, .. } = &mut loader;
        IndexWriter::new(&writer.target, offer, writer.options.clone())
            .write(&catalog, &routes, report)?;
        written =
            send(&FileSource { file: &file, routes, pattern, rate, quiet }, &mut loader, load);
    }
    let report = &mut loader.report;
    if is_dry_run {
        changes.preview(report);
    } else if written.is_ok() {
        written = changes.apply(&mut loader.writer.target.server, report);
    }
    report.judge_unchecked(options.allow_unchecked);
    let verb = if is_dry_run { "would import" } else { "imported" };
    let is_complete = report.conclude(&format!("{verb}: {} keys", report.copied), quiet);
    written.map(|()| is_complete)
}

/// The search indexes to create. Reports those that the file has besides.
fn selected_indexes(options: &ImportOptions, contents: &Contents, report: &mut Report) -> Catalog {
    if options.without.contains(&Part::Indexes) {
        return Catalog::new();
    }
    let is_chosen = |number| options.db.is_none_or(|chosen| chosen == number);
    let mut catalog = catalog::of_file(contents);
    catalog.retain(|(database, _), _| is_chosen(*database));
    if contents.redis_indexes.has_undecoded && is_chosen(0) {
        match options.pattern {
            Some(_) => report.note(UNDECODED_INDEXES.to_owned()),
            None => report.problem(format!("{UNDECODED_INDEXES}. {ACCEPT_LOSS}")),
        }
    }
    if options.pattern.is_some() {
        indexes::left_behind(&catalog).into_iter().for_each(|line| report.note(line));
        catalog.clear();
    }
    catalog
}

/// For each database of the file that is imported, its number on the target's port.
fn routes(
    options: &ImportOptions,
    file: &KeyFile,
    (catalog, offer): (&Catalog, &Offer),
    report: &mut Report,
) -> Result<BTreeMap<u64, u64>, MigrateError> {
    let mut map = DatabaseMap::new(None, &options.map)?;
    let is_chosen = |number: &u64| options.db.is_none_or(|chosen| chosen == *number);
    let mut in_use = file.contents.databases.clone();
    in_use.extend(catalog.keys().map(|(database, _)| *database));
    let chosen = || in_use.iter().copied().filter(is_chosen);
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
    describe_sources(&sources).into_iter().for_each(|line| report.note(line));
    chosen().map(|number| Ok((number, offer.route(&map, number)?))).collect()
}

/// A running server as the target of a file.
struct ServerSink<'a> {
    loader: &'a mut Loader,
    load: SharedCheck<'a>,
}

impl Sink for ServerSink<'_> {
    fn add(&mut self, database: u64, key: StoredKey) -> Result<(), MigrateError> {
        self.loader.add(database, key)
    }

    fn add_library(&mut self, code: &[u8]) -> Result<(), MigrateError> {
        let Loader { writer, report, .. } = self.loader;
        writer.load_library(code, writer.options.replace, self.load, report).map(drop)
    }

    /// They are created or reported before the keys.
    fn skip_redis_indexes(&mut self, _: &Contents) {}

    fn report(&mut self) -> &mut Report {
        &mut self.loader.report
    }
}

/// Writes the keys, and checks that the target has kept them.
fn send(
    source: &FileSource<'_>,
    loader: &mut Loader,
    load: SharedCheck<'_>,
) -> Result<(), MigrateError> {
    let evictions = Evictions::of(&mut loader.writer.target.server);
    source.send(&mut ServerSink { loader, load })?;
    loader.flush()?;
    let Loader { writer, report, .. } = loader;
    report.note_pattern(source.pattern);
    writer.report_uncompared(report);
    if writer.options.is_dry_run {
        return Ok(());
    }
    writer.target.check_no_lost_writes(report)?;
    if evictions.check(&mut writer.target.server, report) {
        Ok(())
    } else {
        verify::check_file(source, writer, report)
    }
}
