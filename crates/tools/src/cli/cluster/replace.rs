//! `crabcache cluster replace`: adds a node in place of one that is lost. The old node is removed
//! only once the new one has joined, so that three voters never become one.

use super::add::{self, AddOptions, REPLACES};
use super::change::{say, until_balanced};
use super::deploy::Deploy;
use super::document::Status;
use super::node_file::read_text;
use super::ports::host;
use super::wait::{Progress, Watch};
use super::{CallResult, Waiting, refuse};
use crate::cli::client::{CallError, Target};
use clap::Args;
use std::path::PathBuf;

/// Options of `replace`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct ReplaceOptions {
    /// ID of the node that is down, as shown by `status`. The new node gets a new ID.
    node: u64,
    /// Directory of the cluster's certificate authority.
    #[arg(long, value_name = "DIR", default_value = "cluster/ca")]
    ca: PathBuf,
    /// Host of the new node [default: that of the old one].
    #[arg(long, value_name = "HOST", value_parser = host)]
    host: Option<String>,
    /// Failure domain of the new node [default: that of the old one].
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Maximum time to wait, in seconds. The same command continues afterwards.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
    #[command(flatten)]
    deploy: Deploy,
    #[command(flatten)]
    target: Target,
}

pub(super) fn run(options: &ReplaceOptions) -> CallResult {
    let ReplaceOptions { node: old, target, deploy, .. } = options;
    let status = Status::of(target)?;
    let addition = options.addition(&status)?;
    let new = add::prepare(&addition, &status, Some(*old))?;
    let mut watch = Watch::new(target, &addition.waiting);
    add::until_joined(&mut watch, new)?;
    let status = watch.until_asked(|watch, status| forget(watch, status, *old))?;
    say(target, &format!("node {new} has replaced node {old}"));
    if let Some(site) = addition.site() {
        site.follow(&status, deploy, target)?;
    }
    until_balanced(&mut watch, target).map(drop)
}

impl ReplaceOptions {
    /// The options that add the new node, or continue with the one of an earlier run.
    fn addition(&self, status: &Status) -> Result<AddOptions, CallError> {
        let (id, old) = (self.node, status.node(self.node));
        if old.is_some_and(|node| node.up) {
            return refuse(format!("node {id} is up: use `crabcache cluster add`, then `remove`"));
        }
        let mut addition = AddOptions {
            ca: self.ca.clone(),
            node: None,
            out: None,
            host: self.host.clone().or_else(|| old.map(|node| node.host().to_owned())),
            zone: self.zone.clone().or_else(|| old.map(|it| it.zone.clone())).unwrap_or_default(),
            start: false,
            deploy: self.deploy.clone(),
            waiting: Waiting { no_wait: false, timeout: self.timeout },
            target: self.target.clone(),
        };
        let is_successor = |new: &u64| {
            let marker = read_text(&addition.default_dir(*new).join(REPLACES));
            marker.is_ok_and(|text| text.trim() == id.to_string())
        };
        let members = status.nodes.iter().map(|node| node.id);
        addition.node = members.chain(status.expected.iter().copied()).find(is_successor);
        if old.is_none() && addition.node.is_none() {
            return refuse(format!("node {id} is not a member: use `crabcache cluster add`"));
        }
        Ok(addition)
    }
}

/// Removes the old node as soon as that loses no data.
fn forget(watch: &Watch<'_>, status: &Status, id: u64) -> Result<Progress, CallError> {
    match status.node(id) {
        None => return Ok(Progress::Done),
        Some(node) if node.up => {
            return refuse(format!("node {id} is up again: `crabcache cluster remove` removes it"));
        }
        Some(_) => {}
    }
    match watch.ask(&["FORGET", &id.to_string()]) {
        Ok(_) => Ok(Progress::At(format!("removing node {id}"))),
        Err(CallError::Refused(why) | CallError::TryAgain(why)) if !why.starts_with("NOPERM") => {
            let force = format!("run `crabcache cluster forget {id} --force`");
            Ok(Progress::At(why.replace("use --force", &force)))
        }
        Err(error) => Err(error),
    }
}
