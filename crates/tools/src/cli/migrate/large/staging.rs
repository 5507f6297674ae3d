//! The temporary key under which a collection is built on the target.

use super::Kind;
use crate::cli::client::Reply;
use crate::cli::migrate::outcome::{KeyError, Outcome};
use crate::cli::migrate::server::Side;
use crate::cli::migrate::target::Target;
use crate::limits::operators::MIGRATE_STAGING_TTL_MS;
use cluster::slot::Slot;
use xxhash_rust::xxh3::xxh3_128;

/// Part of the name of every temporary key, up to the start of its hash tag.
const MARKER: &str = "crabcache-migrate:{";
const FORBIDDEN: &str =
    "it needs a temporary key: the target's user needs access to it and to ~crabcache-migrate:*";
const LOST: KeyError = KeyError::Inconsistent("the target evicted or lost it while it was copied");

/// A temporary key. It has a TTL, so that it disappears after an interrupted run. The TTL also
/// reveals an eviction: a write would create the key again, without one.
pub(super) struct Staging {
    pub(super) name: Vec<u8>,
    has_ttl: bool,
    /// Whether the hash has an extra field that is named like the key. Without it, the key would
    /// look evicted as soon as the fields that were written so far have all expired.
    has_placeholder: bool,
}

impl Staging {
    /// Begins the key for `name`, and deletes what an interrupted run has left there.
    pub(super) fn create(target: &mut Target, name: &[u8]) -> Result<Staging, KeyError> {
        for name in staging_names(name) {
            match target.server.call(&[b"UNLINK", &name])? {
                Reply::Error(text)
                    if text.starts_with("NOPERM") && text.contains(" to access ") =>
                {
                    continue;
                }
                reply => Outcome::check(Side::Target, reply)?,
            };
            return Ok(Staging { name, has_ttl: false, has_placeholder: false });
        }
        Err(Outcome::Failed(FORBIDDEN.into()).into())
    }

    /// Sends commands that write to the key, renews its TTL, and returns their replies.
    pub(super) fn write(
        &mut self,
        target: &mut Target,
        commands: &[Vec<&[u8]>],
    ) -> Result<Vec<Reply>, KeyError> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        for words in commands {
            // The first words are the command, the key and perhaps an ID.
            target.check_length(words.iter().skip(2).map(|word| word.len()).sum())?;
        }
        let sets_field_ttl = |words: &Vec<&[u8]>| matches!(words[0], b"HPEXPIRE" | b"HPEXPIREAT");
        if !self.has_placeholder && commands.iter().any(sets_field_ttl) {
            target.check_field_ttls()?;
            self.add_placeholder(target)?;
        }
        let ttl = MIGRATE_STAGING_TTL_MS.to_string();
        let mut renew = vec![b"PEXPIRE".as_slice(), &self.name, ttl.as_bytes()];
        renew.extend(self.has_ttl.then_some(b"XX".as_slice()));
        let mut replies = target.server.send_in_order(commands.iter().chain([&renew]))?;
        let renewed = Outcome::check(Side::Target, replies.pop().unwrap_or(Reply::Null))?;
        if self.has_ttl && renewed != Reply::Integer(1) {
            return Err(LOST);
        }
        self.has_ttl = true;
        let replies = replies.into_iter().map(|reply| Outcome::check(Side::Target, reply));
        Ok(replies.collect::<Result<_, _>>()?)
    }

    fn add_placeholder(&mut self, target: &mut Target) -> Result<(), KeyError> {
        let name = self.name.clone();
        self.write(target, &[vec![b"HSET", &name, &name, b""]])?;
        self.has_placeholder = true;
        Ok(())
    }

    /// Removes the placeholder. If it was the only field left, the whole hash has expired.
    fn remove_placeholder(&self, target: &mut Target) -> Result<(), KeyError> {
        let length = self.length(target, Kind::Hash)?;
        target.server.require(&[b"HDEL", &self.name, &self.name])?;
        if length == 1 { Err(Outcome::Gone.into()) } else { Ok(()) }
    }

    /// The number of elements on the target, including the placeholder.
    fn length(&self, target: &mut Target, kind: Kind) -> Result<u64, KeyError> {
        let reply = target.server.require(&[kind.length_command(), &self.name])?;
        Ok(reply.into_integer()?.unsigned_abs())
    }

    /// Checks that no piece is missing, as after a failover of the target.
    pub(super) fn check_length(
        &self,
        target: &mut Target,
        kind: Kind,
        length: u64,
    ) -> Result<(), KeyError> {
        let expected = length + u64::from(self.has_placeholder);
        if self.length(target, kind)? == expected { Ok(()) } else { Err(LOST) }
    }

    /// Gives the key its TTL, and then its name.
    pub(super) fn commit(
        &self,
        target: &mut Target,
        name: &[u8],
        ttl_ms: Option<u64>,
        replace: bool,
    ) -> Result<(), KeyError> {
        if self.has_placeholder {
            self.remove_placeholder(target)?;
        }
        let changed = match ttl_ms.map(|ttl_ms| ttl_ms.to_string()) {
            Some(ttl) => target.server.require(&[b"PEXPIRE", &self.name, ttl.as_bytes(), b"XX"])?,
            None => target.server.require(&[b"PERSIST", &self.name])?,
        };
        if changed != Reply::Integer(1) {
            return Err(LOST);
        }
        let rename: &[u8] = if replace { b"RENAME" } else { b"RENAMENX" };
        match target.server.call(&[rename, &self.name, name])? {
            Reply::Integer(0) => Err(Outcome::Existed.into()),
            Reply::Error(text) if text.contains("no such key") => Err(LOST),
            reply => Ok(Outcome::check(Side::Target, reply).map(drop)?),
        }
    }

    /// Deletes the key. If that fails, it expires.
    pub(super) fn discard(self, target: &mut Target) {
        let _ = target.server.call(&[b"UNLINK", &self.name]);
    }
}

/// Whether a key of the target is a temporary one.
pub(in crate::cli::migrate) fn is_staging_name(name: &[u8]) -> bool {
    name.windows(MARKER.len()).any(|part| part == MARKER.as_bytes())
}

/// Names in the same slot as `name`, as RENAME needs in a cluster, and the same in every run. The
/// later ones are for a user who may access only keys with a certain prefix or suffix.
fn staging_names(name: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let (slot, mut digits) = (Slot::of(name), itoa::Buffer::new());
    let tag = (0..u32::MAX).find(|tag| Slot::of(digits.format(*tag).as_bytes()) == slot);
    let Some(tag) = tag else { unreachable!("every slot has a number below 200,000") };
    let own = format!("{MARKER}{tag}}}:{:032x}", xxh3_128(name)).into_bytes();
    let names = [own.clone(), [name, b":", &own].concat(), [&own[..], b":", name].concat()];
    names.into_iter().filter(move |name| Slot::of(name) == slot)
}

#[cfg(test)]
mod tests {
    use super::{Slot, staging_names};
    use std::collections::HashSet;

    #[test]
    fn staging_key_is_in_the_slot_of_its_key() {
        let staging_name = |name: &[u8]| staging_names(name).next().unwrap();
        for name in [b"list".as_slice(), b"", b"a{tag}b", b"a{}b}", b"\xff}{"] {
            assert_eq!(Slot::of(&staging_name(name)), Slot::of(name));
        }
        assert_ne!(staging_name(b"{tag}a"), staging_name(b"{tag}b"));
        let slot = |number: u32| Slot::of(number.to_string().as_bytes()).number();
        assert_eq!((0..200_000).map(slot).collect::<HashSet<_>>().len(), 16384);
    }
}
