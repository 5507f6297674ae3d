//! Copies a large key in pieces. A string is assembled here and written by one SET. A collection is
//! built under a temporary name and renamed when it is complete. Either way the target never has a
//! part of a value under the key's name.

mod collection;
mod payload;
mod staging;
mod stream;

use super::MigrateError;
use super::budget::{Budget, Window};
use super::copy::{KeyResult, Meter};
use super::outcome::{KeyError, Outcome, remaining_ttl};
use super::server::Server;
use super::target::Target;
use crate::cli::client::Reply;
use crate::limits::operators::MIGRATE_LARGE_TRIES_MAX;
pub(super) use payload::write_in_pieces;
use staging::Staging;

const CHANGED: &str = "it kept changing while it was copied; run again when nothing writes to it";

/// The types that can be read in pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
}

impl Kind {
    /// The type that TYPE calls `name`.
    pub(super) fn named(name: &str) -> Option<Kind> {
        Some(match name {
            "string" => Kind::String,
            "list" => Kind::List,
            "set" => Kind::Set,
            "zset" => Kind::SortedSet,
            "hash" => Kind::Hash,
            "stream" => Kind::Stream,
            _ => return None,
        })
    }

    pub(super) fn length_command(self) -> &'static [u8] {
        match self {
            Kind::String => b"STRLEN",
            Kind::List => b"LLEN",
            Kind::Set => b"SCARD",
            Kind::SortedSet => b"ZCARD",
            Kind::Hash => b"HLEN",
            Kind::Stream => b"XLEN",
        }
    }
}

/// The copy of one large key.
pub(super) struct LargeCopy<'a> {
    pub(super) source: &'a mut Server,
    pub(super) target: &'a mut Target,
    pub(super) meter: &'a mut Meter,
    /// Its names on the source and on the target.
    pub(super) key: &'a [u8],
    pub(super) name: &'a [u8],
    pub(super) replace: bool,
    /// Its estimated size; `u64::MAX` if unknown.
    pub(super) size: u64,
    pub(super) budget: Budget,
}

/// Detects most concurrent changes to a key when the source's ACL denies WATCH.
#[derive(PartialEq, Eq)]
struct Fingerprint {
    length: u64,
    /// The first element of a list, which changes in a queue of constant length.
    head: Reply,
}

impl LargeCopy<'_> {
    pub(super) fn run(mut self) -> Result<KeyResult, MigrateError> {
        let (mut type_name, mut tries) = ("key".to_owned(), 1);
        loop {
            let outcome = match self.attempt(&mut type_name) {
                Ok(()) => Outcome::Copied,
                Err(KeyError::Decided(outcome)) => outcome,
                Err(KeyError::Migrate(error)) => return Err(error),
                Err(KeyError::Inconsistent(_)) if tries < MIGRATE_LARGE_TRIES_MAX => {
                    tries += 1;
                    continue;
                }
                Err(KeyError::Inconsistent(reason)) => Outcome::Failed(reason.to_owned()),
            };
            return Ok((type_name, outcome));
        }
    }

    fn attempt(&mut self, type_name: &mut String) -> Result<(), KeyError> {
        *type_name = self.source.require(&[b"TYPE", self.key])?.into_text()?;
        let kind = Kind::named(type_name).ok_or_else(|| match type_name.as_str() {
            "none" => Outcome::Gone,
            _ => Outcome::Failed("CrabCache does not support this type".to_owned()),
        })?;
        self.target.check_length(self.name.len())?;
        let exists = self.target.server.require(&[b"EXISTS", self.name])? == Reply::Integer(1);
        if exists && !self.replace {
            return Err(Outcome::Existed.into());
        }
        let watch: [&[&[u8]]; 2] = [&[b"UNWATCH"], &[b"WATCH", self.key]];
        self.source.send_once(watch)?;
        let before = self.fingerprint(kind)?;
        if kind == Kind::String {
            return self.copy_string(&before);
        }
        let mut staging = Staging::create(self.target, self.name)?;
        let copied = self.copy_collection(kind, &before, &mut staging);
        if copied.is_err() {
            staging.discard(self.target);
        }
        copied
    }

    fn copy_string(&mut self, before: &Fingerprint) -> Result<(), KeyError> {
        self.target.check_length(before.length as usize)?;
        let mut value = Vec::with_capacity(before.length as usize);
        for start in (0..before.length).step_by(self.budget.bytes as usize) {
            let end = (start + self.budget.bytes).min(before.length) - 1;
            let [start, end] = [start, end].map(|offset| offset.to_string().into_bytes());
            let piece = self.source.require(&[b"GETRANGE", self.key, &start, &end])?.into_bulk()?;
            self.meter.add(piece.len());
            value.extend(piece);
        }
        let ttl = self.remaining_ttl()?.map(|ttl_ms| ttl_ms.to_string());
        self.check_unchanged(Kind::String, before)?;
        let mut words = vec![b"SET".as_slice(), self.name, &value];
        words.extend(ttl.iter().flat_map(|ttl| [b"PX", ttl.as_bytes()]));
        words.extend((!self.replace).then_some(b"NX".as_slice()));
        match self.target.server.require(&words)? {
            Reply::Null => Err(Outcome::Existed.into()),
            _ => Ok(()),
        }
    }

    fn copy_collection(
        &mut self,
        kind: Kind,
        before: &Fingerprint,
        staging: &mut Staging,
    ) -> Result<(), KeyError> {
        let mut has_expiring_fields = false;
        match kind {
            Kind::List => collection::copy_list(self, before.length, staging)?,
            Kind::Stream => stream::copy(self, before.length, staging)?,
            _ => {
                has_expiring_fields = collection::copy_members(self, kind, before.length, staging)?
            }
        }
        let ttl_ms = self.remaining_ttl()?;
        // A hash whose fields expire changes by itself. HSCAN has returned all fields that stayed.
        if !has_expiring_fields {
            self.check_unchanged(kind, before)?;
            staging.check_length(self.target, kind, before.length)?;
        }
        staging.commit(self.target, self.name, ttl_ms, self.replace)
    }

    /// Counts the bytes of a piece, and adapts the window to its largest element.
    fn count_piece<'e>(
        &mut self,
        window: &mut Window,
        elements: impl Iterator<Item = &'e [Vec<u8>]> + Clone,
    ) {
        let sizes = elements.map(|strings| strings.iter().map(Vec::len).sum::<usize>());
        window.adapt(sizes.clone().max().unwrap_or(0));
        self.meter.add(sizes.sum());
    }

    fn remaining_ttl(&mut self) -> Result<Option<u64>, KeyError> {
        Ok(remaining_ttl(self.source.call(&[b"PTTL", self.key])?)?)
    }

    fn fingerprint(&mut self, kind: Kind) -> Result<Fingerprint, KeyError> {
        let length = self.source.require(&[kind.length_command(), self.key])?.into_integer()?;
        let head = match kind {
            Kind::List => self.source.require(&[b"LINDEX", self.key, b"0"])?,
            _ => Reply::Null,
        };
        Ok(Fingerprint { length: length.unsigned_abs(), head })
    }

    /// Pieces that were read before and after a write may form a value that never existed.
    fn check_unchanged(&mut self, kind: Kind, before: &Fingerprint) -> Result<(), KeyError> {
        let transaction = self.source.send_once([[b"MULTI".as_slice()], [b"EXEC"]])?;
        if transaction.last() == Some(&Reply::Null) || self.fingerprint(kind)? != *before {
            return Err(KeyError::Inconsistent(CHANGED));
        }
        Ok(())
    }
}
