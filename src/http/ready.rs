//! The conditions that the query of `/ready` adds to a node being ready.

use super::health::Health;
use cluster::database::Database;

const INVALID_ROLE: &str = "role must be active or standby\n";
const INVALID_PRIMARY: &str = "primary must be the number of a database, from 1 to 16\n";
const SPREAD_PRIMARY: &str = "database 0 is spread over the cluster and has no single primary; \
                              for database 0 of the standalone port, use primary=16\n";

/// Why the node is not ready or does not meet the conditions `role` and `primary`; `None` if it
/// passes. Other parameters are ignored.
///
/// # Errors
/// Why the query is invalid.
pub(super) fn refusal(query: &str, health: &Health) -> Result<Option<String>, &'static str> {
    let (mut wants_primary, mut not_led) = (false, None);
    for pair in query.split('&') {
        if let ("primary", number) = pair.split_once('=').unwrap_or((pair, "")) {
            let database = number.parse().ok().and_then(Database::new).ok_or(INVALID_PRIMARY)?;
            let leads = health.is_primary_of(database);
            if !leads && !database.is_pinned() {
                return Err(SPREAD_PRIMARY);
            }
            wants_primary = true;
            not_led = not_led.or((!leads).then_some(database.number()));
        }
    }
    let wrong_role = match query.split('&').find_map(|pair| pair.strip_prefix("role=")) {
        None if !wants_primary => None,
        // A standby has primaries too, but they refuse writes.
        None | Some("active") => (!health.is_active()).then_some("this cluster is not active"),
        Some("standby") => (!health.is_standby()).then_some("this cluster is not a standby"),
        Some(_) => return Err(INVALID_ROLE),
    };
    let not_led = not_led.map(|it| format!("this node is not the primary of database {it}"));
    Ok(health.unready_reason().or(wrong_role).map(str::to_owned).or(not_led))
}
