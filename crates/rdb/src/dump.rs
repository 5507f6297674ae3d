//! Payloads of DUMP and RESTORE: `type u8, value, version u16, CRC-64`.

use crate::input::Input;
use crate::packed::{EDGE_STRING_BYTES, EdgeForm};
use crate::part::{Collector, Sink};
use crate::value::Value;
use crate::write::{VERSION_OLDEST, number_for, put_value, version_for};
use crate::{Crc64, Error, VALUE_MEMORY_MAX, VERSION_MAX, VERSION_VALKEY, load as read, module};
use std::io::Read;

/// Version and checksum.
const TAIL_BYTES: usize = 10;

/// Type under which Redis from 8.6 on writes what modules attached to the key.
const ATTACHED: u8 = 243;

/// Writes a payload that as many servers as possible restore: Redis from 5 on and Valkey; streams
/// Redis and Valkey from 7.2 on; hashes in which fields have deadlines Redis from 7.4 on; streams
/// with idempotent producers Redis from 8.6 on.
pub fn dump(value: &Value) -> Vec<u8> {
    payload(value, version_for(value)).expect("a value has a form in the version made for it")
}

/// Writes a payload for a server that reads versions up to `version`: 9 is Redis 5, 10 is Redis
/// 7.0, 11 is Redis and Valkey 7.2, 12 is Redis 7.4, 13 is Redis 8.6, 80 is Valkey 9. None if that
/// has no form for the value. What its streams do not know of consumers and producers is left out.
pub fn dump_for(value: &Value, version: u16) -> Option<Vec<u8>> {
    let needed = version_for(value);
    let valkey = version >= VERSION_VALKEY && needed > 11;
    payload(value, if valkey { VERSION_VALKEY } else { version.min(needed) })
}

/// Whether a payload may hold a value for which [`dump_with_edge_strings`] returns something. This
/// does not decode it, and so requires that it is not compressed.
pub fn may_have_edge_strings(payload: &[u8]) -> bool {
    let is_edge = |head: &[u8]| {
        head[0] == 0xf0 && EDGE_STRING_BYTES.iter().any(|it| head[1..] == it.to_le_bytes())
    };
    kind_of(payload) == "stream" && payload.windows(5).any(is_edge)
}

/// Redis from 8.8 on and Valkey from 9.1 on store a stream's strings of three particular lengths
/// differently, and refuse what the other functions write for them. If `value` has such a string,
/// this returns a payload of exactly this version that only those servers read.
pub fn dump_with_edge_strings(value: &Value, version: u16) -> Option<Vec<u8>> {
    let Value::Stream(stream) = value else { return None };
    let fields = stream.entries.iter().flat_map(|entry| &entry.fields);
    let mut lengths = fields.flat_map(|(name, text)| [name.len(), text.len()]);
    lengths.find(|length| EDGE_STRING_BYTES.iter().any(|it| *it as usize == *length))?;
    let number = number_for(value, version)?;
    let mut out = vec![number];
    crate::stream::put(&mut out, stream, number, EdgeForm::Short);
    Some(seal(out, version))
}

fn payload(value: &Value, version: u16) -> Option<Vec<u8>> {
    if version < VERSION_OLDEST {
        return None;
    }
    let number = number_for(value, version)?;
    let mut out = vec![number];
    put_value(&mut out, value, number);
    Some(seal(out, version))
}

/// Appends version and checksum to a type and its value.
pub(crate) fn seal(mut body: Vec<u8>, version: u16) -> Vec<u8> {
    body.extend_from_slice(&version.to_le_bytes());
    let sum = Crc64::of(&body);
    body.extend_from_slice(&sum.to_le_bytes());
    body
}

