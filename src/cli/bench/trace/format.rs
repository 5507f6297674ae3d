//! The formats of traces, and one parser for each.

use super::Access;
use super::binary::{ORACLE_RECORD_BYTES, recognise};
use super::input::{Input, PEEK_BYTES};
use crate::limits::BENCH_TRACE_LINE_BYTES_MAX;
use std::fmt;

/// How a trace is written down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Text: an id a line; `*` separates.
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
    /// Text with commas, semicolons or tabs: a line of column names, among them an id and perhaps a
    /// size.
    Csv,
}

/// Names of columns that hold an id, best first, and of those that hold a size.
const ID_COLUMNS: [&str; 8] = ["id", "obj_id", "object_id", "object", "key", "lbn", "lba", "block"];
const SIZE_COLUMNS: [&str; 5] = ["size", "obj_size", "object_size", "length", "bytes"];

impl Format {
    /// Whether it has lines.
    pub(super) fn is_text(self) -> bool {
        matches!(self, Format::Lirs | Format::Arc | Format::Sized | Format::Csv)
    }

    /// Recognises a format by the first bytes of a trace.
    pub(super) fn detect(start: &[u8]) -> Result<Format, String> {
        if start.is_empty() {
            return Err("the trace is empty".to_owned());
        }
        if is_utf16(start) {
            return Err("the trace is text in UTF-16: save it as UTF-8".to_owned());
        }
        if !is_text(start) {
            return recognise(start, start.len() < PEEK_BYTES).ok_or_else(|| {
                "the trace is binary, and its first bytes leave open how its ids are written: name \
                 its format with --trace-format, such as u32be, u64be or oracleGeneral"
                    .to_owned()
            });
        }
        let start = start.strip_prefix(UTF8_MARK).unwrap_or(start);
        let telling = |line: &&[u8]| !line.is_empty() && *line != b"*";
        let line = start.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii).find(telling);
        match line {
            Some(line) if separator(line).is_some() => Ok(Format::Csv),
            Some(line) => match fields(line).count() {
                1 => Ok(Format::Lirs),
                3 => Ok(Format::Sized),
                4 => Ok(Format::Arc),
                count => Err(format!(
                    "cannot tell the format of a trace with {count} fields a line; name it \
                     with --trace-format"
                )),
            },
            None => {
                Err("cannot tell the format of the trace; name it with --trace-format".to_owned())
            }
        }
    }
}

/// The byte order mark that some editors and spreadsheets write before a text.
pub(super) const UTF8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// Whether a trace looks like text. Letters of any language and encoding are allowed; control
/// characters, which appear early in a binary trace, are not.
fn is_text(start: &[u8]) -> bool {
    let plain = |byte: &u8| *byte >= b' ' && *byte != 0x7f || b"\t\r\n".contains(byte);
    let surely = start.len() >= TEXT_BYTES_MIN;
    start.iter().all(plain) && (surely || std::str::from_utf8(start).is_ok())
}

/// This many bytes without a control character count as text.
const TEXT_BYTES_MIN: usize = 64;

fn is_utf16(start: &[u8]) -> bool {
    let zeros = match start {
        [0xff, 0xfe, ..] => 1,
        [0xfe, 0xff, ..] => 0,
        _ => return false,
    };
    start.len() > 2 && start[2..].iter().skip(zeros).step_by(2).all(|byte| *byte == 0)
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

/// An error in a trace, with its location.
#[derive(Debug)]
pub(super) struct Wrong {
    /// The line, or the number of the access in a binary trace; the first is 1.
    place: u64,
    text: String,
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.text)
    }
}

/// Turns lines or words into accesses.
pub(super) struct Parser {
    format: Format,
    line: Vec<u8>,
    place: u64,
    /// The rest of an `arc` line.
    run: std::ops::Range<u64>,
    /// Where the id and the size are in a `csv` line.
    columns: (usize, Option<usize>),
    /// The field separator of a `csv` line.
    separator: u8,
}

