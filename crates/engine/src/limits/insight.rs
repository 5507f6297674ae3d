//! The limits of the statistics by prefix and of the miss-ratio curve.

// Prefixes.

/// Most entries of `insight.prefixes`.
pub const CONFIGURED_PREFIXES_MAX: usize = 64;
/// Only this many bytes of a key determine its prefix.
pub const PREFIX_BYTES_MAX: usize = 64;
/// Segments of a key that a prefix keeps.
pub const PREFIX_SEGMENTS_MAX: usize = 3;
/// A segment with more values than this becomes `*`.
pub const SEGMENT_VALUES_MAX: usize = 32;
/// The same for the first of several segments, which often names an application or a table.
/// Its largest values keep their names.
pub const NAMESPACES_MAX: usize = 128;
/// More first segments than this that begin alike, such as `tenant1:` and `tenant2:`, share a row.
pub const FAMILY_VALUES_MAX: usize = 16;
/// The example key of a prefix is truncated to this length.
pub const EXAMPLE_BYTES_MAX: usize = 96;
/// Most bytes that a user sees of an example beyond its prefix, since identifiers can be secrets.
pub const EXAMPLE_REVEALED_BYTES_MAX: usize = 4;
/// Most prefixes in a node's report. The smallest ones are summed up in one further row.
pub const PREFIX_ROWS_MAX: usize = 256;
/// Most prefixes of a database that are counted, apart from configured ones.
pub const TABLE_ROWS_MAX: usize = 2 * PREFIX_ROWS_MAX;

// The walk over all keys.

/// Number of largest keys that are reported for each database.
pub const LARGEST_KEYS_MAX: usize = 20;
/// Their names are truncated to this length.
pub const LARGEST_NAME_BYTES_MAX: usize = 256;
/// Keys that a walk visits under one lock.
pub const WALK_STEP_KEYS: usize = 512;
/// CPU time that a walk uses without a pause.
pub const WALK_BURST_MS: u64 = 3;
/// Interval of the walks that nobody has requested.
pub const WALK_INTERVAL_MS: u64 = 10 * 60 * 1000;
/// Percentage of a core that a walk uses, …
pub const WALK_CPU_PERCENT: u64 = 1;
/// … and that a refresh uses.
pub const REFRESH_CPU_PERCENT: u64 = 10;
/// A walk is out of date when the number or memory of the keys has changed by more than this part.
pub const WALK_DRIFT_PART: u64 = 4;
/// It is then repeated after this many times its duration, …
pub const WALK_REST_FACTOR: u64 = 10;
/// … and at least this long.
pub const WALK_REST_MS_MIN: u64 = 2000;

// Traffic.

/// One in this many operations is sampled.
pub const TRAFFIC_INTERVAL: u32 = 64;
/// Samples that the shards of a database buffer together. A full buffer halves its sampling rate.
pub const TRAFFIC_SAMPLES_MAX: usize = 2048;
/// Most of them in one shard, and so in a pinned database.
pub const SHARD_SAMPLES_MAX: usize = 512;
/// Traffic is reported for the current and the previous period of this length.
pub const TRAFFIC_PERIOD_MS: u64 = 5 * 60 * 1000;
/// Fewest samples from which a ratio is reported. They give about ±5 percentage points.
pub const RATIO_SAMPLES_MIN: u64 = 400;
/// Smallest buffer of a shard, for samples and for events.
pub const SHARD_BUFFER_MIN: usize = 16;

// The miss-ratio curve.

/// Number of simulated sizes.
pub const SIZES: usize = 4;
/// The simulated sizes, as multiples of the current one.
pub const SCALES: [f64; SIZES] = [0.5, 1.0, 2.0, 4.0];
/// Keys that the miniature of the current size should hold.
pub const MINIATURE_KEYS: u64 = 2048;
/// A small database gets one such key for this many bytes, which costs up to 4 % of its memory.
pub const BYTES_PER_MINIATURE_KEY: u64 = 16 * 1024;
/// A database that is too small for this many has no curve.
pub const MINIATURE_KEYS_MIN: u64 = 128;
/// All miniatures together hold at most this many times those keys. Then the sample is thinned.
pub const SIMULATED_KEYS_FACTOR: usize = 6;
/// Events that the shards of a database buffer together. Further ones are dropped and counted.
pub const EVENTS_MAX: usize = 4096;
/// Shortest interval at which the buffers are emptied, …
pub const COLLECT_MS_MIN: u64 = 2;
/// … and the longest.
pub const COLLECT_MS_MAX: u64 = 250;
