//! Sizes of an index's containers and of its maintenance steps.

/// Most items in a chunk of a sorted set, which an insertion has to move.
pub(super) const CHUNK_ITEMS_MAX: usize = 256;
/// A hash is usually within this many items of its expected place in a chunk.
pub(super) const GUESS_ITEMS: usize = 8;
/// Entries in a page of a column: one for each bit of a word.
pub(crate) const PAGE_LEN: usize = u64::BITS as usize;
/// Most pages of documents that one step of a sweep visits.
pub(super) const SWEEP_PAGES_MAX: usize = 64;
/// A step of a sweep ends once it has removed records of this total size.
pub(super) const SWEEP_BYTES_MAX: usize = 16 << 10;
/// A document whose indexed values are larger in total is left out. This keeps the offsets in its
/// record within 32 bits.
pub(super) const INDEXED_BYTES_MAX: usize = 256 << 20;
/// A document with more words, tags and other values is left out, since indexing them holds the
/// shard's lock and cannot be refused for lack of memory.
pub(super) const ENTRIES_MAX: usize = 100_000;
/// A write of up to this many bytes reserves memory only for the typical growth of an index.
pub(super) const SMALL_WRITE_BYTES_MAX: usize = 4 << 10;
/// The bytes of a document for each new term, if it consists of short IDs.
pub(super) const NEW_TERM_VALUE_BYTES: usize = 8;
/// The memory of such a term, including its part of the record and of temporary lists.
pub(super) const NEW_TERM_BYTES: usize = 104;
