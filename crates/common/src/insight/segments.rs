//! Splits a key into segments, and finds where the name in a segment ends and an identifier begins.

/// A word of this length is an identifier even without digits, …
const TOKEN_BYTES_MIN: usize = 32;
/// … and so is one of this length that could be hexadecimal.
const HEX_BYTES_MIN: usize = 8;
/// A shorter segment without digits is taken for a name, whatever its letters.
const RANDOM_BYTES_MIN: usize = 20;
/// The longest name with a number, such as `oauth2` or `i18n`, …
const NUMBERED_BYTES_MAX: usize = 16;
/// … and the most digits in it.
const NUMBERED_DIGITS_MAX: usize = 3;

/// A part of a key or of a row's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment<'a> {
    /// The byte after the segment; `None` for the last one.
    pub(super) delimiter: Option<u8>,
    /// Whether `*` follows the text.
    pub(super) is_pattern: bool,
    pub(super) text: &'a [u8],
}

impl<'a> Segment<'a> {
    /// The segment `*`.
    pub(super) fn wildcard(delimiter: Option<u8>) -> Segment<'a> {
        Segment { delimiter, is_pattern: true, text: b"" }
    }

    /// Splits off the segment at `depth`. Everything from its first identifier on becomes `*`.
    /// The name of a row yields the same segments as its keys.
    pub(super) fn take(rest: &mut &'a [u8], depth: usize, is_truncated: bool) -> Segment<'a> {
        let (all, start) = (*rest, if depth == 0 { version_len(rest) } else { 0 });
        let end = start + count(&all[start..], |byte| !matches!(byte, b':' | b'/' | b'|'));
        let delimiter = all.get(end).copied();
        *rest = all.get(end + 1..).unwrap_or_default();
        let mut at = start;
        for word in all[start..end].split(is_separator) {
            let is_last = at + word.len() == all.len();
            let kept = kept_len(word, depth == 0, is_last);
            if let Some(kept) = kept.or((is_last && is_truncated).then_some(0)) {
                let end = if has_letter(&all[start..at + kept]) { at + kept } else { start };
                return Segment { delimiter, is_pattern: true, text: &all[..end] };
            }
            at += word.len() + 1;
        }
        Segment { delimiter, is_pattern: false, text: &all[..end] }
    }

    /// Whether it is a pattern that begins with text, such as `sess_*`.
    pub(super) fn has_stem(self) -> bool {
        self.is_pattern && !self.text.is_empty()
    }

    /// Whether it could be the beginning of a random identifier, or one that has no digit.
    pub(super) fn may_be_random(self) -> bool {
        let is_long = self.text.len() >= RANDOM_BYTES_MIN;
        self.has_stem() || is_long && self.text.iter().any(u8::is_ascii_uppercase)
    }

    /// The pattern for a first segment if many are like it: `tenant*:` for `tenant7:`, and
    /// `profile_*` for the key `profile_ada`.
    pub(super) fn family(self, depth: usize) -> Option<Segment<'a>> {
        if depth > 0 || self.is_pattern {
            return None;
        }
        let start = self.text.iter().position(u8::is_ascii_alphabetic)?;
        let name = &self.text[start..];
        let len = match self.delimiter {
            Some(_) => name.iter().position(u8::is_ascii_digit)?,
            None => name.iter().position(is_separator)? + 1,
        };
        Some(Segment { is_pattern: true, text: &self.text[..start + len], ..self })
    }
}

/// The length of a leading version such as Django's `:1:`, which belongs to the first segment.
fn version_len(key: &[u8]) -> usize {
    match key {
        [b':', b'0'..=b'9', b':', ..] => 3,
        [b':', b'0'..=b'9', b'0'..=b'9', b':', ..] => 4,
        _ => 0,
    }
}

/// If a word is or ends in an identifier, the length of the text before that. Only the first
/// segment has names with numbers, and the last word of a key is never one.
fn kept_len(word: &[u8], is_in_first_segment: bool, is_last: bool) -> Option<usize> {
    let is_hex = word.iter().all(u8::is_ascii_hexdigit);
    let name = count(word, |byte| !byte.is_ascii_digit() && *byte != b'*');
    match word.get(name) {
        None => return (name >= TOKEN_BYTES_MIN || is_hex && name >= HEX_BYTES_MIN).then_some(0),
        Some(b'*') => return Some(name),
        Some(_) if !is_in_first_segment || name == 0 || is_hex && word.len() > 3 => return Some(0),
        Some(_) => {}
    }
    let digits = count(&word[name..], u8::is_ascii_digit);
    let suffix = &word[name + digits..];
    let is_short = word.len() <= NUMBERED_BYTES_MAX && digits <= NUMBERED_DIGITS_MAX;
    if is_short && !is_last && suffix.iter().all(u8::is_ascii_lowercase) {
        return None;
    }
    Some(if suffix.is_empty() && name <= NUMBERED_BYTES_MAX { name } else { 0 })
}

/// The number of leading bytes that pass a test.
fn count(bytes: &[u8], test: impl Fn(&u8) -> bool) -> usize {
    bytes.iter().take_while(|byte| test(byte)).count()
}

fn is_separator(byte: &u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric() && *byte != b'*'
}

fn has_letter(text: &[u8]) -> bool {
    text.iter().any(u8::is_ascii_alphabetic)
}
