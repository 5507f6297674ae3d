//! Reads the function libraries, users, cluster settings and search indexes for a backup. It uses
//! ordinary commands, so a backup has nothing that its user could not read anyway.

use super::{BackupFailure, is_single_node};
use crate::cli::client::{Client, ClientError, Reply, call_within_rate, check_release};
use crate::cli::cluster::document::{self, Settings};
use clap::ValueEnum;
use crabcache_wal::limits::BACKUP_APPENDIX_BYTES_MAX;
use crabcache_wal::wal::backup::Appendix;
use crabcache_wal::wal::indexes;
use std::fmt;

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

/// A section that was requested and is not in the backup.
pub(in crate::cli) struct Unsaved {
    section: Section,
    reason: String,
}

impl Unsaved {
    /// The message, followed by what a user of `backup` can do.
    pub(super) fn with_advice(&self) -> String {
        let advice = match self.reason.split(' ').next() {
            Some("NOPERM") => "Allow that command, or leave",
            Some("CLUSTERDOWN") => "Try again when the cluster is available, or leave",
            _ => "Leave",
        };
        format!("{self}. {advice} them out with --without {}", self.section.name_and_command().0)
    }
}

impl fmt::Display for Unsaved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} were not saved: {}", self.section.name_and_command().0, self.reason)
    }
}

/// Returns the sections, and those that the node refused. If the caller `can_retry`, an outage of
/// the cluster is an error instead. A node that is too old is always one.
pub(super) fn read(
    client: &mut Client,
    without: &[Section],
    can_retry: bool,
) -> Result<(Appendix, Vec<Unsaved>), BackupFailure> {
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
                refusals.push(Unsaved { section: *section, reason: text });
            }
            reply => section.add_to(&mut appendix, reply?)?,
        }
    }
    let hello = call_within_rate(client, &[b"HELLO", b"2"])?;
    if let Some(version) = hello.field("crabcache_version") {
        check_release(&version.into_text()?)?;
    }
    Ok((appendix, refusals))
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

/// Whether an error concerns only this command, so that the keys can still be saved.
fn is_final(reply: &str, can_retry: bool) -> bool {
    ["NOPERM ", "ERR "].iter().any(|code| reply.starts_with(code))
        || !can_retry && reply.starts_with("CLUSTERDOWN ")
}
