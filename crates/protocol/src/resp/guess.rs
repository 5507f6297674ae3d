//! Guesses what a request is about without decoding it. Only for prefetching and scheduling, since
//! the input is not validated.

use std::ops::Range;

/// Whether the first command in a buffer is EVAL, FCALL, FUNCTION or one of their variants.
#[inline]
pub fn begins_with_script(buffer: &[u8]) -> bool {
    let name = number(buffer, 1).and_then(|(_, at)| buffer.get(word(buffer, at)?));
    let letters =
        name.and_then(<[u8]>::first_chunk).map(|letters| letters.map(|letter| letter | 0x20));
    matches!(letters.as_ref(), Some(b"eval" | b"fcal" | b"func"))
}

/// Whether another RESP command seems to begin in these bytes, which are the rest of a request.
#[inline]
pub fn has_further_command(rest: &[u8]) -> bool {
    memchr::memchr_iter(b'*', rest).any(|at| rest[..at].ends_with(b"\r\n"))
}

/// Position of the second argument of a command, if it is complete.
#[inline]
pub fn likely_key(buffer: &[u8]) -> Option<Range<usize>> {
    if *buffer.first()? != b'*' {
        return text_key(buffer);
    }
    let (_, at) = number(buffer, 1)?;
    let command = word(buffer, at)?;
    let key = word(buffer, command.end + 2)?;
    (key.end <= buffer.len()).then_some(key)
}

/// Position of the first key of memcached's `get` or `set`.
#[inline(never)]
fn text_key(buffer: &[u8]) -> Option<Range<usize>> {
    let [b'g' | b's', b'e', b't', b' ', rest @ ..] = buffer else { return None };
    Some(4..4 + memchr::memchr2(b' ', b'\r', rest)?)
}

/// Position of the argument whose length is at `at`.
#[inline]
fn word(buffer: &[u8], at: usize) -> Option<Range<usize>> {
    if *buffer.get(at)? != b'$' {
        return None;
    }
    let (len, start) = number(buffer, at + 1)?;
    Some(start..start + len)
}

/// Parses a number of at most four digits at `at`, and returns where the next line begins.
#[inline]
fn number(buffer: &[u8], at: usize) -> Option<(usize, usize)> {
    let mut n = 0;
    for (i, &byte) in buffer.get(at..)?.iter().take(5).enumerate() {
        if byte == b'\r' {
            return Some((n, at + i + 2));
        }
        n = n * 10 + usize::from(byte.wrapping_sub(b'0'));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{has_further_command, likely_key};

    #[test]
    fn a_further_command_begins_on_a_new_line() {
        assert!(has_further_command(b"\r\n$1\r\nv\r\n*3\r\n$4\r\nEVAL"));
        assert!(!has_further_command(b"\r\n$3\r\n2*2\r\n"));
    }

    #[test]
    fn only_a_complete_key_is_found() {
        let get = b"*2\r\n$3\r\nGET\r\n$5\r\nhello\r\n";
        assert_eq!(likely_key(get).map(|at| &get[at]), Some(&b"hello"[..]));
        for end in 0..get.len() - 2 {
            assert_eq!(likely_key(&get[..end]), None, "{end}");
        }
        assert_eq!(likely_key(b"*1\r\n$4\r\nPING\r\n"), None);
        assert_eq!(likely_key(b"GET hello\r\n"), None);
        assert_eq!(likely_key(b"*2\r\n$99999999999999999999\r\nx"), None);
    }
}
