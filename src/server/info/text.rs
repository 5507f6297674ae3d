//! Writes the lines of INFO.

use super::human;
use crate::metrics::{Metric, Number, Reading};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{Display, Write};

/// The text under construction. Lines end in CR LF, and an empty line separates sections.
pub(super) struct Text(pub(super) String);

/// A word in a list of fields.
enum Field {
    Constant(&'static str),
    Metric { name: &'static str, metric: &'static Metric, is_readable_too: bool },
}

thread_local! {
    /// The parsed lists by their address and length. Parsing takes as long as writing.
    static LISTS: RefCell<BTreeMap<(usize, usize), Vec<Field>>> = RefCell::default();
}

impl Field {
    fn parse(word: &'static str) -> Field {
        let name = word.trim_end_matches('+');
        let is_readable_too = name != word;
        let metric = |metric| Field::Metric { name, metric, is_readable_too };
        Metric::of_info(name).map_or(Field::Constant(word), metric)
    }
}

impl Text {
    pub(super) fn heading(&mut self, title: &str) {
        let gap = if self.0.is_empty() { "" } else { "\r\n" };
        self.0.extend([gap, "# ", title, "\r\n"]);
    }

    pub(super) fn line(&mut self, line: impl Display) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, "{line}");
        self.0.push_str("\r\n");
    }

    pub(super) fn field(&mut self, name: &str, value: impl Display) {
        self.0.extend([name, ":"]);
        self.line(value);
    }

    /// Appends fields in order: metrics by the names in their table, and constants such as `hz:10`
    /// that parsers expect. A `+` after a name adds its number of bytes in readable form.
    pub(super) fn fields(&mut self, reading: &Reading, fields: &'static str) {
        let parse = || fields.split_ascii_whitespace().map(Field::parse).collect();
        LISTS.with_borrow_mut(|lists| {
            let list = lists.entry((fields.as_ptr().addr(), fields.len())).or_insert_with(parse);
            list.iter().for_each(|field| self.append(reading, field));
        });
    }

    fn append(&mut self, reading: &Reading, field: &Field) {
        match *field {
            Field::Constant(line) => self.0.extend([line, "\r\n"]),
            Field::Metric { name, metric, is_readable_too } => match metric.number(reading) {
                Number::Real(number) => self.field(name, number),
                Number::Whole(number) => {
                    self.0.extend([name, ":", itoa::Buffer::new().format(number), "\r\n"]);
                    if is_readable_too {
                        self.0.extend([name, "_human:", &human(number), "\r\n"]);
                    }
                }
            },
        }
    }
}
