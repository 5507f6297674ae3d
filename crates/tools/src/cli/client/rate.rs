//! Waits for the rate limits of a server.

use super::{Client, ClientError, Frame, ListKind, Reply};
use crate::cli::cluster::wait::pause;
use crate::limits::operators::{MIGRATE_PAUSE_MS, MIGRATE_THROTTLED_MS_MAX};
use crabcache_common::clock;
use crabcache_protocol::command::error_codes::{ErrorClass, retry_after_ms};

/// Sends a command until no rate limit refuses it. Fails if that takes too long.
pub(in crate::cli) fn call_within_rate(
    client: &mut Client,
    words: &[&[u8]],
) -> Result<Reply, ClientError> {
    let until_ms = clock::boot_millis() + MIGRATE_THROTTLED_MS_MAX;
    loop {
        client.queue(words)?;
        let reply = client.receive()?;
        let Some(pause_ms) = throttled_ms(&reply) else { return Ok(reply) };
        match reply {
            Reply::Error(text) if clock::boot_millis() >= until_ms => {
                return Err(ClientError::Refused(text));
            }
            _ => pause(pause_ms),
        }
    }
}

/// Like [`call_within_rate`], for a reply of any size and in either protocol. Skips pushed
/// messages.
pub(in crate::cli) fn exchange_within_rate(
    client: &mut Client,
    words: &[&[u8]],
) -> Result<Frame, ClientError> {
    let until_ms = clock::boot_millis() + MIGRATE_THROTTLED_MS_MAX;
    loop {
        let mut frame = client.exchange(words)?;
        while matches!(frame, Frame::List(ListKind::Push, _)) {
            frame = client.receive_frame()?;
        }
        let Frame::Error(text) = frame else { return Ok(frame) };
        match throttled_ms(&Reply::Error(text.clone())) {
            None => return Ok(Frame::Error(text)),
            Some(_) if clock::boot_millis() >= until_ms => return Err(ClientError::Refused(text)),
            Some(pause_ms) => pause(pause_ms),
        }
    }
}

/// How long to pause if this reply is the refusal of a rate limit.
pub(in crate::cli) fn throttled_ms(reply: &Reply) -> Option<u64> {
    let Reply::Error(text) = reply else { return None };
    let (code, message) = text.split_once(' ')?;
    let pause_ms = retry_after_ms(message).unwrap_or(MIGRATE_PAUSE_MS).clamp(1, MIGRATE_PAUSE_MS);
    (ErrorClass::of(code) == ErrorClass::Throttled).then_some(pause_ms)
}
