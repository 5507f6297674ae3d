//! Hashes.

use super::{ElementScan, TypedOp, element_scan, on_key};
use crate::command::parse::{Call, Parsed};
use crate::command::reply::errors;
use crate::command::{Args, ExpireCondition, LongDouble};
use std::borrow::Cow;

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

type Refused = Cow<'static, str>;

/// The latest deadline of a field, as in Redis.
const DEADLINE_MAX: u64 = (1 << 46) - 1;

fn hash<'a>(call: Call<'a>, op: HashOp<'a>) -> Parsed<'a> {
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

/// The words behind `FIELDS numfields`, which stands at argument `i`; `each` belong to a field.
fn fields(call: Call<'_>, i: usize, each: usize) -> Result<Args<'_>, Refused> {
    if !call.args.get(i).eq_ignore_ascii_case(b"fields") {
        let text = "ERR Mandatory argument FIELDS is missing or not at the right position";
        return Err(text.into());
    }
    let count = call.integer(i + 1).ok().and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| *count > 0);
    let count = count.ok_or("ERR Parameter `numFields` should be greater than 0")?;
    let words = call.args.from(i + 2);
    if Some(words.len()) != count.checked_mul(each) {
        return Err("ERR The `numfields` parameter must match the number of arguments".into());
    }
    Ok(words)
}

/// A time as a deadline in milliseconds.
fn deadline(call: Call<'_>, i: usize, (is_absolute, unit): (bool, u64)) -> Result<u64, Refused> {
    let time = call.integer(i)?;
    let base = if is_absolute { 0 } else { call.now.0 };
    u64::try_from(time)
        .ok()
        .and_then(|time| time.checked_mul(unit)?.checked_add(base))
        .filter(|at| *at <= DEADLINE_MAX)
        .ok_or_else(|| call.invalid_expire())
}

fn expire(call: Call<'_>, how: (bool, u64)) -> Parsed<'_> {
    let at = deadline(call, 2, how)?;
    let (mut condition, mut i) = (ExpireCondition::default(), 4);
    match call.args.get(3).to_ascii_lowercase().as_slice() {
        b"nx" => condition.nx = true,
        b"xx" => condition.xx = true,
        b"gt" => condition.gt = true,
        b"lt" => condition.lt = true,
        _ => i = 3,
    }
    hash(call, HashOp::Expire { at, condition, fields: fields(call, i, 1)? })
}

pub(in crate::command) fn hexpire(call: Call<'_>) -> Parsed<'_> {
    expire(call, (false, 1000))
}

pub(in crate::command) fn hpexpire(call: Call<'_>) -> Parsed<'_> {
    expire(call, (false, 1))
}

pub(in crate::command) fn hexpireat(call: Call<'_>) -> Parsed<'_> {
    expire(call, (true, 1000))
}

pub(in crate::command) fn hpexpireat(call: Call<'_>) -> Parsed<'_> {
    expire(call, (true, 1))
}

fn ttl(call: Call<'_>, absolute: bool, millis: bool) -> Parsed<'_> {
    hash(call, HashOp::Ttl { absolute, millis, fields: fields(call, 2, 1)? })
}

pub(in crate::command) fn httl(call: Call<'_>) -> Parsed<'_> {
    ttl(call, false, false)
}

pub(in crate::command) fn hpttl(call: Call<'_>) -> Parsed<'_> {
    ttl(call, false, true)
}

pub(in crate::command) fn hexpiretime(call: Call<'_>) -> Parsed<'_> {
    ttl(call, true, false)
}

pub(in crate::command) fn hpexpiretime(call: Call<'_>) -> Parsed<'_> {
    ttl(call, true, true)
}

pub(in crate::command) fn hpersist(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::Persist(fields(call, 2, 1)?))
}

pub(in crate::command) fn hgetdel(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::GetDelete(fields(call, 2, 1)?))
}

/// Parses the options of HGETEX and HSETEX, and returns the position of FIELDS.
fn expiry(
    call: Call<'_>,
    may_clear: bool,
) -> Result<(Option<FieldExpiry>, Option<bool>, usize), Refused> {
    let (mut expiry, mut if_there, mut i) = (None, None, 2);
    while i < call.args.len() {
        let word = call.args.get(i).to_ascii_lowercase();
        let new = match word.as_slice() {
            b"fields" => break,
            b"ex" => FieldExpiry::At(deadline(call, i + 1, (false, 1000))?),
            b"px" => FieldExpiry::At(deadline(call, i + 1, (false, 1))?),
            b"exat" => FieldExpiry::At(deadline(call, i + 1, (true, 1000))?),
            b"pxat" => FieldExpiry::At(deadline(call, i + 1, (true, 1))?),
            b"persist" if may_clear => FieldExpiry::Clear,
            b"keepttl" if !may_clear => FieldExpiry::Keep,
            b"fnx" | b"fxx" if !may_clear && if_there.is_none() => {
                if_there = Some(word == b"fxx");
                i += 1;
                continue;
            }
            _ => return Err(errors::SYNTAX.into()),
        };
        if expiry.replace(new).is_some() {
            return Err(errors::SYNTAX.into());
        }
        i += if matches!(new, FieldExpiry::At(_)) { 2 } else { 1 };
    }
    Ok((expiry, if_there, i))
}

pub(in crate::command) fn hgetex(call: Call<'_>) -> Parsed<'_> {
    let (expiry, _, at) = expiry(call, true)?;
    hash(call, HashOp::GetExpire(expiry.unwrap_or(FieldExpiry::Keep), fields(call, at, 1)?))
}

pub(in crate::command) fn hsetex(call: Call<'_>) -> Parsed<'_> {
    let (expiry, if_there, at) = expiry(call, false)?;
    let expiry = expiry.unwrap_or(FieldExpiry::Clear);
    hash(call, HashOp::SetExpire { expiry, if_there, pairs: fields(call, at, 2)? })
}
