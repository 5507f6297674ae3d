//! `import --users` and `--settings`: applies the users and cluster settings of a backup with the
//! ordinary commands, so that the target checks both them and the caller's permissions.

use super::MigrateError;
use super::report::Report;
use super::server::Server;
use super::target::Target;
use crate::cli::client::{ClientError, Reply};
use crate::cli::cluster::document::{self, Settings, Wished};
use clap::Args;
use crabcache_wal::wal::backup::{Appendix, quoted};
use std::collections::BTreeMap;

/// What to import besides keys and function libraries.
#[derive(Args, Debug)]
#[group(id = "appendix")]
pub(super) struct AppendixOptions {
    /// Also restore the backup's users and passwords, overwriting users of the same names.
    #[arg(long)]
    users: bool,
    /// Also restore the backup's cluster settings.
    #[arg(long)]
    settings: bool,
}

/// The users to write and the settings that differ; `None` if they were not requested.
pub(super) struct Changes<'a> {
    users: Option<Vec<Entry<'a>>>,
    settings: Option<Vec<Entry<'a>>>,
}

type Entry<'a> = (&'a String, &'a String);

impl<'a> Changes<'a> {
    /// Checks that the file has what is requested and that the target can take it. Writes nothing.
    pub(super) fn plan(
        options: &AppendixOptions,
        appendix: &'a Appendix,
        target: &mut Server,
        report: &mut Report,
    ) -> Result<Changes<'a>, MigrateError> {
        let mut select = |name, is_requested, saved: &'a Option<BTreeMap<_, _>>| {
            match (is_requested, saved) {
                (true, Some(all)) => return Ok(Some(Vec::from_iter(all))),
                (true, None) => {
                    return Err(MigrateError::Usage(format!("--{name}: the file has no {name}")));
                }
                (false, Some(_)) => report.note(format!("--{name} restores the backup's {name}")),
                (false, None) => {}
            }
            Ok(None)
        };
        let mut users = select("users", options.users, &appendix.users)?;
        let mut settings = select("settings", options.settings, &appendix.settings)?;
        if let Some(users) = &mut users {
            // The caller's own user comes last, since it may lose its rights.
            let own = query(target, ["ACL", "WHOAMI"])?;
            users.sort_by_key(|(name, _)| **name == own);
        }
        if let Some(settings) = &mut settings {
            let now = document::read::<Settings>(&query(target, ["CRABCACHE", "SETTINGS"])?);
            let Settings { settings: now, fixed } =
                now.map_err(|_| target.lost(ClientError::Protocol))?;
            let is_saved = |name: &String| settings.iter().any(|(saved, _)| *saved == name);
            for name in now.keys().filter(|name| !is_saved(name) && !fixed.contains(name)) {
                report.note(format!("the backup does not set {name}, which keeps its value"));
            }
            settings.retain(|(name, value)| now.get(*name) != Some(*value));
        }
        Ok(Changes { users, settings })
    }

    /// Reports what [`Changes::apply`] would do.
    pub(super) fn preview(&self, report: &mut Report) {
        for (what, entries) in [("cluster settings", &self.settings), ("users", &self.users)] {
            entries.iter().for_each(|all| report.note(format!("{what} to change: {}", all.len())));
        }
    }

    /// Applies the settings that belong before the keys.
    pub(super) fn apply_storage_settings(
        &mut self,
        target: &mut Target,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        let Some(settings) = &mut self.settings else { return Ok(()) };
        let storage = Vec::from_iter(settings.extract_if(.., |entry| is_about_storage(*entry)));
        if !storage.is_empty() {
            let changed = apply_settings(storage, &mut target.server, report)?;
            report.note(format!("cluster settings changed before the keys: {changed}"));
            // The longest value that it accepts may have changed.
            *target = Target::connect(target.server.endpoint.clone())?;
        }
        Ok(())
    }

    /// Applies the rest, and reports each one that the target refuses. The target refuses a setting
    /// that would lock this command out, so the users can still follow.
    pub(super) fn apply(
        self,
        target: &mut Server,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        if let Some(settings) = self.settings {
            let changed = apply_settings(settings, target, report)?;
            report.note(format!("cluster settings changed: {changed}"));
        }
        let Some(users) = self.users else { return Ok(()) };
        // Asked first, since the caller may lose its rights. A cluster stores its users by itself.
        let advice = match target.cluster_status()? {
            Some(_) => "",
            None => " (a single node stores them with ACL SAVE or CONFIG REWRITE)",
        };
        let mut restored = 0;
        for (name, rules) in users {
            let words = ["ACL", "SETUSER", name, "reset"].into_iter().chain(rules.split(' '));
            match send(target, words)? {
                Reply::Error(text) => report.omit(&refusal("user", name, &text)),
                _ => restored += 1,
            }
        }
        report.note(format!("users restored: {restored}{advice}"));
        Ok(())
    }
}

