//! The trace formats, and how a file's format is detected from its first bytes.

use super::binary::recognise;
use super::csv;
use super::field::{excerpt, fields, number};
use super::input::PEEK_BYTES;
use crabcache_common::config::text::decode;
use std::fmt;

/// The file format of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Text: one ID per line; lines with `*` are skipped.
    Lirs,
    /// Text: `start count ignored ignored`; stands for the `count` ids from `start` on.
    Arc,
    /// Big-endian 32-bit ids.
    U32be,
    /// Big-endian 64-bit ids.
    U64be,
    /// Little-endian 64-bit ids.
    U64le,
    /// libCacheSim's little-endian records: time u32, id u64, size u32, next access i64.
    #[serde(rename = "oracleGeneral")]
    #[value(name = "oracleGeneral")]
    OracleGeneral,
    /// Text: `time id size`; id and size together are the key.
    Sized,
    /// A table separated by commas, semicolons or tabs, with a header row that names an ID column
    /// and optionally a size column.
    Csv,
}

/// This many bytes without a control character are text, even if they are not valid UTF-8.
const TEXT_BYTES_MIN: usize = 64;

impl Format {
    /// Whether the format consists of lines.
    pub(super) fn is_text(self) -> bool {
        matches!(self, Format::Lirs | Format::Arc | Format::Sized | Format::Csv)
    }

    /// Detects the format from the first bytes of a trace.
    pub(super) fn detect(start: &[u8]) -> Result<Format, String> {
        if start.is_empty() {
            return Err("the trace is empty".to_owned());
        }
        let text = decode(start);
        let mut lines = text.split(|byte| b"\r\n".contains(byte)).map(<[u8]>::trim_ascii);
        let first_line = lines.find(|line| !csv::is_preamble(line) && *line != b"*");
        // A header outweighs control characters further down: exported text fields contain them.
        if first_line.is_some_and(csv::is_header) {
            return Ok(Format::Csv);
        }
        if !is_text(&text) {
            return recognise(start, start.len() < PEEK_BYTES).ok_or_else(|| {
                "cannot detect the format of this binary trace: set --trace-format, for example \
                 to u32be, u64be or oracleGeneral"
                    .to_owned()
            });
        }
        first_line.map_or_else(|| Err(NO_ACCESSES.to_owned()), detect_text)
    }
}

/// The error for a trace that has only blank lines, separators or a header.
pub(super) const NO_ACCESSES: &str = "the trace contains no accesses";

/// Detects a text format from the first line that is not blank.
fn detect_text(line: &[u8]) -> Result<Format, String> {
    let numeric: Vec<bool> = fields(line).map(|field| number(field).is_ok()).collect();
    match numeric[..] {
        [true] => Ok(Format::Lirs),
        [_, true, true] => Ok(Format::Sized),
        [true, true, _, _] => Ok(Format::Arc),
        // The CSV reader explains what the header lacks.
        _ if csv::has_separator(line) => Ok(Format::Csv),
        _ => Err(format!(
            "cannot detect the format from the first line, '{}': remove any title or comment \
             above the data, or set --trace-format",
            excerpt(line)
        )),
    }
}

/// Whether a trace looks like text. Letters of any language and encoding are allowed. Control
/// characters appear early in a binary trace, so they are tolerated only among lines of digits.
fn is_text(start: &[u8]) -> bool {
    let is_digit_or_space = |byte: &&u8| byte.is_ascii_digit() || byte.is_ascii_whitespace();
    if start.iter().filter(is_digit_or_space).count() * 10 >= start.len() * 9 {
        return true;
    }
    let is_long = start.len() >= TEXT_BYTES_MIN;
    start.iter().copied().all(is_text_byte) && (is_long || std::str::from_utf8(start).is_ok())
}

fn is_text_byte(byte: u8) -> bool {
    !byte.is_ascii_control() || b"\t\r\n".contains(&byte)
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Format::Lirs => "lirs",
            Format::Arc => "arc",
            Format::U32be => "u32be",
            Format::U64be => "u64be",
            Format::U64le => "u64le",
            Format::OracleGeneral => "oracleGeneral",
            Format::Sized => "sized",
            Format::Csv => "csv",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_detected() {
        for (start, format) in [
            (&b"1\n2\n"[..], Format::Lirs),
            (b"*\n17\n", Format::Lirs),
            (b" 5 \r\n", Format::Lirs),
            (b"230027 8 0 0\n", Format::Arc),
            (b"1 0 68\n", Format::Sized),
            (b"0\t1\t65536\n", Format::Sized),
            (b"version,time,op,size,lbn\n", Format::Csv),
            (b"time;id\n", Format::Csv),
            (b"key\nalpha\n", Format::Csv),
            (b"id,note\n1,a\0\n", Format::Csv),
            (b"1\r2\r3\r", Format::Lirs),
            (b"100\n200\n300\x1a", Format::Lirs),
            (b"2024-05-01T10:00 7 68\n", Format::Sized),
            (b"time\tsize\tid\n", Format::Csv),
            (b"\0\0\0\x01", Format::U32be),
            (b"1 2 3\n\xff", Format::U32be),
            (b"\xef\xbb\xbf1\n2\n", Format::Lirs),
            (b"\xff\xfe1\0\n\0", Format::Lirs),
            (b"\xff\xfe\0\0", Format::U32be),
            ("Zeit,Größe,id\n".as_bytes(), Format::Csv),
        ] {
            assert_eq!(Format::detect(start), Ok(format), "{}", start.escape_ascii());
        }
        for unclear in [&b""[..], b"\n*\n", b"1 2\n", b"1 2 3 4 5\n"] {
            assert!(Format::detect(unclear).is_err());
        }
    }
}
