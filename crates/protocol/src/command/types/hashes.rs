//! Hashes.

use super::{ElementScan, TypedOp, element_scan, on_key};
use crate::command::parse::{Call, Parsed};
use crate::command::reply::errors;
use crate::command::{Args, ExpireCondition, LongDouble};

/// An operation on a hash.
#[derive(Clone, Copy, Debug)]
pub enum HashOp<'a> {
    /// HSET, HMSET: field, value, field, value …
    Set {
        /// The pairs.
        pairs: Args<'a>,
        /// HMSET: the reply is OK instead of the number of new fields.
        is_old: bool,
    },
    /// HSETNX: field and value.
    SetNew(Args<'a>),
    /// HGET.
    Get(&'a [u8]),
    /// HMGET.
    GetSeveral(Args<'a>),
    /// HGETALL, HKEYS, HVALS.
    GetAll {
        /// Whether names are returned.
        names: bool,
        /// Whether values are returned.
        values: bool,
    },
    /// HDEL.
    Delete(Args<'a>),
    /// HLEN.
    Len,
    /// HEXISTS.
    Exists(&'a [u8]),
    /// HSTRLEN.
    StrLen(&'a [u8]),
    /// HINCRBY.
    IncrBy(&'a [u8], i64),
    /// HINCRBYFLOAT.
    IncrByFloat(&'a [u8], LongDouble),
    /// HRANDFIELD, with a random number.
    Random {
        /// How many different ones; negative: how many, perhaps repeated.
        count: Option<i64>,
        /// WITHVALUES.
        with_values: bool,
        /// A random number.
        chance: u64,
    },
    /// HSCAN.
    Scan(ElementScan<'a>),
    /// HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT.
    Expire {
        /// Milliseconds since the Unix epoch.
        at: u64,
        /// Under which conditions to set the deadline.
        condition: ExpireCondition,
        /// The fields.
        fields: Args<'a>,
    },
    /// HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME.
    Ttl {
        /// Return the deadline itself instead of the remaining time.
        absolute: bool,
        /// Use milliseconds instead of seconds.
        millis: bool,
        /// The fields.
        fields: Args<'a>,
    },
    /// HPERSIST.
    Persist(Args<'a>),
    /// HGETDEL.
    GetDelete(Args<'a>),
    /// HGETEX.
    GetExpire(FieldExpiry, Args<'a>),
    /// HSETEX: field, value, field, value …
    SetExpire {
        /// What happens to the deadlines.
        expiry: FieldExpiry,
        /// FNX: only if none of the fields exists; FXX: only if all do.
        if_there: Option<bool>,
        /// The pairs.
        pairs: Args<'a>,
    },
    /// HSETEX with NX or XX.
    SetExpireIf {
        /// XX: only if the key exists; NX: only if it does not.
        key_exists: bool,
        /// What happens to the deadlines.
        expiry: FieldExpiry,
        /// FNX: only if none of the fields exists; FXX: only if all do.
        if_there: Option<bool>,
        /// The pairs.
        pairs: Args<'a>,
    },
}

/// What happens to the deadlines of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldExpiry {
    /// They stay.
    Keep,
    /// They are removed.
    Clear,
    /// They are set, in milliseconds since the Unix epoch.
    At(u64),
}

pub(super) fn hash<'a>(call: Call<'a>, op: HashOp<'a>) -> Parsed<'a> {
    on_key(call, TypedOp::Hash(op))
}

pub(in crate::command) fn hset(call: Call<'_>) -> Parsed<'_> {
    set(call, false)
}

pub(in crate::command) fn hmset(call: Call<'_>) -> Parsed<'_> {
    set(call, true)
}

fn set(call: Call<'_>, is_old: bool) -> Parsed<'_> {
    let pairs = call.args.from(2);
    if !pairs.len().is_multiple_of(2) {
        return Err(call.wrong_number());
    }
    hash(call, HashOp::Set { pairs, is_old })
}

pub(in crate::command) fn hsetnx(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::SetNew(call.args.from(2)))
}

pub(in crate::command) fn hget(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::Get(call.args.get(2)))
}

pub(in crate::command) fn hmget(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::GetSeveral(call.args.from(2)))
}

pub(in crate::command) fn hgetall(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::GetAll { names: true, values: true })
}

pub(in crate::command) fn hkeys(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::GetAll { names: true, values: false })
}

pub(in crate::command) fn hvals(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::GetAll { names: false, values: true })
}

pub(in crate::command) fn hdel(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::Delete(call.args.from(2)))
}

pub(in crate::command) fn hlen(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::Len)
}

pub(in crate::command) fn hexists(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::Exists(call.args.get(2)))
}

pub(in crate::command) fn hstrlen(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::StrLen(call.args.get(2)))
}

pub(in crate::command) fn hincrby(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::IncrBy(call.args.get(2), call.integer(3)?))
}

pub(in crate::command) fn hincrbyfloat(call: Call<'_>) -> Parsed<'_> {
    let by = LongDouble::parse(call.args.get(3)).ok_or(errors::NOT_A_FLOAT)?;
    if by.plus(LongDouble::ZERO).is_none() {
        return Err("ERR value is NaN or Infinity".into());
    }
    hash(call, HashOp::IncrByFloat(call.args.get(2), by))
}

pub(in crate::command) fn hrandfield(call: Call<'_>) -> Parsed<'_> {
    let (count, with_values) = super::random_options(call, b"withvalues")?;
    hash(call, HashOp::Random { count, with_values, chance: call.chance })
}

pub(in crate::command) fn hscan(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::Scan(element_scan(call, Some(b"novalues"))?))
}
