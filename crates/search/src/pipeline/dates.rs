//! The functions on times, which are seconds since 1970 in UTC.

use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike, NaiveTime, Utc};

use crate::Error;
use crate::arguments::bad;
use crate::value::Value;

pub(super) const DEFAULT_FORMAT: &[u8] = b"%FT%TZ";

fn time(seconds: f64) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(seconds.floor() as i64, 0).filter(|_| seconds.is_finite())
}

/// A part of a date, or NaN for a number that is not a time.
pub(super) fn part(seconds: f64, part: fn(DateTime<Utc>) -> i64) -> f64 {
    time(seconds).map_or(f64::NAN, |time| part(time) as f64)
}

pub(super) fn start_of_month(time: DateTime<Utc>) -> i64 {
    let day = time.date_naive().and_time(NaiveTime::MIN).and_utc().timestamp();
    day - i64::from(time.day0()) * 86_400
}

/// Formats a time like `strftime`.
pub(super) fn format(seconds: f64, format: &[u8]) -> Result<Value, Error> {
    let (Some(time), mut text) = (time(seconds), String::new()) else { return Ok(Value::Null) };
    let written = time.format(&String::from_utf8_lossy(format)).write_to(&mut text);
    written.map(|()| Value::Text(text.into())).map_err(|_| bad("timefmt", "invalid format"))
}

/// Reads a time like `strptime`. Parts that the format lacks are the first of their kind.
pub(super) fn parse(text: &[u8], format: &[u8]) -> Option<f64> {
    let (mut parsed, items) = (Parsed::new(), StrftimeItems::new(str::from_utf8(format).ok()?));
    chrono::format::parse(&mut parsed, str::from_utf8(text).ok()?, items).ok()?;
    if parsed.timestamp().is_none() {
        // Setting a part fails if it has another value already.
        if parsed.to_naive_date().is_err() {
            _ = (parsed.set_month(1), parsed.set_day(1));
        }
        _ = (parsed.hour_mod_12().is_none().then(|| parsed.set_hour(0)), parsed.set_minute(0));
    }
    _ = parsed.set_offset(0);
    Some(parsed.to_datetime().ok()?.timestamp() as f64)
}
