//! Limits of a query's steps. Work is measured in the time that scanning one byte of a code takes.

/// A step ends with the document at which it has done this much work.
pub(super) const STEP_WORK: usize = 512 << 10;
/// The work of looking at a document, a term or a condition.
pub(super) const VISIT_WORK: usize = 64;
/// The work of finding a term or a key.
pub(super) const LOOKUP_WORK: usize = 512;
/// The work of reading a stored value or keeping a row, apart from its size.
pub(super) const READ_WORK: usize = 2048;
/// The work of parsing a byte of JSON or of a vector.
pub(super) const PARSE_WORK: usize = 4;

/// Pages of documents for which a condition is evaluated at once.
pub(super) const WINDOW_PAGES: usize = 64;
/// A range tests up to this many candidates of a page one by one, instead of the whole page.
pub(super) const SPARSE_CANDIDATES_MAX: u32 = 16;
/// How many candidates ahead of the current one a scan prefetches.
pub(super) const PREFETCH_DISTANCE: usize = 8;
/// How much of such a candidate's record is prefetched.
pub(super) const PREFETCH_RECORD_BYTES: usize = 256;
/// The candidates of a window whose entries are prefetched before its scan.
pub(super) const PREFETCH_DOCUMENTS_MAX: usize = 128;
/// Most terms that are listed for a query's patterns. Beyond it, each document is tested.
pub(super) const EXPANSIONS_MAX: usize = 1024;
/// The work of a step that tests terms against patterns.
pub(super) const EXPANSION_STEP_WORK: usize = 4 * STEP_WORK;
/// A step that tests only new terms may be this much longer, since the query advances only once
/// all of its patterns have caught up with the writes.
pub(super) const CATCH_UP_STEPS: usize = 8;
/// The most work of testing one term against a wildcard.
pub(super) const TERM_WORK_MAX: usize = 1 << 20;
/// Searching a term's postings for one document costs as much as reading this many of them.
pub(super) const POSTINGS_PER_SEARCH: usize = 32;
/// Few candidates are tested by their records if a field has at most this many terms on average.
pub(super) const SHORT_FIELD_TERMS_MAX: usize = 64;
/// From this many words on, a query counts all of them in one pass over a document.
pub(super) const TABLE_WORDS_MIN: usize = 8;
/// The size of the bitmap with which that pass skips other terms.
pub(super) const WORD_FILTER_BITS: usize = 8192;
/// A document's field with so many bytes of term numbers is turned into bitmaps …
pub(super) const LONG_FIELD_BYTES_MIN: usize = 4096;
/// … after this many passes over such fields, …
pub(super) const LONG_FIELD_PASSES_MAX: usize = 6;
/// … which takes this much work for each byte.
pub(super) const SORT_WORK: usize = 16;
/// An aggregation remembers this many texts, so that it need not read their documents, …
pub(super) const KNOWN_TEXTS_MAX: usize = 1024;
/// … if they are at most this long.
pub(super) const KNOWN_TEXT_BYTES_MAX: usize = 128;

/// A request for more rows loads them as it finds them, without a shortlist.
pub(super) const SHORTLIST_ROWS_MAX: usize = 2048;
/// An approximate search tests this many matches exactly, before it skips distant ones.
pub(super) const EXACT_VECTORS: usize = 512;
/// Most vectors whose exact distances are postponed. Further ones are calculated at once.
pub(super) const POSTPONED_MAX: usize = 16 << 10;
/// Most rows that one step moves into the result. They are not in the order of their allocation, so
/// each of the last ones can empty a page, which costs the allocator a system call.
pub(super) const DRAIN_ROWS_MAX: usize = 64;