impl Parser {
    /// Reads what precedes the accesses.
    pub(super) fn new(format: Format, input: &mut Input) -> Result<Parser, Wrong> {
        let mut parser = Parser {
            format,
            line: Vec::new(),
            place: 0,
            run: 0..0,
            columns: (0, None),
            separator: b',',
        };
        if format == Format::Csv && parser.next_line(input)? {
            parser.separator = separator(&parser.line).unwrap_or(b',');
            parser.columns =
                columns(&parser.line, parser.separator).map_err(|text| parser.wrong(text))?;
        }
        Ok(parser)
    }

    pub(super) fn format(&self) -> Format {
        self.format
    }

    /// The next access, or `None` at the end.
    pub(super) fn next(&mut self, input: &mut Input) -> Result<Option<Access>, Wrong> {
        match self.format {
            Format::U32be => {
                return self.next_record(input, |id| (u32::from_be_bytes(id).into(), None));
            }
            Format::U64be => return self.next_record(input, |id| (u64::from_be_bytes(id), None)),
            Format::U64le => return self.next_record(input, |id| (u64::from_le_bytes(id), None)),
            Format::OracleGeneral => return self.next_record(input, oracle),
            Format::Lirs | Format::Arc | Format::Sized | Format::Csv => {}
        }
        loop {
            if let Some(id) = self.run.next() {
                return Ok(Some(Access { id, tag: None, size: None }));
            }
            if !self.next_line(input)? {
                return Ok(None);
            }
            if self.line.is_empty() {
                continue;
            }
            if let Some(access) = self.parse_line().map_err(|text| self.wrong(text))? {
                return Ok(Some(access));
            }
        }
    }

    fn next_record<const N: usize>(
        &mut self,
        input: &mut Input,
        read: fn([u8; N]) -> (u64, Option<u64>),
    ) -> Result<Option<Access>, Wrong> {
        self.place += 1;
        let record = input.record().map_err(|error| self.wrong(error.to_string()))?;
        Ok(record.map(read).map(|(id, size)| Access { id, tag: None, size }))
    }

    fn next_line(&mut self, input: &mut Input) -> Result<bool, Wrong> {
        self.place += 1;
        let more = input
            .line(&mut self.line, BENCH_TRACE_LINE_BYTES_MAX)
            .map_err(|error| self.wrong(error.to_string()))?;
        let blanks = self.line.len() - self.line.trim_ascii_end().len();
        self.line.truncate(self.line.len() - blanks);
        Ok(more)
    }

    /// The access of the current line; `None` where there is none, or a whole run of them.
    fn parse_line(&mut self) -> Result<Option<Access>, String> {
        match self.format {
            Format::Lirs if self.line == b"*" => Ok(None),
            Format::Lirs => {
                let id = number(self.line.trim_ascii_start())?;
                Ok(Some(Access { id, tag: None, size: None }))
            }
            Format::Arc => {
                let mut fields = fields(&self.line);
                let (start, count) = (next_number(&mut fields)?, next_number(&mut fields)?);
                self.run = start..start.saturating_add(count);
                Ok(None)
            }
            Format::Sized => {
                let mut fields = fields(&self.line).skip(1);
                let (id, size) = (next_number(&mut fields)?, next_number(&mut fields)?);
                Ok(Some(Access { id, tag: Some(size), size: Some(size) }))
            }
            Format::Csv => {
                let field = |column: usize| {
                    number(
                        csv_fields(&self.line, self.separator)
                            .nth(column)
                            .ok_or("too few fields")?,
                    )
                };
                let (id, size) = self.columns;
                let size = size.map(field).transpose()?;
                Ok(Some(Access { id: field(id)?, tag: None, size }))
            }
            Format::U32be | Format::U64be | Format::U64le | Format::OracleGeneral => {
                Err("a binary trace has no lines".to_owned())
            }
        }
    }

    fn wrong(&self, text: String) -> Wrong {
        Wrong { place: self.place, text }
    }
}

/// The id and the size in a record of `oracleGeneral`.
fn oracle(record: [u8; ORACLE_RECORD_BYTES]) -> (u64, Option<u64>) {
    let [_, _, _, _, a, b, c, d, e, f, g, h, s, t, u, v, ..] = record;
    let (id, size) = ([a, b, c, d, e, f, g, h], [s, t, u, v]);
    (u64::from_le_bytes(id), Some(u32::from_le_bytes(size).into()))
}

