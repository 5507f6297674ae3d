//! Copies a large key in pieces. A string is assembled here and written by one SET. A collection is
//! built under a temporary name and renamed when it is complete. Either way the target never has a
//! part of a value under the key's name.

mod collection;
mod comparison;
mod payload;
mod staging;
mod stream;

use super::budget::{Budget, Window};
use super::copy::KeyResult;
use super::loader::Writer;
use super::outcome::{KeyError, Outcome, remaining_ttl};
use super::progress::Meter;
use super::server::Server;
use super::{MigrateError, metadata};
use crate::cli::client::Reply;
pub(super) use comparison::Comparison;
pub(super) use payload::write_in_pieces;
use staging::Staging;
pub(super) use staging::is_staging_name;

pub(super) const UNSUPPORTED_TYPE: &str = "CrabCache does not support this type";
const COPIED_WHOLE: &str = "this type is copied whole, and the source lacks the memory for that";
pub(super) const CHANGED: &str =
    "it kept changing while it was copied; run again when nothing writes to it";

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
    pub(super) writer: &'a mut Writer,
    pub(super) meter: &'a mut Meter,
    /// Its name on the source.
    pub(super) key: &'a [u8],
    /// Its estimated size; `u64::MAX` if unknown.
    pub(super) size: u64,
    pub(super) budget: Budget,
    /// Set once a hash field with a TTL has been copied.
    pub(super) has_field_ttls: bool,
}

/// Detects most concurrent changes to a key when the source's ACL denies WATCH.
#[derive(PartialEq, Eq)]
struct Fingerprint {
    length: u64,
    /// The first element of a list, which changes in a queue of constant length.
    head: Reply,
}

impl LargeCopy<'_> {
    /// Copies the key, and starts at most `tries_max` times if it changes meanwhile.
    pub(super) fn run(&mut self, tries_max: u32) -> Result<KeyResult, MigrateError> {
        let (mut type_name, mut tries) = ("key".to_owned(), 1);
        loop {
            let outcome = match self.attempt(&mut type_name) {
                Ok(()) => Outcome::Copied,
                Err(KeyError::Inconsistent(_)) if tries < tries_max => {
                    tries += 1;
                    continue;
                }
                Err(error) => error.into_outcome()?,
            };
            return Ok((type_name, outcome));
        }
    }

    fn attempt(&mut self, type_name: &mut String) -> Result<(), KeyError> {
        *type_name = self.source.require(&[b"TYPE", self.key])?.into_text()?;
        let kind = Kind::named(type_name).ok_or_else(|| match type_name.as_str() {
            "none" => Outcome::Gone,
            name if rdb::MODULE_TYPES.contains(&name) => Outcome::Failed(COPIED_WHOLE.to_owned()),
            _ => Outcome::Failed(UNSUPPORTED_TYPE.to_owned()),
        })?;
        let name = self.writer.name(self.key);
        self.writer.target.check_length(name.len())?;
        let exists = self.writer.target.server.require(&[b"EXISTS", &name])? == Reply::Integer(1);
        if exists && !self.writer.options.replace {
            return Err(Outcome::Existed.into());
        }
        let watch: [&[&[u8]]; 2] = [&[b"UNWATCH"], &[b"WATCH", self.key]];
        self.source.send_once(watch)?;
        let before = self.fingerprint(kind)?;
        if kind == Kind::String {
            return self.copy_string(&before);
        }
        let mut staging = Staging::create(&mut self.writer.target, &name)?;
        let copied = self.copy_collection(kind, &before, &mut staging);
        if copied.is_err() {
            staging.discard(&mut self.writer.target);
        }
        copied
    }

    fn copy_string(&mut self, before: &Fingerprint) -> Result<(), KeyError> {
        self.writer.target.check_length(before.length as usize)?;
        let mut value = Vec::with_capacity(before.length as usize);
        for start in (0..before.length).step_by(self.budget.bytes as usize) {
            let end = (start + self.budget.bytes).min(before.length) - 1;
            let [start, end] = [start, end].map(|offset| offset.to_string().into_bytes());
            let piece = self.source.require(&[b"GETRANGE", self.key, &start, &end])?.into_bulk()?;
            self.meter.add(piece.len());
            value.extend(piece);
        }
        let deadline_ms = self.remaining_ttl()?.map(|ttl_ms| self.writer.target.now_ms() + ttl_ms);
        let metadata = metadata::read(self.source, &[(self.key, &value)])?.remove(0)?;
        self.check_unchanged(Kind::String, before)?;
        match self.writer.write_string(
            (self.writer.name(self.key), value),
            deadline_ms,
            metadata,
        )? {
            Outcome::Copied => Ok(()),
            outcome => Err(outcome.into()),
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
            staging.check_length(&mut self.writer.target, kind, before.length)?;
        }
        let name = self.writer.name(self.key);
        staging.commit(&mut self.writer.target, &name, ttl_ms, self.writer.options.replace)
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
