//! Writes the replies of queries, one row at a time.

mod info;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use info::CursorCounts;
pub(crate) use info::Report;

use crate::limits::ACCESSES_MAX;
use crate::partial::Row;
use crate::rows::Rows;
use crate::value::Value;
use crate::{Operation, Request};

/// Receives the parts of a reply.
pub trait Writer {
    /// Begins an array.
    fn array(&mut self, len: usize);
    /// Begins a set, which in RESP2 is an array.
    fn set(&mut self, len: usize) {
        self.array(len);
    }
    /// Begins a map, which in RESP2 is a flat array.
    fn map(&mut self, pairs: usize);
    /// Writes a bulk string.
    fn bulk(&mut self, bytes: &[u8]);
    /// Writes a simple string, which never contains a client's text.
    fn simple(&mut self, text: &str);
    /// Writes an integer.
    fn integer(&mut self, integer: i64);
    /// Writes a double, which in RESP2 is a bulk string.
    fn double(&mut self, number: f64);
    /// Writes a null.
    fn null(&mut self);
}

/// The final rows of a request. A cursor returns them in several replies.
#[derive(Debug)]
pub struct Results {
    request: Arc<Request>,
    total: u64,
    report: Report,
    rows: Rows,
    /// The rows that the current reply still lacks.
    pending: usize,
    resp3: bool,
}

impl Results {
    pub(crate) fn new(request: Arc<Request>, total: u64, report: Report, rows: Rows) -> Results {
        Results { request, total, report, rows, pending: 0, resp3: false }
    }

    /// Sets what FT.INFO reports about cursors.
    pub fn set_cursors(&mut self, cursors: CursorCounts) {
        self.report.cursors = cursors;
    }

    /// The keys of the first 256 unwritten rows if they have content from their documents, which
    /// counts as an access. For [`Operation::Keys`], all keys.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        let count = match self.request.operation {
            Operation::Keys => usize::MAX,
            _ if self.request.returns_content() => ACCESSES_MAX,
            _ => 0,
        };
        self.rows.iter().take(count).map(|row| row.key.clone()).collect()
    }

    /// Whether all nodes had finished building the index. Only [`Operation::Info`] and
    /// [`Operation::Keys`] have results before that.
    pub fn is_index_complete(&self) -> bool {
        self.report.statistics.backlog == 0.0
    }

    /// Whether all rows have been written.
    pub fn is_exhausted(&self) -> bool {
        self.rows.len() == 0
    }

    /// How many of the next rows together take at most `bytes`.
    pub fn rows_within(&self, bytes: usize) -> usize {
        let names: usize = self.request.output.names.iter().map(Vec::len).sum();
        let rest = |left: &mut usize, row: &Row| {
            left.checked_sub(row.bytes() + names).map(|rest| *left = rest)
        };
        self.rows.iter().scan(bytes, rest).count()
    }

    /// The memory that the request and the unwritten rows take.
    pub fn bytes(&self) -> usize {
        self.request.bytes() + self.rows.bytes()
    }

    /// Begins a reply with at most `rows_max` rows, which [`Results::write_next`] continues.
    pub fn begin(&mut self, rows_max: usize, resp3: bool, out: &mut dyn Writer) {
        (self.pending, self.resp3) = (self.rows.len().min(rows_max), resp3);
        match self.request.operation {
            Operation::Info => {
                self.pending = 0;
                info::write(&self.request.definition, self.total, &self.report, resp3, out);
            }
            Operation::TagValues => out.set(self.pending),
            Operation::Hybrid => {
                out.map(4);
                entry(out, "total_results").integer(self.total as i64);
                entry(out, "results").array(self.pending);
            }
            _ if resp3 => {
                out.map(5);
                entry(out, "attributes").array(0);
                entry(out, "total_results").integer(self.total as i64);
                entry(out, "format").simple("STRING");
                entry(out, "results").array(self.pending);
            }
            _ => {
                out.array(1 + self.pending * self.parts().count());
                out.integer(self.total as i64);
            }
        }
    }

    /// Writes one row or the end of the reply, and returns whether the reply needs another call.
    pub fn write_next(&mut self, out: &mut dyn Writer) -> bool {
        if self.pending > 0
            && let Some(row) = self.rows.pop()
        {
            self.pending -= 1;
            match self.request.operation {
                Operation::TagValues => out.bulk(&row.column(0).text().unwrap_or_default()),
                Operation::Hybrid => self.write_content(&row, out),
                _ => self.write_row(&row, out),
            }
            return true;
        }
        match self.request.operation {
            Operation::Search | Operation::Aggregate if self.resp3 => {
                entry(out, "warning").array(0)
            }
            Operation::Hybrid => {
                entry(out, "warnings").array(0);
                // Clients require it, but the slow log is what times queries.
                entry(out, "execution_time").double(0.0);
            }
            _ => {}
        }
        false
    }

    /// The parts of each row, with their names in RESP3.
    fn parts(&self) -> impl Iterator<Item = (&'static str, Part)> {
        let output = &self.request.output;
        let parts = [
            (self.request.operation != Operation::Aggregate).then_some(("id", Part::Key)),
            output.scores.then_some(("score", Part::Score)),
            output.sort_keys.then_some(("sortkey", Part::SortKey)),
            (!output.no_content).then_some(("extra_attributes", Part::Content)),
            self.resp3.then_some(("values", Part::Empty)),
        ];
        parts.into_iter().flatten()
    }

    fn write_row(&self, row: &Row, out: &mut dyn Writer) {
        if self.resp3 {
            out.map(self.parts().count());
        }
        for (name, part) in self.parts() {
            if self.resp3 {
                out.simple(name);
            }
            match part {
                Part::Key => out.bulk(&row.key),
                Part::Score => out.double(row.score),
                Part::SortKey => match &row.sort {
                    Value::Number(number) => out.bulk(format!("#{number}").as_bytes()),
                    Value::Text(text) => out.bulk(&[b"$", &text[..]].concat()),
                    _ => out.null(),
                },
                Part::Content => self.write_content(row, out),
                Part::Empty => out.array(0),
            }
        }
    }

    fn write_content(&self, row: &Row, out: &mut dyn Writer) {
        let output = &self.request.output;
        let columns = output.names.iter().zip(&row.columns).enumerate();
        let columns = columns.filter(|(at, _)| !output.hidden.contains(at)).map(|(_, it)| it);
        let columns = columns.filter(|(_, value)| !matches!(value, Value::Missing));
        out.map(columns.clone().count() + row.content.len());
        for (name, value) in columns {
            out.bulk(name);
            if let Value::List(elements) = value {
                out.array(elements.len());
            }
            for element in value.elements() {
                match element.text() {
                    Some(text) => out.bulk(&text),
                    None => out.null(),
                }
            }
        }
        for (name, value) in &row.content {
            out.bulk(name);
            out.bulk(value);
        }
    }
}

#[derive(Clone, Copy)]
enum Part {
    Key,
    Score,
    SortKey,
    Content,
    Empty,
}

/// Writes the name of an entry in a map, and returns the writer for its value.
fn entry<'a>(out: &'a mut dyn Writer, name: &str) -> &'a mut dyn Writer {
    out.simple(name);
    out
}
