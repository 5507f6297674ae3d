//! Measures unchecked JSON, so that the memory for parsing it is reserved and allocated once.

use crate::document::string_end;
use crate::limits::{DEPTH_MAX, UNMEASURED_BYTES_MAX};

/// What parsing a text takes. For invalid JSON, the sizes cover the part before the mistake.
#[derive(Default)]
pub(crate) struct Sizes {
    /// Its length without whitespace. Only numbers can be longer in the normal form.
    pub(crate) text_bytes: usize,
    /// The most members that the objects have which are open at one time.
    pub(crate) open_members: usize,
    /// The longest number or string with escapes, which the parser copies.
    pub(crate) copied_bytes: usize,
}

impl Sizes {
    /// Of a short text, only the length is measured.
    pub(crate) fn of(text: &[u8]) -> Sizes {
        let mut sizes = Sizes { text_bytes: text.len(), ..Sizes::default() };
        if text.len() > UNMEASURED_BYTES_MAX {
            sizes.measure(text);
        }
        sizes
    }

    fn measure(&mut self, text: &[u8]) {
        // For each open object, the number of members before it.
        let (mut at, mut members, mut objects) = (0, 0, Vec::new());
        while let Some(byte) = text.get(at) {
            let mut len = 1;
            match byte {
                b'"' => {
                    len = string_end(text, at) - at;
                    let has_escape = || memchr::memchr(b'\\', &text[at..at + len]).is_some();
                    if len > self.copied_bytes && has_escape() {
                        self.copied_bytes = len;
                    }
                }
                b'0'..=b'9' => {
                    len = text[at..].iter().take_while(|it| matches!(it, b'.'..=b'9')).count();
                    self.copied_bytes = self.copied_bytes.max(len);
                }
                b':' => {
                    members += 1;
                    self.open_members = self.open_members.max(members);
                }
                b'{' if objects.len() > DEPTH_MAX => return,
                b'{' => objects.push(members),
                b'}' => members = objects.pop().unwrap_or(0),
                b' ' | b'\n' | b'\r' | b'\t' => self.text_bytes -= 1,
                _ => {}
            }
            at += len;
        }
    }
}
