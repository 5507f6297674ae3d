//! Writes that depend on the present value: SET with IFEQ and its kin, DELEX, DIGEST, MSETEX.

use super::{TypedOp, on_key};
use crate::command::parse::{Call, Parsed, keyword};
use crate::command::{SetExpiry, Value};
use std::borrow::Cow;

const INVALID_CONDITION: &str = "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE";

/// An operation that compares the value of a string.
#[derive(Clone, Copy, Debug)]
pub enum ConditionalOp<'a> {
    /// SET with a comparison.
    Set {
        /// The new value.
        value: Value<'a>,
        /// Which condition.
        how: Compare,
        /// The value or digest to compare with.
        other: &'a [u8],
        /// Whether the old value is returned.
        get: bool,
        /// What happens to the deadline: removed, kept, or set to these milliseconds.
        expiry: CompactExpiry,
    },
    /// DELEX.
    Delete(Option<Compare>, &'a [u8]),
    /// DIGEST.
    Digest,
    /// DELIFEQ.
    DeleteIfEqual(&'a [u8]),
}

/// What happens to a deadline, in eight bytes: 0 removes it, the largest number keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactExpiry(u64);

impl From<SetExpiry> for CompactExpiry {
    fn from(expiry: SetExpiry) -> CompactExpiry {
        CompactExpiry(match expiry {
            SetExpiry::Clear => 0,
            SetExpiry::Keep => u64::MAX,
            SetExpiry::At(at) => at.0,
        })
    }
}

impl From<CompactExpiry> for SetExpiry {
    fn from(CompactExpiry(at): CompactExpiry) -> SetExpiry {
        match at {
            0 => SetExpiry::Clear,
            u64::MAX => SetExpiry::Keep,
            at => SetExpiry::At(crate::command::Time(at)),
        }
    }
}

/// How the present value is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compare {
    /// IFEQ: it is this one.
    Equal,
    /// IFNE: it is another one, or missing.
    Different,
    /// IFDEQ: it has this digest.
    SameDigest,
    /// IFDNE: it has another digest, or is missing.
    OtherDigest,
}

impl Compare {
    /// The condition with this name.
    pub(in crate::command) fn named(word: &[u8]) -> Option<Compare> {
        match keyword(word).as_slice() {
            b"ifeq" => Some(Compare::Equal),
            b"ifne" => Some(Compare::Different),
            b"ifdeq" => Some(Compare::SameDigest),
            b"ifdne" => Some(Compare::OtherDigest),
            _ => None,
        }
    }

    /// Checks what a value is compared with.
    pub(in crate::command) fn check(self, other: &[u8]) -> Result<(), Cow<'static, str>> {
        let is_digest = matches!(self, Compare::SameDigest | Compare::OtherDigest);
        if is_digest && !(other.len() == 16 && other.iter().all(u8::is_ascii_hexdigit)) {
            return Err("ERR must be exactly 16 hexadecimal characters".into());
        }
        Ok(())
    }
}

pub(in crate::command) fn digest(call: Call<'_>) -> Parsed<'_> {
    on_key(call, TypedOp::Conditional(ConditionalOp::Digest))
}

pub(in crate::command) fn delex(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let how = match args.len() {
        2 => None,
        4 => Some(Compare::named(args.get(2)).ok_or(INVALID_CONDITION)?),
        _ => return Err(call.wrong_number()),
    };
    how.map_or(Ok(()), |how| how.check(args.get(3)))?;
    on_key(call, TypedOp::Conditional(ConditionalOp::Delete(how, args.get(3))))
}

pub(in crate::command) fn delifeq(call: Call<'_>) -> Parsed<'_> {
    on_key(call, TypedOp::Conditional(ConditionalOp::DeleteIfEqual(call.args.get(2))))
}
