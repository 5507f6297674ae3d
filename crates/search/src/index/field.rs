//! The index of one field, and how a document's values enter and leave it.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::column::Column;
use super::content::InvalidValue;
use super::heap;
use super::limits::PAGE_LEN;
use super::postings::Postings;
use super::record::{GAP, TextBody, integers};
use super::terms::Terms;
use super::walk::{Flow, Walk};
use crate::schema::{Definition, Field, FieldKind, VectorField};
use crate::text;
use crate::vector::{self, Vectors};

type TermList = SmallVec<u32, 32>;

pub(crate) enum FieldIndex {
    Unindexed,
    Text {
        terms: Terms,
        is_stemmed: bool,
        weight: f64,
        total_words: u64,
    },
    Tag {
        terms: Terms,
        separator: Option<u8>,
        case_sensitive: bool,
    },
    Numeric(Numbers),
    /// The numbers are latitudes.
    Geo(Numbers),
    Vector(Vectors, VectorField),
}

#[derive(Default)]
pub(crate) struct Numbers {
    /// The first number of each document.
    pub first: Column<f64>,
    /// The documents that have further numbers in their records.
    pub several: Postings,
    /// The smallest and the largest number in each page of `first`. Times and serial numbers follow
    /// the order of the documents, so a range of them skips most pages.
    extremes: Vec<(f64, f64)>,
}

impl Numbers {
    /// Whether a page of `first` may have a number within a range.
    pub(crate) fn overlaps(&self, page: usize, (min, max): (f64, f64)) -> bool {
        self.extremes.get(page).is_some_and(|(low, high)| min <= *high && *low <= max)
    }

    fn bytes(&self) -> usize {
        self.first.bytes() + self.several.bytes() + heap::buffer(&self.extremes)
    }

    /// Updates the extremes of a page in which `new` has replaced `old`.
    fn update_extremes(&mut self, page: usize, old: Option<f64>, new: Option<f64>) {
        const EMPTY: (f64, f64) = (f64::INFINITY, f64::NEG_INFINITY);
        let widen = |(low, high): (f64, f64), number: f64| (low.min(number), high.max(number));
        self.extremes.resize(self.first.page_count(), EMPTY);
        let Some(extremes) = self.extremes.get_mut(page) else {
            return heap::trim(&mut self.extremes);
        };
        *extremes = if old.is_some_and(|old| old <= extremes.0 || old >= extremes.1) {
            self.first.page(page).map_or(EMPTY, |page| page.values().copied().fold(EMPTY, widen))
        } else {
            new.into_iter().fold(*extremes, widen)
        };
    }

    fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        walk.vec(&mut self.extremes);
        walk.parts(2, |walk, part| match part {
            0 => self.first.compact(walk),
            _ => self.several.compact(walk),
        })
    }

    fn set(&mut self, document: u32, first: Option<f64>, has_several: bool) {
        let old = self.first.get(document).copied();
        match first {
            Some(number) => self.first.set(document, number),
            None => _ = self.first.take(document),
        }
        self.update_extremes(document as usize / PAGE_LEN, old, first);
        match (self.several.tail(document).next() == Some(document), has_several) {
            (false, true) => self.several.insert(document),
            (true, false) => self.several.remove(document),
            _ => {}
        }
    }
}

/// The new values of a document's field.
pub(super) struct Update<'a> {
    pub definition: &'a Definition,
    pub field: &'a Field,
    pub document: u32,
    pub old_body: &'a [u8],
    pub values: &'a [Cow<'a, [u8]>],
    /// Whether a row has the first of them, and not an array or a null.
    pub is_plain: bool,
}

impl Update<'_> {
    fn parse<T>(&self, one: impl Fn(&[u8]) -> Option<T>) -> Result<SmallVec<T, 2>, InvalidValue> {
        self.values.iter().map(|value| one(value).ok_or(InvalidValue)).collect()
    }

    /// Indexes text, and returns its number of words.
    fn index_text(&self, terms: &mut Terms, is_stemmed: bool, body: &mut Vec<u8>) -> u32 {
        let mut sequence = TermList::new();
        for value in self.values {
            if value.is_empty() && self.field.index_empty {
                sequence.push(terms.intern(Cow::Borrowed(b""), None));
            }
            text::words(value, &self.definition.stop_words, |word| {
                sequence.push(terms.intern(word, is_stemmed.then_some(self.definition.language)));
            });
            sequence.push(GAP);
        }
        sequence.pop();
        let mut new = sorted(sequence.iter().copied());
        let words = new.len() as u32;
        let top_frequency = new.chunk_by(u32::eq).map(<[u32]>::len).max().unwrap_or(0) as u32;
        body.extend([words, top_frequency].iter().chain(&sequence).flat_map(|it| it.to_ne_bytes()));
        new.dedup();
        terms.replace(self.document, &distinct(TextBody::of(self.old_body).terms), &new);
        words
    }
}

fn sorted(terms: impl Iterator<Item = u32>) -> TermList {
    let mut terms: TermList = terms.filter(|it| *it != GAP).collect();
    terms.sort_unstable();
    terms
}

