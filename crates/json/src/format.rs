//! Adds whitespace to normalised text.

use crate::document::string_end;
use crate::{Budget, Error, Text};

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
    /// When the result would exceed `bytes_max`, or there is no memory for it.
    pub fn format(self, text: &[u8], bytes_max: usize, budget: &Budget) -> Result<Vec<u8>, Error> {
        Text::build(budget, bytes_max, |out| self.write(text, out))
    }

    fn write(self, text: &[u8], out: &mut Text) -> Result<(), Error> {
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
                out.put(self.newline).and_then(|()| out.repeat(self.indent, level))?;
            }
            out.put(token)?;
            if let b"[" | b"{" | b"," = token {
                level += usize::from(token != b",");
                out.put(self.newline).and_then(|()| out.repeat(self.indent, level))?;
            } else if token == b":" {
                out.put(self.space)?;
            }
            at = end;
        }
        Ok(())
    }
}
