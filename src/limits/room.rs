//! Bounds of the memory pool: overdrafts, eviction, and large values outside of the shards.

/// Memory for an incoming value is claimed in steps of at most this size, before that part is read.
pub const INCOMING_STEP_BYTES: usize = 256 * 1024;
/// Values outside of the shards may take this part of the memory limit. A single value may take all
/// of it.
pub const LOOSE_PART: u64 = 2;
/// Space for values larger than this part of the limit is made before their shard is locked.
pub const RESERVATION_PART: u64 = 128;
/// From this length on, APPEND and SETRANGE assemble the new value before they lock the shard.
pub const CHANGE_AHEAD_BYTES_MIN: usize = 256 * 1024;
/// A large string and its copy must leave this part of the limit to other keys.
pub const COPY_LEAVES_PART: u64 = 8;
/// Where nothing can be evicted, scripts and transactions that have begun to write, and changes of
/// TTLs, may exceed the limit by this part of it. Scripts that first remove data begin until half
/// of that is used.
pub const OVERDRAFT_PART: u64 = 8;
/// Debt that replicas or overhead cause does not reduce that overdraft, up to this part of the
/// limit.
pub const EXCUSED_DEBT_PART: u64 = 16;
/// Scripts and transactions evict nothing until they have exceeded the limit by this part of it.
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
/// Memory outside the engine displaces at most this part of the limit, …
pub const OVERHEAD_PART: u64 = 4;
/// … and at most this part on a node that is not full, or that cannot evict.
pub const OVERHEAD_EARLY_PART: u64 = 16;
/// Such memory counts only beyond this part of the limit, …
pub const OVERHEAD_ALLOWANCE_PART: u64 = 16;
/// … or beyond this much if that is more.
pub const OVERHEAD_ALLOWANCE_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Interval at which it is measured while the node's memory use changes.
pub const OVERHEAD_SAMPLE_MS: u64 = 50;
/// Number of consecutive measurements in which it must appear.
pub const OVERHEAD_SAMPLES: usize = 4;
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

const _: () = assert!(CHANGE_AHEAD_BYTES_MIN >= super::SHARED_VALUE_BYTES_MIN);
const _: () = assert!(INCOMING_STEP_BYTES > super::SHARED_VALUE_BYTES_MIN);
/// How often eviction skips an item that a command is using.
pub const PINNED_PASSES_MAX: u32 = 64;
/// Most items skipped in search of a victim for one candidate.
pub const SECOND_CHANCES_MAX: u32 = 128;
/// How long a worker must be nearly idle before it returns memory to the system.
pub const UPKEEP_REST_MS: u64 = 1000;
/// Batches per maintenance round up to which a worker counts as idle.
pub const UPKEEP_REST_BATCHES: u64 = 2;
