//! Reads traces that are tables with a header row, as programs and spreadsheets export them.

use super::Access;
use super::field::{excerpt, integer, number, reject_rounded_id};
use super::input::Input;
use super::parser::{ParseError, read_line};
use crate::limits::BENCH_TRACE_LINE_BYTES_MAX;
use csv_core::{ReadRecordResult, Reader, ReaderBuilder};
use xxhash_rust::xxh3::xxh3_64;

/// Names of the ID column and of the size column, in order of preference.
const ID_COLUMNS: [&str; 8] = ["id", "obj_id", "object_id", "object", "key", "lbn", "lba", "block"];
const SIZE_COLUMNS: [&str; 5] = ["size", "obj_size", "object_size", "length", "bytes"];
/// Spreadsheets write semicolons in locales with a decimal comma.
const SEPARATORS: [u8; 3] = *b",;\t";

/// Whether a line may precede the header: an empty row, or Excel's `sep=;` hint.
pub(super) fn is_preamble(line: &[u8]) -> bool {
    matches!(unquote(line), [b's', b'e', b'p', b'='] | [b's', b'e', b'p', b'=', _])
        || line.iter().all(|byte| byte.is_ascii_whitespace() || SEPARATORS.contains(byte))
}

/// Whether a line names an ID column.
pub(super) fn is_header(line: &[u8]) -> bool {
    header_separator(line).is_some()
}

/// Whether a line could be a row of a table. Tab-separated numbers belong to other formats.
pub(super) fn has_separator(line: &[u8]) -> bool {
    let has_names = line.iter().any(u8::is_ascii_alphabetic);
    SEPARATORS.iter().any(|by| line.contains(by) && (has_names || *by != b'\t'))
}

/// The separator under which a line names an ID column. Column names may contain the others.
fn header_separator(line: &[u8]) -> Option<u8> {
    SEPARATORS.into_iter().find(|separator| {
        let names: Vec<&[u8]> = line.split(|byte| byte == separator).map(unquote).collect();
        find_column(&names, &ID_COLUMNS).is_some()
    })
}

fn find_column(names: &[&[u8]], wanted: &[&str]) -> Option<usize> {
    let position =
        |wanted: &&str| names.iter().position(|name| name.eq_ignore_ascii_case(wanted.as_bytes()));
    wanted.iter().find_map(position)
}

/// Trims a field and removes its quotes. The CSV parser keeps quotes that follow a space.
fn unquote(field: &[u8]) -> &[u8] {
    match field.trim_ascii() {
        [b'"', inner @ .., b'"'] => inner.trim_ascii(),
        field => field,
    }
}

/// Reads the rows after the header as accesses.
pub(super) struct CsvReader {
    row: Row,
    column_count: usize,
    id_column: usize,
    size_column: Option<usize>,
}

impl CsvReader {
    /// Reads the header. Returns `None` if the trace ends before it.
    pub(super) fn open(input: &mut Input) -> Result<Option<CsvReader>, ParseError> {
        let mut line = Vec::new();
        while is_preamble(&line) {
            if !read_line(input, &mut line)? {
                return Ok(None);
            }
        }
        let no_id_column = ParseError::Line(
            input.line_number(),
            format!(
                "no ID column in '{}': the first row must be a header with one of the names {}",
                excerpt(&line),
                ID_COLUMNS.join(", ")
            ),
        );
        let first_separator = || line.iter().copied().find(|byte| SEPARATORS.contains(byte));
        let separator = header_separator(&line).or_else(first_separator).unwrap_or(b',');
        let mut row = Row::new(separator, line);
        row.parse(input)?;
        let names: Vec<&[u8]> = row.fields().collect();
        let id_column = find_column(&names, &ID_COLUMNS).ok_or(no_id_column)?;
        let size_column = find_column(&names, &SIZE_COLUMNS);
        Ok(Some(CsvReader { column_count: names.len(), row, id_column, size_column }))
    }

