//! Keeps large keys on the target beyond their expiry times, as a replica does.
//!
//! A write that extends a short TTL may arrive after the key's old expiry time. If the target had
//! expired the key by then, all of it would have to be read from the source again. Such a key is
//! therefore *held*: its expiry time on the target is [`FOLLOW_HOLD_MS`] later. It gets the real
//! one when the stream has passed that time, or when the run ends.

use super::ledger::Key;
use super::mirror::Mirror;
use crate::cli::client::{ClientError, Reply};
use crate::cli::migrate::MigrateError;
use crate::limits::operators::{FOLLOW_HOLD_BYTES_MAX, FOLLOW_HOLD_MS, LOAD_BATCH_COMMANDS_MAX};
use std::collections::HashMap;

#[derive(Default)]
pub(super) struct Holds {
    /// The real expiry times. Whatever gives a key a TTL on the target must update its entry. A key
    /// that has lost its TTL, or was deleted, may keep one.
    deadlines: HashMap<Key, u64>,
    /// The memory of these entries.
    bytes: usize,
}

fn entry_bytes(key: &Key) -> usize {
    key.1.len() + 2 * size_of::<(Key, u64)>()
}

impl Holds {
    /// How much later than on the source a key expires on the target.
    pub(super) fn delay_ms(&self, key: &Key) -> u64 {
        if self.deadlines.contains_key(key) { FOLLOW_HOLD_MS } else { 0 }
    }

    /// Holds a key that expires soon, if the limit allows. Returns the expiry time for the target.
    pub(super) fn hold(&mut self, key: &Key, deadline_ms: u64, now_ms: u64) -> u64 {
        self.forget(key);
        let is_held = deadline_ms <= now_ms + FOLLOW_HOLD_MS && self.insert(key, deadline_ms);
        if is_held { deadline_ms + FOLLOW_HOLD_MS } else { deadline_ms }
    }

    /// Notes that `to` gets the TTL of `from`. Returns false if it cannot be held as well.
    pub(super) fn pass(&mut self, from: &Key, to: &Key) -> bool {
        let deadline_ms = self.deadlines.get(from).copied();
        self.forget(to);
        deadline_ms.is_none_or(|deadline_ms| self.insert(to, deadline_ms))
    }

    pub(super) fn forget(&mut self, key: &Key) {
        if self.deadlines.remove(key).is_some() {
            self.bytes -= entry_bytes(key);
        }
    }

    fn insert(&mut self, key: &Key, deadline_ms: u64) -> bool {
        let fits = self.bytes + entry_bytes(key) <= FOLLOW_HOLD_BYTES_MAX;
        if fits {
            self.bytes += entry_bytes(key);
            self.deadlines.insert(key.clone(), deadline_ms);
        }
        fits
    }
}

/// Expires the held keys that had expired on the source by a time that the stream has passed.
pub(super) fn release_expired(mirror: &mut Mirror<'_>, time_ms: u64) -> Result<(), MigrateError> {
    let ledger = &mirror.ledger;
    let expired = ledger.holds.deadlines.iter().filter(|(_, at)| **at < time_ms);
    let keys = expired.filter(|(key, _)| !ledger.is_stale(key)).map(|(key, at)| (key.clone(), *at));
    let keys = keys.collect();
    release(mirror, keys)
}

/// Gives all held keys their real expiry times.
pub(super) fn release_all(mirror: &mut Mirror<'_>) -> Result<(), MigrateError> {
    let keys = mirror.ledger.holds.deadlines.iter().map(|(key, at)| (key.clone(), *at)).collect();
    release(mirror, keys)
}

fn release(mirror: &mut Mirror<'_>, mut keys: Vec<(Key, u64)>) -> Result<(), MigrateError> {
    keys.sort_unstable();
    let databases = keys.chunk_by(|(a, _), (b, _)| a.0 == b.0);
    for page in databases.flat_map(|keys| keys.chunks(LOAD_BATCH_COMMANDS_MAX)) {
        let ((database, _), _) = page[0];
        mirror.select(database)?;
        let writer = &mut mirror.loader.writer;
        let arguments: Vec<_> =
            page.iter().map(|(key, at)| (writer.name(&key.1), at.to_string())).collect();
        let commands: Vec<_> = arguments
            .iter()
            .map(|(name, at)| [b"PEXPIREAT".as_slice(), name, at.as_bytes(), b"XX"])
            .collect();
        let server = &mut writer.target.server;
        for ((key, at), reply) in page.iter().zip(server.read(&commands)?) {
            match reply {
                Reply::Error(text) => {
                    return Err(server.refused("PEXPIREAT", ClientError::Refused(text)));
                }
                Reply::Integer(1) => mirror.ledger.deadlines.set_key(key, Some(*at)),
                _ => {}
            }
            mirror.ledger.holds.forget(key);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{FOLLOW_HOLD_BYTES_MAX, FOLLOW_HOLD_MS, Holds};

    #[test]
    fn only_short_ttls_are_held_and_only_within_the_limit() {
        let mut holds = Holds::default();
        let [a, b] = (*b"ab").map(|byte| (0, vec![byte; FOLLOW_HOLD_BYTES_MAX / 2]));
        assert_eq!(holds.hold(&a, 5, 0), 5 + FOLLOW_HOLD_MS);
        assert_eq!(holds.hold(&b, 5, 0), 5);
        assert!(!holds.pass(&a, &b));
        assert_eq!(holds.hold(&a, FOLLOW_HOLD_MS + 1, 0), FOLLOW_HOLD_MS + 1);
        assert_eq!((holds.delay_ms(&a), holds.bytes), (0, 0));
    }
}
