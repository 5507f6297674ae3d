//! Sets.

use super::{ElementScan, SeveralOp, TypedOp, element_scan, on_key, on_several};
use crate::command::parse::{Call, Parsed, number};
use crate::command::reply::errors;
use crate::command::{Args, Names};

/// An operation on one set.
#[derive(Clone, Copy, Debug)]
pub enum SetsOp<'a> {
    /// SADD.
    Add(Args<'a>),
    /// SREM.
    Remove(Args<'a>),
    /// SMEMBERS.
    Members,
    /// SISMEMBER.
    IsMember(&'a [u8]),
    /// SMISMEMBER.
    AreMembers(Args<'a>),
    /// SCARD.
    Len,
    /// SPOP, with a random number.
    Pop {
        /// How many; `None`: one, which is the reply itself.
        count: Option<u64>,
        /// A random number.
        chance: u64,
    },
    /// SRANDMEMBER, with a random number.
    Random {
        /// How many different ones; negative: how many, perhaps repeated.
        count: Option<i64>,
        /// A random number.
        chance: u64,
    },
    /// SSCAN.
    Scan(ElementScan<'a>),
}

/// An operation on several sets.
#[derive(Clone, Copy, Debug)]
pub enum SeveralSets<'a> {
    /// SMOVE from the first key to the second.
    Move(&'a [u8]),
    /// SINTER, SUNION, SDIFF and their STORE forms, for which the first key is the destination.
    Combine {
        /// How.
        how: Combine,
        /// Whether the result is stored.
        is_stored: bool,
    },
    /// SINTERCARD.
    CountCommon {
        /// Count no further than this; 0: no limit.
        limit: u64,
    },
}

/// How sets are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Combine {
    /// What all have.
    Inter,
    /// What any has.
    Union,
    /// What the first has and no other.
    Diff,
}

fn set<'a>(call: Call<'a>, op: SetsOp<'a>) -> Parsed<'a> {
    on_key(call, TypedOp::Set(op))
}

pub(in crate::command) fn sadd(call: Call<'_>) -> Parsed<'_> {
    set(call, SetsOp::Add(call.args.from(2)))
}

pub(in crate::command) fn srem(call: Call<'_>) -> Parsed<'_> {
    set(call, SetsOp::Remove(call.args.from(2)))
}

pub(in crate::command) fn smembers(call: Call<'_>) -> Parsed<'_> {
    set(call, SetsOp::Members)
}

pub(in crate::command) fn sismember(call: Call<'_>) -> Parsed<'_> {
    set(call, SetsOp::IsMember(call.args.get(2)))
}

pub(in crate::command) fn smismember(call: Call<'_>) -> Parsed<'_> {
    set(call, SetsOp::AreMembers(call.args.from(2)))
}

pub(in crate::command) fn scard(call: Call<'_>) -> Parsed<'_> {
    set(call, SetsOp::Len)
}

pub(in crate::command) fn spop(call: Call<'_>) -> Parsed<'_> {
    let count = match call.args.len() {
        2 => None,
        3 => Some(positive(call, 2)?),
        _ => return Err(errors::SYNTAX.into()),
    };
    set(call, SetsOp::Pop { count, chance: call.chance })
}

/// Argument `i` as a number that is not negative.
pub(in crate::command) fn positive(
    call: Call<'_>,
    i: usize,
) -> Result<u64, std::borrow::Cow<'static, str>> {
    number::integer(call.args.get(i))
        .and_then(|count| u64::try_from(count).ok())
        .ok_or("ERR value is out of range, must be positive".into())
}

pub(in crate::command) fn srandmember(call: Call<'_>) -> Parsed<'_> {
    let count = match call.args.len() {
        2 => None,
        3 => Some(super::random_count(call, 2)?),
        _ => return Err(errors::SYNTAX.into()),
    };
    set(call, SetsOp::Random { count, chance: call.chance })
}

pub(in crate::command) fn sscan(call: Call<'_>) -> Parsed<'_> {
    set(call, SetsOp::Scan(element_scan(call, None)?))
}

pub(in crate::command) fn smove(call: Call<'_>) -> Parsed<'_> {
    let op = SeveralOp::Sets(SeveralSets::Move(call.args.get(3)));
    on_several(Names { first: Some(call.args.get(1)), words: call.args.from(2).take(1) }, op)
}

fn combine(call: Call<'_>, how: Combine, is_stored: bool) -> Parsed<'_> {
    let op = SeveralOp::Sets(SeveralSets::Combine { how, is_stored });
    on_several(Names { first: None, words: call.args.from(1) }, op)
}

pub(in crate::command) fn sinter(call: Call<'_>) -> Parsed<'_> {
    combine(call, Combine::Inter, false)
}

pub(in crate::command) fn sinterstore(call: Call<'_>) -> Parsed<'_> {
    combine(call, Combine::Inter, true)
}

pub(in crate::command) fn sunion(call: Call<'_>) -> Parsed<'_> {
    combine(call, Combine::Union, false)
}

pub(in crate::command) fn sunionstore(call: Call<'_>) -> Parsed<'_> {
    combine(call, Combine::Union, true)
}

pub(in crate::command) fn sdiff(call: Call<'_>) -> Parsed<'_> {
    combine(call, Combine::Diff, false)
}

pub(in crate::command) fn sdiffstore(call: Call<'_>) -> Parsed<'_> {
    combine(call, Combine::Diff, true)
}

pub(in crate::command) fn sintercard(call: Call<'_>) -> Parsed<'_> {
    if call.integer(1).is_ok_and(|count| count > call.args.len() as i64 - 2) {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    let (words, rest) = super::counted(call, 1)?;
    let limit = super::limit_of(rest)?;
    let op = SeveralOp::Sets(SeveralSets::CountCommon { limit });
    on_several(Names { first: None, words }, op)
}
