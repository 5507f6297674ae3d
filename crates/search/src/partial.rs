//! One node's result, and its encoding in messages between nodes.

use crate::Error;
use crate::execution::Corpus;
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
    /// Only the reply to a request with a [`crate::Part`] has them. They are encoded last.
    pub(crate) extras: Option<Extras>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Extras {
    /// Whether the rows have passed the stages that a node can run.
    pub is_reduced: bool,
    pub corpus: Option<Corpus>,
    pub failure: Option<LastFailure>,
}

/// The last document that an index has left out. Later ones are greater.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastFailure {
    /// When that happened.
    pub at_ms: u64,
    /// The key of the document.
    pub key: Vec<u8>,
    /// What is wrong with it.
    pub reason: Vec<u8>,
}

/// A document that matches.
#[derive(Clone, Debug, Default, PartialEq)]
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
const LIST: u8 = 4;
/// The state of a reducer has its first row, whose value may be a list.
const LIST_DEPTH_MAX: usize = 3;

impl Partial {
    /// The memory that the rows take.
    pub fn bytes(&self) -> usize {
        self.rows.bytes()
    }

    /// Sets the fraction of the node's keys that is indexed, for FT.INFO. The default is 1.
    pub fn set_progress(&mut self, fraction_indexed: f64) {
        self.statistics.backlog = 1.0 - fraction_indexed.clamp(0.0, 1.0);
    }

    /// Reduces the statistics of words to this part, since an index also has the node's replicas.
    pub fn scale_counts(&mut self, part: f64) {
        if let Some(corpus) = self.extras.as_mut().and_then(|it| it.corpus.as_mut()) {
            let whole = std::mem::take(corpus);
            corpus.merge(&whole, part);
        }
    }

    /// Reports a document that was left out, for FT.INFO.
    pub fn set_failure(&mut self, failure: Option<LastFailure>) {
        if let Some(extras) = &mut self.extras {
            extras.failure = failure;
        }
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
        if let Some(extras) = self.extras.take_if(|_| self.rows.len() == 0) {
            Encoder(out).extras(&extras);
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
        if !has_more && !self.input.0.is_empty() {
            partial.extras = Some(self.input.extras().ok_or(Error::Damaged)?);
        }
        if has_more || self.input.0.is_empty() { Ok(has_more) } else { Err(Error::Damaged) }
    }
}

impl Row {
    /// A row that stands for no document, such as that of a group.
    pub(crate) fn of_columns(columns: Vec<Value>) -> Row {
        Row { columns, ..Row::default() }
    }

    pub(crate) fn set(&mut self, column: usize, value: Value) {
        if self.columns.len() <= column {
            self.columns.resize(column + 1, Value::Missing);
        }
        self.columns[column] = value;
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

pub(crate) struct Encoder<'a>(pub &'a mut Vec<u8>);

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
            Value::List(values) => {
                self.0.push(LIST);
                self.list(values, Self::value);
            }
        }
    }

    pub(crate) fn optional<T>(&mut self, item: Option<&T>, put: fn(&mut Self, &T)) {
        self.list(item.map_or(&[], std::slice::from_ref), put);
    }

    pub(crate) fn corpus(&mut self, corpus: &Corpus) {
        self.number(corpus.documents);
        self.number(corpus.words);
        self.list(&corpus.postings, |out, postings| out.number(*postings));
    }

    fn extras(&mut self, extras: &Extras) {
        self.integer(extras.is_reduced.into());
        self.optional(extras.corpus.as_ref(), Self::corpus);
        self.optional(extras.failure.as_ref(), |out, failure| {
            out.integer(failure.at_ms);
            out.text(&failure.key);
            out.text(&failure.reason);
        });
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

pub(crate) struct Decoder<'a>(pub &'a [u8]);

impl Decoder<'_> {
    fn integer(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    fn number(&mut self) -> Option<f64> {
        self.integer().map(f64::from_bits)
    }

    fn flag(&mut self) -> Option<bool> {
        self.integer().filter(|it| *it <= 1).map(|it| it == 1)
    }

    fn text(&mut self) -> Option<Vec<u8>> {
        let len = usize::try_from(self.integer()?).ok()?;
        self.0.split_off(..len).map(<[u8]>::to_vec)
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = (0..self.integer()?).map(|_| item(self)).collect::<Option<Vec<T>>>()?;
        items.shrink_to_fit();
        Some(items)
    }

    pub(crate) fn optional<T>(&mut self, item: fn(&mut Self) -> Option<T>) -> Option<Option<T>> {
        Some(if self.flag()? { Some(item(self)?) } else { None })
    }

    pub(crate) fn corpus(&mut self) -> Option<Corpus> {
        let (documents, words) = (self.number()?, self.number()?);
        Some(Corpus { documents, words, postings: self.list(Self::number)? })
    }

    fn extras(&mut self) -> Option<Extras> {
        let failure = |it: &mut Self| {
            Some(LastFailure { at_ms: it.integer()?, key: it.text()?, reason: it.text()? })
        };
        let (is_reduced, corpus) = (self.flag()?, self.optional(Self::corpus)?);
        Some(Extras { is_reduced, corpus, failure: self.optional(failure)? })
    }

    fn value(&mut self) -> Option<Value> {
        self.value_within(0)
    }

    fn value_within(&mut self, lists: usize) -> Option<Value> {
        match *self.0.split_off_first()? {
            MISSING => Some(Value::Missing),
            NULL => Some(Value::Null),
            NUMBER => self.number().map(Value::Number),
            TEXT => self.text().map(Value::Text),
            LIST if lists < LIST_DEPTH_MAX => {
                self.list(|input| input.value_within(lists + 1)).map(Value::List)
            }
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
            ..Partial::default()
        })
    }
}
