//! The users that `init` creates, and `cluster rotate-password`, which replaces their passwords.

use super::change::say;
use super::deploy::Deploy;
use super::document::Status;
use super::node_file::{NODE_FILE, read_text, update};
use super::site::{ADMIN_ENV, Site, nodes_of};
use super::{CallResult, other, refuse, shell_path};
use crate::cli::client::{CallError, Target};
use clap::{Args, ValueEnum};
use crabcache_common::clock;
use crabcache_common::security::JoinToken;
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use std::path::{Path, PathBuf};

/// A user whose password is in the operator's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum User {
    /// The user with all rights.
    Admin,
    /// The user of scheduled backups.
    Backup,
}

impl User {
    pub(super) fn name(self) -> &'static str {
        match self {
            User::Admin => "admin",
            User::Backup => "backup",
        }
    }

    /// The file with its password.
    pub(super) fn file(self, dir: &Path) -> PathBuf {
        dir.join(format!("{}.password", self.name()))
    }

    /// Reads that file.
    pub(super) fn password(self, dir: &Path) -> Result<String, CallError> {
        let path = self.file(dir);
        let password = read_text(&path)?.trim().to_owned();
        if password.is_empty() || password.contains(char::is_control) {
            return refuse(format!("{}: expected one line with a password", path.display()));
        }
        Ok(password)
    }

    /// Its entry in `server.users`, which has only the password's hash.
    pub(super) fn entry(self, password: &str) -> String {
        let rights = match self {
            User::Admin => "~* &* +@all",
            User::Backup => "~* +@observe +backup +function|dump +acl|list +crabcache|settings",
        };
        format!("{} on #{} {rights}", self.name(), hash(password))
    }

    /// Puts a password into its entry in a node's file, whichever password that has.
    fn with_password(self, config: &str, password: &str) -> String {
        let prefix = format!("\"{} on #", self.name());
        let Some((before, rest)) = config.split_once(&prefix) else { return config.to_owned() };
        let after = rest.trim_start_matches(|it: char| it.is_ascii_hexdigit());
        format!("{before}{prefix}{}{after}", hash(password))
    }
}

/// Creates a random password.
pub(super) fn generate() -> Result<String, CallError> {
    Ok(JoinToken::new().map_err(other)?.expose().to_owned())
}

fn hash(password: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, password.as_bytes()).as_ref())
}

/// Options of `rotate-password`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct PasswordOptions {
    /// The user. All of its present passwords stop working; open connections stay.
    #[arg(value_name = "USER")]
    owner: User,
    /// The directory that `init` has written.
    #[arg(long, value_name = "DIR", default_value = "cluster")]
    dir: PathBuf,
    #[command(flatten)]
    deploy: Deploy,
    #[command(flatten)]
    target: Target,
}

/// Both passwords are valid until the last step, so the one in the file works after any failure.
pub(super) fn rotate(options: &PasswordOptions) -> CallResult {
    let PasswordOptions { owner, dir, deploy, target } = options;
    let (name, old, new) = (owner.name(), owner.password(dir)?, generate()?);
    if *owner == User::Backup && !deploy.is_set() {
        return refuse("backups would fail until their hosts have the new password: pass --deploy");
    }
    let status = Status::of(target)?;
    let nodes = nodes_of(dir, &status)?;
    let file = owner.file(dir);
    // Without directories of nodes, only the password shows that this is the right cluster.
    if nodes.is_empty() && !target.call(&["ACL", "LIST"])?.contains(&hash(&old)) {
        return refuse(format!("{} is no password of this cluster", file.display()));
    }
    let rule = format!("#{}", hash(&new));
    target.call(&["ACL", "SETUSER", name, &rule])?;
    if *owner == User::Admin {
        // Restoring the users of an earlier backup makes this the only login again.
        let retired = dir.join(format!("retired-{name}-{}.password", clock::now().0));
        update(&retired, &format!("{old}\n"))?;
        say(target, &format!("the old password is kept as {}", retired.display()));
    }
    update(&file, &format!("{new}\n"))?;
    // A cluster that is formed again takes its users from these files.
    for path in nodes.values().map(|(_, dir)| dir.join(NODE_FILE)) {
        // The old hash also finds an entry that the operator has rewritten.
        let config = read_text(&path)?.replace(&hash(&old), &hash(&new));
        update(&path, &owner.with_password(&config, &new))?;
    }
    let site = Site::open(dir);
    site.as_ref().map(Site::write).transpose()?;
    // A dead host must not keep a leaked password valid.
    let mut running = Vec::new();
    for (id, (_, dir)) in &nodes {
        match status.node(*id).is_some_and(|node| node.up) {
            true => running.push(dir),
            false => eprintln!("crabcache: node {id} is not up: deploy {} later", dir.display()),
        }
    }
    let unfinished = |error| other(format!("{error}. Until then, the old password still works"));
    deploy.run(running).map_err(unfinished)?;
    target.call(&["ACL", "SETUSER", name, "resetpass", &rule])?;
    say(target, &format!("the only password of {name} is now the one in {}", file.display()));
    if let Some(site) = site.filter(|_| !deploy.is_set()) {
        say(target, &format!("update the hosts:  {}", site.command(&[])));
    }
    if *owner == User::Admin {
        say(target, &format!("log in again:  . {}", shell_path(&dir.join(ADMIN_ENV))));
    }
    say(target, "make a new backup now: the users in earlier ones have the old password");
    Ok(())
}
