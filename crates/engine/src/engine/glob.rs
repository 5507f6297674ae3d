//! Glob patterns of KEYS and SCAN. Iterative, with a limited number of steps.
//!
//! `*` matches any bytes, `?` one byte, `[a-c]` one byte of a class, `[^a]` one byte outside of it,
//! `\` the next byte literally. A class without an end extends to the end of the pattern.

use crate::limits::GLOB_STEPS_MAX;
use crate::limits::commands::{
    GLOB_CLASS_BYTES_PER_STEP, GLOB_COMMAND_STEPS_MAX, GLOB_STEPS_PER_BYTE,
};

/// Whether `text` matches `pattern`. A comparison that needs [`GLOB_STEPS_MAX`] steps more than an
/// ordinary pattern counts as no match.
pub fn glob_match(pattern: &[u8], text: &[u8]) -> bool {
    Glob { pattern, steps_left: GLOB_STEPS_MAX }.matches(text).unwrap_or(false)
}

/// The start of a pattern up to its first special character. Every match begins with it.
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

/// A command has used up its steps for matching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooCostly;

/// The pattern of a command, with one budget of steps for all names. Each name adds to the budget
/// what an ordinary pattern needs for it.
pub struct Glob<'p> {
    pattern: &'p [u8],
    steps_left: usize,
}

impl<'p> Glob<'p> {
    /// Without a pattern, all names match.
    pub fn new(pattern: Option<&'p [u8]>) -> Glob<'p> {
        Glob { pattern: pattern.unwrap_or(b"*"), steps_left: GLOB_COMMAND_STEPS_MAX }
    }

    /// Whether a name matches.
    pub fn matches(&mut self, name: &[u8]) -> Result<bool, TooCostly> {
        let budget = self.steps_left + (name.len() + 1) * GLOB_STEPS_PER_BYTE;
        let (is_match, steps) = compare(self.pattern, name, budget);
        // Cheap names must not save up steps for a long stall.
        self.steps_left = budget.checked_sub(steps).ok_or(TooCostly)?.min(GLOB_COMMAND_STEPS_MAX);
        Ok(is_match)
    }
}

/// Whether `text` matches, and the steps that it took. Gives up after more than `steps_max`.
fn compare(pattern: &[u8], text: &[u8], steps_max: usize) -> (bool, usize) {
    if pattern == b"*" {
        return (true, 0);
    }
    if text.is_empty() {
        // As in Redis: only here do several stars differ from a single one.
        return (pattern.is_empty(), 0);
    }
    let (mut p, mut t, mut steps) = (0, 0, 0);
    // Where to continue if the text after the last star does not match: one byte later. Everything
    // but a star matches exactly one byte, so earlier stars need no other attempt.
    let mut retry: Option<(usize, usize)> = None;
    while steps <= steps_max {
        steps += 1;
        if pattern.get(p) == Some(&b'*') {
            p += 1;
            retry = Some((p, t));
            if p == pattern.len() {
                return (true, steps);
            }
            continue;
        }
        let Some(&byte) = text.get(t) else { return (p == pattern.len(), steps) };
        let (next, cost) = one(pattern, p, byte);
        steps += cost;
        if let Some(next) = next {
            (p, t) = (next, t + 1);
            continue;
        }
        let Some((star, from)) = &mut retry else { break };
        *from += 1;
        (p, t) = (*star, *from);
    }
    (false, steps)
}

/// Matches one byte against the pattern element at `p`. Returns the position of the next element or
/// `None`, and the additional steps it took.
#[inline]
fn one(pattern: &[u8], p: usize, byte: u8) -> (Option<usize>, usize) {
    match pattern[p..] {
        [] => (None, 0),
        [b'?', ..] => (Some(p + 1), 0),
        [b'[', ..] => {
            let (matches, end) = class(pattern, p + 1, byte);
            (matches.then_some(end), (end - p) / GLOB_CLASS_BYTES_PER_STEP)
        }
        [b'\\', escaped, ..] => ((escaped == byte).then_some(p + 2), 0),
        [literal, ..] => ((literal == byte).then_some(p + 1), 0),
    }
}

/// Matches one byte against the class whose first byte is at `p`. Also returns the end of the
/// class.
fn class(pattern: &[u8], mut p: usize, byte: u8) -> (bool, usize) {
    let not = pattern.get(p) == Some(&b'^');
    if not {
        p += 1;
    }
    let mut found = false;
    loop {
        match pattern.get(p..).unwrap_or_default() {
            [] => return (found != not, pattern.len()),
            [b'\\', escaped, ..] => {
                found |= *escaped == byte;
                p += 2;
            }
            [b']', ..] => return (found != not, p + 1),
            [a, b'-', b, ..] => {
                found |= (*a.min(b)..=*a.max(b)).contains(&byte);
                p += 3;
            }
            [literal, ..] => {
                found |= *literal == byte;
                p += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::glob_match;

    fn check(pattern: &str, yes: &[&str], no: &[&str]) {
        for text in yes {
            assert!(glob_match(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        for text in no {
            assert!(!glob_match(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
    }

    #[test]
    fn as_redis_matches() {
        check("*", &["", "a", "abc"], &[]);
        check("**", &["a", "abc"], &[""]);
        check("", &[""], &["a"]);
        check("h?llo", &["hello", "hallo"], &["hllo", "heello"]);
        check("h*llo", &["hllo", "heeeello", "hllollo"], &["hll", "ahllo"]);
        check("h[ae]llo", &["hello", "hallo"], &["hillo", "hllo"]);
        check("h[^e]llo", &["hallo", "hbllo"], &["hello"]);
        check("h[a-b]llo", &["hallo", "hbllo"], &["hcllo"]);
        check("h[b-a]llo", &["hallo", "hbllo"], &["hcllo"]);
        check("a*b*c", &["abc", "axxbyyc", "abbcc", "abcbc"], &["ab", "acb", "abcx"]);
        check("*a*", &["a", "xa", "ax", "xax"], &["", "x"]);
        check("**a**", &["a"], &["b"]);
        check("a\\*b", &["a*b"], &["axb", "a\\*b"]);
        check("a\\", &["a\\"], &["a"]);
        check("[\\]]", &["]"], &["\\"]);
        check("[]a]", &[], &["]", "a", "]a"]);
        check("[^]", &["a", "]"], &["", "ab"]);
        check("[abc", &["a", "c"], &["d", "["]);
        check("[a-]", &["a", "]", "^"], &["-", "b"]);
        check("[^", &["a"], &["", "aa"]);
        check("[", &[], &["[", ""]);
        check("[\\", &["\\"], &["a"]);
        check("user:*:name", &["user:1:name", "user::name"], &["user:1:nam", "user:1:names"]);
    }

    #[test]
    fn hostile_patterns_end() {
        let text = vec![b'a'; 60_000];
        let mut pattern = b"*a".repeat(1000);
        pattern.push(b'b');
        assert!(!glob_match(&pattern, &text));
        let mut pattern = vec![b'*'];
        pattern.extend_from_slice(&text[..30_000]);
        pattern.push(b'b');
        assert!(!glob_match(&pattern, &text));
        let mut pattern = b"*[".to_vec();
        pattern.extend_from_slice(&[b'b'; 60_000]);
        assert!(!glob_match(&pattern, &text));
    }
}
