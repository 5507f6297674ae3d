//! One shard's index of the documents that a definition covers.
//!
//! A document keeps its number for as long as its key is indexed. A query visits the numbers in
//! ascending order, so it meets every such document once, whatever changes between its steps.

mod column;
mod content;
mod directory;
mod failure;
mod field;
pub(crate) mod heap;
mod limits;
mod postings;
pub(crate) mod record;
mod sorted;
mod terms;
mod walk;

use std::ops::ControlFlow;
use std::sync::Arc;

pub(crate) use column::{Column, Page, numbers};
pub use content::{Content, HashFields};
pub use failure::Failure;
pub(crate) use field::{FieldIndex, Numbers};
pub(crate) use limits::PAGE_LEN;
pub(crate) use terms::Terms;
use values::Compactor;
pub use walk::IndexCursor;
pub(crate) use walk::{Flow, Walk};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::column::Slab;
use self::directory::{Directory, Name};
use self::field::Update;
use self::limits::{
    ENTRIES_MAX, INDEXED_BYTES_MAX, NEW_TERM_BYTES, NEW_TERM_VALUE_BYTES, SMALL_WRITE_BYTES_MAX,
    SWEEP_BYTES_MAX, SWEEP_PAGES_MAX,
};
use self::record::{Record, RecordBuilder};
use crate::partial::Statistics;
use crate::schema::{Definition, FieldId, FieldKind};
use crate::vector::sign_row_bytes;

#[derive(Default)]
pub(crate) struct Document {
    pub record: Record,
    /// `u64::MAX` if the document does not expire.
    pub deadline: u64,
    pub group: u16,
    /// A document with an invalid value has no fields, and is only counted as a failure.
    pub is_valid: bool,
    /// The generation of the index when the document was last written.
    generation: u32,
}

impl Document {
    fn valid_bytes(&self) -> usize {
        if self.is_valid { heap::allocation(self.record.as_bytes().len()) } else { 0 }
    }
}

/// The index of one shard.
pub struct Index {
    definition: Arc<Definition>,
    documents: Slab<Document>,
    by_key: Directory,
    /// One for each field of the definition, or none while there are no documents.
    fields: Vec<FieldIndex>,
    /// Counts the calls of [`Index::clear_group`].
    generation: u32,
    /// The groups that are being swept, in order, each with its first visible generation.
    cleared: Vec<(u16, u32)>,
    sweep_page: usize,
    record_bytes: usize,
    /// The part of `record_bytes` that belongs to valid documents.
    valid_record_bytes: usize,
    field_bytes: usize,
    /// The most TEXT and TAG fields that index the same value.
    term_copies: usize,
    /// The size of a document's vectors, which have no terms.
    vector_value_bytes: usize,
}

impl std::fmt::Debug for Index {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Index").field("documents", &self.len()).finish_non_exhaustive()
    }
}

impl Index {
    /// Creates an empty index, which allocates nothing.
    pub fn new(definition: Arc<Definition>) -> Index {
        let fields = || definition.fields.iter().filter(|field| field.has_terms());
        let copies = fields().map(|a| fields().filter(|b| a.identifier == b.identifier).count());
        let vectors = definition.fields.iter().map(|field| match field.kind {
            FieldKind::Vector(shape) => shape.dimensions * shape.element.bytes(),
            _ => 0,
        });
        let (term_copies, vector_value_bytes) = (copies.max().unwrap_or(0), vectors.sum());
        Index {
            definition,
            documents: Slab::default(),
            by_key: Directory::default(),
            fields: Vec::new(),
            generation: 0,
            cleared: Vec::new(),
            sweep_page: 0,
            record_bytes: 0,
            valid_record_bytes: 0,
            field_bytes: 0,
            term_copies,
            vector_value_bytes,
        }
    }

    /// Adopts a definition that [extends](Definition::extends) the present one. A document gets the
    /// new fields when it is put again.
    pub fn extend(&mut self, definition: Arc<Definition>) {
        if !self.fields.is_empty() {
            self.fields.extend(definition.fields[self.fields.len()..].iter().map(FieldIndex::new));
        }
        Index {
            definition: self.definition,
            term_copies: self.term_copies,
            vector_value_bytes: self.vector_value_bytes,
            ..
        } = Index::new(definition);
        self.measure_fields();
    }

    /// The definition that the index has.
    pub fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    /// Adds or updates a document. One with an invalid value matches no query, and the reason is
    /// returned.
    pub fn put(
        &mut self,
        key: &[u8],
        group: u16,
        deadline: Option<u64>,
        content: Content<'_>,
    ) -> Option<Failure> {
        if self.fields.is_empty() {
            self.fields = self.definition.fields.iter().map(FieldIndex::new).collect();
        }
        let number = self.find(key).unwrap_or_else(|| {
            let number = self.documents.add(Document::default());
            self.by_key.insert(Name::hashed(key), number, |it| self.documents[it].record.key());
            number
        });
        let (mut record, failure) = self.index_fields(number, key, content);
        let is_valid = failure.is_none();
        if !is_valid {
            self.remove_fields(number, &record);
            record = RecordBuilder::new(key, self.fields.len()).finish();
        }
        self.record_bytes += heap::allocation(record.as_bytes().len());
        self.record_bytes -= heap::allocation(self.documents[number].record.as_bytes().len());
        let (deadline, generation) = (deadline.unwrap_or(u64::MAX), self.generation);
        let document = Document { record, deadline, group, is_valid, generation };
        self.valid_record_bytes += document.valid_bytes();
        self.valid_record_bytes -= self.documents[number].valid_bytes();
        self.documents[number] = document;
        self.measure_fields();
        failure
    }

