//! Bits of strings.

use super::{SeveralOp, TypedOp, on_key, on_several};
use crate::command::parse::{Call, Parsed, keyword, number};
use crate::command::reply::errors;
use crate::command::{Args, Names};
use crate::limits::VALUE_BYTES_MAX_RELAXED;
use std::borrow::Cow;

/// An operation on the bits of a string.
#[derive(Clone, Copy, Debug)]
pub enum BitsOp<'a> {
    /// SETBIT.
    Set(u64, bool),
    /// GETBIT.
    Get(u64),
    /// BITCOUNT.
    Count(BitRange),
    /// BITPOS of this bit.
    Find(bool, BitRange),
    /// BITFIELD, BITFIELD_RO: the subcommands, which the parser has checked.
    Fields(Args<'a>),
}

/// A part of a string, inclusive; negative bounds count from the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BitRange {
    /// The first one.
    pub start: Option<i64>,
    /// The last one.
    pub end: Option<i64>,
    /// Whether the bounds are bits instead of bytes.
    pub is_bits: bool,
}

/// BITOP: the first key receives the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitwiseOp {
    /// AND.
    And,
    /// OR.
    Or,
    /// XOR.
    Xor,
    /// NOT, of one key.
    Not,
    /// DIFF: in the first and in no other.
    Diff,
    /// DIFF1: in another one, but not in the first.
    Diff1,
    /// ANDOR: in the first and in another one.
    AndOr,
    /// ONE: in exactly one.
    One,
}

type Refused = Cow<'static, str>;

const OFFSET: &str = "ERR bit offset is not an integer or out of range";

fn bits<'a>(call: Call<'a>, op: BitsOp<'a>) -> Parsed<'a> {
    on_key(call, TypedOp::Bits(op))
}

/// A bit's offset, which no string may exceed.
fn offset(text: &[u8]) -> Result<u64, Refused> {
    number::integer(text)
        .and_then(|offset| u64::try_from(offset).ok())
        .filter(|offset| offset / 8 < VALUE_BYTES_MAX_RELAXED as u64)
        .ok_or(OFFSET.into())
}

fn bit(text: &[u8], error: &'static str) -> Result<bool, Refused> {
    match text {
        b"0" => Ok(false),
        b"1" => Ok(true),
        _ => Err(error.into()),
    }
}

