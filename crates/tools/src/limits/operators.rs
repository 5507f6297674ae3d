//! Bounds of operators' commands: `server::admin_cluster`, `cli::cluster`, `cli::demo`.

/// Longest wait of the command line for a connection or a reply.
pub const ADMIN_CALL_MS_MAX: u64 = 8000;
/// Longest reply that the command line accepts.
pub const ADMIN_REPLY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Time between the requests of `crabcache insight` while nodes scan their keys.
pub const INSIGHT_POLL_MS: u64 = 500;
/// How long it waits for a running scan without `--refresh`, before it shows the previous result.
pub const INSIGHT_WAIT_MS_MAX: u64 = 3000;
/// Interval at which a waiting command queries the cluster's progress.
pub const ADMIN_PROGRESS_MS: u64 = 100;
/// Pause before a command repeats a failed request, or forgets a node whose clients have left.
pub const ADMIN_POLL_MS: u64 = 250;

/// How often a command retries groups that changed meanwhile.
pub const ADMIN_ASKS_MAX: u32 = 5;
/// Time without a reply from any node after which a waiting command fails.
pub const ADMIN_SILENT_MS_MAX: u64 = 5000;
/// Time without progress for lack of memory after which a waiting command fails.
pub const ADMIN_BLOCKED_MS_MAX: u64 = 5000;
/// Interval of progress lines that are not overwritten.
pub const ADMIN_LINE_MS: u64 = 1000;

/// Most nodes of a demo.
pub const DEMO_NODES_MAX: u64 = 64;
/// Longest wait until a demo is healthy.
pub const DEMO_START_MS_MAX: u64 = 30_000;
/// Longest wait until the nodes of a demo stop by themselves.
pub const DEMO_STOP_MS_MAX: u64 = 5000;
/// Interval at which a demo checks its nodes.
pub const DEMO_POLL_MS: u64 = 25;
/// Number of checks, a tenth of a second apart, after which a demo looks for removed nodes.
pub const DEMO_LOOK_ROUNDS: u64 = 5;
/// Lines of a node's log that are shown if it ends unexpectedly.
pub const DEMO_LOG_LINES_TOLD: usize = 5;

/// Bytes of commands that the command line collects before it sends them.
pub const CLIENT_OUT_BYTES_MAX: usize = 256 * 1024;
/// Longest line of a reply that the command line reads.
pub const CLIENT_LINE_BYTES_MAX: usize = 64 * 1024;
/// Deepest nesting of arrays in such a reply.
pub const CLIENT_REPLY_DEPTH_MAX: u32 = 8;
/// Most bytes of an incomplete TLS record, which become plaintext with a later read.
pub const CLIENT_TLS_PENDING_BYTES_MAX: usize = 32 * 1024;

const _: () = assert!(4 * CLIENT_TLS_PENDING_BYTES_MAX <= super::BENCH_READ_BYTES);

/// Threads that open the connections of `crabcache bench --connect-rate`, each one at a time.
pub const BENCH_CONNECT_THREADS: usize = 32;
/// Longest wait of `crabcache backup` and `crabcache migrate` for a connection or a reply.
pub const TRANSFER_CALL_MS_MAX: u64 = 30_000;
/// Longest reply that they accept.
pub const TRANSFER_REPLY_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// Keys that `crabcache migrate` asks for in one SCAN.
pub const MIGRATE_SCAN_KEYS: usize = 512;
/// Bytes that it requests from the source at once, if the source has the memory for the replies.
pub const MIGRATE_BUDGET_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Bytes that it requests at once from a source without free memory.
pub const MIGRATE_BUDGET_BYTES_MIN: u64 = 64 * 1024;
/// Largest key that it reads with DUMP when it cannot be copied in pieces.
pub const MIGRATE_DUMP_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// Most elements in a piece of a collection, and how many the source samples to estimate its size.
pub const MIGRATE_PIECE_ELEMENTS_MAX: u64 = 1024;
/// Pending entries of a stream that travel in one RESTORE, at about 41 bytes each.
pub const MIGRATE_PENDING_RESTORED_MAX: usize = 500_000;
/// How often it starts the copy of a large key that changes meanwhile.
pub const MIGRATE_LARGE_TRIES_MAX: u32 = 3;
/// How long a partly copied collection stays on the target after its last piece.
pub const MIGRATE_STAGING_TTL_MS: u64 = 10 * 60 * 1000;
/// Difference up to which the clocks of source and target count as equal.
pub const MIGRATE_CLOCK_TOLERANCE_MS: u64 = 250;
/// Keys and hash fields that expire this soon are left out of the final check.
pub const MIGRATE_EXPIRY_MARGIN_MS: u64 = 1000;
/// TTLs that differ by up to this count as equal, since a copy's TTL includes its time in transit.
pub const MIGRATE_TTL_TOLERANCE_MS: u64 = 10_000;
/// How often it tries to copy a key while a server says that it cannot serve for now.
pub const MIGRATE_TRIES_MAX: u32 = 10;
/// Pause between these tries.
pub const MIGRATE_PAUSE_MS: u64 = 500;
/// Longest time for which one command is repeated while a rate limit refuses it.
pub const MIGRATE_THROTTLED_MS_MAX: u64 = 60_000;
/// Values in a row for which the target has no room, after which it skips the database.
pub const MIGRATE_FULL_MAX: u32 = 8;
/// How long it waits at the end for a replica of the target to have all overwritten keys.
pub const MIGRATE_REPLICA_WAIT_MS: u64 = 1000;
/// Keys that it compares at the end.
pub const MIGRATE_SAMPLE_KEYS: usize = 1000;
/// Most failed keys that it remembers, so as to report each only once.
pub const MIGRATE_FAILED_KEYS_MAX: usize = 1_000_000;

