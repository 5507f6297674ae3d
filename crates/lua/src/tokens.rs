//! Splits Lua source into tokens, in enough detail to tell code from strings and comments.

use std::ops::Range;

/// A token of Lua.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'a> {
    /// An identifier or a keyword.
    Name(&'a [u8]),
    /// A number.
    Number,
    /// A string literal without its quotes. Escapes are not resolved.
    String(&'a [u8]),
    /// `=`, or one of Luau's compound assignments such as `..=`.
    Assignment,
    /// `...`.
    Ellipsis,
    /// An operator of several characters.
    Operator,
    /// Any other character.
    Symbol(u8),
}

/// The tokens of a script. `None` if a string or comment is not closed, or if the script has an
/// interpolated string, which can contain code.
pub fn tokens(source: &[u8]) -> Option<Vec<Token<'_>>> {
    Some(placed_tokens(source)?.into_iter().map(|(token, _)| token).collect())
}

/// The same, with the place of each token.
pub(crate) fn placed_tokens(source: &[u8]) -> Option<Vec<(Token<'_>, Range<usize>)>> {
    let (mut tokens, mut at) = (Vec::new(), 0);
    while at < source.len() {
        let (token, length) = next(&source[at..])?;
        tokens.extend(token.map(|token| (token, at..at + length)));
        at += length;
    }
    Some(tokens)
}

/// The token at the start of `text` and its length. Whitespace and comments yield no token.
fn next(text: &[u8]) -> Option<(Option<Token<'_>>, usize)> {
    let run = |is_part: fn(u8) -> bool| text.iter().take_while(|byte| is_part(**byte)).count();
    let (token, length) = match text {
        [b' ' | b'\t'..=b'\r', ..] => return Some((None, 1)),
        [b'-', b'-', rest @ ..] if opens_long_string(rest) => {
            return Some((None, 2 + long_string(rest)?.1));
        }
        [b'-', b'-', ..] => return Some((None, run(|byte| !matches!(byte, b'\n' | b'\r')))),
        [b'`', ..] => return None,
        [b'\'' | b'"', ..] => quoted_string(text)?,
        _ if opens_long_string(text) => long_string(text)?,
        [b'0'..=b'9', ..] => (Token::Number, run(|byte| is_in_name(byte) || byte == b'.')),
        [first, ..] if is_in_name(*first) => {
            let length = run(is_in_name);
            (Token::Name(&text[..length]), length)
        }
        [b'.', b'.', b'=', ..] | [b'/', b'/', b'=', ..] => (Token::Assignment, 3),
        [b'+' | b'-' | b'*' | b'/' | b'%' | b'^', b'=', ..] => (Token::Assignment, 2),
        [b'.', b'.', b'.', ..] => (Token::Ellipsis, 3),
        [b'=' | b'~' | b'<' | b'>', b'=', ..] | [b'.', b'.', ..] => (Token::Operator, 2),
        [b'=', ..] => (Token::Assignment, 1),
        _ => (Token::Symbol(text[0]), 1),
    };
    Some((Some(token), length))
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn quoted_string(text: &[u8]) -> Option<(Token<'_>, usize)> {
    let mut end = 1;
    while *text.get(end)? != text[0] {
        end += if text[end] == b'\\' { 2 } else { 1 };
    }
    Some((Token::String(&text[1..end]), end + 1))
}

/// Whether `text` starts with `[[`, `[=[` and so on.
fn opens_long_string(text: &[u8]) -> bool {
    text.first() == Some(&b'[') && text[1..].iter().find(|byte| **byte != b'=') == Some(&b'[')
}

fn long_string(text: &[u8]) -> Option<(Token<'_>, usize)> {
    let level = text[1..].iter().take_while(|byte| **byte == b'=').count();
    let close = format!("]{}]", "=".repeat(level));
    let body = &text[close.len()..];
    let end = memchr::memmem::find(body, close.as_bytes())?;
    Some((Token::String(&body[..end]), end + 2 * close.len()))
}
