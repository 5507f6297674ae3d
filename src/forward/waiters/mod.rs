//! Registers blocked clients at the primaries of their keys, and carries notifications back.
//!
//! All clients of a node share one session with each primary. A session has at most two calls at a
//! time: one changes registrations, and one is held by the primary until it has notifications.
//! When a call fails, the session ends and its clients register again, so no message is repeated.

mod client;
mod server;
mod wire;

pub(super) use client::WaitClient;
pub(super) use server::WaitServer;
