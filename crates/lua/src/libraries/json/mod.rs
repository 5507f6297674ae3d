//! `cjson`, with the settings and error texts of lua-cjson 2.1.

mod decode;
mod encode;

use std::ffi::CStr;
use std::ops::RangeInclusive;

use super::Answer;
use crate::stack::{Call, Native, Outcome, Pushed, Value};

/// How deep JSON may be nested, whatever a script sets.
const NESTING_MAX: u32 = 1000;

/// The highest value of a numeric setting.
const SETTING_MAX: i64 = i32::MAX as i64;

/// The field of a metatable that marks its table as an array, even if that is empty.
const ARRAY_MARK: &CStr = c"__is_cjson_array";

/// What a script can set. Each run begins with the defaults.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// Whether sparse arrays become objects instead of errors.
    sparse_convert: bool,
    /// An array is sparse when its last index is more than so many times its length. 0: never.
    sparse_ratio: i64,
    /// Up to this index no array is sparse.
    sparse_safe: i64,
    encode_depth_max: i64,
    decode_depth_max: i64,
    /// Significant digits of numbers.
    precision: i64,
    encode_invalid: Invalid,
    /// Whether infinity, NaN and hexadecimal numbers are read.
    decode_invalid: bool,
    keep_buffer: bool,
    /// Whether decoded arrays get a metatable that makes `encode` write them as arrays.
    mark_arrays: bool,
}

/// What becomes of numbers that JSON does not know.
#[derive(Clone, Copy, PartialEq)]
enum Invalid {
    Refuse,
    Write,
    Null,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: i64::from(NESTING_MAX),
            decode_depth_max: i64::from(NESTING_MAX),
            precision: 14,
            encode_invalid: Invalid::Refuse,
            decode_invalid: true,
            keep_buffer: true,
            mark_arrays: false,
        }
    }
}

pub(crate) static FUNCTIONS: [Native; 10] = [
    Native(c"encode", |call| {
        one_argument(call)?;
        Ok(call.push_written(|out| encode::encode(call, out))?.into())
    }),
    Native(c"decode", |call| {
        one_argument(call)?;
        let value = decode::decode(call, call.string(0)?)?;
        call.check_memory();
        Ok(value.into())
    }),
    Native(c"encode_sparse_array", |call| {
        configure(call, |settings| {
            set_bool(call, &mut settings.sparse_convert)?;
            set_integer(call, 1, 0..=SETTING_MAX, &mut settings.sparse_ratio)?;
            set_integer(call, 2, 0..=SETTING_MAX, &mut settings.sparse_safe)
        })
    }),
    Native(c"encode_max_depth", |call| {
        configure(call, |it| set_integer(call, 0, 1..=SETTING_MAX, &mut it.encode_depth_max))
    }),
    Native(c"decode_max_depth", |call| {
        configure(call, |it| set_integer(call, 0, 1..=SETTING_MAX, &mut it.decode_depth_max))
    }),
    Native(c"encode_number_precision", |call| {
        configure(call, |it| set_integer(call, 0, 1..=14, &mut it.precision))
    }),
    Native(c"encode_invalid_numbers", |call| {
        configure(call, |it| set_invalid(call, &mut it.encode_invalid))
    }),
    Native(c"decode_invalid_numbers", |call| {
        configure(call, |it| set_bool(call, &mut it.decode_invalid))
    }),
    Native(c"decode_array_with_array_mt", |call| {
        configure(call, |it| set_bool(call, &mut it.mark_arrays))
    }),
    Native(c"encode_keep_buffer", |call| configure(call, |it| set_bool(call, &mut it.keep_buffer))),
];

fn one_argument(call: &Call<'_>) -> Answer<()> {
    if call.len() == 1 { Ok(()) } else { Err(call.bad(0, "expected 1 argument")) }
}

/// Changes the settings, unless `set` fails. It pushes the values that they have then.
fn configure(
    call: &Call<'_>,
    set: impl FnOnce(&mut Settings) -> Answer<Pushed>,
) -> Answer<Outcome> {
    let mut settings = call.json_settings().get();
    let values = set(&mut settings)?;
    call.json_settings().set(settings);
    Ok(values.into())
}

fn set_bool(call: &Call<'_>, setting: &mut bool) -> Answer<Pushed> {
    match call.value(0) {
        Value::Nil => {}
        Value::Boolean(value) => *setting = value,
        Value::String(b"on") => *setting = true,
        Value::String(b"off") => *setting = false,
        _ => return Err(call.bad(0, "boolean expected")),
    }
    Ok(call.push_boolean(*setting))
}

fn set_invalid(call: &Call<'_>, setting: &mut Invalid) -> Answer<Pushed> {
    if let (Value::String(b"null"), _) | (Value::Nil, Invalid::Null) = (call.value(0), *setting) {
        *setting = Invalid::Null;
        return Ok(call.push_string(b"null"));
    }
    let mut writes = *setting == Invalid::Write;
    let pushed = set_bool(call, &mut writes)?;
    *setting = if writes { Invalid::Write } else { Invalid::Refuse };
    Ok(pushed)
}

fn set_integer(
    call: &Call<'_>,
    index: usize,
    range: RangeInclusive<i64>,
    setting: &mut i64,
) -> Answer<Pushed> {
    let value = call.integer_or(index, *setting)?;
    if !range.contains(&value) {
        let (low, high) = range.into_inner();
        return Err(call.bad(index, &format!("expected integer between {low} and {high}")));
    }
    *setting = value;
    Ok(call.push_number(value as f64))
}
