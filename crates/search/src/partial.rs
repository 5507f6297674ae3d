//! One node's result, and its encoding in messages between nodes.

use crate::Error;
use crate::limits::STEP_BYTES;
use crate::rows::Rows;
use crate::value::Value;

/// One node's part of the results.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Partial {
    /// The number of matches, including those that are not among the rows.
    pub(crate) total: u64,
    /// The best matches.
    pub(crate) rows: Rows,
    pub(crate) statistics: Statistics,
}

/// A document that matches.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub key: Vec<u8>,
    pub score: f64,
    /// The distance from the probe of KNN, or 0.
    pub distance: f64,
    /// The value that SORTBY of FT.SEARCH names.
    pub sort: Value,
    /// One value for each column of the projection.
    pub columns: Vec<Value>,
    /// The names and values of the whole document, if the projection includes it.
    pub content: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The figures of FT.INFO, apart from the number of documents.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Statistics {
    /// Distinct terms, summed over fields and shards.
    pub terms: u64,
    /// Pairs of a term and a document.
    pub records: u64,
    /// Documents that were left out because of an invalid value.
    pub failures: u64,
    pub bytes: u64,
    /// The part of `bytes` that vectors take.
    pub vector_bytes: u64,
    /// The fraction of the existing keys that is still to be indexed.
    pub backlog: f64,
}

/// The first byte of an encoded value.
const MISSING: u8 = 0;
const NULL: u8 = 1;
const NUMBER: u8 = 2;
const TEXT: u8 = 3;

impl Partial {
    /// The memory that the rows take.
    pub fn bytes(&self) -> usize {
        self.rows.bytes()
    }

    /// Sets the fraction of the node's keys that is indexed, for FT.INFO. The default is 1.
    pub fn set_progress(&mut self, fraction_indexed: f64) {
        self.statistics.backlog = 1.0 - fraction_indexed.clamp(0.0, 1.0);
    }

    /// Appends the fields in order, up to the number of rows, and reserves space for the rows.
    /// Numbers and lengths take eight bytes, little-endian.
    pub fn begin_encoding(&self, out: &mut Vec<u8>) {
        out.reserve(size_of::<Partial>() + self.bytes());
        let mut out = Encoder(out);
        let Statistics { terms, records, failures, bytes, vector_bytes, backlog } = self.statistics;
        for integer in [self.total, terms, records, failures, bytes, vector_bytes] {
            out.integer(integer);
        }
        out.number(backlog);
        out.integer(self.rows.len() as u64);
    }

    /// Appends and frees a bounded part of the rows. Returns whether more are left.
    pub fn encode_step(&mut self, out: &mut Vec<u8>) -> bool {
        let end = out.len() + STEP_BYTES;
        while out.len() < end
            && let Some(row) = self.rows.pop()
        {
            Encoder(out).row(&row);
        }
        self.rows.len() > 0
    }
}

/// Reads an encoded [`Partial`] in steps.
pub struct PartialDecoder<'a> {
    input: Decoder<'a>,
    rows_left: u64,
}

impl<'a> PartialDecoder<'a> {
    /// Reads everything but the rows.
    ///
    /// # Errors
    /// When the bytes are damaged.
    pub fn begin(bytes: &'a [u8]) -> Result<(PartialDecoder<'a>, Partial), Error> {
        let mut input = Decoder(bytes);
        let (partial, rows_left) = input.head().zip(input.integer()).ok_or(Error::Damaged)?;
        Ok((PartialDecoder { input, rows_left }, partial))
    }

    /// Adds a bounded part of the rows. Returns whether more are left.
    ///
    /// # Errors
    /// When the bytes are damaged.
    pub fn step(&mut self, partial: &mut Partial) -> Result<bool, Error> {
        let end = partial.bytes() + STEP_BYTES;
        while self.rows_left > 0 && partial.bytes() < end {
            partial.rows.push(self.input.row().ok_or(Error::Damaged)?);
            self.rows_left -= 1;
        }
        let has_more = self.rows_left > 0;
        if has_more || self.input.0.is_empty() { Ok(has_more) } else { Err(Error::Damaged) }
    }
}

