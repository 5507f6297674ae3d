//! Users and their permissions, in the syntax of Redis's ACLs. Does no I/O and knows no connection.
//!
//! The source of truth is a map from names to rule texts ([`Definitions`]), which comes from the
//! configuration or from Raft. An [`Edit`] produces the next map, and [`Acl::install`] compiles a
//! map into the [`User`]s that commands are checked against.

mod category;
mod check;
mod connections;
mod definitions;
mod foreign;
mod log;
mod password;
mod pattern;
mod registry;
mod selector;
mod user;

pub use category::{category_members, category_names};
pub use check::{Denial, Reason, Request};
pub use connections::{ConnectionPermit, TooManyConnections};
pub use definitions::{Definitions, Edit};
pub use log::{Context, DenialLog, LogEntry};
pub use password::Password;
pub use registry::{Acl, Deleted, Users};
pub use selector::Selector;
pub use user::{DEFAULT_USER, User, UserId, UserIdCell};

use crate::limits::acl::QUOTED_BYTES_MAX;

/// The start of a client's text, for an error or a log.
pub fn quoted(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(QUOTED_BYTES_MAX)]).into_owned()
}

#[cfg(test)]
mod tests;
