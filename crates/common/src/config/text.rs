//! Files that people write, as their editors save them: UTF-8 with or without a byte-order mark,
//! and UTF-16 with one. Knows no setting.

use std::fs;
use std::io;
use std::path::Path;

const UTF8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];
const UTF16_MARK: char = '\u{feff}';

/// How the characters of a file are written as bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Utf8,
    /// UTF-8 behind a byte-order mark.
    Utf8Marked,
    /// UTF-16 behind a byte-order mark, the low byte of each unit first.
    Utf16Le,
    /// UTF-16 after a byte-order mark, with the high byte of each unit first.
    Utf16Be,
}

/// The text of a file, without its byte-order mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    /// The decoded text.
    pub text: String,
    encoding: Encoding,
}

/// Why a file has no text.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// An error from the operating system.
    #[error("{0}")]
    System(io::Error),
    /// The file has an unsupported encoding: the first invalid byte and its line, counted from 1.
    #[error("line {line}: byte 0x{byte:02x} is not valid UTF-8: save the file as UTF-8")]
    Encoding {
        /// The line.
        line: usize,
        /// The byte.
        byte: u8,
    },
}

impl Text {
    /// Reads a file.
    ///
    /// # Errors
    /// When the system refuses, or the file is in another encoding.
    pub fn read(path: &Path) -> Result<Text, TextError> {
        Text::decode(&fs::read(path).map_err(TextError::System)?)
    }

    /// The text of these bytes.
    ///
    /// # Errors
    /// When they are in another encoding.
    pub fn decode(bytes: &[u8]) -> Result<Text, TextError> {
        let wide = |encoding, unit: fn([u8; 2]) -> u16| -> Result<Text, TextError> {
            let (units, rest) = bytes[2..].as_chunks::<2>();
            let text: Result<String, _> =
                char::decode_utf16(units.iter().map(|bytes| unit(*bytes))).collect();
            let text = text.ok().filter(|text| rest.is_empty() && !text.contains('\0'));
            let text = text.ok_or(TextError::Encoding { line: 1, byte: bytes[0] })?;
            Ok(Text { text, encoding })
        };
        match bytes {
            [0xff, 0xfe, ..] => wide(Encoding::Utf16Le, u16::from_le_bytes),
            [0xfe, 0xff, ..] => wide(Encoding::Utf16Be, u16::from_be_bytes),
            _ => match bytes.strip_prefix(UTF8_MARK) {
                Some(rest) => utf8(rest, Encoding::Utf8Marked),
                None => utf8(bytes, Encoding::Utf8),
            },
        }
    }

    /// Another text in the encoding of this one.
    pub(super) fn encode(&self, text: &str) -> Vec<u8> {
        let units = || std::iter::once(UTF16_MARK).chain(text.chars()).collect::<String>();
        match self.encoding {
            Encoding::Utf8 => text.into(),
            Encoding::Utf8Marked => units().into(),
            Encoding::Utf16Le => units().encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Encoding::Utf16Be => units().encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }
}

/// A zero byte is legal UTF-8, and shows that it is UTF-16 or UTF-32 without a mark.
fn utf8(bytes: &[u8], encoding: Encoding) -> Result<Text, TextError> {
    let valid = std::str::from_utf8(bytes).map_or_else(|error| error.valid_up_to(), str::len);
    let end = bytes[..valid].iter().position(|byte| *byte == 0).unwrap_or(valid);
    if let Some(byte) = bytes.get(end) {
        let line = 1 + bytes[..end].iter().filter(|byte| **byte == b'\n').count();
        return Err(TextError::Encoding { line, byte: *byte });
    }
    Ok(Text { text: String::from_utf8_lossy(bytes).into_owned(), encoding })
}

/// Characters that look like others, with their names and what is meant: web pages and word
/// processors put them in.
const LOOKALIKES: [(char, &str, &str); 12] = [
    ('\u{a0}', "a no-break space", "an ordinary space"),
    ('\u{202f}', "a narrow no-break space", "an ordinary space"),
    ('\u{2003}', "an em space", "an ordinary space"),
    ('\u{3000}', "a wide space", "an ordinary space"),
    ('\u{200b}', "an invisible zero-width space", "nothing"),
    ('\u{feff}', "an invisible byte-order mark", "nothing"),
    ('\u{201c}', "a typographic quotation mark", "\""),
    ('\u{201d}', "a typographic quotation mark", "\""),
    ('\u{201e}', "a typographic quotation mark", "\""),
    ('\u{2018}', "a typographic quotation mark", "'"),
    ('\u{2019}', "a typographic quotation mark", "'"),
    ('\u{ff1d}', "a wide equals sign", "="),
];

/// The first character of a line that looks like another one, if there is one: where it is, and
/// what to put there instead.
pub(super) fn lookalike(line: &str) -> Option<String> {
    let known = |c: char| LOOKALIKES.iter().find(|(other, ..)| *other == c);
    let (at, (c, name, meant)) =
        line.chars().enumerate().find_map(|(at, c)| Some((at, known(c)?)))?;
    let (column, code) = (at + 1, u32::from(*c));
    Some(format!("column {column} has {name} (U+{code:04X}), expected {meant}"))
}

#[cfg(test)]
mod tests {
    use super::{Text, lookalike};

    fn decoded(bytes: &[u8]) -> Result<String, String> {
        Text::decode(bytes).map(|text| text.text).map_err(|error| error.to_string())
    }

    #[test]
    fn marked_files_are_read_and_written_as_they_were() {
        let text = "zone = \"Köln 🦀\"\r\n";
        let marked = format!("\u{feff}{text}");
        let units: Vec<u16> = marked.encode_utf16().collect();
        let low_first: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let high_first: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &low_first, &high_first] {
            let read = Text::decode(bytes).expect("a text");
            assert_eq!(read.text, text);
            assert_eq!(read.encode(text), bytes);
        }
        assert_eq!(decoded(b""), Ok(String::new()));
    }

    #[test]
    fn other_encodings_are_named_with_their_line() {
        let latin = "line 2: byte 0xf6 is not valid UTF-8: save the file as UTF-8";
        assert_eq!(decoded(b"[cluster]\nzone = \"K\xf6ln\"\n"), Err(latin.into()));
        let unmarked: Vec<u8> = "[a]".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let utf32: Vec<u8> = "\u{feff}[a]".chars().flat_map(|c| (c as u32).to_le_bytes()).collect();
        for bytes in [&unmarked[..], &utf32, b"\xff\xfea", b"\xff\xfe\x00\xd8"] {
            let error = decoded(bytes).expect_err("no text");
            assert!(error.starts_with("line 1: byte 0x"), "{error}");
        }
    }

    #[test]
    fn characters_that_look_like_others_are_named() {
        let told = lookalike("port\u{a0}= 1").expect("one");
        assert_eq!(told, "column 5 has a no-break space (U+00A0), expected an ordinary space");
        assert_eq!(lookalike("zone = 'Köln'"), None);
    }
}
