//! What the index remembers of one document, in a single allocation.
//!
//! A record is a table of offsets, then the key, then a section for each field. The section of a
//! missing field is empty. Any other begins with a digest of the field's values, followed by:
//!
//! | field | body |
//! |---|---|
//! | TEXT | the number of words, the highest frequency of a term, and the terms in order |
//! | TAG | the distinct terms |
//! | NUMERIC | the numbers, if there are several or they are in an array |
//! | GEO | the longitude and latitude of each point |
//! | VECTOR | nothing |

use super::walk::Walk;
use crate::schema::FieldId;

const OFFSET_BYTES: usize = size_of::<u32>();
const DIGEST_BYTES: usize = size_of::<u64>();

/// Separates the values of a TEXT field, so that no phrase spans two of them.
pub(crate) const GAP: u32 = u32::MAX;

#[derive(Default)]
pub(crate) struct Record(Box<[u8]>);

impl Record {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) {
        walk.bytes(&mut self.0);
    }

    #[inline]
    fn part(&self, at: usize) -> &[u8] {
        let offset = |at: usize| u32::from_ne_bytes(self.0.as_chunks().0[at]) as usize;
        if at > self.fields() || self.0.is_empty() {
            &[]
        } else {
            &self.0[offset(at)..offset(at + 1)]
        }
    }

    /// The number of its sections. Those of fields that FT.ALTER has added since are missing.
    #[inline]
    pub(super) fn fields(&self) -> usize {
        let table_bytes = self.0.first_chunk().map_or(0, |first| u32::from_ne_bytes(*first));
        (table_bytes as usize / OFFSET_BYTES).saturating_sub(2)
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.part(0)
    }

    /// The digest of a field's values, unless the field is missing.
    pub(crate) fn digest(&self, field: FieldId) -> Option<u64> {
        self.part(field + 1).first_chunk().copied().map(u64::from_ne_bytes)
    }

    pub(crate) fn body(&self, field: FieldId) -> &[u8] {
        self.part(field + 1).get(DIGEST_BYTES..).unwrap_or_default()
    }
}

/// Writes the sections of a record in the order of the fields.
pub(super) struct RecordBuilder {
    bytes: Vec<u8>,
    table_bytes: usize,
    table_written: usize,
}

impl RecordBuilder {
    pub(super) fn new(key: &[u8], fields: usize) -> RecordBuilder {
        let table_bytes = (fields + 2) * OFFSET_BYTES;
        let mut bytes = Vec::with_capacity(table_bytes + key.len() + fields * 64);
        bytes.resize(table_bytes, 0);
        let mut builder = RecordBuilder { bytes, table_bytes, table_written: 0 };
        builder.section(None).extend_from_slice(key);
        builder
    }

    /// Begins the next section, and returns the buffer to which its body is appended.
    pub(super) fn section(&mut self, digest: Option<u64>) -> &mut Vec<u8> {
        let offset = (self.bytes.len() as u32).to_ne_bytes();
        self.bytes[self.table_written..][..OFFSET_BYTES].copy_from_slice(&offset);
        self.table_written += OFFSET_BYTES;
        if let Some(digest) = digest {
            self.bytes.extend(digest.to_ne_bytes());
        }
        &mut self.bytes
    }

    /// The fields without a section are missing.
    pub(super) fn finish(mut self) -> Record {
        while self.table_written < self.table_bytes {
            self.section(None);
        }
        // An allocator may keep the whole buffer when it is shrunk, so it is copied.
        Record(self.bytes[..].into())
    }
}

pub(crate) fn integers(bytes: &[u8]) -> impl Iterator<Item = u32> + Clone {
    bytes.as_chunks().0.iter().copied().map(u32::from_ne_bytes)
}

pub(crate) fn floats(bytes: &[u8]) -> impl Iterator<Item = f64> {
    bytes.as_chunks().0.iter().copied().map(f64::from_ne_bytes)
}

/// The body of a TEXT field.
#[derive(Default)]
pub(crate) struct TextBody<'a> {
    pub words: u32,
    pub top_frequency: u32,
    pub terms: &'a [u8],
}

impl TextBody<'_> {
    pub(crate) fn of(body: &[u8]) -> TextBody<'_> {
        match body.as_chunks().0 {
            [words, top_frequency, terms @ ..] => TextBody {
                words: u32::from_ne_bytes(*words),
                top_frequency: u32::from_ne_bytes(*top_frequency),
                terms: terms.as_flattened(),
            },
            _ => TextBody::default(),
        }
    }
}
