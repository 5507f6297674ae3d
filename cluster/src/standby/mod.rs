//! The decisions of a pair of clusters in which a standby follows an active one. See
//! `docs/internals/replication.md`.
//!
//! - [`Pairing`] is a cluster's role, which its Raft group stores.
//! - [`switchover`] swaps the roles of the two clusters.
//! - [`Upstream`] is a group's position in the other cluster's log. It is stored with the group's
//!   data, and in the same record.
//! - A [`Succession`] may give a group's log a new ID, by which a standby notices a restore.
//! - [`Backlog`] keeps recent records, and a [`Subscription`] decides which of them a standby gets.
//! - [`wire`] encodes what the clusters send each other.

mod backlog;
mod log_ids;
mod pairing;
#[cfg(test)]
mod simulation;
mod subscription;
pub mod switchover;
mod upstream;
pub mod wire;

pub use backlog::Backlog;
pub use log_ids::Succession;
pub use pairing::{Change, Pairing, Reaction, Refusal, Role, Side};
pub use subscription::{Head, Held, Next, Subscription};
pub use upstream::{Cursor, Seal, Settlement, Step, Upstream};

/// The version of what the two clusters exchange. The effects in their records are those of
/// [`OLDEST_PEER_PROTOCOL`](crate::features::OLDEST_PEER_PROTOCOL).
pub const LINK_VERSION: u16 = 1;
