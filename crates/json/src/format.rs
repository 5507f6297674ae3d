//! Adds whitespace to normalised text.

use crate::Error;
use crate::document::string_end;

/// The whitespace of JSON.GET. The default adds none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Style<'a> {
    /// Begins a line, once for each level.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Follows a colon.
    pub space: &'a [u8],
}

impl Style<'_> {
    /// Formats normalised text.
    ///
    /// # Errors
    /// When the result would exceed `bytes_max`.
    pub fn format(self, text: &[u8], bytes_max: usize) -> Result<Vec<u8>, Error> {
        let mut out = Vec::new();
        let mut put = |part: &[u8], times: usize| {
            if out.len().saturating_add(part.len().saturating_mul(times)) > bytes_max {
                return Err(Error::TooLarge);
            }
            if !part.is_empty() {
                (0..times).for_each(|_| out.extend_from_slice(part));
            }
            Ok(())
        };
        let (mut at, mut level) = (0, 0_usize);
        while at < text.len() {
            let end = match text[at..] {
                [b'"', ..] => string_end(text, at),
                [b'[', b']', ..] | [b'{', b'}', ..] => at + 2,
                _ => at + 1,
            };
            let token = &text[at..end];
            if let b"]" | b"}" = token {
                level = level.saturating_sub(1);
                put(self.newline, 1).and_then(|()| put(self.indent, level))?;
            }
            put(token, 1)?;
            if let b"[" | b"{" | b"," = token {
                level += usize::from(token != b",");
                put(self.newline, 1).and_then(|()| put(self.indent, level))?;
            } else if token == b":" {
                put(self.space, 1)?;
            }
            at = end;
        }
        Ok(out)
    }
}