    /// Indexes the fields that have changed. Returns the new record, and the first invalid field.
    fn index_fields(
        &mut self,
        document: u32,
        key: &[u8],
        content: Content<'_>,
    ) -> (Record, Option<Failure>) {
        let (definition, old) = (&*self.definition, &self.documents[document].record);
        let mut record = RecordBuilder::new(key, self.fields.len());
        let budget = json::Budget::default();
        let (mut bytes, mut entries, mut is_valid, mut failure) = (0, 0, true, None);
        for (id, (field, index)) in definition.fields.iter().zip(&mut self.fields).enumerate() {
            let found =
                if field.no_index { Ok(None) } else { content.indexed_values(field, &budget) };
            for value in found.iter().flatten().flat_map(|it| &it.all) {
                bytes += value.len();
                entries += index.entries(value);
            }
            let is_too_large = bytes > INDEXED_BYTES_MAX || entries > ENTRIES_MAX;
            is_valid &= found.is_ok() && !is_too_large;
            let values = found.ok().flatten().filter(|_| is_valid);
            let digest = values.as_ref().map(|values| {
                let seed = values.unusual.map_or(0, xxh3_64);
                values.all.iter().fold(seed, |seed, it| xxh3_64_with_seed(it, seed))
            });
            let (body, old_body) = (record.section(digest), old.body(id));
            let is_plain = values.as_ref().is_none_or(|it| it.unusual.is_none());
            let values = values.as_ref().map_or(&[][..], |it| &it.all);
            let update = Update { definition, field, document, old_body, values, is_plain };
            if digest == old.digest(id) {
                body.extend_from_slice(old_body);
            } else if index.update(&update, body).is_err() {
                index.remove(document, old_body);
                is_valid = false;
            }
            if !is_valid {
                failure.get_or_insert(Failure { field: id, is_too_large });
            }
        }
        (record.finish(), failure)
    }

    fn remove_fields(&mut self, number: u32, record: &Record) {
        for (id, field) in self.fields.iter_mut().enumerate() {
            field.remove(number, record.body(id));
        }
    }

    fn measure_fields(&mut self) {
        let contents: usize = self.fields.iter().map(FieldIndex::bytes).sum();
        self.field_bytes = heap::buffer(&self.fields) + contents;
    }

