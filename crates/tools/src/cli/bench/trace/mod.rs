//! Reads cache traces in the formats that they are published in, compressed or not.

mod binary;
mod csv;
mod field;
mod format;
mod input;
mod parser;
#[cfg(test)]
mod tests;

pub use format::Format;
use format::NO_ACCESSES;
use input::Input;
use parser::Parser;
use std::fmt;
use std::path::Path;

/// One access of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// The ID of the accessed object.
    pub id: u64,
    /// The second half of the key, in traces whose keys are pairs.
    pub tag: Option<u64>,
    /// The size of the accessed object, if the trace has sizes.
    pub size: Option<u64>,
}

/// Why a trace cannot be read. The message names the file and, where possible, the line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TraceError(String);

impl TraceError {
    pub(super) fn new(name: &str, text: impl fmt::Display) -> TraceError {
        TraceError(format!("{name}: {text}"))
    }
}

/// An open trace: an iterator over its accesses, which ends after the first error.
pub struct Trace {
    parser: Parser,
    name: String,
    /// The first item, which `open` reads to find out whether the trace is empty.
    first: Option<Result<Access, TraceError>>,
    failed: bool,
}

impl Trace {
    /// Opens a trace. Without a format, it is detected from the first bytes.
    ///
    /// # Errors
    /// The file cannot be read, its format or header is not recognised, or it has no accesses.
    pub fn open(path: &Path, format: Option<Format>) -> Result<Trace, TraceError> {
        let name = path.display().to_string();
        let parser = open_parser(path, format).map_err(|text| TraceError::new(&name, text))?;
        let mut trace = Trace { parser, name, first: None, failed: false };
        trace.first = Some(trace.next().ok_or_else(|| TraceError::new(&trace.name, NO_ACCESSES))?);
        Ok(trace)
    }

    /// The format that the trace is read as.
    pub fn format(&self) -> Format {
        self.parser.format()
    }
}

fn open_parser(path: &Path, format: Option<Format>) -> Result<Parser, String> {
    let input = Input::open(path).map_err(|error| error.to_string())?;
    let format = match format {
        Some(format) => format,
        None => Format::detect(input.peek())?,
    };
    let input = if format.is_text() { input.into_text() } else { input };
    Parser::new(format, input).map_err(|error| error.to_string())
}

impl Iterator for Trace {
    type Item = Result<Access, TraceError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.first.is_some() || self.failed {
            return self.first.take();
        }
        let access = self.parser.next().map_err(|error| TraceError::new(&self.name, error));
        self.failed = access.is_err();
        access.transpose()
    }
}
