//! The entry point of the command line: parses the arguments, and runs a node or a tool.

mod config;
mod container;
mod flags;
mod logging;
mod manual;
mod pod;

use crate::node;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser, Subcommand};
use config::{ConfigCommand, NodeOptions};
use crabcache_common::config::Config;
use crabcache_common::config::redis::Severity;
use crabcache_tools::cli::{Product, Tool, redis_cli_advice, with_config, wrong_use};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// A cache that speaks the Redis protocol. Without a subcommand it runs a node.
#[derive(Debug, Parser)]
#[command(name = "crabcache", version = env!("CRABCACHE_VERSION"))]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    node: NodeOptions,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node (the default).
    Server(NodeOptions),
    /// Convert a redis.conf, check a configuration, or print the defaults.
    #[command(subcommand)]
    Config(ConfigCommand),
    #[command(flatten)]
    Tool(Box<Tool>),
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
    /// Check a pod of the Helm chart before its node starts.
    #[command(hide = true)]
    CheckPod(pod::PodCheck),
}

/// Runs the command that the process's arguments name.
pub fn main() -> ExitCode {
    let (words, flags) = match flags::extract(std::env::args_os().collect(), &Cli::command()) {
        Ok(parts) => parts,
        Err(advice) => return wrong_use(&advice),
    };
    let is_shell = words.get(1).is_some_and(|word| word == "cli");
    let cli = match Cli::try_parse_from(words) {
        Ok(cli) => cli,
        Err(error) => {
            match unknown_option(&error).filter(|_| is_shell).and_then(redis_cli_advice) {
                Some(advice) => return wrong_use(&advice),
                None => without_credentials(error).exit(),
            }
        }
    };
    match cli.command.unwrap_or(Command::Server(cli.node)) {
        Command::Server(NodeOptions { settings, .. }) => {
            with_config(&settings, &flags, |config| serve(config, settings.config.as_deref()))
        }
        Command::Config(command) => command.run(&flags),
        Command::Tool(tool) => {
            let mut check_for_node = node::library_check();
            tool.run(&mut move |code, product| match product {
                Product::CrabCache => check_for_node(code),
                Product::Redis => node::check_for_redis(code),
                Product::Valkey => node::check_for_valkey(code),
            })
        }
        Command::Completions { shell } => manual::completions(shell),
        Command::Man { dir } => manual::pages(&dir),
        Command::CheckPod(check) => check.run(),
    }
}

fn unknown_option(error: &clap::Error) -> Option<&str> {
    match (error.kind(), error.get(ContextKind::InvalidArg)?) {
        (ErrorKind::UnknownArgument, ContextValue::String(option)) => Some(option),
        _ => None,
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

fn serve(config: Config, file: Option<&Path>) -> ExitCode {
    logging::start(&config.log);
    for note in config.given.notes() {
        match note.severity {
            Severity::Warning => tracing::warn!("{note}"),
            Severity::Info | Severity::Unused => tracing::info!("{note}"),
        }
    }
    container::explain_defaults(&config);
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
        assert_eq!(cli.node.settings.sets, ["server.port=1", "a=b"]);
        let cli = Cli::parse_from(["crabcache", "server", "--config", "x.toml"]);
        assert!(matches!(cli.command, Some(Command::Server(s)) if s.settings.config.is_some()));
    }
}
