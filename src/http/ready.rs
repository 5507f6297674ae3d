//! The conditions that the query of `/ready` adds to a node being ready.

use super::health::Health;
use cluster::database::Database;

const INVALID_ROLE: &str = "role must be active or standby\n";
const INVALID_PRIMARY: &str = "primary must be the number of a database, from 1 to 16\n";
const SPREAD_PRIMARY: &str = "database 0 is spread over the cluster and has no single primary; \
                              for database 0 of the standalone port, use primary=16\n";

/// Whether the node meets the conditions `role` and `primary`, or why the query is invalid. Other
/// parameters are ignored.
pub(super) fn meets(query: &str, health: &Health) -> Result<bool, &'static str> {
    let mut is_primary = None;
    for pair in query.split('&') {
        if let ("primary", number) = pair.split_once('=').unwrap_or((pair, "")) {
            let database = number.parse().ok().and_then(Database::new).ok_or(INVALID_PRIMARY)?;
            let leads = health.is_primary_of(database);
            if !leads && !database.is_pinned() {
                return Err(SPREAD_PRIMARY);
            }
            is_primary = Some(is_primary.unwrap_or(true) && leads);
        }
    }
    let has_role = match query.split('&').find_map(|pair| pair.strip_prefix("role=")) {
        // A standby has primaries too, but they refuse writes.
        None => is_primary.is_none() || health.is_active(),
        Some("active") => health.is_active(),
        Some("standby") => health.is_standby(),
        Some(_) => return Err(INVALID_ROLE),
    };
    Ok(has_role && is_primary.unwrap_or(true))
}
