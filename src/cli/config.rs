//! `crabcache config`: converts, checks and describes configurations without running a node.

use super::flags::CommonFlags;
use crabcache_common::config::Config;
use crabcache_common::config::redis::{self, Directive, Severity};
use crabcache_common::security::{self, Certificates, Identity};
use crabcache_tools::cli::{Settings, fail, say, with_config, wrong_use};
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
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
    match check_access(config).and_then(|()| check_ports(config)) {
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

/// Checks that no two TCP listeners need the same port. The node starts without the default HTTP
/// and standalone ports if they are taken, so those cannot conflict.
fn check_ports(config: &Config) -> Result<(), String> {
    let mut listeners = config.listeners(config.cluster.enabled);
    listeners.retain(|listener| !config.is_optional(listener));
    let mut all = Vec::from_iter(listeners.iter().map(|it| (it.setting(), it.address)));
    all.push(("api.port", SocketAddr::new(config.api.bind, config.api.port)));
    if config.given.has("http.port") {
        all.push(("http.port", SocketAddr::new(config.http.bind, config.http.port)));
    }
    all.retain(|(_, address)| address.port() != 0);
    for (at, (setting, address)) in all.iter().enumerate() {
        if let Some((other, taken)) = all[..at].iter().find(|(_, it)| overlap(*it, *address)) {
            return Err(format!(
                "{taken} ({other}) and {address} ({setting}) use the same port: give each listener \
                 its own"
            ));
        }
    }
    Ok(())
}

/// Whether two addresses cannot both be bound. Whether `::` includes IPv4 depends on the machine,
/// so addresses of different families are taken to be independent.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let ips = [one.ip(), other.ip()];
    one.port() == other.port()
        && one.is_ipv4() == other.is_ipv4()
        && (one == other || ips.iter().any(IpAddr::is_unspecified))
}