/// Pause between the attempts of a command with `--retry-for`.
pub const RETRY_PAUSE_MS: u64 = 1000;
/// How long `backup` waits at first for a silent node, before it looks for a new primary.
pub const BACKUP_SILENCE_MS_MIN: u64 = 3000;
/// Its pause before it requests a group again.
pub const BACKUP_PAUSE_MS: u64 = 500;
/// How long it tries to read one group, and how long tools wait for a failover within a standby. A
/// node drops an abandoned backup sooner than that.
pub const BACKUP_RETRY_MS_MAX: u64 = 45_000;

/// Most commands in a pipeline of `import` and `migrate --follow`.
pub const LOAD_BATCH_COMMANDS_MAX: usize = 1024;
/// Size at which such a pipeline is sent. A larger collection is written in pieces.
pub const LOAD_BATCH_BYTES_MAX: usize = 1024 * 1024;
/// Elements of a large collection share a command up to this size.
pub const LOAD_COMMAND_BYTES_MAX: usize = 64 * 1024;
/// How often `migrate --follow` acknowledges the stream and repairs keys.
pub const FOLLOW_TICK_MS: u64 = 100;
/// How often it measures its lag, and checks the source's slots and the target for lost writes.
pub const FOLLOW_CHECK_MS: u64 = 1000;
/// A replication link that is silent for this long is broken. Redis sends a PING every 10 s.
pub const FOLLOW_SILENCE_MS_MAX: u64 = 60_000;
/// How long it tries to reach a server again before it gives up.
pub const FOLLOW_OUTAGE_MS_MAX: u64 = 600_000;
/// How long it tries to catch up after it has applied the writes from before a signal.
pub const FOLLOW_FINISH_MS_MAX: u64 = 10_000;
/// Longest command in the stream.
pub const FOLLOW_COMMAND_BYTES_MAX: usize = 1 << 30;
/// Most offsets of the source that it remembers to measure its lag.
pub const FOLLOW_SAMPLES_MAX: usize = 36_000;
/// Most keys per primary that wait to be read again. With more, it starts over.
pub const FOLLOW_STALE_KEYS_MAX: usize = 1_000_000;
/// Keys repaired at once on a target with a rate limit. The stream is not read meanwhile.
pub const FOLLOW_THROTTLED_REPAIR_KEYS: usize = 32;
/// After a write to a key that expires this soon, it asks the target whether the key was in time.
pub const FOLLOW_EXPIRY_PROBE_MS: u64 = 2000;
/// Most whole values that it reads from the target at once, for commands across slots.
pub const FOLLOW_BATCH_READS_MAX: usize = 16;
/// Size above which it avoids reading a key from the source again.
pub const FOLLOW_LARGE_KEY_BYTES: u64 = 4096;
/// Most keys per primary whose writes it adds up, to notice when they reach that size.
pub const FOLLOW_GROWING_KEYS_MAX: usize = 25_000;
/// How much later a large key expires on the target while following, if its TTL is at most this.
pub const FOLLOW_HOLD_MS: u64 = 600_000;
/// Memory per primary for the names of these keys. Further keys keep their real expiry times.
pub const FOLLOW_HOLD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Time without writes to a large key before it is read again. Each read quadruples it.
pub const FOLLOW_REREAD_PAUSE_MS_MIN: u64 = 1000;
/// Longest such time.
pub const FOLLOW_REREAD_PAUSE_MS_MAX: u64 = 3_600_000;
/// Longest wait for such a pause before the first of these reads.
pub const FOLLOW_FIRST_REREAD_MS_MAX: u64 = 30_000;
/// How often it checks both sides for evictions.
pub const FOLLOW_EVICTIONS_MS: u64 = 30_000;
/// Time without writes after which the source's writers count as stopped.
pub const FOLLOW_QUIET_MS: u64 = 1000;
/// How long it listens for a failover before it ends. Sentinels announce the primary every 2 s.
pub const FOLLOW_SENTINEL_MS: u64 = 2500;
/// How long the source's slots must stay in place before it starts over.
pub const FOLLOW_SETTLE_MS: u64 = 5000;
/// Full copies in a row that never catch up, after which it gives up.
pub const FOLLOW_FULL_COPIES_MAX: u32 = 3;
/// Longest wait for a server's role, slots or counters.
pub const PROBE_CALL_MS_MAX: u64 = 2000;

/// How long the active cluster waits for its standby in a switchover, by default, …
pub const SWITCHOVER_MS: u64 = 10_000;
/// … at least, …
pub const SWITCHOVER_MS_MIN: u64 = 2000;
/// … and at most.
pub const SWITCHOVER_MS_MAX: u64 = 60_000;
/// Longest wait for a reply to STANDBY, beyond that time. It covers several calls to the peer.
pub const STANDBY_CALL_MS_MAX: u64 = 40_000;
