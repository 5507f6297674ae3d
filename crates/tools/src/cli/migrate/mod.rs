//! The pipeline that moves data, and its command `crabcache migrate`.
//!
//! A source delivers keys: a scanned server (`source`, `inventory`, `copy`), a replication stream
//! (`follow`) or a `file`. A target stores them; for a running server that is `loader`, with
//! `large` for keys in pieces and `indexes` for search indexes. `verify`, `evictions`, `writes` and
//! `recheck` look for losses, and `report` decides the exit code.

mod appendix;
mod budget;
mod copy;
mod endpoint;
mod evictions;
mod file;
mod follow;
pub(super) mod import;
mod indexes;
mod inventory;
mod large;
mod loader;
mod metadata;
mod outcome;
mod overlap;
mod producers;
mod progress;
mod recheck;
mod report;
mod router;
mod server;
mod source;
mod target;
mod verify;
mod writes;

pub(super) use file::{FileSource, Sink};
pub(super) use indexes::indexes_left_behind;
pub(super) use outcome::Outcome;
pub(super) use report::{Report, exit_code};

use super::SharedCheck;
use super::client::ConnectOptions;
use clap::Args;
use copy::Copier;
use crabcache_wal::wal::backup::{BackupError, DatabaseMap, MapError, Renumbering};
use endpoint::SourceOptions;
use evictions::{Evictions, Listing};
use indexes::{IndexWriter, Part};
use inventory::{Plan, Route};
use loader::{WriteOptions, Writer};
use recheck::CopiedKeys;
use server::Side;
use source::Source;
use std::io::{self, Write};
use std::process::ExitCode;
use target::Target;
use writes::{Selected, Writes};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Options of `migrate`.
#[derive(Args, Debug)]
pub(super) struct MigrateOptions {
    /// Redis, Valkey, Dragonfly or CrabCache server to copy from: HOST:PORT, or a redis:// or
    /// rediss:// URL with optional user, password and database. For a cluster, name any node.
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    /// CrabCache, Redis or Valkey to copy to, in the same forms. A URL that ends in /1 copies to
    /// database 1, also within one CrabCache. The options for login and TLS without "from" apply to
    /// it [default: CRABCACHE_ADDRESS, or 127.0.0.1:7001].
    #[arg(long, short = 'a', visible_alias = "address", value_name = "ADDRESS")]
    to: Option<String>,
    #[command(flatten)]
    source: SourceOptions,
    #[command(flatten)]
    target: ConnectOptions,
    /// Copy only keys that match this pattern, such as 'user:*', and no function libraries or
    /// search indexes.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Copy only this database of the source, into database 0 [default: all, with their numbers].
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Give a database another number, such as 0=1. Numbers above 15 need this. May be repeated.
    #[arg(long, value_name = "FROM=TO")]
    map: Vec<Renumbering>,
    /// Leave the search indexes out.
    #[arg(long, value_name = "WHAT")]
    without: Vec<Part>,
    /// Add this prefix to every key name.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Attach to a Redis or Valkey as a replica, and keep applying its writes until Ctrl-C.
    #[arg(long)]
    follow: bool,
    /// Follow a source that has too few replicas for its min-replicas-to-write, although it counts
    /// this command as one of them.
    #[arg(long, requires = "follow")]
    count_as_replica: bool,
    /// Overwrite keys, function libraries and search indexes that already exist on the target. With
    /// --follow, first delete the keys of the databases that it writes to, within --match and
    /// --prefix.
    #[arg(long)]
    replace: bool,
    /// Accept a source that is written to during the copy, a standby that may lack data, a
    /// standalone port, which does not serve database 0, streams that lose their IDMP IDs, or keys
    /// that the target already has with other values.
    #[arg(long)]
    allow_partial: bool,
    /// Exit with 0 although some checks could not be made, which are listed as "not checked".
    #[arg(long)]
    allow_unchecked: bool,
    /// Maximum read rate in MiB per second; 0 means no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

impl MigrateOptions {
    fn write_options(&self) -> WriteOptions {
        WriteOptions {
            prefix: self.prefix.clone(),
            replace: self.replace || self.follow,
            is_dry_run: false,
            has_relative_ttls: !self.follow,
            allow_partial: self.allow_partial,
        }
    }

    /// Combines `--map` with the databases that were chosen on each side. One that is chosen only
    /// on the target receives database 0.
    fn database_map(
        &self,
        mut from: Option<u64>,
        to: Option<u64>,
    ) -> Result<DatabaseMap, MigrateError> {
        let mut renumberings = self.map.clone();
        if let Some(to) = to.filter(|to| *to != 0) {
            let usage = |reason: String| MigrateError::Usage(format!("--to: {reason}"));
            let from = from.get_or_insert(0);
            renumberings.push(format!("{from}={to}").parse().map_err(usage)?);
        }
        Ok(DatabaseMap::new(from, &renumberings)?)
    }
}

/// Why a migration ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum MigrateError {
    /// The options are wrong; nothing was copied.
    #[error("{0}")]
    Usage(String),
    /// Another run would fail in the same way.
    #[error("{0}")]
    Fatal(String),
    /// A server failed or is unavailable; another run may get further.
    #[error("{1}")]
    Interrupted(Side, String),
    /// The target has no memory left for the current database, and sent this reply.
    #[error("the target is full: {0}")]
    Full(String),
    #[error("cannot use a temporary file in TMPDIR: {0}")]
    Temporary(io::Error),
}

