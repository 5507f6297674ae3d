//! The limits of the engine.

pub mod commands;
pub mod compression;
pub mod insight;
pub mod scale;

use crabcache_protocol::limits::{KEY_BYTES_MAX, SHARED_VALUE_BYTES_MIN, VALUE_BYTES_MAX};

// Cost of a single command in the engine.

/// Largest table of LCS, in cells of one bit (Redis: four bytes each, up to `proto-max-bulk-len`).
/// It also bounds the time: a cell takes a few nanoseconds of one worker, without a lock.
pub const LCS_CELLS_MAX: usize = VALUE_BYTES_MAX / 4;
/// Most steps for matching a channel or setting against a pattern. More count as no match.
pub const GLOB_STEPS_MAX: usize = 1024 * 1024;
/// Items that a walk visits while it holds a lock. SCAN and KEYS visit one leaf of the index.
pub const WALK_ITEMS_PER_LOCK: usize = 256;
/// Memory that a thread keeps for assembling small values. Larger ones get a buffer of their own.
pub const SCRATCH_BYTES_MAX: usize = 2 * SHARED_VALUE_BYTES_MIN;

const _: () = assert!(SHARED_VALUE_BYTES_MIN <= SCRATCH_BYTES_MAX);

// Steps of the engine. They are counted, so that none takes long however large a shard is.

/// Memory that is made resident ahead of its use, beyond the huge page in use, at most …
pub const ARENA_AHEAD_BYTES_MAX: usize = 2 * 1024 * 1024;
/// … and at most this part of the memory limit.
pub const ARENA_AHEAD_PART: u64 = 256;
/// Free blocks whose pages are returned to the system after each use of a shard.
pub const ARENA_TRIM_BLOCKS_MAX: usize = 8;
/// Items examined by a step of expiry or of cleaning.
pub const UPKEEP_ITEMS_MAX: usize = 256;
/// Parts of a removed large collection that are freed in one step.
pub const LARGE_PARTS_PER_STEP: usize = 256;
/// Fewest elements of a collection for which a command builds a temporary table, and the most that
/// all its tables have together. These take about 4 MiB.
pub(crate) const LOOKUP_TABLE_ELEMENTS: std::ops::RangeInclusive<usize> = 32..=64 * 1024;
/// Adding this many elements to such a table costs about as much as one search in a collection.
pub(crate) const LOOKUP_ELEMENTS_PER_SEARCH: usize = 4;
/// A pass of compaction moves at most this part of the large collections and search indexes, …
pub const COMPACT_MOVED_PART: u64 = 4;
/// … or this many bytes if that is more.
pub const COMPACT_MOVED_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Changes of large collections, search indexes and the tables of clients are reported in steps of
/// this size.
pub const TURNOVER_STEP_BYTES: u64 = 64 * 1024;
/// Results of PFCOUNT that a shard remembers, in 35 KB. With one more, it forgets all of them.
pub const SKETCH_COUNTS_KEPT: usize = 1536;
/// A command with this many keys prefetches them.
pub const PREFETCHED_KEYS_MIN: usize = 4;
/// Elements of a large collection that one step writes to a reply.
pub const LONG_STEP_ELEMENTS_MAX: usize = 2048;
/// Bytes of elements that RESTORE reads before it adds them to the new collection.
pub const RESTORE_STEP_BYTES: usize = 64 * 1024;
/// Memory that the value of a RESTORE may take while it is built: as much as its shard holds and
/// could borrow, within these bounds.
pub const RESTORE_MEMORY_MIN: u64 = 64 * 1024 * 1024;
/// The upper of these bounds.
pub const RESTORE_MEMORY_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Size of a change that describes a part of a large collection.
pub const LARGE_EXPORT_BYTES: usize = 8 * 1024;
/// Largest collection whose elements are written to the log or to a walk while its shard is locked.
pub const LARGE_AT_ONCE_BYTES_MAX: usize = 128 * 1024;
/// Large collections that a walk copies in steps when they appear behind its cursor. Further ones
/// are copied at once if they fit into half of [`WALK_FORWARD_BYTES_MAX`].
pub const WALK_ADDED_FEW: usize = 8;
/// Most such collections that a walk copies in steps; with more, it starts again.
pub const WALK_ADDED_MAX: usize = 1024;
/// Items examined by a step after the node's role for a group changed.
pub const ROLE_ITEMS_MAX: usize = 128;
/// Milliseconds before a replica looks again at a segment with items past their deadline whose
/// expiry the primary has not reported yet.
pub const REPLICA_EXPIRY_MS: u64 = 1000;
/// Blocks released by a maintenance step.
pub const UPKEEP_BLOCKS_MAX: usize = 4;
/// Index leaves examined by a step in total.
pub const STEP_LEAVES_MAX: usize = 2 * COMPACT_LEAVES_MAX;
/// Segments compared by a step that searches for one to clean.
pub const WEIGH_SEGMENTS_MAX: usize = 1024;
/// A step of the engine ends after examining this many live items (finishing what it began may take
/// as many again) …
pub const STEP_ITEMS_MAX: usize = 1024;
/// … or after moving this many bytes …
pub const STEP_BYTES_MAX: usize = 512 * 1024;
/// … or after passing this many bytes of dead items, at most a cache line for each.
pub const STEP_DEAD_BYTES_MAX: usize = 1024 * 1024;
/// Leaves examined by a step that empties a block of the index.
pub const COMPACT_LEAVES_MAX: usize = 1024;
/// Index blocks examined in search of the sparsest one.
pub const COMPACT_BLOCKS_MAX: usize = 1024;

