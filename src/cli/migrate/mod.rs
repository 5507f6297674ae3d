//! `crabcache migrate`: copies the keys of a running server into a running CrabCache, as an
//! ordinary client of both. `decide` and `tally` are the decisions, `copy` and `check` the work.

mod check;
mod copy;
mod decide;
mod source;
mod tally;

use super::WRONG_USE;
use super::client::{ClientError, Target};
use clap::Args;
use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use tally::Tally;

/// Options of `migrate`.
#[derive(Args, Debug)]
pub(super) struct MigrateOptions {
    /// Server to copy from: Redis, Valkey, Dragonfly or CrabCache. Of a cluster, any node.
    #[arg(long, value_name = "HOST:PORT")]
    from: String,
    /// Client port of the CrabCache node to copy to. Of a cluster, any node [default:
    /// CRABCACHE_ADDRESS, or 127.0.0.1:7001].
    #[arg(long, value_name = "HOST:PORT")]
    to: Option<String>,
    /// User at the source [default: CRABCACHE_FROM_USER].
    #[arg(long, value_name = "NAME")]
    from_user: Option<String>,
    /// File with the password for the source [default: CRABCACHE_FROM_PASSWORD].
    #[arg(long, value_name = "FILE")]
    from_password_file: Option<PathBuf>,
    /// File with the token for the target [default: CRABCACHE_TOKEN].
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Copy only keys that match this pattern, such as 'user:*'.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Database of the source.
    #[arg(long, value_name = "N", default_value_t = 0)]
    db: u64,
    /// Put this in front of the names of all keys.
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Overwrite keys that the target has.
    #[arg(long)]
    replace: bool,
    /// Most MiB to read per second; 0: no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

impl MigrateOptions {
    /// The target, as operators' commands name it.
    fn target(&self) -> Target {
        Target { address: self.to.clone(), token_file: self.token_file.clone(), json: true }
    }
}

/// Why a migration ended early.
#[derive(Debug)]
enum Failed {
    /// The options make no sense for these servers; nothing was copied.
    Usage(String),
    /// A server failed, or refuses everything.
    Stopped(String),
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Failed::Usage(reason) | Failed::Stopped(reason)) = self;
        f.write_str(reason)
    }
}

impl From<ClientError> for Failed {
    fn from(error: ClientError) -> Failed {
        Failed::Stopped(error.to_string())
    }
}

/// Migrates; the exit code is 0 if the target then has all keys that were asked for.
pub(super) fn run(options: &MigrateOptions) -> ExitCode {
    let mut tally = Tally::default();
    let ended = copy::all(options, &mut tally);
    if !options.quiet && tally.seen() > 0 {
        // A closed pipe is not an error.
        let _ = write!(io::stdout(), "{tally}");
    } else if !options.quiet && ended.is_ok() {
        let _ = writeln!(io::stdout(), "The source has no keys to copy.");
    }
    match ended {
        Ok(()) if tally.is_complete() => ExitCode::SUCCESS,
        Ok(()) => {
            if options.quiet {
                eprint!("{tally}");
            }
            ExitCode::FAILURE
        }
        Err(failed) => {
            eprintln!("crabcache: {failed}");
            match failed {
                Failed::Usage(_) => ExitCode::from(WRONG_USE),
                Failed::Stopped(_) => {
                    eprintln!("crabcache: run the same command again to continue");
                    ExitCode::FAILURE
                }
            }
        }
    }
}
