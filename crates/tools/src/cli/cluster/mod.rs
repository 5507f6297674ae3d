//! `crabcache cluster`: operators' commands for a cluster, through any node's client port. Each
//! file below implements one group of them.

pub(super) mod add;
mod blocked;
mod ca;
mod change;
mod config;
mod deploy;
pub(super) mod document;
mod inherit;
mod init;
pub(super) mod node_file;
mod password;
pub(super) mod ports;
mod replace;
pub(super) mod show;
mod site;
pub(super) mod tls_ca;
mod usage;
pub(super) mod wait;

use super::client::{CallError, Target};
use clap::{Args, Subcommand};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

/// What to do with the cluster.
#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Write the directories of a new cluster: certificates, configuration and an admin password.
    Init(init::InitOptions),
    /// Show nodes, slots and migrations; exits with 1 if the cluster is unhealthy.
    Status(Target),
    /// Prepare a new node, and wait until it has received its slots.
    Add(add::AddOptions),
    /// Replace a node that is permanently lost: add a new one, and remove the old one.
    Replace(replace::ReplaceOptions),
    /// Update the directory of `init --systemd` after nodes were removed.
    Refresh(site::RefreshOptions),
    /// Replace a password that `init` has created, while the cluster runs.
    RotatePassword(password::PasswordOptions),
    /// Print a one-time join token for a new node; `add` creates one automatically.
    Token(add::ForNode),
    /// Drain a node, wait for its clients to disconnect, and remove it.
    Remove(change::Remove),
    /// Move all slots and replicas off a node before maintenance.
    Drain(change::Node),
    /// Move slots and replicas back to a drained node.
    Undrain(change::Node),
    /// Wait for automatic rebalancing to finish, or show what it would move.
    Rebalance(change::Rebalance),
    /// Make a node the primary of a range of slots or of a pinned database.
    Move(change::Move),
    /// Promote replicas of all groups for which a node is the primary.
    Failover(change::Forced),
    /// Remove a node that is permanently lost.
    Forget(change::Forced),
    /// Bring back synchronous databases that have no in-sync replica left.
    Recover(change::Recover),
    /// Continue with the surviving nodes after most voters were permanently lost.
    RecoverMajority(change::RecoverMajority),
    /// Show or change the settings of all nodes.
    Config(Box<config::ConfigOptions>),
    /// Form a cluster without waiting for unreachable seeds.
    Form(change::Form),
    /// Create the cluster's certificate authority and certificates for its nodes.
    #[command(subcommand)]
    Ca(ca::CaCommand),
}

/// Whether to wait for a change, and how long.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Waiting {
    /// Return immediately; the change continues in the background.
    #[arg(long)]
    pub(in crate::cli) no_wait: bool,
    /// Maximum time to wait, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub(in crate::cli) timeout: u64,
}

/// Runs the subcommand. The exit code of `status` is 1 if the cluster has a problem.
pub(super) fn run(options: &ClusterCommand) -> ExitCode {
    let done = match options {
        ClusterCommand::Ca(options) => return ca::run(options),
        ClusterCommand::Status(target) => match show::status(target) {
            Ok(false) => return ExitCode::FAILURE,
            done => done.map(drop),
        },
        ClusterCommand::Init(options) => init::run(options),
        ClusterCommand::Add(options) => add::run(options),
        ClusterCommand::Replace(options) => replace::run(options),
        ClusterCommand::Refresh(options) => site::refresh(options),
        ClusterCommand::RotatePassword(options) => password::rotate(options),
        ClusterCommand::Token(options) => add::print_token(options),
        ClusterCommand::Remove(options) => change::remove(options),
        ClusterCommand::Drain(options) => change::drain(options),
        ClusterCommand::Undrain(options) => change::undrain(options),
        ClusterCommand::Rebalance(options) => change::rebalance(options),
        ClusterCommand::Move(options) => change::move_data(options),
        ClusterCommand::Failover(options) => change::forced("FAILOVER", options),
        ClusterCommand::Forget(options) => change::forced("FORGET", options),
        ClusterCommand::Recover(options) => change::recover(options),
        ClusterCommand::RecoverMajority(options) => change::recover_majority(options),
        ClusterCommand::Config(options) => config::run(options),
        ClusterCommand::Form(options) => change::form(options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("crabcache: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints text. A closed pipe is not an error.
pub(super) fn print(text: &str) {
    let _ = io::stdout().write_all(text.as_bytes());
    let _ = io::stdout().flush();
}

/// Quotes a word for the shell, if it needs that.
pub(super) fn shell_word(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

/// Quotes a path for the shell, if it needs that.
fn shell_path(path: &Path) -> String {
    shell_word(&path.display().to_string())
}

fn refuse<T>(reason: impl Into<String>) -> Result<T, CallError> {
    Err(CallError::Other(reason.into()))
}

fn other(error: impl ToString) -> CallError {
    CallError::Other(error.to_string())
}

type CallResult = Result<(), CallError>;
