//! Reads the function libraries, users and cluster settings for a backup. It uses the ordinary
//! commands, so a backup has nothing that its user could not read anyway.

use super::{BackupFailure, is_single_node};
use crate::cli::client::{Client, ClientError, Reply};
use crate::cli::cluster::document::{self, Settings};
use crate::limits::BACKUP_APPENDIX_BYTES_MAX;
use crate::wal::backup::Appendix;
use clap::ValueEnum;

/// What a backup holds besides keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(in crate::cli) enum Section {
    Functions,
    Users,
    Settings,
}

impl Section {
    /// Its name for `--without`, and the command that returns it.
    fn name_and_command(self) -> (&'static str, [&'static str; 2]) {
        match self {
            Section::Functions => ("functions", ["FUNCTION", "DUMP"]),
            Section::Users => ("users", ["ACL", "LIST"]),
            Section::Settings => ("settings", ["CRABCACHE", "SETTINGS"]),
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
                settings.retain(|name, _| !fixed.contains(name));
                appendix.settings = Some(settings);
            }
        }
        Ok(())
    }
}

/// Returns the sections, and a message for each one that the node refused.
pub(super) fn read(
    client: &mut Client,
    without: &[Section],
) -> Result<(Appendix, Vec<String>), BackupFailure> {
    let (mut appendix, mut refusals) = (Appendix::default(), Vec::new());
    for section in Section::value_variants().iter().filter(|it| !without.contains(it)) {
        let (name, command) = section.name_and_command();
        match client.call(&command.map(str::as_bytes)) {
            Err(ClientError::Refused(_))
                if *section == Section::Settings && has_no_cluster(client) => {}
            Err(ClientError::Refused(text)) if text.ends_with("does not support scripts") => {
                appendix.functions = Some(Vec::new());
            }
            Err(ClientError::Refused(text)) if is_final(&text) => {
                refusals.push(format!("the {name} were not saved: {text}"));
            }
            reply => section.add_to(&mut appendix, reply?)?,
        }
    }
    Ok((appendix, refusals))
}

fn has_no_cluster(client: &mut Client) -> bool {
    client.call(&[b"CRABCACHE", b"STATUS"]).is_err_and(|error| is_single_node(&error))
}

/// Whether an error concerns only this command, so that the keys can still be saved.
fn is_final(reply: &str) -> bool {
    ["NOPERM ", "ERR ", "CLUSTERDOWN "].iter().any(|code| reply.starts_with(code))
}
