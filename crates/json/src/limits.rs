//! Limits of documents and paths.

/// Most levels of arrays and objects. `serde_json` has the same limit.
pub(crate) const DEPTH_MAX: usize = 127;
/// Longest path.
pub(crate) const PATH_BYTES_MAX: usize = 4096;
/// Most levels of filters and parentheses in a path.
pub(crate) const FILTER_DEPTH_MAX: usize = 32;
/// Longest regular expression, …
pub(crate) const PATTERN_TEXT_BYTES_MAX: usize = 256;
/// … and the most memory of its automaton.
pub(crate) const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The work of compiling one of its states or bytes.
pub(crate) const PATTERN_STATE_WORK: usize = 256;
/// The work of ignoring the case in a class, which may have all characters.
pub(crate) const PATTERN_CLASS_WORK: usize = 4 << 20;
/// Each byte of a searched text counts once for so many states, few of which are usually active.
pub(crate) const PATTERN_STATES_PER_WORK: usize = 4;
/// The compiled expressions that the evaluation of a path keeps.
pub(crate) const PATTERNS_KEPT_MAX: usize = 4;
/// Most values that a path matches.
pub(crate) const MATCHES_MAX: usize = 1_000_000;
/// Longest text. Tables of members and edits store offsets in 32 bits.
pub(crate) const TEXT_BYTES_MAX: usize = 2 << 30;

/// The work that any command may do, in bytes that it skips over.
pub(crate) const WORK_BYTES: usize = 32 << 20;
/// A command may also skip over each of its documents this many times.
pub(crate) const WORK_PASSES: usize = 64;
/// Copying this many bytes costs as much as skipping over one.
pub(crate) const COPIED_PER_SKIPPED: usize = 8;
/// Visiting a value or testing a condition counts as this many bytes.
pub(crate) const VISIT_BYTES: usize = 8;

/// Up to this many members of an object are compared with each other, and more are sorted.
pub(crate) const FEW_MEMBERS: usize = 16;

/// Most matches that a command stores. It finds further ones again whenever it visits them.
pub(crate) const KEPT_MATCHES_MAX: usize = 4096;
/// Text up to this length is parsed or built at once. Longer text is measured first.
pub(crate) const UNMEASURED_BYTES_MAX: usize = 32 * 1024;
/// The same for the number of replaced ranges, …
pub(crate) const UNMEASURED_RANGES_MAX: usize = 2048;
/// … and for the members of an object that are sorted by name.
pub(crate) const UNMEASURED_MEMBERS_MAX: usize = 64;
/// The first buffer of a result.
pub(crate) const FIRST_BUFFER_BYTES: usize = 64;
/// Unused bytes behind the text of a document, so that it can get a header without a new buffer.
pub(crate) const SPARE_BYTES: usize = 16;
/// A stored document has fewer spare bytes than this part of its length.
pub(crate) const OUTGROWN_PART: usize = 8;

/// This much of an array or object is scanned before a mark is looked for.
pub(crate) const UNMARKED_BYTES: usize = 256;
/// Deeper arrays and objects get no marks. Each level above may scan their start once more.
pub(crate) const MARKED_DEPTH_MAX: usize = 6;
/// This many elements of an array are skipped one by one.
pub(crate) const UNMARKED_ELEMENTS: usize = 8;