// Work that a step does before it checks its progress: expiry, cleaning, and an eviction that
// searches both regions.
const _: () = assert!(
    2 * UPKEEP_ITEMS_MAX + ROLE_ITEMS_MAX + 3 * SECOND_CHANCES_MAX as usize <= STEP_ITEMS_MAX
);
const _: () = assert!(KEY_BYTES_MAX + SHARED_VALUE_BYTES_MIN <= STEP_BYTES_MAX / 8);

/// A client may take this many times the bytes that it leaves free in a table of clients, …
pub const CLIENT_TABLE_TIMES: u64 = 2;
/// … this many while they fit, …
pub const CLIENT_TABLE_SMALL_BYTES: usize = 32 * 1024;
/// … and this many in any case, which is about the cost of its connection.
pub const CLIENT_TABLE_BYTES_MIN: usize = 4 * 1024;
/// Connections may take this much memory beside the limit.
pub(crate) const CONNECTIONS_UNCOUNTED_BYTES: u64 = 8 * 1024 * 1024;
/// Memory that a watched key is counted with, besides its name.
pub const WATCHED_KEY_BYTES: usize = 144;

// Workers and sessions.

/// Longest wait for a shard by a thread that must not block, once per long command.
pub const SHARD_TRY_LOCK_MS_MAX: u64 = 5;
/// How often a worker tries the lock of a shard whose records it collects.
pub const SHARD_SPINS_MAX: u32 = 256;
/// Longest string that counts as a lock or counter if NX or a counting command has written it.
pub const STATE_STRING_BYTES_MAX: usize = 64;

// Recording of the log in the engine.

/// A frame of the log ends with the command that makes it this long.
pub const LOG_FRAME_BYTES: usize = 64 * 1024;
/// Interval at which a group's expiry is recorded.
pub const LOG_EXPIRED_MS: u64 = 1000;
/// What a large collection counts while it waits for a log that is not behind.
pub const LOG_POSTPONED_BYTES: u64 = 4 * 1024 * 1024;
/// Memory that a shard keeps for its next records.
pub const LOG_PIECE_KEPT_BYTES_MAX: usize = 256 * 1024;
/// The records of several shards are merged into one piece if each shard has at most this much, …
pub(crate) const LOG_SMALL_PIECE_BYTES_MAX: usize = 4 * 1024;
/// … up to this size. A lagging group retains whole pieces, including the records of other groups.
pub(crate) const LOG_MERGED_BYTES_MAX: usize = 16 * 1024;
/// Changes that wait for the next step of a walk; with more, the walk starts again.
pub const WALK_FORWARD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A walk passes on a document or filter of this size without a copy.
pub const WALK_SHARED_BYTES_MIN: usize = 1 << 20;
/// While large collections are copied, changes may take one in so many of their bytes, if that is
/// more: those of the collections themselves wait until they are complete.
pub const WALK_HELD_PART: usize = 16;

const _: () = assert!(LOG_FRAME_BYTES <= LOG_PIECE_KEPT_BYTES_MAX);

// The log's thread.

/// How far the time of a command may be behind that of its record, which others had moved on.
pub const REPLAY_LATE_MS: u64 = 1000;
/// Payloads from this length on are shared with the log instead of copied into it.
pub const LOG_SPLICE_BYTES_MIN: usize = 64 * 1024;
/// A record refers to stored data only if that saves this many bytes. Repeating fewer costs less
/// than the lookups of a replica.
pub const SHORT_EFFECT_SAVING_BYTES_MIN: usize = 48;
/// Items of a flushed group that one step frees, rounded up to whole index leaves.
pub const CLEAR_ITEMS_PER_LOCK: usize = 256;
/// A replica decodes this many short effects of a record before it locks the shard.
pub const DECODED_SHORT_EFFECTS_MAX: usize = 4096;
/// Items of a group that a digest covers while a lock is held.
pub const DIGEST_ITEMS_PER_LOCK: usize = 512;

// Bounds of what answers and commands of clients take while they wait, all connections together.