/// Whether a setting decides which keys the cluster can hold. Applied after the keys, a higher
/// limit would come too late, and a lower one would evict them unnoticed. All other settings wait,
/// since they could slow the import down or refuse it.
fn is_about_storage((name, value): Entry<'_>) -> bool {
    name.starts_with("memory.")
        || name.starts_with("databases.")
        || (name == "server.validation" && value == "relaxed")
}

/// Settings limit each other, so they are sent together. If the target refuses that, as a smaller
/// cluster may, they are sent one by one until it accepts no more. Returns how many it took.
fn apply_settings(
    mut pending: Vec<Entry<'_>>,
    target: &mut Server,
    report: &mut Report,
) -> Result<usize, MigrateError> {
    let (mut changed, mut refusals) = (pending.len(), Vec::new());
    while !pending.is_empty() && set(&pending, target, report)?.is_some() {
        let before = std::mem::take(&mut pending);
        for &entry in &before {
            if let Some(text) = set(&[entry], target, report)? {
                refusals.push(refusal("setting", &format!("{}={}", entry.0, entry.1), &text));
                pending.push(entry);
            }
        }
        if pending.len() == before.len() {
            refusals.iter().for_each(|line| report.omit(line));
            changed -= pending.len();
            break;
        }
        refusals.clear();
    }
    Ok(changed)
}

/// Changes settings together, and passes the target's warnings on. Returns its refusal, if any.
fn set(
    entries: &[Entry<'_>],
    target: &mut Server,
    report: &mut Report,
) -> Result<Option<String>, MigrateError> {
    let pairs = entries.iter().flat_map(|(name, value)| [name.as_str(), value.as_str()]);
    let reply = send(target, ["CRABCACHE", "SETTINGS"].into_iter().chain(pairs))?;
    if let Reply::Error(text) = reply {
        return Ok(Some(text.replace("use FORCE", "use `crabcache cluster config set --force`")));
    }
    let done = reply.into_text().ok().and_then(|text| document::read::<Wished>(&text).ok());
    for warning in done.iter().flat_map(|done| done.message.split("; ").skip(1)) {
        report.note(warning.replace(char::is_control, " "));
    }
    Ok(None)
}

fn refusal(kind: &str, name: &str, reply: &str) -> String {
    format!("{kind} {}: {}", quoted(name.as_bytes()), reply.replace(char::is_control, " "))
}

/// Sends a command that is safe to repeat.
fn send<'w>(
    target: &mut Server,
    words: impl IntoIterator<Item = &'w str>,
) -> Result<Reply, MigrateError> {
    let words: Vec<&[u8]> = words.into_iter().map(str::as_bytes).collect();
    Ok(target.read(&[words])?.remove(0))
}

fn query(target: &mut Server, words: [&str; 2]) -> Result<String, MigrateError> {
    send(target, words)?.into_text().map_err(|error| target.refused(&words.join(" "), error))
}
