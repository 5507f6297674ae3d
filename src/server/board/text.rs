//! Converts between the bytes of names, patterns and values and their text in requests. Pure.

use crate::limits::board::PATTERN_BYTES_MAX;
use std::fmt::Write;

/// Bytes as text, with `\xNN` for those that are not UTF-8.
pub(super) fn readable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// The first `max` bytes, or up to three fewer so that no character is split.
pub(super) fn head(bytes: &[u8], max: usize) -> &[u8] {
    let is_boundary = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let end = (max.saturating_sub(3)..=max).rev().find(is_boundary).unwrap_or(max);
    &bytes[..end.min(bytes.len())]
}

/// The byte of the `\xNN` with which a text begins.
fn hex_escape(text: &[u8]) -> Option<u8> {
    let [b'\\', b'x', high, low, ..] = *text else { return None };
    let digit = |byte| char::from(byte).to_digit(16);
    Some((digit(high)? << 4 | digit(low)?) as u8)
}

/// The bytes of a key's name. In an escaped one, `\xNN` is a byte and `\\` a backslash.
pub(super) fn key_name(name: &str, is_escaped: bool) -> Result<Vec<u8>, &'static str> {
    let (mut rest, mut bytes) = (name.as_bytes(), Vec::new());
    while let Some(&first) = rest.first() {
        let (byte, len) = match rest {
            _ if first != b'\\' || !is_escaped => (first, 1),
            [_, b'\\', ..] => (b'\\', 2),
            _ => (hex_escape(rest).ok_or(r"invalid name: write a backslash as \\")?, 4),
        };
        bytes.push(byte);
        rest = &rest[len..];
    }
    Ok(bytes)
}

/// A pattern of SCAN, in which `\xNN` is a literal byte. SCAN would accept an open class or a final
/// backslash, but they are typing errors that find nothing.
pub(super) fn pattern(text: &str) -> Result<Vec<u8>, String> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(format!("invalid pattern: it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let (mut rest, mut pattern, mut is_in_class) = (text.as_bytes(), Vec::new(), false);
    while let Some(&first) = rest.first() {
        let mut len = 1;
        match (rest, hex_escape(rest)) {
            (_, Some(byte)) => {
                // A range cannot begin or end with an escaped byte.
                pattern.extend(byte.is_ascii_punctuation().then_some(b'\\'));
                pattern.push(byte);
                len = 4;
            }
            ([b'\\'], _) => return Err(r"invalid pattern: write a final backslash as \\".into()),
            ([b'\\', literal, ..], _) => {
                pattern.extend([b'\\', *literal]);
                len = 2;
            }
            _ => {
                is_in_class = first == b'[' || is_in_class && first != b']';
                pattern.push(first);
            }
        }
        rest = &rest[len..];
    }
    match is_in_class {
        true => Err(r"invalid pattern: [ has no closing ]; write a bracket as \[".into()),
        false => Ok(pattern),
    }
}

#[cfg(test)]
mod tests {
    use super::{head, key_name, pattern, readable};
    use crate::server::insight::escaped;
    use crabcache_engine::engine::glob_match;

    #[test]
    fn an_escaped_name_stands_for_its_key() {
        let all_bytes = Vec::from_iter(0..=255);
        for name in [&all_bytes[..], br"a\x41\\", "größe\u{202e}".as_bytes()] {
            assert_eq!(key_name(&escaped(name), true).unwrap(), name);
        }
        assert_eq!(key_name(r"a\x41\", false).unwrap(), br"a\x41\");
        for invalid in [r"\", r"\x4", r"\x+1", r"\n"] {
            assert!(key_name(invalid, true).is_err(), "{invalid}");
        }
    }

    #[test]
    fn patterns_have_literal_bytes_and_closed_classes() {
        let matches = |text, name: &[u8]| glob_match(&pattern(text).unwrap(), name);
        assert!(matches(r"a\xff*", b"a\xffb") && matches(r"[\x80-\xff]", b"\x90"));
        assert!(matches(r"\x2a", b"*") && !matches(r"\x2a", b"a"));
        assert!(matches(r"\\x41", br"\x41") && matches(r"\[a", b"[a"));
        for invalid in ["user:[1", r"[a\]", r"a\", &"a".repeat(2000)] {
            assert!(pattern(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn parts_of_a_value_split_no_character() {
        let text = "aaa🦀b".as_bytes();
        assert_eq!([3, 4, 6, 7, 9].map(|max| head(text, max).len()), [3, 3, 3, 7, 8]);
        assert_eq!(readable(head(&[0x80; 9], 4)), r"\x80\x80\x80\x80");
    }
}
