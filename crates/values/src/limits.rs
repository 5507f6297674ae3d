//! Limits of collections in memory. Unit tests use small ones, so that everything splits and joins.

/// Longest packed run of a small collection. A set, sorted set or hash with few elements may be
/// longer; see [`Packed::fits`](crate::Packed::fits).
pub const PACKED_BYTES_MAX: usize = 2048;
/// Most elements of a small collection.
pub const PACKED_ELEMENTS_MAX: usize = 512;
/// A set, sorted set or hash with at most this many elements may be longer. A list gains nothing by
/// that, since its leaves are full.
pub(crate) const PACKED_FEW_ELEMENTS_MAX: usize = 128;
/// Longest packed run of such a collection.
pub(crate) const PACKED_FEW_BYTES_MAX: usize = 8192;

/// From this number on, elements are added or removed in bulk.
pub(crate) const BULK_ELEMENTS_MIN: usize = if cfg!(test) { 3 } else { 16 };
/// Elements that are added in bulk are divided among leaves in pieces of about this size.
pub(crate) const BULK_PIECE_BYTES: usize = if cfg!(test) { 300 } else { 32 * 1024 };
/// Filtering this many elements of a sequence costs about as much as removing one by a search.
pub(crate) const FILTERED_PER_SEARCH: usize = if cfg!(test) { 4 } else { 12 };
/// Number of searches whose cache misses overlap.
pub(crate) const SEARCHES_TOGETHER_MAX: usize = 16;

/// Spare bytes of a temporary buffer, so that a usual change needs no second allocation.
pub(crate) const SPARE_BYTES: usize = 128;

/// A document that moves to a new buffer gets one spare byte for so many of its own.
pub(crate) const TEXT_SPARE_PART: usize = 32;

/// Most bytes of short elements in one leaf. With its header, a full leaf takes 1 KiB.
pub(crate) const LEAF_BYTES_MAX: usize = if cfg!(test) { 64 } else { 1006 };
/// Most bytes in a leaf whose elements are searched one by one: 512 with its header.
pub(crate) const SEARCHED_LEAF_BYTES_MAX: usize = if cfg!(test) { 64 } else { 494 };
/// Average size from which elements are long. The allocator adds up to a quarter to a size,
/// so long elements share larger leaves, which they can fill up to a size class.
pub(crate) const LONG_ELEMENT_BYTES: usize = if cfg!(test) { 12 } else { 128 };
/// Most elements in such a leaf. A full leaf wastes less than one of them.
pub(crate) const LONG_LEAF_ELEMENTS_MAX: usize = 16;
/// Most memory of such a leaf, unless it has a single element. A change may copy all of it.
pub(crate) const LONG_LEAF_BYTES_MAX: usize = if cfg!(test) { 512 } else { 64 * 1024 };
/// The same where elements are searched, and changes mostly hit leaves that are not in the cache.
pub(crate) const SEARCHED_LONG_LEAF_BYTES_MAX: usize = if cfg!(test) { 256 } else { 8 * 1024 };
/// Most leaves in a chunk, and most chunks in one of the next level.
pub(crate) const CHUNK_ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 128 };
/// A subtree that clones share counts as one more freed part for each so many of its bytes.
pub(crate) const SHARED_PART_BYTES: usize = 16 * 1024;
/// A step of compaction ends after visiting this many allocations, …
pub(crate) const COMPACT_STEP_PARTS: usize = if cfg!(test) { 7 } else { 1024 };
/// … or after copying this many bytes.
pub(crate) const COMPACT_STEP_BYTES: usize = 128 * 1024;
/// Most levels of chunks. Neighbours that are small are joined, so a chunk has a third of its
/// entries on average.
pub(crate) const HEIGHT_MAX: usize = if cfg!(test) { 32 } else { 18 };

const _: () = assert!(PACKED_ELEMENTS_MAX <= PACKED_BYTES_MAX);
const _: () = assert!(LEAF_BYTES_MAX <= PACKED_BYTES_MAX, "a packed run becomes at least one leaf");
const _: () = assert!(LONG_LEAF_BYTES_MAX / 4 <= u16::MAX as usize, "spare bytes have 16 bits");
const _: () = assert!(CHUNK_ENTRIES_MAX >= 4, "halves of a chunk have at least two entries");
const _: () = assert!(CHUNK_ENTRIES_MAX.is_power_of_two(), "steps of a path are whole bits");

/// A document of this length has an outline.
pub(crate) const OUTLINED_BYTES_MIN: usize = 8 * 1024;
/// The least distance of its marks, …
pub(crate) const MARK_SPACING_BYTES_MIN: usize = 2 * 1024;
/// … and their largest number.
pub(crate) const MARKS_MAX: usize = 1024;
/// An edit with more replacements removes all marks instead of moving them.
pub(crate) const MARKED_REPLACEMENTS_MAX: usize = 16;
