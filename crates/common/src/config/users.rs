//! The settings that define users, and the ACL file.

use super::text::{self, special_character};
use super::value::{Expected, Kind, Raw, Setting, toml_list};
use super::{Config, Secret};
use crate::acl::{Definitions, Edit};
use std::path::Path;

/// `server.users`: a list of `NAME RULE…`. Rules contain commas, so plain text has one user per
/// line.
pub(super) struct UserList;
/// A single secret; empty means none.
pub(super) struct Password;

impl Kind<Vec<Secret>> for UserList {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<Secret>, Expected> {
        const EXPECTED: &str = "a list such as [\"app on >PASSWORD ~app:* +@all\"]";
        let entries = match raw {
            Raw::List(list) => list.clone(),
            Raw::Text(text) => toml_list(text.trim()).unwrap_or_else(|| {
                text.lines().filter(|line| !line.trim().is_empty()).map(String::from).collect()
            }),
            Raw::Integer(_) | Raw::Boolean(_) | Raw::Integers(_) | Raw::Other(_) => {
                return Err(EXPECTED.into());
            }
        };
        Definitions::parse_entries((1..).zip(entries.iter().map(String::as_str)))
            .map_err(|(number, reason)| format!("{EXPECTED}; in entry {number}: {reason}"))?;
        Ok(entries.into_iter().map(Secret::new).collect())
    }

    fn show(value: &Vec<Secret>) -> Setting {
        Setting::Hidden(value.len())
    }
}

impl Kind<Option<Secret>> for Password {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Option<Secret>, Expected> {
        match raw {
            Raw::Text(text) => Ok((!text.is_empty()).then(|| Secret::new(text))),
            _ => Err("a password in quotes".into()),
        }
    }

    fn show(value: &Option<Secret>) -> Setting {
        if value.is_some() { Setting::Hidden(1) } else { Setting::Text(String::new()) }
    }
}

impl Config {
    /// The users that `server.users` or `server.acl_file` define. `server.requirepass` applies
    /// unless they give `default` a password.
    ///
    /// # Errors
    /// The place and the reason, if the file cannot be read or a rule is invalid.
    pub fn users(&self) -> Result<Definitions, String> {
        let server = &self.server;
        let users = match (server.acl_file.as_os_str().is_empty(), server.users.is_empty()) {
            (true, _) => {
                Definitions::parse_entries((1..).zip(server.users.iter().map(Secret::expose)))
                    .map_err(|(number, reason)| format!("server.users, entry {number}: {reason}"))?
            }
            (false, true) => read_acl_file(&server.acl_file)
                .map_err(|reason| format!("server.acl_file: {reason}"))?,
            (false, false) => return Err("set either server.users or server.acl_file".into()),
        };
        match server.requirepass.as_ref().filter(|_| users.default_passwords().is_empty()) {
            Some(password) => users.edited(&Edit::default_password(password.expose().as_bytes())),
            None => Ok(users),
        }
    }
}

/// Reads a file in the format of Redis's `aclfile`.
///
/// # Errors
/// The file, the line and the reason.
pub fn read_acl_file(path: &Path) -> Result<Definitions, String> {
    read_acl_file_and_text(path).map(|(users, _)| users)
}

/// Like [`read_acl_file`], and also returns the text with its comments.
pub fn read_acl_file_and_text(path: &Path) -> Result<(Definitions, String), String> {
    let name = path.display();
    let text = text::read(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    // If a lone carriage return ended no line, a comment at the top would hide all users.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let users = Definitions::parse_file(&text).map_err(|(line, reason)| {
        match text.lines().nth(line.saturating_sub(1)).and_then(special_character) {
            Some(cause) => format!("{name}:{line}: {cause} ({reason})"),
            None => format!("{name}:{line}: {reason}"),
        }
    })?;
    Ok((users, text))
}
