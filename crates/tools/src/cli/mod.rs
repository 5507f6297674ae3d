//! The subcommands that do not run a node, and the options that they share with `server`.

mod backup;
pub mod bench;
mod client;
mod cluster;
mod completeness;
mod demo;
mod export;
mod files;
mod healthcheck;
mod insight;
mod migrate;
mod restore;
mod shell;
mod standby;
mod wal;

pub use backup::{fail, say};
pub use shell::redis_cli_advice;

use clap::{Args, Subcommand};
use crabcache_common::config::redis::Directive;
use crabcache_common::config::{Config, ConfigError};
use parking_lot::Mutex;
use std::fmt::Display;
use std::path::PathBuf;
use std::process::ExitCode;

/// Exit code for wrong arguments, the same as clap's.
const WRONG_USE: u8 = 2;

// Not a doc comment, which clap would show as the description of the whole program.
#[derive(Debug, Subcommand)]
#[allow(missing_docs, private_interfaces, reason = "callers only parse a tool and run it")]
pub enum Tool {
    /// Send commands to a node or cluster, one at a time or at a prompt.
    Cli(Box<shell::ShellOptions>),
    /// Run a local multi-process cluster for trying CrabCache out.
    Demo(demo::DemoOptions),
    /// Generate load and measure throughput, latency and hit ratio.
    Bench(Box<bench::BenchOptions>),
    /// Check the health of a node on this machine; the exit code is the result.
    Healthcheck(healthcheck::HealthOptions),
    /// Show which prefixes and keys fill the memory, and whether more memory would help.
    Insight(insight::InsightOptions),
    /// Back up the keys, functions, users and settings of a running node or cluster.
    Backup(backup::BackupOptions),
    /// Create a data directory from a backup, or from the files of Redis or Valkey.
    Restore(restore::RestoreOptions),
    /// Write the keys of a backup, a snapshot or an RDB file to a running node or cluster.
    Import(migrate::import::ImportOptions),
    /// Write a running node or cluster, or a backup, to an RDB file for Redis or Valkey.
    Export(export::ExportOptions),
    /// Copy all keys between running servers or clusters of CrabCache, Redis or Valkey.
    Migrate(migrate::MigrateOptions),
    /// Inspect, check and repair the write-ahead log of a stopped node.
    #[command(subcommand)]
    Wal(wal::WalCommand),
    /// Create, inspect and change a cluster.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Keep a standby cluster in another region, and switch over to it.
    #[command(subcommand)]
    Standby(standby::StandbyCommand),
}

/// A kind of server that receives data from a tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    /// A node of this release.
    CrabCache,
    /// Redis.
    Redis,
    /// Valkey.
    Valkey,
}

/// Checks that a server can load a function library. The tools have no Lua runtime of their own.
pub type LibraryCheck = dyn FnMut(&[u8], Product) -> Result<(), String> + Send;

/// A [`LibraryCheck`] that several threads can call.
type SharedCheck<'a> = &'a (dyn Fn(&[u8], Product) -> Result<(), String> + Sync);

impl Tool {
    /// Runs the subcommand to its end.
    pub fn run(self, check_library: &mut LibraryCheck) -> ExitCode {
        let check_library = Mutex::new(check_library);
        let load: SharedCheck<'_> = &|code, product| check_library.lock()(code, product);
        match self {
            Tool::Healthcheck(options) => {
                with_config(&options.settings, &[], |config| healthcheck::run(&config, &options))
            }
            Tool::Cli(options) => shell::run(&options),
            Tool::Demo(options) => demo::run(&options),
            Tool::Bench(options) => bench::run(*options),
            Tool::Insight(options) => insight::run(&options),
            Tool::Backup(options) => backup::backup(&options),
            Tool::Restore(options) => restore::run(&options, load),
            Tool::Migrate(options) => migrate::run(&options, load),
            Tool::Import(options) => migrate::import::run(&options, load),
            Tool::Export(options) => export::run(&options, load),
            Tool::Wal(options) => wal::run(options),
            Tool::Cluster(options) => cluster::run(&options),
            Tool::Standby(options) => standby::run(&options),
        }
    }
}

/// Sources of settings. Later ones override earlier ones: defaults, file, environment
/// (CRABCACHE_SECTION__KEY), --set.
#[derive(Args, Clone, Debug, Default)]
pub struct Settings {
    /// Configuration file in TOML; `crabcache config defaults` describes all settings.
    #[arg(long, short, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// A single setting, such as server.port=7002, or maxmemory=512mb with Redis's name; may be
    /// repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub sets: Vec<String>,
}

impl Settings {
    fn load(&self) -> Result<Config, ConfigError> {
        self.load_with_flags(&[])
    }

    fn load_with_flags(&self, flags: &[Directive]) -> Result<Config, ConfigError> {
        let env = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Config::load_with_flags(self.config.as_deref(), env, flags, &self.sets)
    }
}

/// Calls `run` with the loaded settings and Redis's `flags`, or reports why they are invalid.
pub fn with_config(
    settings: &Settings,
    flags: &[Directive],
    run: impl FnOnce(Config) -> ExitCode,
) -> ExitCode {
    settings.load_with_flags(flags).map_or_else(|error| wrong_use(&error), run)
}

/// Prints an error in the arguments or settings, and returns its exit code.
pub fn wrong_use(error: &dyn Display) -> ExitCode {
    eprintln!("crabcache: {error}");
    ExitCode::from(WRONG_USE)
}

#[cfg(test)]
mod tests {
    use super::Tool;
    use clap::Parser;

    #[derive(Parser)]
    struct Cli {
        #[command(subcommand)]
        command: Option<Tool>,
    }

    #[test]
    fn health_is_asked_of_the_same_settings() {
        let cli = Cli::parse_from(["crabcache", "healthcheck", "--ready", "--set", "http.port=1"]);
        let Some(Tool::Healthcheck(options)) = cli.command else {
            unreachable!("healthcheck was asked for")
        };
        assert!(options.ready);
        assert_eq!(options.settings.sets, ["http.port=1"]);
    }
}
