//! `crabcache config`: converts, checks and describes configurations without running a node.

use super::flags::CommonFlags;
use crate::config::Config;
use crate::config::redis::{self, Directive, Severity};
use crate::security::{self, Certificates, Identity};
use crabcache_tools::cli::{Settings, fail, say, with_config, wrong_use};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const DEFAULTS: &str = include_str!("../../config/crabcache.toml");

// The options of a node. Not a doc comment, which clap would show as the command's description.
#[derive(Debug, clap::Args)]
pub(super) struct NodeOptions {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    _flags: CommonFlags,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum ConfigCommand {
    /// Print a redis.conf as TOML, and list on standard error what has no equivalent.
    Convert {
        /// The configuration file of Redis or Valkey.
        file: PathBuf,
    },
    /// Check the settings that `crabcache server` would use with the same options and environment.
    Check(NodeOptions),
    /// Print every setting with its default value and a description.
    Defaults,
}

impl ConfigCommand {
    pub(super) fn run(self, flags: &[Directive]) -> ExitCode {
        match self {
            ConfigCommand::Convert { file } => convert(&file),
            ConfigCommand::Check(options) => with_config(&options.settings, flags, |it| check(&it)),
            ConfigCommand::Defaults => {
                say(DEFAULTS.trim_end());
                ExitCode::SUCCESS
            }
        }
    }
}

fn convert(file: &Path) -> ExitCode {
    let converted = match redis::convert(file) {
        Ok(converted) => converted,
        Err(error) => return wrong_use(&error),
    };
    converted.report.iter().for_each(|line| eprintln!("{line}"));
    // A file that a full disk has cut short may lack its password, so this error counts.
    match writeln!(std::io::stdout(), "{}", converted.toml.expose()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&format!("cannot write the configuration: {error}")),
    }
}

fn check(config: &Config) -> ExitCode {
    for note in config.given.notes() {
        let label = if note.severity == Severity::Warning { "WARNING" } else { "note" };
        eprintln!("{label}: {note}");
    }
    match check_access(config) {
        Ok(()) => {
            say("The configuration is valid.");
            ExitCode::SUCCESS
        }
        Err(reason) => fail(&reason),
    }
}

/// The checks of a starting node that neither open a port nor touch the data directory.
fn check_access(config: &Config) -> Result<(), String> {
    let cluster = &config.cluster;
    security::check_listeners(config, cluster.enabled)?;
    Certificates::load(config).map_err(|error| format!("cannot start TLS: {error}"))?;
    if cluster.enabled {
        Identity::load(&cluster.ca, &cluster.cert, &cluster.key).map_err(|e| e.to_string())?;
    }
    Ok(())
}