    /// The next access, or `None` at the end. Rows without any value are skipped.
    pub(super) fn next(&mut self, input: &mut Input) -> Result<Option<Access>, ParseError> {
        while read_line(input, &mut self.row.line)? {
            if self.row.line.is_empty() {
                continue;
            }
            let line_number = input.line_number();
            self.row.parse(input)?;
            if !self.row.fields().all(<[u8]>::is_empty) {
                return self.access().map(Some).map_err(|text| ParseError::Line(line_number, text));
            }
        }
        Ok(None)
    }

    fn access(&self) -> Result<Access, String> {
        let field = |column: usize| {
            let missing = || format!("too few fields: column {} is missing", column + 1);
            self.row.fields().nth(column).ok_or_else(missing)
        };
        let id = self.object_id(field(self.id_column)?)?;
        let size = self.size_column.map(field).transpose()?.filter(|size| !size.is_empty());
        let size = size.map(number).transpose().map_err(|text| format!("the size {text}"))?;
        Ok(Access { id, tag: None, size })
    }

    /// An integer ID as it is, or the hash of any other.
    fn object_id(&self, text: &[u8]) -> Result<u64, String> {
        if let Some(id) = integer(text) {
            return Ok(id);
        }
        if text.is_empty() {
            return Err("the ID is empty".to_owned());
        }
        // Any text is a valid ID, so a piece of a field that was split would pass for one.
        if self.row.fields().skip(self.column_count).any(|field| !field.is_empty()) {
            return Err("the row has more fields than the header: quote fields that contain the \
                        separator, with no space before the quote"
                .to_owned());
        }
        reject_rounded_id(text)?;
        Ok(xxh3_64(text))
    }
}

/// The current row, in buffers of a fixed size, so that an unclosed quote cannot exhaust memory.
struct Row {
    parser: Box<Reader>,
    /// The line to parse next.
    line: Vec<u8>,
    /// The unescaped fields, concatenated.
    bytes: Vec<u8>,
    /// The end offsets of the fields in `bytes`; the first `field_count` are valid.
    ends: Vec<usize>,
    field_count: usize,
}

impl Row {
    fn new(separator: u8, line: Vec<u8>) -> Row {
        Row {
            parser: Box::new(ReaderBuilder::new().delimiter(separator).build()),
            line,
            bytes: vec![0; BENCH_TRACE_LINE_BYTES_MAX + 1],
            ends: vec![0; BENCH_TRACE_LINE_BYTES_MAX + 1],
            field_count: 0,
        }
    }

    /// Parses the row that starts with `line`, which must not be empty. Reads further lines while a
    /// quoted field continues.
    fn parse(&mut self, input: &mut Input) -> Result<(), ParseError> {
        let first_line = input.line_number();
        let mut length = 0;
        self.field_count = 0;
        loop {
            self.line.push(b'\n');
            let (bytes, ends) = (&mut self.bytes[length..], &mut self.ends[self.field_count..]);
            let (result, _, written, ended) = self.parser.read_record(&self.line, bytes, ends);
            length += written;
            self.field_count += ended;
            let place = match result {
                ReadRecordResult::Record => return Ok(()),
                ReadRecordResult::InputEmpty if read_line(input, &mut self.line)? => continue,
                ReadRecordResult::InputEmpty | ReadRecordResult::End => {
                    "before the end of the file".to_owned()
                }
                ReadRecordResult::OutputFull | ReadRecordResult::OutputEndsFull => {
                    format!("within {BENCH_TRACE_LINE_BYTES_MAX} bytes")
                }
            };
            return Err(ParseError::Line(first_line, format!("a quote is not closed {place}")));
        }
    }

    fn fields(&self) -> impl Iterator<Item = &[u8]> {
        let ends = &self.ends[..self.field_count];
        let starts = std::iter::once(&0).chain(ends);
        starts.zip(ends).map(|(start, end)| unquote(&self.bytes[*start..*end]))
    }
}