/// Keys of a long MGET that are looked at in a further step of its answer.
pub const LONG_STEP_KEYS_MAX: usize = 16 * 1024;
/// Memory for the names of an answer to KEYS is taken in pieces of this size.
pub const NAMES_PIECE_BYTES: usize = 64 * 1024;

// Bounds of replication and of a node's role in a cluster.

/// A node reports the shares of pinned databases in steps of this part of its limit. A primary
/// ignores a report that is less than two of its own steps below its own share.
pub const SHARE_STEP_PART: u64 = 64;

// A node gets an overdraft back from other nodes, and can load what it has got back.
const _: () = assert!(cluster::replication::RESTORE_OVERDRAFT_PART < OVERDRAFT_PART);

// Bounds of the memory pool: overdrafts, eviction, and large values outside of the shards.

/// Values outside of the shards may take this part of the memory limit. A single value may take all
/// of it.
pub const LOOSE_PART: u64 = 2;
/// Requests in flight may take this part of the memory limit beside it, …
pub const TRANSIENT_PART: u64 = 8;
/// … or this much, if that is more. The rest counts against the limit.
pub const TRANSIENT_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// A value above this part of the limit is refused when it begins to arrive, if it cannot fit.
pub const FORESEEN_VALUE_PART: u64 = 4;
/// In a cluster, a document or filter may take this part of the limit. Two copies of it fit into
/// what a node evicts for requests.
pub const COPIED_VALUE_PART: u64 = 4;
/// A command may allocate this much without a reservation, and reserves at least as much at a time.
pub const WORKING_STEP_BYTES: usize = 256 * 1024;
/// Pages of dropped large values that are retained for the next ones, at most …
pub const RETAINED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// … and at most this part of the memory limit, as far as it is free.
pub const RETAINED_PART: u64 = 16;
/// Space for values larger than this part of the limit is made before their shard is locked.
pub const RESERVATION_PART: u64 = 128;
/// From this length on, APPEND and SETRANGE assemble the new value before they lock the shard.
pub const CHANGE_AHEAD_BYTES_MIN: usize = 256 * 1024;
/// A large string and its copy must leave this part of the limit to other keys.
pub const COPY_LEAVES_PART: u64 = 8;
/// Where nothing can be evicted, changes of TTLs may exceed the limit by this part of it, the
/// overdraft. Scripts that first remove data begin until half of it is used. Scripts and
/// transactions that have written may use all of it, and the headroom beyond it.
pub const OVERDRAFT_PART: u64 = 8;
/// A standby cluster's nodes may exceed their limit by this part of it. The same keys take slightly
/// different amounts of memory in two clusters, so an equal standby would otherwise evict some.
pub const STANDBY_EXTRA_PART: u64 = 32;
/// Debt that replicas or overhead cause does not reduce that overdraft, up to this part of the
/// limit.
pub const EXCUSED_DEBT_PART: u64 = 16;
/// Nothing is evicted between commands under one lock until they exceed the limit by this part.
pub const DEFERRED_EVICTION_PART: u64 = 16;
/// If replicas fill a node, this part of the limit beyond it is for the groups that the node leads.
pub const RESERVE_PART: u64 = 64;
/// Database 0 keeps this part of a limit, whatever the other databases need. If its shards need
/// more memory to work, it keeps that, …
pub const SPREAD_MIN_PART: u64 = 64;
/// … but at most this part.
pub const SPREAD_MIN_PART_MAX: u64 = 4;
/// A database evicts while the largest one exceeds it by at most this part.
pub const SHARE_TOLERANCE_PART: u64 = 64;
/// The measured memory outside the engine displaces at most this part of the limit.
pub const OVERHEAD_PART: u64 = 4;
/// It may displace this part on any node, even a full one that cannot evict.
pub const OVERHEAD_EARLY_PART: u64 = 16;
/// From this memory limit on, it counts even if the node does not know what it is used for, …
pub const OVERHEAD_UNKNOWN_LIMIT_MIN: u64 = 128 * 1024 * 1024;
/// … and at most this part of the limit stays uncounted because the node is not full yet.
pub const OVERHEAD_TOLERATED_PART: u64 = 32;
/// For that purpose, a node is full when less than this part of its limit is free.
pub const FULL_FREE_PART: u64 = 32;
/// The buffers of a busy node do not shrink with its limit. If a small node holds only caches, they
/// may displace up to this much instead, provided that the same amount remains for data.
pub const OVERHEAD_BUSY_BYTES: u64 = 64 * 1024 * 1024;
/// Overhead, fragmented memory, and the tables and buffers of clients leave this part to data.
pub const DATA_PART_MIN: u64 = 4;
/// Requests in flight are the cause of a refusal if they keep this part of the limit from data.
pub const CAUSE_REQUESTS_PART: u64 = 64;
/// The limit on items is its cause if a shard could not add this part of its items.
pub const CAUSE_ITEMS_PART: u64 = 16;
/// Most bytes of a shard's keys and small values, since its index has offsets of 36 bits.
pub const SHARD_SEGMENT_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;
/// A shard evicts once less than this part of them is free.
pub const ADDRESSES_FREE_PART: usize = 64;
/// While a log is loaded, this many times its largest value may exceed the limit before anything is
/// evicted or refused. A value counts as at most a third of the limit.
pub const LOADING_LARGE_VALUES: u64 = 2;
/// Accesses are counted for eviction once less than this part of the limit is free.
pub const TRACKING_FREE_PART: u64 = 5;
/// For this long after a group's role has changed, a shard cleans more before it evicts.
pub const ROLE_CHANGE_MS: u64 = 10_000;
/// If other nodes have less memory than this one, the memory of the groups it leads counts at most
/// this part more for memory that is allocated but empty.
pub const CEILING_LOOSE_PART: u64 = 8;
/// Most steps in which space is made for one write. Each takes a lock again.
pub const ROOM_STEPS_MAX: u32 = 64 * 1024;

