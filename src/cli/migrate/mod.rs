//! `crabcache migrate`: copies the keys of a running server into a running CrabCache, as an
//! ordinary client of both.
//!
//! `source` finds the servers to read, `copy` and `large` move the keys, and `verify` and
//! `inventory` look for anything that was left behind.

mod budget;
mod copy;
mod endpoint;
mod inventory;
mod large;
mod outcome;
mod report;
mod server;
mod source;
mod target;
mod verify;

use super::WRONG_USE;
use clap::Args;
use copy::Copier;
use endpoint::Endpoint;
use report::Report;
use server::Side;
use source::Source;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use target::Target;

/// Options of `migrate`.
#[derive(Args, Debug)]
pub(super) struct MigrateOptions {
    /// Redis, Valkey, Dragonfly or CrabCache server to copy from: HOST:PORT, or a redis:// URL with
    /// optional user, password and database. For a cluster, name any node.
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    /// CrabCache node to copy to, in the same forms. For a cluster, name any node [default:
    /// CRABCACHE_ADDRESS, or 127.0.0.1:7001].
    #[arg(long, value_name = "ADDRESS")]
    to: Option<String>,
    /// User name for the source [default: the URL's, or CRABCACHE_FROM_USER].
    #[arg(long, value_name = "NAME")]
    from_user: Option<String>,
    /// File that contains the source's password [default: the URL's, or CRABCACHE_FROM_PASSWORD].
    #[arg(long, value_name = "FILE")]
    from_password_file: Option<PathBuf>,
    /// File that contains the target's token [default: the URL's password, or CRABCACHE_TOKEN].
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Copy only keys that match this pattern, such as 'user:*'.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Copy this database of the source and ignore the others [default: database 0, with exit code
    /// 1 if others have keys].
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Add this prefix to every key name.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Overwrite keys that already exist on the target.
    #[arg(long)]
    replace: bool,
    /// Maximum read rate in MiB per second; 0 means no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

impl MigrateOptions {
    /// The name that a key of the source gets on the target.
    fn target_name(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_bytes(), key].concat()
    }

    fn rate_bytes(&self) -> u64 {
        self.rate.saturating_mul(1 << 20)
    }
}

/// Why a migration ended early.
#[derive(Debug, thiserror::Error)]
enum MigrateError {
    /// The options are wrong; nothing was copied.
    #[error("{0}")]
    Usage(String),
    /// Another run would fail in the same way.
    #[error("{0}")]
    Fatal(String),
    /// A server failed or is unavailable; another run may get further.
    #[error("{1}")]
    Interrupted(Side, String),
}

/// Migrates. The exit code is 0 if the target then has everything and the source lost nothing.
pub(super) fn run(options: &MigrateOptions) -> ExitCode {
    let mut report = Report::default();
    let result = migrate(options, &mut report);
    let is_complete = result.is_ok() && report.is_complete();
    if result.is_ok() || report.keys() > 0 {
        if !options.quiet {
            // A closed pipe is not an error.
            let _ = write!(io::stdout(), "{report}");
        } else if !is_complete {
            eprint!("{report}");
        }
    }
    let Err(error) = result else {
        return if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    };
    eprintln!("crabcache: {error}");
    match error {
        MigrateError::Usage(_) => return ExitCode::from(WRONG_USE),
        MigrateError::Interrupted(..) if report.keys() > 0 => {
            eprintln!("crabcache: run the same command again to continue");
        }
        MigrateError::Interrupted(..) | MigrateError::Fatal(_) => {}
    }
    ExitCode::FAILURE
}

fn migrate(options: &MigrateOptions, report: &mut Report) -> Result<(), MigrateError> {
    let (from, to) = (Endpoint::of_source(options)?, Endpoint::of_target(options)?);
    let mut source = Source::connect(from)?;
    let mut target = Target::connect(to)?;
    if source.run_id.is_some() && source.run_id == target.run_id {
        return Err(MigrateError::Usage("the source and the target are the same server".into()));
    }
    let mut total = 0;
    source.for_each_node(report, |node, _| {
        total += node.prepare()?;
        Ok(())
    })?;
    let mut copier = Copier::new(options, &mut target, total);
    let copied = source.for_each_node(report, |node, report| copier.copy_node(node, report));
    let sample = copier.finish();
    copied?;
    source.for_each_node(report, |node, report| {
        verify::compare_sample(options, &sample, node, &mut target, report)?;
        verify::find_missing_keys(options, node, &mut target, report)?;
        node.check_not_resharding(report)?;
        node.check_unharmed(report)
    })?;
    inventory::check(options, &mut source, &mut target, report)?;
    source.check_slots_unchanged(report)?;
    target.check_no_evictions(report)?;
    report.target_keys = target.server.key_count()?;
    Ok(())
}
