//! Reads the function libraries, users, cluster settings and search indexes for a backup. It uses
//! ordinary commands, so a backup has nothing that its user could not read anyway.

use super::{BackupFailure, is_single_node};
use crate::cli::client::{Client, ClientError, Reply, call_within_rate, check_release};
use crate::cli::cluster::document::{self, Settings};
use clap::ValueEnum;
use crabcache_wal::limits::BACKUP_APPENDIX_BYTES_MAX;
use crabcache_wal::wal::backup::{Appendix, Contents, RedisIndexes};
use crabcache_wal::wal::indexes;

/// What a backup holds besides keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(in crate::cli) enum Section {
    Functions,
    Users,
    Settings,
    Indexes,
}

impl Section {
    /// Its name for `--without`, and the command that returns it.
    fn name_and_command(self) -> (&'static str, [&'static str; 2]) {
        match self {
            Section::Functions => ("functions", ["FUNCTION", "DUMP"]),
            Section::Users => ("users", ["ACL", "LIST"]),
            Section::Settings => ("settings", ["CRABCACHE", "SETTINGS"]),
            Section::Indexes => ("indexes", ["BACKUP", "INDEXES"]),
        }
    }

    fn add_to(self, appendix: &mut Appendix, reply: Reply) -> Result<(), BackupFailure> {
        match self {
            Section::Functions => {
                let sources = rdb::load_functions(&reply.into_bulk()?, BACKUP_APPENDIX_BYTES_MAX);
                appendix.functions = Some(sources.or(Err(ClientError::Protocol))?);
            }
            Section::Users => {
                let user = |line: &str| {
                    let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
                    Some((name.to_owned(), rules.to_owned()))
                };
                let users: Option<_> = reply.into_text()?.lines().map(user).collect();
                appendix.users = Some(users.ok_or(ClientError::Protocol)?);
            }
            Section::Settings => {
                let Settings { mut settings, fixed } = document::read(&reply.into_text()?)?;
                // Where the cluster chooses one of its own settings, the next one does so too.
                let is_auto = |name: &str, value: &str| value == "auto" && !name.contains('.');
                settings.retain(|name, value| !fixed.contains(name) && !is_auto(name, value));
                appendix.settings = Some(settings);
            }
            Section::Indexes => {
                let all = indexes::decode(&reply.into_bulk()?).or(Err(ClientError::Protocol))?;
                appendix.indexes = Some(all).filter(|all| !all.entries.is_empty());
            }
        }
        Ok(())
    }
}

/// The option that leaves these sections out, if there are any.
fn without_option(sections: impl Iterator<Item = Section>) -> Option<String> {
    let names = Vec::from_iter(sections.map(|section| section.name_and_command().0));
    (!names.is_empty()).then(|| format!("--without {}", names.join(",")))
}

/// Names the `needed` sections that a backup lacks, unless the user does `without` them. A backup
/// also has no settings or indexes if its source had none, so those never count as missing.
pub(in crate::cli) fn missing(
    appendix: &Appendix,
    needed: &[Section],
    without: &[Section],
) -> Option<String> {
    let is_absent = |section: &Section| match section {
        Section::Functions => appendix.functions.is_none(),
        Section::Users => appendix.users.is_none(),
        Section::Settings | Section::Indexes => false,
    };
    let absent = needed.iter().copied().filter(|it| is_absent(it) && !without.contains(it));
    let names = Vec::from_iter(absent.clone().map(|it| it.name_and_command().0)).join(" and ");
    let option = without_option(absent)?;
    Some(format!("the backup was made without {names}. To accept that, add {option}"))
}

/// Removes the function libraries and search indexes of a file if the user does `without` them.
pub(in crate::cli) fn leave_out(contents: &mut Contents, without: &[Section]) {
    if without.contains(&Section::Functions) {
        contents.libraries.clear();
    }
    if without.contains(&Section::Indexes) {
        (contents.appendix.indexes, contents.redis_indexes) = (None, RedisIndexes::default());
    }
}

/// Fails if the node has refused any section, with the reasons and what the user can do.
fn check_refusals(refusals: &[(Section, String)]) -> Result<(), BackupFailure> {
    let Some(option) = without_option(refusals.iter().map(|(section, _)| *section)) else {
        return Ok(());
    };
    let has = |code| refusals.iter().any(|(_, reason)| reason.starts_with(code));
    let advice = match (has("NOPERM "), has("CLUSTERDOWN ")) {
        (true, _) => "Allow that for the user, or add",
        (false, true) => "Try again when the cluster is available, or add",
        (false, false) => "To continue anyway, add",
    };
    let reasons = refusals.iter().map(|(section, reason)| {
        format!("the {} cannot be saved: {reason}", section.name_and_command().0)
    });
    let reasons = Vec::from_iter(reasons).join("; ");
    Err(BackupFailure::Incomplete(format!("{reasons}. Nothing was written. {advice} {option}")))
}

/// Reads all other sections than those in `without`. Fails if the node refuses one, or is too old.
/// If the caller `can_retry`, an outage of the cluster is a temporary error.
pub(super) fn read(
    client: &mut Client,
    without: &[Section],
    can_retry: bool,
) -> Result<Appendix, BackupFailure> {
    let (mut appendix, mut refusals) = (Appendix::default(), Vec::new());
    for section in Section::value_variants().iter().filter(|it| !without.contains(it)) {
        let (_, command) = section.name_and_command();
        match client.call(&command.map(str::as_bytes)) {
            Err(ClientError::Refused(_))
                if *section == Section::Settings && has_no_cluster(client) => {}
            Err(ClientError::Refused(text))
                if *section == Section::Indexes
                    && text.starts_with("NOPERM ")
                    && has_no_indexes(client) => {}
            Err(ClientError::Refused(text)) if text.ends_with("does not support scripts") => {
                appendix.functions = Some(Vec::new());
            }
            Err(ClientError::Refused(text)) if is_final(&text, can_retry) => {
                refusals.push((*section, text));
            }
            reply => section.add_to(&mut appendix, reply?)?,
        }
    }
    let hello = call_within_rate(client, &[b"HELLO", b"2"])?;
    if let Some(version) = hello.field("crabcache_version") {
        check_release(&version.into_text()?)?;
    }
    check_refusals(&refusals).map(|()| appendix)
}

fn has_no_cluster(client: &mut Client) -> bool {
    client.call(&[b"CRABCACHE", b"STATUS"]).is_err_and(|error| is_single_node(&error))
}

/// Whether the node reports that it has no search indexes. A user with rights for single
/// subcommands then does not need BACKUP INDEXES.
fn has_no_indexes(client: &mut Client) -> bool {
    let info = client.call(&[b"INFO", b"everything"]).and_then(Reply::into_text);
    info.is_ok_and(|info| info.lines().any(|line| line == "search_number_of_indexes:0"))
}

/// Whether an error concerns only this command, so that `--without` avoids it.
fn is_final(reply: &str, can_retry: bool) -> bool {
    ["NOPERM ", "ERR "].iter().any(|code| reply.starts_with(code))
        || !can_retry && reply.starts_with("CLUSTERDOWN ")
}
