//! Writes values, in forms that as many versions as possible read.

use crate::packed::{EdgeForm, integer_of};
use crate::value::{Field, Idempotence, Value};
use crate::{VERSION_VALKEY, bloom, json, stream};

/// Version that the values of Redis 5 need, all but streams.
pub(crate) const VERSION_OLDEST: u16 = 9;

/// Version that streams with all they know of their consumers need (Redis 7.2 and Valkey 7.2).
pub const VERSION_STREAM: u16 = 11;

/// Version that fields with deadlines need in Redis (7.4).
pub const VERSION_DEADLINES: u16 = 12;

/// Version that streams with idempotent producers need in Redis (8.6).
pub const VERSION_PRODUCERS: u16 = 13;

/// The lowest version in which nothing of `value` is lost.
pub(crate) fn version_for(value: &Value) -> u16 {
    match value {
        Value::Stream(stream) if stream.idempotence != Idempotence::default() => VERSION_PRODUCERS,
        Value::Stream(_) => VERSION_STREAM,
        Value::Hash(fields) if earliest(fields).is_some() => VERSION_DEADLINES,
        Value::String(_)
        | Value::List(_)
        | Value::Set(_)
        | Value::Sorted(_)
        | Value::Hash(_)
        | Value::Json(_)
        | Value::Bloom(_) => VERSION_OLDEST,
    }
}

/// Number of the type in which `value` is written for readers of this version, if there is one.
pub(crate) fn number_for(value: &Value, version: u16) -> Option<u8> {
    Some(match value {
        Value::String(_) => 0,
        Value::List(_) => 1,
        Value::Set(_) => 2,
        Value::Sorted(_) => 5,
        Value::Json(_) | Value::Bloom(_) => 7,
        Value::Hash(fields) if earliest(fields).is_none() => 4,
        Value::Hash(_) if version >= VERSION_VALKEY => 22,
        Value::Hash(_) if version >= VERSION_DEADLINES => 24,
        Value::Hash(_) => return None,
        Value::Stream(_) if (VERSION_PRODUCERS..VERSION_VALKEY).contains(&version) => 26,
        Value::Stream(_) if version >= VERSION_STREAM => 21,
        Value::Stream(_) if version == 10 => 19,
        Value::Stream(_) => 15,
    })
}

/// Writes `value`, without its type, as [`number_for`] said.
pub(crate) fn put_value(out: &mut Vec<u8>, value: &Value, number: u8) {
    match value {
        Value::String(string) => put_string(out, string),
        Value::List(elements) | Value::Set(elements) => {
            put_number(out, elements.len() as u64);
            elements.iter().for_each(|element| put_string(out, element));
        }
        Value::Sorted(members) => {
            put_number(out, members.len() as u64);
            for (member, score) in members {
                put_string(out, member);
                out.extend_from_slice(&score.to_le_bytes());
            }
        }
        Value::Hash(fields) => put_fields(out, fields, number),
        Value::Stream(stream) => stream::put(out, stream, number, EdgeForm::Padded),
        Value::Json(text) => json::put(out, text),
        Value::Bloom(filter) => bloom::put(out, filter),
    }
}

fn earliest(fields: &[Field]) -> Option<u64> {
    fields.iter().filter_map(|field| field.deadline_ms).min()
}

fn put_fields(out: &mut Vec<u8>, fields: &[Field], number: u8) {
    let earliest = earliest(fields).unwrap_or(0);
    if number == 24 {
        out.extend_from_slice(&earliest.to_le_bytes());
    }
    put_number(out, fields.len() as u64);
    for field in fields {
        put_field(out, (&field.name, &field.value, field.deadline_ms), number, earliest);
    }
}

/// Writes the name, value and deadline of a field of a hash.
pub(crate) fn put_field(
    out: &mut Vec<u8>,
    (name, value, deadline_ms): (&[u8], &[u8], Option<u64>),
    number: u8,
    earliest: u64,
) {
    if number == 24 {
        put_number(out, deadline_ms.map_or(0, |deadline| deadline - earliest + 1));
    }
    put_string(out, name);
    put_string(out, value);
    if number == 22 {
        out.extend_from_slice(&deadline_ms.unwrap_or(u64::MAX).to_le_bytes());
    }
}

/// Writes a number or count.
pub(crate) fn put_number(out: &mut Vec<u8>, number: u64) {
    match number {
        0..64 => out.push(number as u8),
        64..0x4000 => out.extend((0x4000 | number as u16).to_be_bytes()),
        _ => match u32::try_from(number) {
            Ok(number) => {
                out.push(0x80);
                out.extend(number.to_be_bytes());
            }
            Err(_) => {
                out.push(0x81);
                out.extend(number.to_be_bytes());
            }
        },
    }
}

/// Writes a string; the text of an integer of up to 32 bits as that.
pub(crate) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    let short = string.len() <= 11;
    let number = if short { integer_of(string) } else { None }.map(i32::try_from);
    let Some(Ok(number)) = number else {
        put_number(out, string.len() as u64);
        return out.extend_from_slice(string);
    };
    let bytes = number.to_le_bytes();
    let (encoding, length) = match number {
        -0x80..=0x7f => (0xc0, 1),
        -0x8000..=0x7fff => (0xc1, 2),
        _ => (0xc2, 4),
    };
    out.push(encoding);
    out.extend_from_slice(&bytes[..length]);
}
