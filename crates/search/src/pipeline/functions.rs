//! The functions that expressions can call.

use std::borrow::Cow;

use chrono::Datelike;

use super::dates;
use crate::arguments::{bad, keyword, unsupported};
use crate::error::{Error, check_limit, excerpt};
use crate::execution::metres_between;
use crate::limits::{FORMATTED_BYTES_MAX, PARTS_MAX, TIME_FORMAT_BYTES_MAX};
use crate::text;
use crate::value::Value;

type Args<'a> = [Cow<'a, Value>];

/// Except for `Exists`, the result is null if an argument is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Function {
    Exists,
    Numeric(fn(f64) -> f64),
    /// It receives its first argument as a string, and then the others.
    String(fn(&[u8], &Args<'_>) -> Result<Value, Error>),
    Other(fn(&Args<'_>) -> Result<Value, Error>),
}

impl Function {
    /// Finds a function, and checks the number of its arguments.
    pub(super) fn find(name: &[u8], args: usize) -> Result<Function, Error> {
        let numeric = |function: fn(f64) -> f64| (1..=1, Function::Numeric(function));
        let (arity, function) = match &*keyword(name) {
            "EXISTS" => (1..=1, Function::Exists),
            "ABS" => numeric(f64::abs),
            "CEIL" => numeric(f64::ceil),
            "FLOOR" => numeric(f64::floor),
            "EXP" => numeric(f64::exp),
            "LOG" => numeric(f64::ln),
            "LOG2" => numeric(f64::log2),
            "SQRT" => numeric(f64::sqrt),
            "TO_NUMBER" => numeric(|number| number),
            "MINUTE" => numeric(|seconds| seconds - seconds.rem_euclid(60.0)),
            "HOUR" => numeric(|seconds| seconds - seconds.rem_euclid(3600.0)),
            "DAY" => numeric(|seconds| seconds - seconds.rem_euclid(86_400.0)),
            "MONTH" => numeric(|it| dates::part(it, dates::start_of_month)),
            "YEAR" => numeric(|it| dates::part(it, |time| time.year().into())),
            "MONTHOFYEAR" => numeric(|it| dates::part(it, |time| time.month0().into())),
            "DAYOFYEAR" => numeric(|it| dates::part(it, |time| time.ordinal0().into())),
            "DAYOFMONTH" => numeric(|it| dates::part(it, |time| time.day().into())),
            "DAYOFWEEK" => {
                numeric(|it| dates::part(it, |time| time.weekday().num_days_from_sunday().into()))
            }
            "TIMEFMT" => (1..=2, Function::Other(format_time)),
            "PARSETIME" => (2..=2, Function::String(parse_time)),
            "GEODISTANCE" => (2..=4, Function::Other(distance)),
            "TO_STR" => (1..=1, Function::String(|s, _| Ok(Value::Text(s.to_vec())))),
            "LOWER" => (1..=1, Function::String(|s, _| Ok(Value::Text(s.to_ascii_lowercase())))),
            "UPPER" => (1..=1, Function::String(|s, _| Ok(Value::Text(s.to_ascii_uppercase())))),
            "STRLEN" => (1..=1, Function::String(|s, _| Ok(Value::Number(s.len() as f64)))),
            "STARTSWITH" => (2..=2, Function::String(starts_with)),
            "CONTAINS" => (2..=2, Function::String(contains)),
            "SUBSTR" => (3..=3, Function::String(substring)),
            "SPLIT" => (1..=3, Function::String(split)),
            "FORMAT" => (1..=usize::MAX, Function::String(format)),
            _ => return Err(unsupported("the function", name)),
        };
        if !arity.contains(&args) {
            return Err(bad(&excerpt(name), "wrong number of arguments"));
        }
        Ok(function)
    }

    pub(super) fn call(self, args: &Args<'_>) -> Result<Value, Error> {
        match self {
            Function::Exists => Ok((!args[0].is_null()).into()),
            _ if args.iter().any(|arg| arg.is_null()) => Ok(Value::Null),
            Function::Numeric(function) => Ok(Value::Number(function(number(&args[0])?))),
            Function::Other(function) => function(args),
            Function::String(function) => function(&string(&args[0])?, &args[1..]),
        }
    }
}

pub(super) fn number(value: &Value) -> Result<f64, Error> {
    value.number().ok_or_else(|| Error::invalid("a value in a calculation is not a number"))
}

fn string(value: &Value) -> Result<Cow<'_, [u8]>, Error> {
    value.text().ok_or_else(|| Error::invalid("a list cannot be used as a string"))
}

fn format_time(args: &Args<'_>) -> Result<Value, Error> {
    let format = args.get(1).map_or(Ok(dates::DEFAULT_FORMAT.into()), |arg| string(arg))?;
    check_limit("the length of a time's format", format.len(), TIME_FORMAT_BYTES_MAX)?;
    dates::format(number(&args[0])?, &format)
}

fn parse_time(text: &[u8], args: &Args<'_>) -> Result<Value, Error> {
    Ok(dates::parse(text, &string(&args[0])?).map_or(Value::Null, Value::Number))
}

/// The metres between two points, each of which is one text or two numbers.
fn distance(args: &Args<'_>) -> Result<Value, Error> {
    let mut args = args.iter();
    let mut point = || match args.next()? {
        longitude if longitude.number().is_some() => longitude.number().zip(args.next()?.number()),
        both => text::point(&both.text()?),
    };
    let metres = point().zip(point()).map(|(from, to)| metres_between(from, to));
    Ok(metres.map_or(Value::Null, |metres| Value::Number((metres * 100.0).round() / 100.0)))
}

fn starts_with(text: &[u8], args: &Args<'_>) -> Result<Value, Error> {
    Ok(text.starts_with(&string(&args[0])?).into())
}

/// Counts the occurrences that do not overlap.
fn contains(text: &[u8], args: &Args<'_>) -> Result<Value, Error> {
    Ok(Value::Number(memchr::memmem::find_iter(text, &string(&args[0])?).count() as f64))
}

/// A negative offset or length counts from the end.
fn substring(text: &[u8], args: &Args<'_>) -> Result<Value, Error> {
    let position = |text: &[u8], number: f64| {
        let position = if number < 0.0 { text.len() as f64 + number } else { number };
        text.len().min(position as usize)
    };
    let rest = &text[position(text, number(&args[0])?)..];
    Ok(Value::Text(rest[..position(rest, number(&args[1])?)].to_vec()))
}

/// The arguments are the separators and the bytes to strip. Empty parts are left out.
fn split(text: &[u8], args: &Args<'_>) -> Result<Value, Error> {
    let byte_set = |index: usize, default: &[u8]| {
        let mut set = [false; 256];
        let bytes = args.get(index).map_or(Ok(default.into()), |arg| string(arg))?;
        bytes.iter().for_each(|&byte| set[usize::from(byte)] = true);
        Ok::<_, Error>(set)
    };
    let (separators, stripped) = (byte_set(0, b",")?, byte_set(1, b" ")?);
    let is_kept = |&byte: &u8| !stripped[usize::from(byte)];
    let parts = text.split(|&byte| separators[usize::from(byte)]).filter_map(|part| {
        let kept = part.iter().position(is_kept)?..=part.iter().rposition(is_kept)?;
        Some(Value::Text(part[kept].to_vec()))
    });
    let parts: Vec<_> = parts.take(PARTS_MAX + 1).collect();
    check_limit("the number of parts of split", parts.len(), PARTS_MAX)?;
    Ok(Value::List(parts))
}

fn format(pattern: &[u8], args: &Args<'_>) -> Result<Value, Error> {
    let (mut text, mut pattern, mut args) = (Vec::new(), pattern.iter(), args.iter());
    while let Some(&byte) = pattern.next() {
        match (byte == b'%').then(|| pattern.next()) {
            None | Some(Some(b'%')) => text.push(byte),
            Some(Some(b's')) => {
                let arg = args.next().ok_or_else(|| bad("format", "too few arguments"))?;
                text.extend_from_slice(&string(arg)?);
            }
            Some(_) => return Err(bad("format", "only %s and %% are allowed")),
        }
        check_limit("the length of a formatted string", text.len(), FORMATTED_BYTES_MAX)?;
    }
    Ok(Value::Text(text))
}
