//! Writes the lines of INFO.

use crabcache_common::metrics::{Metric, Number, Reading};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};

/// The text under construction. Lines end in CR LF, and an empty line separates sections.
pub(super) struct Text(pub(super) String);

/// A number that is not negative, shown with two decimals and a unit. It uses integers, since
/// formatting a float with a precision is slow.
pub(super) struct Hundredths(pub(super) f64, pub(super) &'static str);

impl Display for Hundredths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hundredths = (self.0 * 100.0).round_ties_even() as u64;
        write!(f, "{}.{:02}{}", hundredths / 100, hundredths % 100, self.1)
    }
}

/// Formats a number of bytes for people, as Redis does.
pub(super) fn human(bytes: u64) -> impl Display {
    fmt::from_fn(move |f| match (bytes.max(1).ilog2() / 10).min(5) {
        0 => write!(f, "{bytes}B"),
        power => {
            let unit = ["K", "M", "G", "T", "P"][power as usize - 1];
            Hundredths(bytes as f64 / (1_u64 << (10 * power)) as f64, unit).fmt(f)
        }
    })
}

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

    /// Appends a number of bytes, and the same in readable form.
    pub(super) fn bytes(&mut self, name: &str, bytes: u64) {
        self.whole(name, bytes);
        self.0.extend([name, "_human:"]);
        self.line(human(bytes));
    }

    fn whole(&mut self, name: &str, number: u64) {
        self.0.extend([name, ":", itoa::Buffer::new().format(number), "\r\n"]);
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
                Number::Whole(number) if is_readable_too => self.bytes(name, number),
                Number::Whole(number) => self.whole(name, number),
            },
        }
    }
}
