//! The limits of definitions, requests and results.

/// The fields of one index.
pub(crate) const FIELDS_MAX: usize = 256;
/// The elements of one vector.
pub(crate) const DIMENSIONS_MAX: usize = 32_768;
/// The canonical text of one definition.
pub(crate) const DEFINITION_BYTES_MAX: usize = 256 << 10;

/// A longer word is handed to the index in its buffer, so that it is never in memory twice.
pub(crate) const COPIED_TERM_BYTES_MAX: usize = 64 << 10;

/// A query, including the text that its parameters insert.
pub(crate) const QUERY_BYTES_MAX: usize = 1 << 20;
/// The nesting of a query or an expression.
pub(crate) const DEPTH_MAX: usize = 64;
/// The words and conditions of a query. A list of exact tags counts as one.
pub(crate) const CONDITIONS_MAX: usize = 4096;
/// The tags of a query, and its keys in INKEYS. Every step looks all of them up.
pub(crate) const LISTED_MAX: usize = 10_000;
/// The vectors of a query.
pub(crate) const PROBES_MAX: usize = 16;

/// The rows that a request returns, skips or aggregates.
pub(crate) const ROWS_MAX: usize = 1_000_000;
/// The keys that each node returns for one round of FT.DROPINDEX with DD.
pub const KEYS_PER_NODE_MAX: usize = 1000;
/// The rows of FT.SEARCH without LIMIT, and of SORTBY in FT.AGGREGATE without LIMIT or MAX.
pub(crate) const DEFAULT_ROWS: usize = 10;
/// The rows in each reply of a cursor without COUNT.
pub(crate) const DEFAULT_CURSOR_ROWS: usize = 1000;
/// The rows of a result that count as accesses.
pub(crate) const ACCESSES_MAX: usize = 256;
/// The named values of a row.
pub(crate) const COLUMNS_MAX: usize = 1024;
/// The name of such a value, which a reply repeats in every row.
pub(crate) const NAME_BYTES_MAX: usize = 4096;
/// How often a row may contain the same field of a hash, or the text of its JSON document.
pub(crate) const COPIES_MAX: usize = 8;
/// The time for which an unused cursor is kept.
pub(crate) const CURSOR_IDLE_MS_MAX: u64 = 300_000;

/// The steps of an aggregation.
pub(crate) const STAGES_MAX: usize = 256;
/// An expression, including the text that its parameters insert.
pub(crate) const EXPRESSION_BYTES_MAX: usize = 64 << 10;
/// The operands of an expression. Evaluation recurses at most this deep.
pub(crate) const OPERANDS_MAX: usize = 256;
/// A string that `format` produces.
pub(crate) const FORMATTED_BYTES_MAX: usize = 1 << 20;
/// The format of `timefmt`.
pub(crate) const TIME_FORMAT_BYTES_MAX: usize = 1024;
/// The parts that `split` produces, and the groups that one row belongs to.
pub(crate) const PARTS_MAX: usize = 1024;
/// The values that RANDOM_SAMPLE returns.
pub(crate) const SAMPLE_MAX: usize = 1000;
/// The bytes of rows that one step merges, encodes or decodes, unless a single row is larger.
pub(crate) const STEP_BYTES: usize = 32 << 10;
/// The rows that a queue keeps in one allocation.
pub(crate) const CHUNK_ROWS: usize = 64;

/// The part of a client's text that an error repeats.
pub(crate) const QUOTED_BYTES_MAX: usize = 128;

/// The rows of each ranking in FT.HYBRID, which are combined in one step.
pub(crate) const HYBRID_WINDOW_MAX: usize = 2000;
/// The characters of a fuzzy or wildcard term, each of which is compared with those of every term.
pub(crate) const PATTERN_CHARS_MAX: usize = 256;
/// The edits of a fuzzy term.
pub(crate) const EDITS_MAX: usize = 3;
/// The distinct values of a reducer that one row carries to the client's node.
pub(crate) const PARTIAL_VALUES_MAX: usize = 256;
