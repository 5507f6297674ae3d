//! Variables that hold exactly one password, whose text is never parsed as a list or as rules.

use super::{Config, Secret};
use crate::acl::{DEFAULT_USER, Password};

/// The name of the user follows this prefix.
pub(super) const PREFIX: &str = "CRABCACHE_PASSWORD__";

/// The password in an environment variable, without the line break that a file leaves at its end.
pub fn password_in_variable(value: &str) -> &str {
    value.trim_end_matches(['\r', '\n'])
}

/// Adds a password to a user, and returns the setting that has changed.
pub(super) fn add(config: &mut Config, user: &str, value: &str) -> Result<&'static str, String> {
    let password = password_in_variable(value);
    if password.trim().is_empty() {
        return Err("the password is empty".into());
    }
    if user == DEFAULT_USER {
        config.server.tokens.push(Secret::new(password));
        return Ok("server.tokens");
    }
    let is_user = |entry: &&mut Secret| entry.expose().split_whitespace().next() == Some(user);
    let entry = config.server.users.iter_mut().find(is_user);
    let entry = entry.ok_or_else(|| format!("server.users has no user named {user:?}"))?;
    let rules = &entry.expose().trim_start()[user.len()..];
    let digest = Password::of(password.as_bytes()).digest_hex();
    *entry = Secret::new(format!("{user} #{digest}{rules}"));
    Ok("server.users")
}