pub(in crate::command) fn setbit(call: Call<'_>) -> Parsed<'_> {
    let offset = offset(call.args.get(2))?;
    let bit = bit(call.args.get(3), "ERR bit is not an integer or out of range")?;
    bits(call, BitsOp::Set(offset, bit))
}

pub(in crate::command) fn getbit(call: Call<'_>) -> Parsed<'_> {
    bits(call, BitsOp::Get(offset(call.args.get(2))?))
}

/// Argument `i` as a bound, if it is given.
fn bound(call: Call<'_>, i: usize) -> Result<Option<i64>, Refused> {
    (i < call.args.len()).then(|| call.integer(i)).transpose()
}

/// Whether the optional argument `i` is BIT instead of BYTE.
fn is_bits(call: Call<'_>, i: usize) -> Result<bool, Refused> {
    match call.args.get(i) {
        unit if unit.eq_ignore_ascii_case(b"bit") => Ok(true),
        unit if unit.eq_ignore_ascii_case(b"byte") || i >= call.args.len() => Ok(false),
        _ => Err(errors::SYNTAX.into()),
    }
}

pub(in crate::command) fn bitcount(call: Call<'_>) -> Parsed<'_> {
    if !matches!(call.args.len(), 2 | 4 | 5) {
        return Err(errors::SYNTAX.into());
    }
    let (start, end) = (bound(call, 2)?, bound(call, 3)?);
    bits(call, BitsOp::Count(BitRange { start, end, is_bits: is_bits(call, 4)? }))
}

pub(in crate::command) fn bitpos(call: Call<'_>) -> Parsed<'_> {
    if number::integer(call.args.get(2)).is_none() {
        return Err(errors::NOT_AN_INTEGER.into());
    }
    let bit = bit(call.args.get(2), "ERR The bit argument must be 1 or 0.")?;
    if call.args.len() > 6 {
        return Err(errors::SYNTAX.into());
    }
    // Redis checks the unit before the end.
    let (start, is_bits) = (bound(call, 3)?, is_bits(call, 5)?);
    bits(call, BitsOp::Find(bit, BitRange { start, end: bound(call, 4)?, is_bits }))
}

pub(in crate::command) fn bitop(call: Call<'_>) -> Parsed<'_> {
    let op = match keyword(call.args.get(1)).as_slice() {
        b"and" => BitwiseOp::And,
        b"or" => BitwiseOp::Or,
        b"xor" => BitwiseOp::Xor,
        b"not" if call.args.len() != 4 => {
            return Err("ERR BITOP NOT must be called with a single source key.".into());
        }
        b"not" => BitwiseOp::Not,
        name @ (b"diff" | b"diff1" | b"andor") if call.args.len() == 4 => {
            let name = String::from_utf8_lossy(name).to_ascii_uppercase();
            return Err(
                format!("ERR BITOP {name} must be called with at least two source keys.").into()
            );
        }
        b"diff" => BitwiseOp::Diff,
        b"diff1" => BitwiseOp::Diff1,
        b"andor" => BitwiseOp::AndOr,
        b"one" => BitwiseOp::One,
        _ => return Err(errors::SYNTAX.into()),
    };
    on_several(Names { first: None, words: call.args.from(2) }, SeveralOp::Bits(op))
}

/// A subcommand of BITFIELD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldOp {
    /// GET.
    Get(FieldAt),
    /// SET.
    Set(FieldAt, i64),
    /// INCRBY.
    IncrBy(FieldAt, i64),
    /// OVERFLOW, for the subcommands behind it.
    Overflow(Overflow),
}

/// An integer among the bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldAt {
    /// Whether it is signed.
    pub is_signed: bool,
    /// Its size.
    pub bits: u32,
    /// Its first bit.
    pub offset: u64,
}

/// What happens to an integer that does not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// The highest bits are lost.
    #[default]
    Wrap,
    /// The nearest that fits is stored.
    Saturate,
    /// Nothing is stored, and the reply is null.
    Fail,
}

/// Parses the first subcommand, and returns how many words it has.
pub fn field_op(words: Args<'_>) -> Result<(FieldOp, usize), Refused> {
    let name = keyword(words.get(0));
    let (needed, is_value) = match name.as_slice() {
        b"get" => (3, false),
        b"set" | b"incrby" => (4, true),
        b"overflow" => (2, false),
        _ => return Err(errors::SYNTAX.into()),
    };
    if words.len() < needed {
        return Err(errors::SYNTAX.into());
    }
    if name.as_slice() == b"overflow" {
        let how = match keyword(words.get(1)).as_slice() {
            b"wrap" => Overflow::Wrap,
            b"sat" => Overflow::Saturate,
            b"fail" => Overflow::Fail,
            _ => return Err("ERR Invalid OVERFLOW type specified".into()),
        };
        return Ok((FieldOp::Overflow(how), needed));
    }
    let at = field_at(words.get(1), words.get(2))?;
    let value =
        if is_value { number::integer(words.get(3)).ok_or(errors::NOT_AN_INTEGER)? } else { 0 };
    let op = match name.as_slice() {
        b"get" => FieldOp::Get(at),
        b"set" => FieldOp::Set(at, value),
        _ => FieldOp::IncrBy(at, value),
    };
    Ok((op, needed))
}

fn field_at(kind: &[u8], at: &[u8]) -> Result<FieldAt, Refused> {
    const KIND: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
         supported but i64 is.";
    let (is_signed, most) = match kind.first() {
        Some(b'i') => (true, 64),
        Some(b'u') => (false, 63),
        _ => return Err(KIND.into()),
    };
    let bits = number::integer(&kind[1..]).filter(|bits| (1..=most).contains(bits)).ok_or(KIND)?;
    let bits = bits as u32;
    let offset = match at {
        [b'#', rest @ ..] => number::integer(rest).and_then(|n| n.checked_mul(bits.into())),
        _ => number::integer(at),
    };
    let offset = offset.and_then(|offset| u64::try_from(offset).ok());
    let most = VALUE_BYTES_MAX_RELAXED as u64 * 8;
    let offset = offset.filter(|offset| offset + u64::from(bits) <= most).ok_or(OFFSET)?;
    Ok(FieldAt { is_signed, bits, offset })
}

pub(in crate::command) fn bitfield(call: Call<'_>) -> Parsed<'_> {
    fields(call, true)
}

pub(in crate::command) fn bitfield_ro(call: Call<'_>) -> Parsed<'_> {
    fields(call, false)
}

fn fields(call: Call<'_>, may_write: bool) -> Parsed<'_> {
    let (all, mut i, mut writes) = (call.args.from(2), 0, false);
    while i < all.len() {
        let (op, words) = field_op(all.from(i))?;
        writes |= matches!(op, FieldOp::Set(..) | FieldOp::IncrBy(..));
        i += words;
    }
    if writes && !may_write {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    bits(call, BitsOp::Fields(all))
}
