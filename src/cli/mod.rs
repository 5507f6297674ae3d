//! The command line: parses arguments and settings and calls the module that does the work.

mod backup;
pub mod bench;
mod client;
mod cluster;
mod demo;
mod healthcheck;
mod logging;
mod manual;
mod migrate;
mod restore;
mod wal;

use crate::config::{Config, ConfigError};
use crate::node;
use clap::error::{ContextKind, ContextValue};
use clap::{Args, Parser, Subcommand};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Exit code for wrong arguments, the same as clap's.
const WRONG_USE: u8 = 2;

/// A cache that speaks the Redis protocol. Without a subcommand it runs a node.
#[derive(Debug, Parser)]
#[command(name = "crabcache", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node (the default).
    Server(Settings),
    /// Run a local multi-process cluster for trying CrabCache out.
    Demo(demo::DemoOptions),
    /// Generate load and measure throughput, latency and hit ratio.
    Bench(Box<bench::BenchOptions>),
    /// Check the health of a node on this machine; the exit code is the result.
    Healthcheck(healthcheck::HealthOptions),
    /// Back up all keys of a running node or cluster to a file and verify it.
    Backup(backup::BackupOptions),
    /// Create a data directory from a backup, or from the files of Redis or Valkey.
    Restore(restore::RestoreOptions),
    /// Write the keys of a backup, a snapshot or an RDB file to a running node or cluster.
    Import(migrate::import::ImportOptions),
    /// Copy all keys of a running Redis, Valkey, Dragonfly or CrabCache to a running CrabCache.
    Migrate(migrate::MigrateOptions),
    /// Inspect, check and repair the write-ahead log of a stopped node.
    #[command(subcommand)]
    Wal(wal::WalCommand),
    /// Create, inspect and change a cluster.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Print the completion script for a shell.
    Completions {
        /// The shell that will load the script.
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory.
    Man {
        /// Directory for crabcache.1 and a page for each subcommand; created if missing.
        dir: PathBuf,
    },
}

/// Sources of settings. Later ones override earlier ones: defaults, file, environment
/// (CRABCACHE_SECTION__KEY), --set.
#[derive(Args, Clone, Debug, Default)]
struct Settings {
    /// Configuration file in TOML; config/crabcache.toml documents all settings.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A single setting, such as server.port=7002 or memory.max_memory=512MiB; may be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    sets: Vec<String>,
}

impl Settings {
    fn load(&self) -> Result<Config, ConfigError> {
        let env = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Config::load(self.config.as_deref(), env, &self.sets)
    }
}

/// Runs the command that the process's arguments name.
pub fn main() -> ExitCode {
    let cli = Cli::try_parse().unwrap_or_else(|error| without_credentials(error).exit());
    match cli.command.unwrap_or(Command::Server(cli.settings)) {
        Command::Server(settings) => {
            with_config(&settings, |config| serve(config, settings.config.as_deref()))
        }
        Command::Healthcheck(options) => {
            with_config(&options.settings, |config| healthcheck::run(&config, &options))
        }
        Command::Demo(options) => demo::run(&options),
        Command::Bench(options) => bench::run(*options),
        Command::Backup(options) => backup::backup(&options),
        Command::Restore(options) => restore::run(&options),
        Command::Migrate(options) => migrate::run(&options),
        Command::Import(options) => migrate::import::run(&options),
        Command::Completions { shell } => manual::completions(shell),
        Command::Man { dir } => manual::pages(&dir),
        Command::Wal(options) => wal::run(options),
        Command::Cluster(options) => cluster::run(&options),
    }
}

/// Removes the user and password from a URL that an error about the command line quotes.
fn without_credentials(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && let Some((scheme, rest)) = text.split_once("://")
            && let Some((_, host)) = rest.rsplit_once('@')
        {
            let text = format!("{scheme}://...@{host}");
            error.insert(kind, ContextValue::String(text));
        }
    }
    error
}

fn with_config(settings: &Settings, run: impl FnOnce(Config) -> ExitCode) -> ExitCode {
    match settings.load() {
        Ok(config) => run(config),
        Err(error) => {
            eprintln!("crabcache: {error}");
            ExitCode::from(WRONG_USE)
        }
    }
}

fn serve(config: Config, file: Option<&Path>) -> ExitCode {
    logging::start(&config.log);
    match node::run(config, file) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the node failed");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cli, Command};
    use clap::{CommandFactory, Parser};

    #[test]
    fn clap_finds_no_contradiction() {
        Cli::command().debug_assert();
    }

    #[test]
    fn usage_errors_do_not_quote_passwords() {
        let error = Cli::try_parse_from(["crabcache", "migrate", "redis://:hunter2@host:1"]);
        let text = super::without_credentials(error.expect_err("no --from")).to_string();
        assert!(text.contains("redis://...@host:1") && !text.contains("hunter2"), "{text}");
    }

    #[test]
    fn no_subcommand_is_a_node() {
        let cli = Cli::parse_from(["crabcache", "--set", "server.port=1", "--set", "a=b"]);
        assert!(cli.command.is_none());
        assert_eq!(cli.settings.sets, ["server.port=1", "a=b"]);
        let cli = Cli::parse_from(["crabcache", "server", "--config", "x.toml"]);
        assert!(matches!(cli.command, Some(Command::Server(s)) if s.config.is_some()));
    }

    #[test]
    fn health_is_asked_of_the_same_settings() {
        let cli = Cli::parse_from(["crabcache", "healthcheck", "--ready", "--set", "http.port=1"]);
        let Some(Command::Healthcheck(options)) = cli.command else {
            unreachable!("healthcheck was asked for")
        };
        assert!(options.ready);
        assert_eq!(options.settings.sets, ["http.port=1"]);
    }
}
