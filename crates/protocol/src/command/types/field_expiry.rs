//! Parses the commands on hashes that take `FIELDS numfields …`, most of which are about TTLs.

use super::hashes::hash;
use super::{FieldExpiry, HashOp};
use crate::command::parse::{Call, Parsed, keyword};
use crate::command::{Args, ExpireCondition};
use std::borrow::Cow;

type Refused = Cow<'static, str>;

/// The latest deadline of a field, as in Redis.
const DEADLINE_MAX: u64 = (1 << 46) - 1;

/// Argument `i` as a positive number of fields.
fn field_count(call: Call<'_>, i: usize) -> Option<usize> {
    usize::try_from(call.integer(i).ok()?).ok().filter(|count| *count > 0)
}

/// The fields of a command without options.
fn only_fields(call: Call<'_>) -> Result<Args<'_>, Refused> {
    if !call.args.get(2).eq_ignore_ascii_case(b"fields") {
        let text = "ERR Mandatory argument FIELDS is missing or not at the right position";
        return Err(text.into());
    }
    let count = field_count(call, 3).ok_or("ERR Number of fields must be a positive integer")?;
    let fields = call.args.from(4);
    if fields.len() != count {
        return Err("ERR The `numfields` parameter must match the number of arguments".into());
    }
    Ok(fields)
}

/// The FIELDS clause of a command whose options may come before or after it.
struct FieldsClause<'a> {
    words_per_field: usize,
    /// The error for a number of fields that is not positive.
    invalid_count: &'static str,
    words: Option<Args<'a>>,
}

impl<'a> FieldsClause<'a> {
    fn new(words_per_field: usize, invalid_count: &'static str) -> FieldsClause<'a> {
        FieldsClause { words_per_field, invalid_count, words: None }
    }

    /// Reads the clause at argument `i`, and returns its number of words.
    fn read(&mut self, call: Call<'a>, i: usize) -> Result<usize, Refused> {
        if self.words.is_some() {
            return Err("ERR FIELDS keyword specified multiple times".into());
        }
        let count = field_count(call, i + 1).ok_or(self.invalid_count)?;
        let (len, rest) = (count.saturating_mul(self.words_per_field), call.args.from(i + 2));
        if len > rest.len() {
            return Err("ERR wrong number of arguments".into());
        }
        self.words = Some(rest.take(len));
        Ok(2 + len)
    }

    fn finish(self) -> Result<Args<'a>, Refused> {
        self.words.ok_or("ERR missing FIELDS argument".into())
    }
}

fn unknown_argument(word: &[u8]) -> Refused {
    format!("ERR unknown argument: {}", crate::command::parse::quoted(word)).into()
}

/// Argument `i`, a time in units of so many milliseconds, as a deadline.
fn deadline(call: Call<'_>, i: usize, (is_absolute, unit): (bool, u64)) -> Result<u64, Refused> {
    if i >= call.args.len() {
        return Err("ERR missing expire time".into());
    }
    let time = u64::try_from(call.integer(i)?).or(Err("ERR invalid expire time, must be >= 0"))?;
    let base = if is_absolute { 0 } else { call.now.0 };
    time.checked_mul(unit)
        .and_then(|millis| millis.checked_add(base))
        .filter(|at| *at <= DEADLINE_MAX)
        .ok_or_else(|| call.invalid_expire())
}

