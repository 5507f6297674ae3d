//! The functions of `string` that differ from Luau's, or are much faster.
//!
//! Lua 5.1 takes 64 bits of a position, and Luau only 32. Luau checks for an interrupt before each
//! attempt to match a pattern, but not during a plain search, nor while a repeated set such as
//! `[a-z]+` consumes a run.

use super::Answer;
use crate::limits::{FORMATTED_BYTES_MAX, REPEATED_SET_BYTES_MAX, SEARCH_STEPS_MAX};
use crate::number;
use crate::stack::{Call, Native, Outcome, Value};

/// Luau compiles `string.sub` and `string.byte` inline for positions within the string.
pub(crate) static FUNCTIONS: [Native; 7] = [
    Native(c"sub", |call| {
        let part = slice(call.string(0)?, call.integer(1)?, call.integer_or(2, -1)?);
        Ok(call.push_string(part).into())
    }),
    Native(c"byte", |call| {
        let (text, first) = (call.string(0)?, call.integer_or(1, 1)?);
        for byte in slice(text, first, call.integer_or(2, first)?) {
            call.push_number(f64::from(*byte));
        }
        Ok(Outcome::Return)
    }),
    Native(c"find", find),
    Native(c"match", |call| search_from(call, checked_text(call)?)),
    Native(c"gmatch", |call| checked_text(call).map(|_| Outcome::Builtin)),
    Native(c"gsub", substitute),
    Native(c"format", format),
];

/// The number of bytes up to and including a position, which counts from the end if it is negative.
fn end_of(text: &[u8], position: i64) -> usize {
    let length = text.len() as i64;
    (if position < 0 { position + length + 1 } else { position }).clamp(0, length + 1) as usize
}

fn slice(text: &[u8], first: i64, last: i64) -> &[u8] {
    let (start, end) = (end_of(text, first).saturating_sub(1), end_of(text, last).min(text.len()));
    text.get(start..end).unwrap_or_default()
}

fn find(call: &Call<'_>) -> Answer<Outcome> {
    let (text, part) = (call.string(0)?, call.string(1)?);
    let is_special = |byte: &u8| {
        matches!(byte, b'^' | b'$' | b'*' | b'+' | b'?' | b'.' | b'(' | b'[' | b'%' | b'-')
    };
    if matches!(call.value(3), Value::Nil | Value::Boolean(false)) && part.iter().any(is_special) {
        return search_from(call, checked_text(call)?);
    }
    let start = end_of(text, call.integer_or(2, 1)?).saturating_sub(1);
    let found = match part {
        [byte] => memchr::memchr(*byte, &text[start..]),
        _ => memchr::memmem::find(&text[start..], part),
    };
    let Some(at) = found else { return Ok(call.push_nil().into()) };
    call.push_number((start + at + 1) as f64);
    Ok(call.push_number((start + at + part.len()) as f64).into())
}

/// The text of a search, unless matching its pattern could take long without an interrupt.
fn checked_text<'c>(call: &'c Call<'_>) -> Answer<&'c [u8]> {
    let (text, pattern) = (call.string(0)?, call.string(1)?);
    let is_long = |length: usize| {
        length > REPEATED_SET_BYTES_MAX && text.len().saturating_mul(length) > SEARCH_STEPS_MAX
    };
    if is_long(pattern.len()) && is_long(longest_repeated_set(pattern)) {
        return Err("pattern too complex".into());
    }
    Ok(text)
}

/// Lets Luau search. Beyond the end of the text, Lua 5.1 still matches an empty pattern.
fn search_from(call: &Call<'_>, text: &[u8]) -> Answer<Outcome> {
    if matches!(call.value(2), Value::Nil) {
        return Ok(Outcome::Builtin);
    }
    Ok(Outcome::BuiltinWith(2, call.push_number(end_of(text, call.integer(2)?) as f64)))
}

/// In a replacement, Lua 5.1 takes any character after `%` as itself, and Luau only another `%`.
fn substitute(call: &Call<'_>) -> Answer<Outcome> {
    checked_text(call)?;
    let Value::String(replacement) = call.value(2) else { return Ok(Outcome::Builtin) };
    if !replacement.contains(&b'%') {
        return Ok(Outcome::Builtin);
    }
    let unescaped = call.push_written(|out| {
        let mut bytes = replacement.iter();
        while let Some(byte) = bytes.next() {
            match (byte, if *byte == b'%' { bytes.next() } else { None }) {
                (_, Some(next @ (b'%' | b'0'..=b'9'))) => out.extend_from_slice(&[b'%', *next]),
                (_, Some(literal)) | (literal, None) => out.push(*literal),
            }
        }
        Ok(())
    })?;
    Ok(Outcome::BuiltinWith(2, unescaped))
}

/// Writes short results that need only `%s` and `%d`. Luau calls `snprintf` for each number.
fn format(call: &Call<'_>) -> Answer<Outcome> {
    let mut out = [0; FORMATTED_BYTES_MAX];
    Ok(match format_simply(call, call.string(0)?, &mut out) {
        Some(length) => call.push_string(&out[..length]).into(),
        None => Outcome::Builtin,
    })
}

/// Returns the length of the result, or `None` if Luau has to write it or report an error.
fn format_simply(call: &Call<'_>, format: &[u8], out: &mut [u8]) -> Option<usize> {
    let (mut bytes, mut index, mut length) = (format.iter(), 0, 0);
    while let Some(byte) = bytes.next() {
        if *byte != b'%' {
            *out.get_mut(length)? = *byte;
            length += 1;
            continue;
        }
        let mut append = |part: &[u8]| {
            out.get_mut(length..length + part.len())?.copy_from_slice(part);
            length += part.len();
            Some(())
        };
        index += 1;
        match (bytes.next()?, call.value(index)) {
            (b's', Value::String(text)) => append(text)?,
            (b's', Value::Number(number)) => append(&number::text(number))?,
            (b'd', Value::Number(number)) if number.abs() < i64::MAX as f64 => {
                append(&number::integer(number as i64))?;
            }
            _ => return None,
        }
    }
    Some(length)
}

/// The length of the longest `[set]` that is followed by `*` or `+`, without its brackets.
fn longest_repeated_set(pattern: &[u8]) -> usize {
    let (mut longest, mut start) = (0, None);
    let mut at = 0;
    while let Some(byte) = pattern.get(at) {
        match (byte, start) {
            // The two characters after `%b` are delimiters.
            (b'%', None) if pattern.get(at + 1) == Some(&b'b') => at += 3,
            (b'%', _) => at += 1,
            (b'[', None) => start = Some(at + 1),
            // A bracket that comes first is a member of the set.
            (b']', Some(first)) if !matches!(pattern[first..at], [] | [b'^']) => {
                if matches!(pattern.get(at + 1), Some(b'*' | b'+')) {
                    longest = longest.max(at - first);
                }
                start = None;
            }
            _ => {}
        }
        at += 1;
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::longest_repeated_set;

    #[test]
    fn repeated_sets_are_measured() {
        for (pattern, length) in [
            ("abc*", 0),
            ("[abc]", 0),
            ("[abc]*", 3),
            ("[]a]+[abcd]-", 2),
            ("[^]a%]]+", 5),
            ("%[aaaa]*", 0),
            ("%b[x[]abc]+", 4),
            ("x[abcdef", 0),
        ] {
            assert_eq!(longest_repeated_set(pattern.as_bytes()), length, "{pattern}");
        }
    }
}