const _: () = assert!(CHANGE_AHEAD_BYTES_MIN >= SHARED_VALUE_BYTES_MIN);

/// How often eviction skips an item that a command is using.
pub const PINNED_PASSES_MAX: u32 = 64;
/// Most items skipped in search of a victim for one candidate.
pub const SECOND_CHANCES_MAX: u32 = 128;

// Bounds of what a transaction or script may take in order to finish.

/// This part of the machine's memory is left to the system and the idle process, …
pub const MACHINE_SPARE_PART: u64 = 8;
/// … but at least this much.
pub const MACHINE_SPARE_BYTES_MIN: u64 = 68 * 1024 * 1024;
/// The headroom leaves this part of the limit to the overdraft and to overhead.
pub const HEADROOM_KEPT_PART: u64 = 4;
/// The working memory is at least this part of the limit, …
pub const WORKING_PART_MIN: u64 = 4;
/// … and at least this much.
pub const WORKING_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// The most working memory on a node without a limit.
pub const WORKING_BYTES_UNLIMITED: u64 = 4 * 1024 * 1024 * 1024;

/// What a unit that was admitted for `bytes` may take, since forecasts are not exact.
pub const fn with_forecast_margin(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 4)
}

// Replicas of huge keys.

/// A key is huge from this part of the limit on.
pub const HUGE_KEY_PART: u64 = 64;
/// A node asks for the eviction of huge keys only if their replicas exceed this part of its limit.
pub const HUGE_REPLICAS_PART: u64 = 2;
/// After so many requests without effect, the node evicts its own keys for what it has borrowed.
pub const LOAN_ROUNDS_MAX: u32 = 20;

/// Most expired messages of a stream's idempotent producers that one new message frees.
pub const PRODUCER_MESSAGES_FORGOTTEN_MAX: u64 = 32;
/// Expired messages that a write to a stream frees at a time after it has found no memory.
pub const PRODUCER_MESSAGES_RECLAIMED_MAX: u64 = 256;
/// How often that write frees messages and tries again. Then it fails, and the next one continues.
pub const PRODUCER_RECLAIM_ROUNDS_MAX: usize = 4;
/// Most producers whose expired messages XINFO STREAM subtracts from its counts.
pub const PRODUCERS_EXAMINED_MAX: usize = 500;

// Bloom filters.

/// Most layers of a filter. A lookup examines each of them.
pub const BLOOM_LAYERS_MAX: usize = 256;
/// Most bits that an item sets in a layer. Each one halves the error rate.
pub const BLOOM_HASHES_MAX: u64 = 256;
/// Most bits that one command may have to test: its items times the hash functions of all layers.
pub const BLOOM_PROBES_MAX: u64 = 32_000_000;
/// A filter may grow with this much memory before it is known whether the node has that memory.
pub const BLOOM_UNCHECKED_BYTES: usize = 1024 * 1024;

// Search indexes.

/// A step of building an index ends after this many bytes of documents.
pub const INDEX_BUILD_BYTES_MAX: usize = 16 * 1024;
/// The size up to which FT.DROPINDEX DD builds a shard's index without free memory. Deleting those
/// documents makes space for the next ones.
pub const INDEX_DROP_BYTES_MAX: usize = 64 * 1024;
/// What each document counts towards that beyond its size.
pub const INDEX_DOCUMENT_WORK_BYTES: usize = 256;
/// What each examined key counts towards it.
pub const INDEX_NAME_WORK_BYTES: usize = 16;

// JSON documents.

/// Most text that JSON.MGET returns from several documents. Its reply is not written in steps.
pub const DOCUMENTS_REPLY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The longest text of a number, and about the size of one result in a reply.
pub const DOCUMENT_RESULT_BYTES: usize = 24;
