//! Tells a mistyped setting from the other environment variables that begin with `CRABCACHE_`.

use super::PREFIX;
use crate::config::Place;
use crate::config::redis::{Note, Severity, nearest_setting};

/// Variables of the tools and of the Rust client that resemble the name of a setting.
const OTHER_NAMES: [&str; 6] = ["CERT", "KEY", "NODES", "NODES_TOKEN", "SERVER_CERT", "USER"];
const OTHER_PREFIXES: [&str; 3] = ["CLIENT_", "FROM_", "TEST_"];

/// Whether Docker or Kubernetes defines this variable for a linked container or a service whose
/// name begins with `crabcache`. `name` lacks the prefix.
pub(super) fn is_for_service(name: &str, value: &str) -> bool {
    let is_address = ["tcp://", "udp://", "sctp://"].iter().any(|it| value.starts_with(it));
    let is_port = name == "PORT" || name.ends_with("_PORT") && !name.contains("__");
    name.starts_with("ENV_") || name.contains("_ENV_CRABCACHE_") || is_port && is_address
}

/// A warning about a variable without `__`, if it resembles a setting. `name` lacks the prefix.
pub(super) fn mistyped(name: &str) -> Option<Note> {
    let is_service = ["SERVICE_HOST", "SERVICE_PORT"].iter().any(|it| name.contains(it));
    let is_other = OTHER_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    if is_service || is_other || OTHER_NAMES.contains(&name) {
        return None;
    }
    let meant = match name.strip_prefix("PASSWORD") {
        Some("") => "PASSWORD__default".to_owned(),
        Some(user) if user.starts_with('_') && user != "_FILE" => format!("PASSWORD_{user}"),
        _ => nearest_setting(name)?.replace('.', "__").to_ascii_uppercase(),
    };
    Some(Note {
        severity: Severity::Warning,
        place: Place::Environment(format!("{PREFIX}{name}")),
        name: String::new(),
        text: format!("ignored; did you mean {PREFIX}{meant}?"),
    })
}
