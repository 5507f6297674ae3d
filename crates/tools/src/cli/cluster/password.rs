//! The users that `init` creates, and `cluster rotate-password`, which replaces their passwords.

use super::change::say;
use super::deploy::Deploy;
use super::document::Status;
use super::node_file::{NODE_FILE, read_text, update};
use super::site::{ADMIN_ENV, Site, nodes_of};
use super::{CallResult, other, refuse, shell_path};
use crate::cli::client::{CallError, Target};
use crate::security::JoinToken;
use clap::{Args, ValueEnum};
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
}

/// Creates a random password.
pub(super) fn generate() -> Result<String, CallError> {
    Ok(JoinToken::new().map_err(other)?.expose().to_owned())
}

fn hash(password: &str) -> String {
    let bytes = digest(&SHA256, password.as_bytes());
    Vec::from_iter(bytes.as_ref().iter().map(|byte| format!("{byte:02x}"))).concat()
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
    let (name, old, new) = (owner.name(), hash(&owner.password(dir)?), generate()?);
    let status = Status::of(target)?;
    let members = nodes_of(dir, &status)?.into_iter().filter(|(id, _)| status.node(*id).is_some());
    let nodes = Vec::from_iter(members.map(|(_, (_, dir))| dir));
    let file = owner.file(dir);
    // Without directories of nodes, only the password shows that this is the right cluster.
    if nodes.is_empty() && !target.call(&["ACL", "LIST"])?.contains(&old) {
        return refuse(format!("{} is no password of this cluster", file.display()));
    }
    let rule = format!("#{}", hash(&new));
    target.call(&["ACL", "SETUSER", name, &rule])?;
    update(&file, &format!("{new}\n"))?;
    // A cluster that is formed again takes its users from these files.
    for path in nodes.iter().map(|dir| dir.join(NODE_FILE)) {
        update(&path, &read_text(&path)?.replace(&old, &hash(&new)))?;
    }
    let site = Site::open(dir);
    site.as_ref().map(Site::write).transpose()?;
    deploy.run(&nodes)?;
    target.call(&["ACL", "SETUSER", name, "resetpass", &rule])?;
    say(target, &format!("the only password of {name} is now the one in {}", file.display()));
    if let Some(site) = site.filter(|_| !deploy.is_set()) {
        say(target, &format!("update the hosts:  {}", site.command(&[])));
    }
    if *owner == User::Admin {
        say(target, &format!("log in again:  . {}", shell_path(&dir.join(ADMIN_ENV))));
    }
    Ok(())
}
