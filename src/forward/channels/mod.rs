//! Forwarded requests on the long-lived channels of the lanes.
//!
//! ```text
//! request   tag u64 | a call with one message, as in `server`
//! reply     tag u64 | the reply to that call, or nothing if the outcome is unknown
//! ```
//!
//! Replies come in any order. Long ones take a second channel, so that they delay no short one.

mod client;
mod server;

pub(super) use client::{ChannelClient, RequestTag, SentRequest};
pub(super) use server::listen;

/// The kind of the channels that carry forwarded requests and their short replies.
pub const REQUESTS: u8 = 1;
/// The kind of the channels for long replies.
const LONG_REPLIES: u8 = 2;
/// The kind of the channels for the sessions of blocked clients. Replication uses 3 and 4.
pub(super) const WAITERS: u8 = 5;

/// The same as that of records, so that a flood of one kind cannot starve the other.
pub(super) const PRIORITY: i32 = 1;
