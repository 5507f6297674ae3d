//! The limits of the log, snapshots, recovery and backups.

pub mod sync;

use crabcache_common::limits::WAL_SEGMENT_BYTES_MIN;

// Files of the log (`wal`).

/// Unit of writing, which disks write atomically and to which direct writes are aligned.
pub const WAL_BLOCK_BYTES: usize = 4096;
/// Bytes that a lane buffers before it writes them by itself.
pub const WAL_LANE_BUFFER_BYTES: usize = 1024 * 1024;
/// Item bytes in a frame of a snapshot, unless a single item is larger.
pub const SNAPSHOT_FRAME_BYTES: usize = 256 * 1024;
/// How often the walk of a group may restart within a snapshot before the snapshot fails.
pub const SNAPSHOT_RESTARTS_MAX: u32 = 16;
/// Effects in a snapshot are applied at the time when their group's walk began, less this: a
/// concurrent command may have read the clock earlier.
pub const SNAPSHOT_TIME_MARGIN_MS: u64 = 1000;
/// Longest single pause of a snapshot that writes too fast.
pub const SNAPSHOT_PAUSE_MS_MAX: u64 = 100;
/// Shortest pause of a snapshot.
pub const SNAPSHOT_PAUSE_US_MIN: u64 = 250;
/// Log size that always justifies a snapshot; larger data justifies a longer log.
pub const SNAPSHOT_LOG_BYTES_MIN: u64 = 512 * 1024 * 1024;
/// Bytes of a backup in one reply, unless a single item is larger.
pub const BACKUP_CHUNK_BYTES: usize = 256 * 1024;
/// Most bytes of the function libraries, users and settings in a backup.
pub const BACKUP_APPENDIX_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Most bytes that are read from the file of index definitions. A valid one is shorter.
pub const INDEXES_FILE_BYTES_MAX: u64 = 2 * cluster::control::INDEXES_BYTES_MAX as u64;
/// Most keys of one group that are remembered while the keys of a backup are counted.
pub const BACKUP_COUNTED_KEYS_MAX: usize = 50_000;
/// Most walk steps for one reply.
pub const BACKUP_STEPS_MAX: usize = 256;
/// Values of at least this length are added to a backup without copying.
pub const BACKUP_SHARED_BYTES_MIN: usize = 64 * 1024;
/// Most reasons for keys left behind that `crabcache restore` and `crabcache migrate` list.
pub const IMPORT_REASONS_MAX: usize = 32;
/// Most keys that they name for each reason.
pub const IMPORT_NAMES_MAX: usize = 20;
/// Bytes of a key name that they print.
pub const IMPORT_NAME_BYTES_MAX: usize = 100;
/// Size from which a file is not the manifest of an append-only directory.
pub const IMPORT_MANIFEST_BYTES_MAX: u64 = 1024 * 1024;
/// Most databases that an append-only file may use at the same time.
pub const IMPORT_DATABASES_MAX: usize = 256;
/// Replayed commands after which the memory of old values is freed.
pub const IMPORT_UPKEEP_COMMANDS: u64 = 1024;
/// Bytes of keys that an import sorts in memory before it uses a temporary file.
pub const IMPORT_SORT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Size from which a table or journal of an import or a migration moves to a temporary file.
pub const IMPORT_SPILL_BYTES: u64 = 1024 * 1024;
/// Largest temporary file that returns to memory if its disk is full. A larger one is an error.
pub const IMPORT_UNSPILL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Keys of a database that stay in memory after a replayed command.
pub const IMPORT_RESIDENT_KEYS_MAX: usize = 8192;
/// The size of these keys.
pub const IMPORT_RESIDENT_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Both limits are suspended while the replay has loaded this multiple of its input into memory.
pub const IMPORT_RELOADS_MAX: u64 = 4;
/// Size of a replayed value from which its memory is freed at once.
pub const IMPORT_UPKEEP_BYTES: u64 = 4096;
/// Most unused segments that are kept for reuse; others are deleted.
pub const WAL_SPARE_SEGMENTS_MAX: usize = 2;

const _: () = assert!(WAL_LANE_BUFFER_BYTES.is_multiple_of(WAL_BLOCK_BYTES));
const _: () = assert!(WAL_LANE_BUFFER_BYTES > 2 * WAL_BLOCK_BYTES);
const _: () = assert!(WAL_SEGMENT_BYTES_MIN > 2 * WAL_BLOCK_BYTES as u64);

// The log's thread.

