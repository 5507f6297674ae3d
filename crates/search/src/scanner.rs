//! Reads the tokens that queries and expressions have in common.

use crate::error::{Error, excerpt};
use crate::text::is_word_byte;

/// The text after a mistake that its error repeats.
const CONTEXT_BYTES: usize = 24;

/// A position in a text. A copy of it serves to look ahead.
#[derive(Clone, Copy)]
pub(crate) struct Scanner<'a> {
    pub rest: &'a [u8],
    len: usize,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Scanner<'a> {
        Scanner { rest: text, len: text.len() }
    }

    pub(crate) fn error(&self) -> Error {
        let offset = self.len - self.rest.len();
        let near = excerpt(&self.rest[..self.rest.len().min(CONTEXT_BYTES)]);
        let near = if near.is_empty() { "the end" } else { &near };
        Error::invalid(format!("Syntax error at offset {offset} near {near}"))
    }

    /// Skips spaces, and returns the next byte without consuming it.
    pub(crate) fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    /// Skips spaces, and then the token if it follows.
    pub(crate) fn accept(&mut self, token: &str) -> bool {
        self.peek();
        self.accept_adjacent(token)
    }

    /// Skips the token if it follows without a space.
    pub(crate) fn accept_adjacent(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token.as_bytes()).inspect(|rest| self.rest = rest).is_some()
    }

    /// Skips both tokens or neither.
    pub(crate) fn accept_pair(&mut self, first: &str, second: &str) -> bool {
        self.peek();
        let mut ahead = *self;
        let found = ahead.accept(first) && ahead.accept(second);
        if found {
            *self = ahead;
        }
        found
    }

    pub(crate) fn expect(&mut self, token: &str) -> Result<(), Error> {
        if self.accept(token) { Ok(()) } else { Err(self.error()) }
    }

    pub(crate) fn expect_end(&mut self) -> Result<(), Error> {
        if self.peek().is_none() { Ok(()) } else { Err(self.error()) }
    }

    pub(crate) fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &'a [u8] {
        self.take(self.rest.iter().take_while(|&&byte| belongs(byte)).count())
    }

    /// Also takes every byte that a backslash escapes. The result still has its backslashes.
    pub(crate) fn take_escaped(&mut self, belongs: impl Fn(u8) -> bool) -> &'a [u8] {
        let mut len = 0;
        loop {
            match self.rest[len..] {
                [b'\\', _, ..] => len += 2,
                [byte, ..] if belongs(byte) => len += 1,
                _ => return self.take(len),
            }
        }
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        taken
    }

    /// Reads a word that is not empty, with its backslashes.
    pub(crate) fn word(&mut self) -> Result<&'a [u8], Error> {
        self.peek();
        Some(self.take_escaped(is_word_byte)).filter(|w| !w.is_empty()).ok_or_else(|| self.error())
    }

    /// Reads the text between two quotes, with its backslashes, if a quote follows.
    pub(crate) fn quoted(&mut self, quote: &str) -> Result<Option<&'a [u8]>, Error> {
        if !self.accept(quote) {
            return Ok(None);
        }
        let text = self.take_escaped(|byte| [byte] != quote.as_bytes());
        self.expect(quote)?;
        Ok(Some(text))
    }

    /// Reads a decimal number, unless it is only the beginning of a word.
    pub(crate) fn number(&mut self) -> Option<&'a [u8]> {
        let has_digits = |s: &mut Scanner<'_>| !s.take_while(|b| b.is_ascii_digit()).is_empty();
        let mut end = *self;
        end.accept_adjacent("-");
        has_digits(&mut end).then_some(())?;
        for markers in [&["."][..], &["e-", "e+", "e", "E-", "E+", "E"]] {
            let mut ahead = end;
            if markers.iter().any(|m| ahead.accept_adjacent(m)) && has_digits(&mut ahead) {
                end = ahead;
            }
        }
        let continues = end.rest.first().is_some_and(|&byte| is_word_byte(byte) || byte == b'\\');
        (!continues).then(|| self.take(self.rest.len() - end.rest.len()))
    }
}

/// Removes the backslashes before punctuation and spaces. Others stand for themselves.
pub(crate) fn unescape(text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    let mut bytes = text.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        let is_special = |next: &u8| next.is_ascii_punctuation() || next.is_ascii_whitespace();
        plain.push(bytes.next_if(|next| byte == b'\\' && is_special(next)).unwrap_or(byte));
    }
    plain
}
