//! Decodes the text that people write, as their editors save it: UTF-8 with or without a byte-order
//! mark, and UTF-16 with one.

use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use zeroize::Zeroizing;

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

/// Removes a byte-order mark from the start of a stream, and converts UTF-16 to UTF-8. All other
/// bytes pass unchanged, even if they are not valid UTF-8.
pub fn decoder(input: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

/// Applies [`decoder`] to bytes in memory.
pub fn decode(bytes: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(bytes.len());
    // Reading from a slice cannot fail.
    let _ = decoder(bytes).read_to_end(&mut decoded);
    decoded
}

/// Reads a file that must contain only text.
///
/// # Errors
/// When the file cannot be read, or has an unsupported encoding.
pub fn read(path: &Path) -> Result<String, TextError> {
    to_string(&fs::read(path).map_err(TextError::System)?)
}

/// Like [`read`], for bytes in memory.
pub(crate) fn to_string(bytes: &[u8]) -> Result<String, TextError> {
    // The file may hold a private key.
    let (is_converted, bytes) = (str::from_utf8(bytes).is_err(), Zeroizing::new(decode(bytes)));
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    // A zero byte is valid UTF-8, but indicates UTF-32, or UTF-16 without a byte-order mark.
    // The decoder replaces damaged UTF-16.
    let text = valid
        .split(|c| c == '\0' || is_converted && c == char::REPLACEMENT_CHARACTER)
        .next()
        .unwrap_or_default();
    match bytes.get(text.len()) {
        Some(&byte) => Err(TextError::Encoding { line: 1 + text.matches('\n').count(), byte }),
        None => Ok(text.to_owned()),
    }
}

/// Names the first space or quotation mark of a line that is not ASCII. Web pages and word
/// processors insert such characters, and they look like ordinary ones.
/// Any other character could be part of a password.
pub(super) fn special_character(line: &str) -> Option<String> {
    let is_special = |c: char| {
        !c.is_ascii() && c.is_whitespace()
            || matches!(c, '\u{200b}' | '\u{feff}' | '‘'..='‟' | '＝')
    };
    let (column, c) = (1..).zip(line.chars()).find(|(_, c)| is_special(*c))?;
    Some(format!("column {column} has the non-ASCII character U+{:04X}", u32::from(c)))
}

#[cfg(test)]
mod tests {
    use super::{decode, special_character, to_string};

    fn decoded(bytes: &[u8]) -> Result<String, String> {
        to_string(bytes).map_err(|error| error.to_string())
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let text = "zone = \"Köln 🦀\"\r\n";
        let marked = format!("\u{feff}{text}");
        let low_first: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let high_first: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &low_first, &high_first] {
            assert_eq!(decoded(bytes).as_deref(), Ok(text));
        }
        assert_eq!(decoded(b""), Ok(String::new()));
    }

    #[test]
    fn binary_data_passes_unchanged() {
        let binary = b"*\xff\xfe\0\xef\xbb\xbf\r";
        assert_eq!(decode(binary), binary);
        assert_eq!(decode(&[b"\xef\xbb\xbf", &binary[..]].concat()), binary);
    }

    #[test]
    fn other_encodings_are_named_with_their_line() {
        let latin = "line 2: byte 0xf6 is not valid UTF-8: save the file as UTF-8";
        assert_eq!(decoded(b"[cluster]\nzone = \"K\xf6ln\"\n"), Err(latin.into()));
        let unmarked: Vec<u8> = "[a]".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let utf32: Vec<u8> = "\u{feff}[a]".chars().flat_map(|c| (c as u32).to_le_bytes()).collect();
        for bytes in [unmarked, utf32] {
            let error = decoded(&bytes).expect_err("no text");
            assert!(error.starts_with("line 1: byte 0x00"), "{error}");
        }
        assert!(decoded(b"\xff\xfea").is_err() && decoded(b"\xff\xfe\x00\xd8").is_err());
    }

    #[test]
    fn special_characters_are_named_but_letters_are_not() {
        let found = special_character("port\u{a0}= 1");
        assert_eq!(found.as_deref(), Some("column 5 has the non-ASCII character U+00A0"));
        assert_eq!(special_character("user köln on >pa€ss"), None);
    }
}