    /// Whether the key has a document that is not hidden. It may be expired or invalid.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.find(key).is_some_and(|number| !self.is_hidden(&self.documents[number]))
    }

    /// Like [`Index::contains`], if the document was put with the present definition.
    pub fn is_current(&self, key: &[u8]) -> bool {
        let document = self.find(key).map(|number| &self.documents[number]);
        document.is_some_and(|it| !self.is_hidden(it) && it.record.fields() == self.fields.len())
    }

    /// Changes when a document expires. An unknown key is ignored.
    pub fn set_deadline(&mut self, key: &[u8], deadline: Option<u64>) {
        if let Some(number) = self.find(key) {
            self.documents[number].deadline = deadline.unwrap_or(u64::MAX);
        }
    }

    /// Removes a document. An unknown key is ignored.
    pub fn remove(&mut self, key: &[u8]) {
        if let Some(number) = self.find(key) {
            self.remove_number(number);
        }
    }

    /// Removes a document if it is invalid, so that it no longer counts as a failure.
    pub fn remove_if_invalid(&mut self, key: &[u8]) {
        if let Some(number) = self.find(key).filter(|it| !self.documents[*it].is_valid) {
            self.remove_number(number);
        }
    }

    fn remove_number(&mut self, number: u32) {
        self.valid_record_bytes -= self.documents[number].valid_bytes();
        let key_of = |it| self.documents[it].record.key();
        self.by_key.remove(Name::hashed(key_of(number)), number, key_of);
        let record = std::mem::take(&mut self.documents[number].record);
        self.documents.remove(number);
        self.remove_fields(number, &record);
        self.record_bytes -= heap::allocation(record.as_bytes().len());
        if self.len() == 0 {
            (self.fields, self.cleared) = (Vec::new(), Vec::new());
        }
        self.measure_fields();
    }

    /// Hides the documents of a group at once. [`Index::sweep`] frees their memory.
    pub fn clear_group(&mut self, group: u16) {
        if self.len() == 0 {
            return;
        }
        self.generation += 1;
        self.sweep_page = 0;
        match self.cleared.binary_search_by_key(&group, |it| it.0) {
            Ok(at) => self.cleared[at].1 = self.generation,
            Err(at) => self.cleared.insert(at, (group, self.generation)),
        }
    }

    /// Removes a bounded number of hidden documents, and returns whether more may be left.
    pub fn sweep(&mut self) -> bool {
        if self.cleared.is_empty() {
            return false;
        }
        let bytes_before = self.record_bytes;
        for _ in 0..SWEEP_PAGES_MAX {
            for number in numbers(self.sweep_page, self.documents().used(self.sweep_page)) {
                if bytes_before - self.record_bytes >= SWEEP_BYTES_MAX {
                    return true;
                }
                if self.is_hidden(&self.documents[number]) {
                    self.remove_number(number);
                }
            }
            self.sweep_page += 1;
        }
        if self.sweep_page >= self.documents().page_count() {
            self.cleared = Vec::new();
        }
        !self.cleared.is_empty()
    }

    /// Continues a pass of compaction, which may reduce [`Index::bytes`]. It breaks when the
    /// compactor's step is over, and otherwise leaves the cursor at the start for another index.
    pub fn compact(
        &mut self,
        cursor: &mut IndexCursor,
        compactor: &mut Compactor,
    ) -> ControlFlow<()> {
        let mut walk = Walk::new(cursor, compactor);
        walk.vec(&mut self.cleared);
        let flow = walk.parts(3, |walk, part| match part {
            0 => self.by_key.compact(walk),
            1 => self.documents.compact(walk, |walk, document| {
                document.record.compact(walk);
                Flow::Continue(())
            }),
            _ => walk.table(&mut self.fields, |walk, field| field.compact(walk)),
        });
        self.measure_fields();
        flow
    }

    /// The memory that the index has allocated.
    pub fn bytes(&self) -> usize {
        let tables = self.documents.bytes() + self.by_key.bytes() + heap::buffer(&self.cleared);
        tables + self.record_bytes + self.field_bytes
    }

    /// About the memory that removing all valid documents would free. It is 0 if there are none.
    pub fn valid_bytes(&self) -> usize {
        if self.valid_record_bytes == 0 { 0 } else { self.valid_record_bytes + self.field_bytes }
    }

    /// The typical growth of [`Index::bytes`] for a new document of this size.
    pub fn estimate(&self, key_bytes: usize, value_bytes: usize) -> usize {
        let (mut fixed, mut other_bytes, mut has_terms) = (64 + key_bytes, value_bytes, false);
        for field in self.definition.fields.iter().filter(|field| !field.no_index) {
            fixed += 48;
            has_terms |= field.has_terms();
            if let FieldKind::Vector(shape) = field.kind {
                let signs =
                    if shape.is_approximate() { sign_row_bytes(shape.dimensions) } else { 0 };
                fixed += (shape.dimensions + signs).min(value_bytes);
                other_bytes = other_bytes.saturating_sub(shape.dimensions * shape.element.bytes());
            }
        }
        // A known term takes about as much in the index as in the value.
        fixed + if has_terms { other_bytes } else { 0 }
    }

    /// What a large document may need beyond [`Index::estimate`] if all of its terms are new, and
    /// if several fields index the same value.
    pub fn excess_estimate(&self, value_bytes: usize) -> usize {
        let value_bytes = value_bytes.saturating_sub(self.vector_value_bytes);
        if value_bytes <= SMALL_WRITE_BYTES_MAX {
            return 0;
        }
        let bytes = value_bytes.saturating_mul(self.term_copies).min(INDEXED_BYTES_MAX);
        let terms = (bytes / NEW_TERM_VALUE_BYTES).min(ENTRIES_MAX);
        terms * NEW_TERM_BYTES + bytes.saturating_sub(value_bytes)
    }

    /// The number of documents, including hidden, expired and invalid ones.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<u32> {
        self.by_key.find(Name::hashed(key), |it| self.documents[it].record.key()).next()
    }

    pub(crate) fn documents(&self) -> &Column<Document> {
        self.documents.column()
    }

    #[inline]
    pub(crate) fn is_hidden(&self, document: &Document) -> bool {
        let found = self.cleared.binary_search_by_key(&document.group, |it| it.0);
        found.is_ok_and(|at| document.generation < self.cleared[at].1)
    }

    pub(crate) fn fields(&self) -> &[FieldIndex] {
        &self.fields
    }

    pub(crate) fn field(&self, id: FieldId) -> &FieldIndex {
        self.fields.get(id).unwrap_or(&FieldIndex::Unindexed)
    }

    pub(crate) fn add_statistics(&self, sum: &mut Statistics) {
        sum.bytes += self.bytes() as u64;
        for field in &self.fields {
            match field {
                FieldIndex::Text { terms, .. } | FieldIndex::Tag { terms, .. } => {
                    sum.terms += terms.len() as u64;
                    sum.records += terms.posting_count() as u64;
                }
                FieldIndex::Vector(vectors, _) => sum.vector_bytes += vectors.bytes() as u64,
                _ => {}
            }
        }
    }
}
