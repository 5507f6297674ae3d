//! Bounds of the memory pool: overdrafts, eviction, and large values outside of the shards.

/// Memory for an incoming value is claimed in steps of at most this size, before that part is read.
pub const INCOMING_STEP_BYTES: usize = 256 * 1024;
/// Interval at which memory outside the engine is measured while the node's memory use changes.
pub const OVERHEAD_SAMPLE_MS: u64 = 50;
/// It counts as changing if two samples differ by more than this part of the memory limit.
pub(crate) const OVERHEAD_CHANGE_PART: u64 = 1024;
/// Overhead is also sampled that often while resident memory is within this part of the limit.
pub(crate) const OVERHEAD_NEAR_LIMIT_PART: u64 = 4;
/// If overhead counts, background threads return their unused memory this long after such a change.
pub(crate) const OVERHEAD_SETTLED_MS: u64 = 1000;

const _: () = assert!(INCOMING_STEP_BYTES > crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN);

/// A block of the heap returns to the system as it is freed if it has this part of the limit, …
pub(crate) const DISCARDED_BLOCK_PART: u64 = 64;
/// … and at least this size. From this size on, a zeroed block is not resident until it is used.
pub(crate) const DISCARDED_BLOCK_BYTES_MIN: usize = 1024 * 1024;

/// How long a worker must be nearly idle before it returns memory to the system.
pub const UPKEEP_REST_MS: u64 = 1000;
/// Batches per maintenance round up to which a worker counts as idle.
pub const UPKEEP_REST_BATCHES: u64 = 2;
/// Compaction runs for this long before it looks at the node's memory again.
pub const COMPACTION_SLICE_NANOS: u64 = 1_000_000;
/// While a node has dictionaries, it checks their age and its disk at this interval.
pub const TRAINING_CHECK_MS: u64 = 1000;
/// After a survey of the values or a training, the thread pauses this many times as long, …
pub const TRAINING_PAUSE_FACTOR: u64 = 200;
/// … and at most this long.
pub const TRAINING_PAUSE_MS_MAX: u64 = 1000;
/// Compression may let the data grow until a snapshot takes this much of the node's disk, which
/// must hold two of them and the log.
pub const SNAPSHOT_DISK_PERCENT: u64 = 36;
/// After collections, indexes or tables of clients have changed, memory is checked this often, …
pub const COMPACTION_CHECK_MS: u64 = 100;
/// … and this many times.
pub const COMPACTION_CHECKS: u32 = 10;
/// What Raft and the links to other nodes add to an idle process. It cannot be measured, because
/// data may arrive while the node joins.
pub const CLUSTER_IDLE_BYTES: u64 = 9 * 1024 * 1024;

/// How often a command about connections or the node copies names and sources in its arguments.
pub(crate) const NAME_COPIES: usize = 4;
/// The same for arguments that it reads as text, and may quote in an error. An invalid byte becomes
/// a character of three bytes.
pub(crate) const TEXT_COPIES: usize = 3 * NAME_COPIES;
/// What each of these arguments takes in lists and tables.
pub(crate) const WORD_BYTES: usize = 320;
/// Longest pattern of KEYS and SCAN, which is copied for each node.
pub(crate) const PATTERN_BYTES_MAX: usize = 1024 * 1024;
