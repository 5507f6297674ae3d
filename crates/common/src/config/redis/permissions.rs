//! Translates `user` and `rename-command` to users and their rules.

use super::translate::Seen;
use super::{Directive, Severity};
use crate::acl::{DEFAULT_USER, Definitions, Password, User};
use crate::config::value::Raw;
use crate::config::{Config, ConfigError};

const USERS: &str = "server.users";

fn entries(config: &Config) -> Vec<String> {
    config.server.users.iter().map(|entry| entry.expose().to_owned()).collect()
}

fn parse(entries: &[String]) -> Result<Definitions, (usize, String)> {
    Definitions::parse_entries((1..).zip(entries.iter().map(String::as_str)))
}

/// Adds a user. Its passwords become digests, since our rules have no quotes for blanks.
pub(super) fn add_user(config: &mut Config, user: &Directive) -> Result<(), ConfigError> {
    let words = user.values()?;
    let Some((name, rules)) = words.split_first() else {
        return Err(user.invalid("takes a name and rules, such as: app on >PASSWORD ~* +@all"));
    };
    let digest = |password: &str| Password::of(password.as_bytes()).digest_hex();
    let hashed = rules.iter().map(|rule| match rule.split_at_checked(1) {
        Some((">", password)) => format!("#{}", digest(password)),
        Some(("<", password)) => format!("!{}", digest(password)),
        _ => rule.clone(),
    });
    let words: Vec<String> = [name.clone()].into_iter().chain(hashed).collect();
    if words.iter().any(|word| !word.starts_with('(') && word.contains(char::is_whitespace)) {
        return Err(user.invalid("has a blank in its name or in a pattern"));
    }
    let mut entries = entries(config);
    entries.push(words.join(" "));
    if let Err((_, reason)) = parse(&entries) {
        // The rules as written give an error that quotes no part of a password with blanks.
        let written = parse(&[user.values()?.join(" ")]).err();
        let hidden = written.map(|(_, reason)| reason).filter(|it| it.starts_with("Word "));
        return Err(user.invalid(&format!("is invalid: {}", hidden.unwrap_or(reason))));
    }
    let has = |rule: &str| rules.iter().any(|it| it.eq_ignore_ascii_case(rule));
    let is_deny_list = (has("+@all") || has("allcommands"))
        && rules.iter().any(|rule| rule.starts_with('-') && !rule.starts_with("-@"))
        && !(has("-@admin") || has("-@dangerous") || has("-backup") && has("-crabcache"));
    if is_deny_list {
        let text = format!(
            "{name} is denied commands by name, but may run BACKUP and CRABCACHE, which Redis \
             lacks; add -backup -crabcache"
        );
        user.warn(config, &text);
    }
    user.set_raw(config, USERS, &Raw::List(entries))
}

/// Adds a rule against the command to `denials`.
/// Its new name serves as a password, so it is never shown.
pub(super) fn rename(
    config: &mut Config,
    directive: &Directive,
    denials: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let [old, new] = &directive.values()?[..] else {
        return Err(directive.invalid("takes a command and its new name, or \"\" to disable it"));
    };
    let command = old.to_ascii_lowercase();
    if old.eq_ignore_ascii_case(new) {
        return Ok(());
    }
    if command.contains(char::is_whitespace) || User::parse("", &format!("-{command}")).is_err() {
        directive.warn(config, "ignored, because CrabCache has no such command");
        return Ok(());
    }
    if !new.is_empty() {
        let text = format!("commands cannot be renamed, so {old} does not work by its new name");
        directive.warn(config, &text);
    }
    denials.push(format!("-{command}"));
    Ok(())
}

/// Denies the renamed commands to every user. `denials` are rules such as `-flushall`.
pub(super) fn finish(
    config: &mut Config,
    seen: &Seen,
    denials: &[String],
) -> Result<(), ConfigError> {
    if let Some(password) = seen.get("requirepass").filter(|_| config.server.requirepass.is_some())
        && seen.contains_key("user")
        && parse(&entries(config)).is_ok_and(|users| !users.default_passwords().is_empty())
    {
        password.note(config, Severity::Info, "not used, because user default has a password");
    }
    let Some(rename) = seen.get("rename-command").filter(|_| !denials.is_empty()) else {
        return Ok(());
    };
    let denials = denials.join(" ");
    if !config.server.acl_file.as_os_str().is_empty() {
        let text = format!(
            "NOT applied, so the commands stay available: add {denials} to every user in the ACL \
             file"
        );
        rename.warn(config, &text);
        return Ok(());
    }
    let mut entries = entries(config);
    if !entries.iter().any(|entry| entry.split_whitespace().next() == Some(DEFAULT_USER)) {
        entries.push(format!("{DEFAULT_USER} on nopass ~* &* +@all"));
    }
    let entries = entries.iter().map(|entry| with_denials(entry, &denials)).collect();
    let text = format!(
        "every user gets the rules {denials} instead. Unlike in Redis, a user who may run ACL \
         SETUSER can undo that, and BACKUP also reads all keys; add -acl|setuser -backup to \
         prevent it"
    );
    rename.warn(config, &text);
    rename.set_raw(config, USERS, &Raw::List(entries))
}

/// Appends rules to a user and to each of its selectors.
fn with_denials(entry: &str, denials: &str) -> String {
    let mut words = Vec::new();
    let mut is_in_selector = false;
    for (at, word) in entry.split_ascii_whitespace().enumerate() {
        is_in_selector |= at > 0 && word.starts_with('(');
        match word.strip_suffix(')').filter(|_| is_in_selector) {
            Some(last) => {
                words.push(format!("{last} {denials})"));
                is_in_selector = false;
            }
            None => words.push(word.to_owned()),
        }
    }
    format!("{} {denials}", words.join(" "))
}