fn fields(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| byte.is_ascii_whitespace()).filter(|field| !field.is_empty())
}

/// Detects the field separator from a table's first line; spreadsheets in many locales write
/// semicolons. Tab-separated numbers are not column names.
fn separator(line: &[u8]) -> Option<u8> {
    let has_names = line.iter().any(u8::is_ascii_alphabetic);
    [b',', b';', b'\t'].into_iter().find(|by| line.contains(by) && (has_names || *by != b'\t'))
}

/// Fields without the quotes that some programs put around each.
fn csv_fields(line: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    line.split(move |&byte| byte == separator).map(|field| {
        let field = field.trim_ascii();
        field.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(field)
    })
}

fn next_number<'a>(fields: &mut impl Iterator<Item = &'a [u8]>) -> Result<u64, String> {
    number(fields.next().ok_or("too few fields")?)
}

fn number(text: &[u8]) -> Result<u64, String> {
    let wrong = || format!("'{}' is not a number", text[..text.len().min(40)].escape_ascii());
    if text.is_empty() {
        return Err(wrong());
    }
    text.iter().try_fold(0u64, |number, &digit| {
        let value = digit.wrapping_sub(b'0');
        let next = number.checked_mul(10).and_then(|tens| tens.checked_add(u64::from(value)));
        next.filter(|_| value < 10).ok_or_else(wrong)
    })
}

/// Finds the columns of id and size by the names in the first line.
fn columns(header: &[u8], separator: u8) -> Result<(usize, Option<usize>), String> {
    let names: Vec<String> = csv_fields(header, separator)
        .map(|name| String::from_utf8_lossy(name).to_ascii_lowercase())
        .collect();
    let find =
        |known: &[&str]| known.iter().find_map(|known| names.iter().position(|name| name == known));
    let id = find(&ID_COLUMNS).ok_or_else(|| {
        format!("no column is called {}: the first line must name them", ID_COLUMNS.join(", "))
    })?;
    Ok((id, find(&SIZE_COLUMNS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_told_apart() {
        for (start, format) in [
            (&b"1\n2\n"[..], Format::Lirs),
            (b"*\n17\n", Format::Lirs),
            (b" 5 \r\n", Format::Lirs),
            (b"230027 8 0 0\n", Format::Arc),
            (b"1 0 68\n", Format::Sized),
            (b"0\t1\t65536\n", Format::Sized),
            (b"version,time,op,size,lbn\n", Format::Csv),
            (b"time;id\n", Format::Csv),
            (b"time\tsize\tid\n", Format::Csv),
            (b"\0\0\0\x01", Format::U32be),
            (b"1 2 3\n\xff", Format::U32be),
            (b"\xef\xbb\xbf1\n2\n", Format::Lirs),
            ("Zeit,Größe,id\n".as_bytes(), Format::Csv),
        ] {
            assert_eq!(Format::detect(start), Ok(format), "{}", start.escape_ascii());
        }
        for unclear in [&b""[..], b"\n*\n", b"1 2\n", b"1 2 3 4 5\n", b"\xff\xfe1\0\n\0"] {
            assert!(Format::detect(unclear).is_err());
        }
    }

    #[test]
    fn numbers_are_digits_that_fit() {
        assert_eq!(number(b"0"), Ok(0));
        assert_eq!(number(b"18446744073709551615"), Ok(u64::MAX));
        for wrong in [&b""[..], b"-1", b"1x", b"18446744073709551616", b"1.5"] {
            assert!(number(wrong).is_err());
        }
    }

    #[test]
    fn columns_are_found_by_name() {
        assert_eq!(columns(b"version,time,op,size,lbn", b','), Ok((4, Some(3))));
        assert_eq!(columns(b"Time; \"OBJ_ID\"", b';'), Ok((1, None)));
        assert!(columns(b"1,2,3", b',').is_err());
    }
}
