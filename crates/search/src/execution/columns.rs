//! Builds the rows of an aggregation from the index, so that most documents need not be read.
//!
//! The index has numbers, but of a text only its terms and a digest. Texts that are grouped by
//! repeat, so each is read once and then recognised by that digest.

use std::collections::BTreeMap;

use super::limits::{KNOWN_TEXT_BYTES_MAX, KNOWN_TEXTS_MAX};
use super::view::{Candidate, View};
use crate::index::FieldIndex;
use crate::index::record::integers;
use crate::partial::Row;
use crate::request::Origin;
use crate::value::Value;

/// The texts that were read, by their digests and columns.
#[derive(Default)]
pub(super) struct KnownTexts {
    texts: BTreeMap<(u64, usize), Value>,
    bytes: usize,
}

impl KnownTexts {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Overwrites a row with that of a document. Returns false if the document has to be read.
    pub(super) fn fill(
        &self,
        view: &View<'_>,
        candidate: &Candidate<'_>,
        score: f64,
        row: &mut Row,
    ) -> bool {
        let Some(origins) = view.request.only_columns() else { return false };
        let record = candidate.record;
        record.key().clone_into(&mut row.key);
        row.columns.resize(origins.len(), Value::Missing);
        for (at, (origin, column)) in origins.iter().zip(&mut row.columns).enumerate() {
            let id = match *origin {
                Origin::Field(id) | Origin::Folded(id) | Origin::Compared(id) => id,
                Origin::Distance(_) | Origin::Member(_) | Origin::Path(_) => return false,
                Origin::Key | Origin::Score | Origin::Tags(_) | Origin::Nothing => {
                    *column = match *origin {
                        Origin::Key => Value::Text(record.key().into()),
                        Origin::Score => Value::Number(score),
                        Origin::Tags(id) => tags(view.index.field(id), record.body(id)),
                        _ => Value::Missing,
                    };
                    continue;
                }
            };
            match (view.index.field(id), record.digest(id)) {
                (FieldIndex::Unindexed, _) => return false,
                (_, None) => *column = Value::Missing,
                (FieldIndex::Numeric(numbers), _) => match numbers.first.get(candidate.number) {
                    Some(number) if record.body(id).is_empty() => *column = Value::Number(*number),
                    _ => return false,
                },
                (_, Some(digest)) => match self.texts.get(&(digest, at)) {
                    Some(text) => column.assign(text),
                    None => return false,
                },
            }
        }
        true
    }

    /// Remembers the short texts of a row that was read from its document.
    pub(super) fn learn(&mut self, view: &View<'_>, candidate: &Candidate<'_>, row: &Row) {
        let origins = view.request.only_columns().unwrap_or_default();
        for (at, (origin, value)) in origins.iter().zip(&row.columns).enumerate() {
            if let Origin::Field(id) | Origin::Folded(id) = *origin
                && matches!(value, Value::Text(text) if text.len() <= KNOWN_TEXT_BYTES_MAX)
                && self.texts.len() < KNOWN_TEXTS_MAX
                && let Some(digest) = candidate.record.digest(id)
                && self.texts.insert((digest, at), value.clone()).is_none()
            {
                self.bytes += 2 * size_of::<((u64, usize), Value)>() + value.bytes();
            }
        }
    }
}

fn tags(field: &FieldIndex, body: &[u8]) -> Value {
    let FieldIndex::Tag { terms, .. } = field else { return Value::Missing };
    Value::List(integers(body).map(|term| Value::Text(terms.text(term).into())).collect())
}