fn distinct(terms: &[u8]) -> TermList {
    let mut terms = sorted(integers(terms));
    terms.dedup();
    terms
}

impl FieldIndex {
    pub(super) fn new(field: &Field) -> FieldIndex {
        let terms = Terms::new();
        match field.kind {
            _ if field.no_index => FieldIndex::Unindexed,
            FieldKind::Text { stem, weight } => {
                FieldIndex::Text { terms, is_stemmed: stem, weight, total_words: 0 }
            }
            FieldKind::Tag { separator, case_sensitive } => {
                FieldIndex::Tag { terms, separator, case_sensitive }
            }
            FieldKind::Numeric => FieldIndex::Numeric(Numbers::default()),
            FieldKind::Geo => FieldIndex::Geo(Numbers::default()),
            FieldKind::Vector(shape) => FieldIndex::Vector(Vectors::new(shape), shape),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            FieldIndex::Unindexed => 0,
            FieldIndex::Text { terms, .. } | FieldIndex::Tag { terms, .. } => terms.bytes(),
            FieldIndex::Numeric(it) | FieldIndex::Geo(it) => it.bytes(),
            FieldIndex::Vector(vectors, _) => vectors.bytes(),
        }
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        match self {
            FieldIndex::Unindexed => Flow::Continue(()),
            FieldIndex::Text { terms, .. } | FieldIndex::Tag { terms, .. } => terms.compact(walk),
            FieldIndex::Numeric(it) | FieldIndex::Geo(it) => it.compact(walk),
            FieldIndex::Vector(vectors, _) => vectors.compact(walk),
        }
    }

    /// At least the number of words, tags or other entries that a value adds.
    pub(super) fn entries(&self, value: &[u8]) -> usize {
        1 + match self {
            FieldIndex::Text { .. } if value.is_ascii() => {
                let is_in_word = |byte: u8| text::is_word_byte(byte) || byte == b'\\';
                value.windows(2).filter(|it| !is_in_word(it[0]) & is_in_word(it[1])).count()
            }
            FieldIndex::Text { .. } => text::spans(value).skip(1).count(),
            FieldIndex::Tag { separator: Some(separator), .. } => {
                value.iter().filter(|it| *it == separator).count()
            }
            _ => 0,
        }
    }

    /// Indexes the values, and appends the body of the field's section. An error changes nothing.
    pub(super) fn update(
        &mut self,
        update: &Update<'_>,
        body: &mut Vec<u8>,
    ) -> Result<(), InvalidValue> {
        let Update { document, old_body, values, .. } = *update;
        match self {
            _ if values.is_empty() => self.remove(document, old_body),
            FieldIndex::Unindexed => {}
            FieldIndex::Text { terms, is_stemmed, total_words, .. } => {
                *total_words += u64::from(update.index_text(terms, *is_stemmed, body));
                *total_words -= u64::from(TextBody::of(old_body).words);
            }
            FieldIndex::Tag { terms, separator, case_sensitive } => {
                let mut new = TermList::new();
                for value in values {
                    text::tags(value, *separator, *case_sensitive, |tag| {
                        if !tag.is_empty() || update.field.index_empty {
                            new.push(terms.intern(tag, None));
                        }
                    });
                }
                new.sort_unstable();
                new.dedup();
                terms.replace(document, &distinct(old_body), &new);
                body.extend(new.iter().flat_map(|it| it.to_ne_bytes()));
            }
            FieldIndex::Numeric(numbers) => {
                let new = update.parse(text::number)?;
                numbers.set(document, Some(new[0]), new.len() > 1);
                if new.len() > 1 || !update.is_plain {
                    body.extend(new.iter().flat_map(|it| it.to_ne_bytes()));
                }
            }
            FieldIndex::Geo(latitudes) => {
                let new = update.parse(text::point)?;
                latitudes.set(document, Some(new[0].1), new.len() > 1);
                body.extend(new.iter().flat_map(|it| [it.0, it.1]).flat_map(f64::to_ne_bytes));
            }
            FieldIndex::Vector(vectors, shape) => {
                let source = update.definition.source();
                let decode = |value: &[u8]| vector::decode(shape, source, value);
                if let [only] = values {
                    vectors.set(document, &decode(only).ok_or(InvalidValue)?);
                } else {
                    // Several vectors get no code, so each is dropped as soon as it is checked.
                    update.parse(|value| decode(value).map(drop))?;
                    vectors.set(document, &[]);
                }
            }
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, document: u32, body: &[u8]) {
        match self {
            FieldIndex::Unindexed => {}
            FieldIndex::Text { terms, total_words, .. } => {
                let body = TextBody::of(body);
                *total_words -= u64::from(body.words);
                terms.replace(document, &distinct(body.terms), &[]);
            }
            FieldIndex::Tag { terms, .. } => terms.replace(document, &distinct(body), &[]),
            FieldIndex::Numeric(it) | FieldIndex::Geo(it) => it.set(document, None, false),
            FieldIndex::Vector(vectors, _) => vectors.remove(document),
        }
    }
}