/// What a payload holds, by its first bytes alone: `list`, or `module TSDB-TYPE`, or `99`.
pub fn kind_of(payload: &[u8]) -> String {
    match payload {
        [] => "nothing".to_owned(),
        [7, rest @ ..] => match Input::new(rest, 0).number() {
            Ok(id) if crate::json::is_readable(id) => crate::JSON_TYPE.to_owned(),
            Ok(crate::bloom::ID) => crate::BLOOM_TYPE.to_owned(),
            Ok(id) => format!("module {}", module::name(id)),
            Err(_) => "module".to_owned(),
        },
        [number, ..] => type_name(*number),
    }
}

/// Whether a payload holds a hash whose fields may have deadlines, by its first byte alone.
pub fn has_field_deadlines(payload: &[u8]) -> bool {
    matches!(payload, [22..=25, ..])
}

/// Whether a payload holds a stream that may have idempotent producers, by its first byte alone.
pub fn may_have_producers(payload: &[u8]) -> bool {
    matches!(payload, [26 | 27, ..])
}

/// The name of a type, or its number if it is unknown.
pub(crate) fn type_name(number: u8) -> String {
    let name = match number {
        0 => "string",
        1 | 10 | 14 | 18 => "list",
        2 | 11 | 20 => "set",
        3 | 5 | 12 | 17 => "zset",
        4 | 9 | 13 | 16 | 22..=25 => "hash",
        15 | 19 | 21 | 26 | 27 => "stream",
        read::ARRAY => "array",
        _ => return number.to_string(),
    };
    name.to_owned()
}

/// Reads a payload. The value may take [`VALUE_MEMORY_MAX`] bytes.
pub fn load(payload: &[u8]) -> Result<Value, Error> {
    load_within(payload, VALUE_MEMORY_MAX)
}

/// Reads a payload whose value takes at most `memory_max` bytes, about 48 for each element
/// included.
pub fn load_within(payload: &[u8], memory_max: u64) -> Result<Value, Error> {
    let mut collector = Collector::new(memory_max);
    load_parts(payload, memory_max, &mut |part| collector.add(part))?;
    collector.finish()
}

/// Reads a payload and passes its value to `sink` part by part. No part, and no packed group of
/// parts, may take more than `memory_max` bytes. After an error, the parts must be discarded.
pub fn load_parts(payload: &[u8], memory_max: u64, sink: &mut Sink<'_>) -> Result<(), Error> {
    load_parts_or_measure(payload, &mut { memory_max }, sink)
}

/// Like [`load_parts`]. If a string is too large, `memory_max` is raised by what it lacks, so that
/// the caller can make space and try again.
pub fn load_parts_or_measure(
    payload: &[u8],
    memory_max: &mut u64,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    let (mut rest, version) = checked_body(payload)?;
    let mut input = Input::new(&mut rest, *memory_max);
    let done = read_value(&mut input, version, sink);
    *memory_max = memory_max.saturating_add(input.missing_bytes);
    done?;
    if rest.is_empty() { Ok(()) } else { Err(Error::Data("there is data after the value")) }
}

fn read_value(
    input: &mut Input<impl Read>,
    version: u16,
    sink: &mut Sink<'_>,
) -> Result<(), Error> {
    let mut number = input.byte()?;
    if number == ATTACHED && version < VERSION_VALKEY {
        module::skip_attached(input)?;
        number = input.byte()?;
    }
    read::value(input, number, version, sink)?
}

/// What stands before version and checksum, and the version, if both fit.
pub(crate) fn checked_body(payload: &[u8]) -> Result<(&[u8], u16), Error> {
    let (body, tail) = payload
        .len()
        .checked_sub(TAIL_BYTES)
        .map(|at| payload.split_at(at))
        .ok_or(Error::Checksum)?;
    let version = u16::from_le_bytes([tail[0], tail[1]]);
    if !(1..=VERSION_MAX).contains(&version) {
        return Err(Error::Version(version));
    }
    if Crc64::of(&payload[..payload.len() - 8]).to_le_bytes() != tail[2..] {
        return Err(Error::Checksum);
    }
    Ok((body, version))
}