impl From<MapError> for MigrateError {
    fn from(error: MapError) -> MigrateError {
        MigrateError::Usage(error.to_string())
    }
}

impl From<BackupError> for MigrateError {
    fn from(error: BackupError) -> MigrateError {
        MigrateError::Fatal(error.to_string())
    }
}

/// Identifies a key. The number is hashed first, because short names collide under similar seeds.
fn key_hash(database: u64, name: &[u8]) -> u64 {
    xxh3_64_with_seed(name, xxh3_64(&database.to_le_bytes()))
}

/// Migrates. The exit code is 0 if the target then has everything and the source lost nothing.
pub(super) fn run(options: &MigrateOptions, load: SharedCheck<'_>) -> ExitCode {
    if options.follow {
        return exit_code(follow::run(options, load));
    }
    let mut report = Report::default();
    let result = migrate(options, load, &mut report);
    report.judge_unchecked(options.allow_unchecked);
    let is_complete = result.is_ok() && report.is_complete();
    if result.is_ok() || report.keys() > 0 {
        if !options.quiet {
            // A closed pipe is not an error.
            let _ = write!(io::stdout(), "{report}");
        } else if !is_complete {
            eprint!("{report}");
        }
    }
    let may_continue = matches!(result, Err(MigrateError::Interrupted(..))) && report.keys() > 0;
    let code = exit_code(result.map(|()| is_complete));
    if may_continue {
        eprintln!("crabcache: run the same command again to continue");
    }
    code
}

fn migrate(
    options: &MigrateOptions,
    load: SharedCheck<'_>,
    report: &mut Report,
) -> Result<(), MigrateError> {
    let (from, mut to) = endpoint::of_both(options)?;
    let map = options.database_map(from.database, to.database.take())?;
    let mut source = Source::connect(from)?;
    let mut target = Target::connect(to)?;
    let relation = overlap::check(&mut source, &mut target, false)?;
    source.for_each_node(report, |node, _| node.prepare())?;
    let plan = Plan::new(options, map, (&mut source, &mut target), relation, report)?;
    source.await_standby(options.allow_partial, report)?;
    let status = source.check_standby(options.allow_partial, report)?;
    let selected = Selected::of(options.pattern.as_deref(), plan.map.chosen());
    let writes = match relation {
        // Within one CrabCache, the counters would show this command's own writes.
        Some(_) => Writes::uncounted(selected),
        None => Writes::of(&source, status.as_ref(), selected),
    };
    let list = |source: &mut Source, report: &mut Report| {
        Listing::of(source, &plan.routes, options.pattern.as_deref(), report)
    };
    let listed = relation.map(|_| list(&mut source, report)).transpose()?;
    let mut total = 0;
    source.for_each_node(report, |node, _| {
        total += node.note_key_count(&plan.routes)?;
        Ok(())
    })?;
    let evictions = Evictions::of(&mut target.server);
    let numbering = source.numbering();
    IndexWriter::new(&target, plan.offer.clone(), options.write_options()).copy(
        (&mut source.seed, numbering),
        options,
        &plan.map,
        report,
    )?;
    let mut writer = Writer::new(target, options.write_options());
    if relation.is_some() {
        writer.other_value = recheck::NOT_MERGED;
    }
    let mut names = match options.allow_partial {
        true => CopiedKeys::default(),
        false => CopiedKeys::new(options.rate),
    };
    let mut copier = Copier::new(options, &mut writer, &mut names, total);
    let copy = |route: &Route| copier.copy_database(*route, &mut source, report);
    let copied: Result<Vec<_>, _> = plan.routes.iter().map(copy).collect();
    drop(copier);
    writer.report_uncompared(report);
    // Checked only now, because copying one database may evict keys of another.
    for (route, copied) in plan.routes.iter().zip(copied?) {
        verify::check_database(options, *route, &copied, &mut source, &mut writer, report)?;
    }
    let includes = |listed| list(&mut source, report).map(|now| now.includes(&listed));
    let is_intact = listed.map_or(Ok(false), includes)?;
    source.for_each_node(report, |node, report| {
        node.check_not_resharding(report)?;
        node.check_unharmed(&plan.routes, is_intact, report)
    })?;
    report.note_pattern(options.pattern.as_deref());
    plan.check_databases(&mut source, report)?;
    inventory::copy_libraries(options, &mut source, &mut writer, load, report)?;
    source.check_slots_unchanged(report)?;
    writes.check(options.allow_partial, report, |report| {
        names.recheck(&plan.routes, &mut source, &mut writer, report)
    })?;
    // Where the counters are unknown, every key has been looked up.
    if is_intact {
        evictions.note(&mut writer.target.server, report);
    } else {
        evictions.check(&mut writer.target.server, report);
    }
    if options.replace {
        writer.target.check_no_lost_writes(report)?;
    }
    source.check_standby(options.allow_partial, report)?;
    Ok(())
}