/// Longest time from a record to the round that writes it, unless a reply waits for it. Under
/// `wal.policy = sync` such records wait for up to [`WAL_IDLE_MS`].
pub const WAL_TICK_MS: u64 = 5;
/// A segment is marked as synced when nothing was synced for this long. Also the interval at which
/// the disk is checked while writers wait for space.
pub const WAL_IDLE_MS: u64 = 50;
/// Unsynced bytes under `async` that trigger an early sync.
pub const WAL_UNSYNCED_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// Most waiting bytes that a worker writes itself. It leaves more to the log's thread.
pub const WAL_INLINE_BYTES_MAX: u64 = crabcache_engine::limits::LOG_POSTPONED_BYTES;
/// How long a worker waits for another thread that is writing the log.
pub const WAL_WRITER_WAIT_US_MAX: u64 = 200;
/// Capacity of the empty log buffers that are kept for reuse. Buffers pass between shards and grow
/// to what the busiest one needs, so this is several times the bytes between two syncs. With less,
/// workers keep allocating and growing new ones.
pub const WAL_SPARE_BYTES_MAX: u64 = 8 * WAL_UNSYNCED_BYTES_MAX;
/// Interval of checking whether the log is long or old enough for a snapshot.
pub const WAL_WEIGH_MS: u64 = 1000;
/// The size to which segments shrink on a small disk, unless it is nearly full.
pub const WAL_SHORT_SEGMENT_BYTES: u64 = 1024 * 1024;
/// How long a lack of disk space causes no snapshot after one has failed.
pub const SNAPSHOT_RETRY_MS: u64 = 5000;
/// How often further failures double that time.
pub const SNAPSHOT_RETRY_DOUBLINGS_MAX: u32 = 4;
/// Interval between attempts to write to a disk that failed.
pub const WAL_RETRY_MS: u64 = 1000;
/// Syncs that take longer count as slow, as in Redis.
pub const WAL_SYNC_SLOW_MS: u64 = 2000;
/// What a collected piece counts against `wal.buffer_bytes` in addition to its frames.
pub const WAL_PIECE_OVERHEAD_BYTES: usize = 256;
/// By how much records of other nodes may exceed `wal.buffer_bytes`. Beyond that, they stay in the
/// backlogs of their primaries.
pub const WAL_REPLICATED_EXTRA_BYTES: u64 = 16 * 1024 * 1024;
/// How long a round waits for a shard that the previous round found held.
pub const WAL_HELD_SHARD_WAIT_MS: u64 = 1;
/// The most time between two checks of the disk that counts towards `wal.stall_timeout`. A longer
/// gap means that the process was suspended or short of CPU.
pub const WAL_STALL_STEP_MS_MAX: u64 = 150;
/// How long a stalled disk must respond before the stall is over.
pub const WAL_STALL_RECOVERY_MS: u64 = 1000;
/// Empty log buffers that are kept for reuse.
pub const WAL_PIECES_KEPT_MAX: usize = 512;

const _: () = assert!(WAL_TICK_MS < WAL_IDLE_MS && WAL_IDLE_MS < WAL_RETRY_MS);

// Recovery (`wal::recovery`).

/// Bytes of a log file read at once; only longer frames enlarge the buffer.
pub const RECOVERY_READ_BYTES: usize = 1024 * 1024;
/// Most threads for recovery.
pub const RECOVERY_THREADS_MAX: usize = 256;
/// Bytes read between two progress reports.
pub const RECOVERY_PROGRESS_BYTES: u64 = 16 * 1024 * 1024;

// Bounds on the number of log frames that are taken or recovered at once.

/// Frames that wait to be written before writers wait as well. During recovery, most frames that
/// were written together may wait for each other.
pub const LOG_FRAMES_MAX: u64 = 32 * 1024;
/// Most frames that wait for an earlier record during recovery; with more, a record must be
/// missing. Writers may exceed [`LOG_FRAMES_MAX`] by what they are working on.
pub const RECOVERY_WAITING_FRAMES_MAX: usize = 256 * 1024;

/// How long a snapshot waits at its start for recorded changes to be written, so that no more of
/// the log than necessary must be kept.
pub const WAL_NUMBER_MS_MAX: u64 = 1000;
/// Most missing log files that are listed by name.
pub const RECOVERY_MISSING_FILES_MAX: usize = 1024;

const _: () = assert!(LOG_FRAMES_MAX * 8 <= RECOVERY_WAITING_FRAMES_MAX as u64);
