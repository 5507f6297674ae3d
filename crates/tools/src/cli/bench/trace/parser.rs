//! Turns the lines or records of a trace into accesses.

use super::binary::ORACLE_RECORD_BYTES;
use super::csv::CsvReader;
use super::field::{fields, number, numeric_id};
use super::input::Input;
use super::{Access, Format};
use std::ops::Range;

/// An error in a trace, with its location. Lines and records are numbered from 1.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error("line {0}: {1}")]
    Line(u64, String),
    #[error("record {0}: {1}")]
    Record(u64, String),
}

/// Reads the accesses of a trace in any format.
pub(super) struct Parser {
    format: Format,
    input: Input,
    line: Vec<u8>,
    /// The number of the current record in a binary trace.
    record_number: u64,
    /// The IDs of the current `arc` line that have not been returned yet.
    run: Range<u64>,
    /// Set for a `csv` trace that has a header.
    csv: Option<CsvReader>,
}

impl Parser {
    /// Reads the header, if the format has one.
    pub(super) fn new(format: Format, mut input: Input) -> Result<Parser, ParseError> {
        let csv = if format == Format::Csv { CsvReader::open(&mut input)? } else { None };
        Ok(Parser { format, input, line: Vec::new(), record_number: 0, run: 0..0, csv })
    }

    pub(super) fn format(&self) -> Format {
        self.format
    }

    /// The next access, or `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<Access>, ParseError> {
        match self.format {
            Format::U32be => self.next_record(|id| unsized_access(u32::from_be_bytes(id).into())),
            Format::U64be => self.next_record(|id| unsized_access(u64::from_be_bytes(id))),
            Format::U64le => self.next_record(|id| unsized_access(u64::from_le_bytes(id))),
            Format::OracleGeneral => self.next_record(oracle_record),
            Format::Lirs => Ok(self.next_line(lirs_line)?.map(unsized_access)),
            Format::Sized => self.next_line(sized_line),
            Format::Arc => {
                if self.run.is_empty() {
                    self.run = self.next_line(arc_line)?.unwrap_or_default();
                }
                Ok(self.run.next().map(unsized_access))
            }
            Format::Csv => self.csv.as_mut().map_or(Ok(None), |csv| csv.next(&mut self.input)),
        }
    }

    fn next_record<const N: usize>(
        &mut self,
        decode: fn([u8; N]) -> Access,
    ) -> Result<Option<Access>, ParseError> {
        self.record_number += 1;
        let record = self.input.record().map(|record| record.map(decode));
        record.map_err(|error| ParseError::Record(self.record_number, error.to_string()))
    }

    /// Parses lines until one yields a value. Blank lines are skipped.
    fn next_line<T>(
        &mut self,
        parse: impl Fn(&[u8]) -> Result<Option<T>, String>,
    ) -> Result<Option<T>, ParseError> {
        while read_line(&mut self.input, &mut self.line)? {
            let line = self.line.trim_ascii();
            if line.is_empty() {
                continue;
            }
            let located = |text| ParseError::Line(self.input.line_number(), text);
            if let Some(value) = parse(line).map_err(located)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }
}

/// Reads a line into `line`. Returns false at the end of the trace.
pub(super) fn read_line(input: &mut Input, line: &mut Vec<u8>) -> Result<bool, ParseError> {
    input.line(line).map_err(|error| ParseError::Line(input.line_number(), error.to_string()))
}

fn unsized_access(id: u64) -> Access {
    Access { id, tag: None, size: None }
}

fn oracle_record(record: [u8; ORACLE_RECORD_BYTES]) -> Access {
    let [_, _, _, _, a, b, c, d, e, f, g, h, s, t, u, v, ..] = record;
    let (id, size) = ([a, b, c, d, e, f, g, h], [s, t, u, v]);
    Access { id: u64::from_le_bytes(id), tag: None, size: Some(u32::from_le_bytes(size).into()) }
}

fn lirs_line(line: &[u8]) -> Result<Option<u64>, String> {
    if line == b"*" { Ok(None) } else { numeric_id(line).map(Some) }
}

fn arc_line(line: &[u8]) -> Result<Option<Range<u64>>, String> {
    let mut fields = fields(line);
    let (Some(start), Some(count)) = (fields.next(), fields.next()) else {
        return Err("too few fields: expected a start and a count".to_owned());
    };
    let start = numeric_id(start)?;
    let run = start..start.saturating_add(number(count)?);
    Ok((!run.is_empty()).then_some(run))
}

fn sized_line(line: &[u8]) -> Result<Option<Access>, String> {
    let mut fields = fields(line).skip(1);
    let (Some(id), Some(size)) = (fields.next(), fields.next()) else {
        return Err("too few fields: expected a time, an ID and a size".to_owned());
    };
    let (id, size) = (numeric_id(id)?, Some(number(size)?));
    Ok(Some(Access { id, tag: size, size }))
}