fn expire(call: Call<'_>, how: (bool, u64)) -> Parsed<'_> {
    let at = deadline(call, 2, how)?;
    let mut clause = FieldsClause::new(1, "ERR Parameter `numFields` should be greater than 0");
    let (mut condition, mut i) = (ExpireCondition::default(), 3);
    while i < call.args.len() {
        match keyword(call.args.get(i)).as_slice() {
            b"nx" => condition.nx = true,
            b"xx" => condition.xx = true,
            b"gt" => condition.gt = true,
            b"lt" => condition.lt = true,
            b"fields" if clause.words.is_none() && i + 2 >= call.args.len() => {
                return Err("ERR FIELDS requires at least numfields and one field argument".into());
            }
            b"fields" => i += clause.read(call, i)? - 1,
            _ => return Err(unknown_argument(call.args.get(i))),
        }
        i += 1;
    }
    let fields = clause.finish()?;
    let flags = [condition.nx, condition.xx, condition.gt, condition.lt];
    if flags.into_iter().filter(|is_given| *is_given).count() > 1 {
        return Err("ERR Multiple condition flags specified".into());
    }
    hash(call, HashOp::Expire { at, condition, fields })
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
    hash(call, HashOp::Ttl { absolute, millis, fields: only_fields(call)? })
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
    hash(call, HashOp::Persist(only_fields(call)?))
}

pub(in crate::command) fn hgetdel(call: Call<'_>) -> Parsed<'_> {
    hash(call, HashOp::GetDelete(only_fields(call)?))
}

/// The options of HGETEX and HSETEX.
#[derive(Default)]
struct Options {
    expiry: Option<FieldExpiry>,
    /// FXX or FNX.
    fields_exist: Option<bool>,
    /// XX or NX.
    key_exists: Option<bool>,
}

impl Options {
    /// Parses HSETEX if `is_set`, otherwise HGETEX. Also returns the words of the FIELDS clause.
    fn parse(call: Call<'_>, is_set: bool) -> Result<(Options, Args<'_>), Refused> {
        let mut clause = FieldsClause::new(1 + usize::from(is_set), "ERR invalid number of fields");
        let (mut options, mut i) = (Options::default(), 2);
        while i < call.args.len() {
            i += if call.args.get(i).eq_ignore_ascii_case(b"fields") {
                clause.read(call, i)?
            } else {
                options.read(call, i, is_set)?
            };
        }
        Ok((options, clause.finish()?))
    }

    /// Reads the option at argument `i`, and returns its number of words.
    fn read(&mut self, call: Call<'_>, i: usize, is_set: bool) -> Result<usize, Refused> {
        let once = |option: &mut Option<bool>, value, names| match option.replace(value) {
            None => Ok(1),
            Some(_) => Err(only_one_of(names)),
        };
        let at = |how| deadline(call, i + 1, how).map(FieldExpiry::At);
        let expiry = match keyword(call.args.get(i)).as_slice() {
            b"ex" => at((false, 1000)),
            b"px" => at((false, 1)),
            b"exat" => at((true, 1000)),
            b"pxat" => at((true, 1)),
            b"persist" if !is_set => Ok(FieldExpiry::Clear),
            b"keepttl" if is_set => Ok(FieldExpiry::Keep),
            word @ (b"fxx" | b"fnx") if is_set => {
                return once(&mut self.fields_exist, word == b"fxx", "FXX or FNX");
            }
            word @ (b"xx" | b"nx") if is_set => {
                return once(&mut self.key_exists, word == b"xx", "XX or NX");
            }
            _ => return Err(unknown_argument(call.args.get(i))),
        };
        if self.expiry.is_some() {
            let last = if is_set { "KEEPTTL" } else { "PERSIST" };
            return Err(only_one_of(&format!("EX, PX, EXAT, PXAT or {last}")));
        }
        self.expiry = Some(expiry?);
        Ok(if matches!(self.expiry, Some(FieldExpiry::At(_))) { 2 } else { 1 })
    }
}

fn only_one_of(names: &str) -> Refused {
    format!("ERR Only one of {names} arguments can be specified").into()
}

pub(in crate::command) fn hgetex(call: Call<'_>) -> Parsed<'_> {
    let (options, fields) = Options::parse(call, false)?;
    hash(call, HashOp::GetExpire(options.expiry.unwrap_or(FieldExpiry::Keep), fields))
}

pub(in crate::command) fn hsetex(call: Call<'_>) -> Parsed<'_> {
    let (options, pairs) = Options::parse(call, true)?;
    let (expiry, if_there) = (options.expiry.unwrap_or(FieldExpiry::Clear), options.fields_exist);
    let op = match options.key_exists {
        Some(key_exists) => HashOp::SetExpireIf { key_exists, expiry, if_there, pairs },
        None => HashOp::SetExpire { expiry, if_there, pairs },
    };
    hash(call, op)
}
