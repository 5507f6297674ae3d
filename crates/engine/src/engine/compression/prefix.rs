//! Finds the prefix by which a key shares a dictionary with others.

use crate::limits::compression::PREFIX_WORDS_MAX;
use crate::limits::insight::PREFIX_BYTES_MAX;

/// The first words of a key, up to one that may be an identifier: the last word, or one with a
/// digit. Numbers before the first word, such as the version in Django's `:1:`, do not end it.
pub(super) fn of(key: &[u8]) -> &[u8] {
    let head = &key[..key.len().min(PREFIX_BYTES_MAX)];
    let start = head.iter().position(u8::is_ascii_alphabetic).unwrap_or(head.len());
    if head[..start].last().is_some_and(u8::is_ascii_digit) {
        return b"";
    }
    let (mut end, mut words) = (0, 0);
    for (at, byte) in head.iter().enumerate().skip(start) {
        if byte.is_ascii_digit() || words == PREFIX_WORDS_MAX {
            break;
        }
        if byte.is_ascii_punctuation() {
            (end, words) = (at + 1, words + 1);
        }
    }
    &key[..end]
}

#[cfg(test)]
mod tests {
    #[test]
    fn identifiers_are_no_part_of_a_prefix() {
        for (key, prefix) in [
            ("user:17", "user:"),
            ("user:ada", "user:"),
            ("user:17:profile", "user:"),
            ("views/products/4f2a-20270110", "views/products/"),
            (":1:django.contrib.sessions.cachek3x9", ":1:django.contrib.sessions."),
            ("{cart}:item_9", "{cart}:item_"),
            ("a:b:c:d:e:f", "a:b:c:d:"),
            ("tenant7:page:1", ""),
            ("3fa:c-d", ""),
            ("1234", ""),
            ("", ""),
        ] {
            assert_eq!(super::of(key.as_bytes()), prefix.as_bytes(), "{key}");
        }
    }
}