impl Row {
    /// A row that stands for no document, such as that of a group.
    pub(crate) fn of_columns(columns: Vec<Value>) -> Row {
        let (key, content) = Default::default();
        Row { key, score: 0.0, distance: 0.0, sort: Value::Null, columns, content }
    }

    pub(crate) fn column(&self, column: usize) -> &Value {
        self.columns.get(column).unwrap_or(&Value::Missing)
    }

    /// Its own size and that of its allocations.
    pub(crate) fn bytes(&self) -> usize {
        let content =
            self.content.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
        let values = self.sort.bytes() + Value::bytes_of(&self.columns);
        size_of::<Row>() + self.key.len() + values + content.sum::<usize>()
    }
}

impl Statistics {
    /// Adds the figures of another node. The node that is furthest behind determines the backlog.
    pub(crate) fn merge(&mut self, other: Statistics) {
        self.terms = self.terms.saturating_add(other.terms);
        self.records = self.records.saturating_add(other.records);
        self.failures = self.failures.saturating_add(other.failures);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.vector_bytes = self.vector_bytes.saturating_add(other.vector_bytes);
        self.backlog = self.backlog.max(other.backlog);
    }
}

struct Encoder<'a>(&'a mut Vec<u8>);

impl Encoder<'_> {
    fn integer(&mut self, integer: u64) {
        self.0.extend(integer.to_le_bytes());
    }

    fn number(&mut self, number: f64) {
        self.integer(number.to_bits());
    }

    fn text(&mut self, text: &[u8]) {
        self.integer(text.len() as u64);
        self.0.extend(text);
    }

    fn list<T>(&mut self, items: &[T], put: fn(&mut Self, &T)) {
        self.integer(items.len() as u64);
        items.iter().for_each(|item| put(self, item));
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Missing => self.0.push(MISSING),
            Value::Null => self.0.push(NULL),
            Value::Number(number) => {
                self.0.push(NUMBER);
                self.number(*number);
            }
            Value::Text(text) => {
                self.0.push(TEXT);
                self.text(text);
            }
            Value::List(_) => unreachable!("lists arise only after the merge"),
        }
    }

    fn row(&mut self, row: &Row) {
        self.text(&row.key);
        self.number(row.score);
        self.number(row.distance);
        self.value(&row.sort);
        self.list(&row.columns, Self::value);
        self.list(&row.content, |out, (name, value)| {
            out.text(name);
            out.text(value);
        });
    }
}

struct Decoder<'a>(&'a [u8]);

impl Decoder<'_> {
    fn integer(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    fn number(&mut self) -> Option<f64> {
        self.integer().map(f64::from_bits)
    }

    fn text(&mut self) -> Option<Vec<u8>> {
        let len = usize::try_from(self.integer()?).ok()?;
        self.0.split_off(..len).map(<[u8]>::to_vec)
    }

    fn list<T>(&mut self, item: fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = (0..self.integer()?).map(|_| item(self)).collect::<Option<Vec<T>>>()?;
        items.shrink_to_fit();
        Some(items)
    }

    fn value(&mut self) -> Option<Value> {
        match *self.0.split_off_first()? {
            MISSING => Some(Value::Missing),
            NULL => Some(Value::Null),
            NUMBER => self.number().map(Value::Number),
            TEXT => self.text().map(Value::Text),
            _ => None,
        }
    }

    fn row(&mut self) -> Option<Row> {
        Some(Row {
            key: self.text()?,
            score: self.number()?,
            distance: self.number()?,
            sort: self.value()?,
            columns: self.list(Self::value)?,
            content: self.list(|input| Some((input.text()?, input.text()?)))?,
        })
    }

    fn head(&mut self) -> Option<Partial> {
        Some(Partial {
            total: self.integer()?,
            statistics: Statistics {
                terms: self.integer()?,
                records: self.integer()?,
                failures: self.integer()?,
                bytes: self.integer()?,
                vector_bytes: self.integer()?,
                backlog: self.number()?,
            },
            rows: Rows::default(),
        })
    }
}
