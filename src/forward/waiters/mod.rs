//! Registers blocked clients at the primaries of their keys, and carries notifications back.
//!
//! All clients of a node share one session with each primary. A session is a channel of a lane, so
//! that workers send its changes and notifications themselves. A node's session with itself uses
//! two local calls at a time instead: one changes registrations, and the other waits for
//! notifications. When the channel or a call fails, the session ends and its clients register
//! again, so no message is repeated.

mod client;
mod server;
mod wire;

pub(super) use client::WaitClient;
pub(super) use server::WaitServer;
