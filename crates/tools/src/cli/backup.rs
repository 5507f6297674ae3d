//! `crabcache backup`: copies a running node or cluster to a file. `wal::backup` knows the format.

pub(super) mod download;
mod retention;
pub(super) mod sections;
mod whole_cluster;

use super::WRONG_USE;
use super::client::{CallError, ClientError, OptionNames, RetryOptions, ServerOptions, Target};
use super::cluster::document::Status;
use super::completeness::{Evidence, Policy, check_source};
use super::files::{Output, is_standard, report_on};
use crate::limits::BACKUP_TOLD_MS;
use clap::Args;
use cluster::database::{Database, name_databases};
use cluster::group_set::GroupSet;
use cluster::slot::{GROUPS, Group};
use crabcache_common::clock;
use crabcache_protocol::command::error_codes::ErrorClass;
use crabcache_wal::wal::backup::{Appendix, BackupError, BackupFacts};
use download::{Download, Source};
use sections::Section;
use std::fmt;
use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

/// Options of `backup`.
#[derive(Args, Debug)]
pub(super) struct BackupOptions {
    /// File to write, - for standard output, or a directory with --keep. A file gets its name once
    /// it is complete, verified and synced.
    #[arg(long, value_name = "PATH")]
    to: PathBuf,
    #[command(flatten)]
    server: ServerOptions,
    /// Back up the whole cluster, with each key once. This is the default.
    #[arg(long)]
    cluster: bool,
    /// Back up only what this node stores, which also works without the other nodes.
    #[arg(long, conflicts_with_all = ["cluster", "keep"])]
    node: bool,
    /// Add a backup to the directory --to, then delete all but the newest N.
    #[arg(long, value_name = "N", conflicts_with = "replace")]
    keep: Option<NonZeroUsize>,
    /// What to leave out, separated by commas. The backup fails if anything else cannot be saved.
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    without: Vec<Section>,
    /// Back up a standby although it may lack data of the active cluster.
    #[arg(long, conflicts_with = "keep")]
    allow_partial: bool,
    #[command(flatten)]
    retry: RetryOptions,
    /// Overwrite the file if it exists.
    #[arg(long)]
    replace: bool,
    /// Maximum read rate in MiB per second; 0 means no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BackupFailure {
    #[error(transparent)]
    File(#[from] BackupError),
    #[error(transparent)]
    Connect(#[from] CallError),
    #[error("{}", explain(.0))]
    Transfer(#[from] ClientError),
    #[error("{0}")]
    Incomplete(String),
    /// The source is a standby that may lack data, and can catch up without an operator.
    #[error("{0}")]
    Behind(String),
}

impl BackupFailure {
    /// Whether another attempt may succeed.
    fn is_temporary(&self) -> bool {
        match self {
            BackupFailure::Transfer(ClientError::Refused(text)) => {
                ErrorClass::of(text).is_retryable()
                    || text.starts_with("ERR another backup")
                    || text.starts_with("ERR no such backup")
            }
            BackupFailure::Transfer(ClientError::Io(..)) | BackupFailure::Behind(_) => true,
            BackupFailure::Connect(error) => error.is_temporary(),
            _ => false,
        }
    }
}

fn explain(error: &ClientError) -> String {
    const ADVICE: &str = "--address must be a client port of a CrabCache node, such as 7001";
    match error {
        ClientError::Protocol => format!("{error}, as an HTTP or memcached port does: {ADVICE}"),
        ClientError::Refused(text) if text.ends_with("on the Sentinel port") => {
            format!("this is a Sentinel port: {ADVICE}")
        }
        ClientError::Refused(text) if text.starts_with("ERR unknown command") => format!(
            "this server is not a CrabCache: {ADVICE}. `crabcache migrate` copies from Redis or \
             Valkey"
        ),
        ClientError::Refused(text) => {
            ClientError::Refused(OptionNames::USUAL.explain(text)).to_string()
        }
        error => error.to_string(),
    }
}

fn is_single_node(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(text) if text.contains("cluster.enabled is false"))
}

/// Makes a backup. The exit code is 0 if the file has everything that the options do not leave out.
pub(super) fn backup(options: &BackupOptions) -> ExitCode {
    let reason = match options.keep {
        Some(_) if is_standard(&options.to) => "--keep needs a directory, not standard output",
        None if !is_standard(&options.to) && options.to.is_dir() => {
            "--to is a directory: name a file, or add --keep N"
        }
        None if is_standard(&options.to) && options.retry.retry_for.is_some() => {
            "--retry-for needs a file, since standard output cannot be written again"
        }
        _ => {
            let result = options.retry.run(BackupFailure::is_temporary, || make(options));
            return result.map_or_else(|error| fail(&error), |()| ExitCode::SUCCESS);
        }
    };
    eprintln!("crabcache: {reason}");
    ExitCode::from(WRONG_USE)
}

fn make(options: &BackupOptions) -> Result<(), BackupFailure> {
    let BackupOptions { to, keep, rate, quiet, .. } = options;
    let report = |line: &str| {
        if !quiet {
            report_on(to, line);
        }
    };
    let mut output = match keep {
        Some(_) => retention::begin(to)?,
        None => Output::create(to, options.replace)?,
    };
    let is_whole = options.cluster || !options.node;
    let target = if is_whole { options.server.target() } else { options.server.exact_target() };
    let mut source = match is_whole {
        true => Source::everything(&target)?,
        false => Source::node(&target)?,
    };
    let appendix = source.sections(&options.without)?;
    let download = Download::new(&mut output.file, &output.name, appendix, *rate, *quiet);
    let policy = match keep {
        Some(_) => Policy::ProtectBackups,
        None if options.allow_partial => Policy::Accept,
        None => Policy::RejectUnlessSuperseded,
    };
    let (facts, standby_warning) = source.copy(download, policy)?;
    if is_whole {
        check_source(Evidence::of_backup(&facts), policy).map_err(BackupFailure::Incomplete)?;
    }
    if keep.is_some() {
        output.name = to.join(retention::file_name(&facts.header));
    }
    report(&format!("backed up to {}: {}", output.finish()?.display(), describe(&facts)));
    let warnings = [standby_warning, other_nodes_advice(&target, &facts.absent)];
    warnings.iter().flatten().for_each(|warning| eprintln!("crabcache: {warning}"));
    if warnings.iter().all(Option::is_none) {
        source.record_success();
    }
    Ok(keep.map_or(Ok(()), |keep| retention::prune(to, &facts, keep, &report))?)
}

/// Advises to back up the other nodes too, if they store data that this one does not.
fn other_nodes_advice(target: &Target, absent: &GroupSet) -> Option<String> {
    if absent.is_empty() {
        return None;
    }
    let (pinned, spread): (Vec<Group>, _) = absent.iter().partition(|group| group.is_pinned());
    let mut pinned: Vec<Database> = pinned.into_iter().map(Group::database).collect();
    let status = Status::of(target).ok();
    // Only a healthy cluster knows which databases are in use.
    if let Some(status) = status.as_ref().filter(|status| status.is_healthy()) {
        pinned.retain(|it| status.databases.iter().any(|used| used.database == it.number()));
    }
    let mut shortfalls = Vec::new();
    if !spread.is_empty() {
        let kept = usize::from(GROUPS) - spread.len();
        shortfalls.push(format!("{kept} of the {GROUPS} groups of its cluster"));
    }
    if !pinned.is_empty() {
        shortfalls.push(format!("without {}", name_databases(&pinned)));
    }
    let node = status.and_then(|it| it.asked).map_or("one node".into(), |id| format!("node {id}"));
    let advice = "back up the other nodes too, or leave out --node";
    let warning = format!("this is the data of {node}, {}; {advice}", shortfalls.join(", "));
    (!shortfalls.is_empty()).then_some(warning)
}

/// Prints an error, and returns the exit code for it.
pub fn fail(error: &dyn fmt::Display) -> ExitCode {
    eprintln!("crabcache: {error}");
    ExitCode::FAILURE
}

/// Prints a line. A closed pipe is not an error.
pub fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}

/// Lists what a backup holds.
pub(super) fn describe(facts: &BackupFacts) -> String {
    let BackupFacts { items, groups, bytes, .. } = facts;
    let groups = match facts.absent.len() {
        0 => groups.to_string(),
        absent => format!("{} of {groups}", usize::from(*groups) - absent),
    };
    let Appendix { functions, users, settings, indexes } = &facts.appendix;
    let mut parts = vec![format!("{items} items, {groups} groups, {bytes} bytes")];
    parts.extend(functions.as_ref().map(|all| format!("{} function libraries", all.len())));
    parts.extend(users.as_ref().map(|all| format!("{} users", all.len())));
    parts.extend(settings.as_ref().map(|_| "cluster settings".to_owned()));
    let indexes = indexes.as_ref().map(|all| all.definitions().count());
    parts.extend(indexes.map(|count| format!("{count} search indexes")));
    parts.join(", ")
}

/// Waits if more was read than `rate` allows.
pub(super) fn pace(began_nanos: u64, bytes: u64, rate: u64) {
    let due = u128::from(bytes) * 1_000_000_000;
    let Some(due) = due.checked_div(u128::from(rate)) else { return };
    let took = u128::from(clock::monotonic_nanos().saturating_sub(began_nanos));
    let ahead = u64::try_from(due.saturating_sub(took)).unwrap_or(0);
    thread::park_timeout(Duration::from_nanos(ahead));
}

/// Prints progress messages at intervals.
pub(super) struct Progress {
    quiet: bool,
    verb: &'static str,
    reported_nanos: u64,
}

impl Progress {
    pub(super) fn new(quiet: bool, verb: &'static str) -> Progress {
        Progress { quiet, verb, reported_nanos: clock::monotonic_nanos() }
    }

    pub(super) fn report(&mut self, bytes: u64) {
        let now = clock::monotonic_nanos();
        if self.quiet || now - self.reported_nanos < BACKUP_TOLD_MS * 1_000_000 {
            return;
        }
        self.reported_nanos = now;
        eprintln!("{} {} MiB", self.verb, bytes >> 20);
    }
}
