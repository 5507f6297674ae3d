//! Bounds of the dashboard and of the numbers behind it.

/// Longest wait for other nodes' numbers.
pub const NEIGHBOURS_MS_MAX: u64 = 400;
/// Interval at which a node compares its eviction policy with those of the others.
pub const POLICIES_COMPARE_MS: u64 = 5000;
/// Other nodes are asked at most this often.
pub const NEIGHBOURS_ASK_MS: u64 = 1000;
/// A call to another node lasts this long at most. Its answer may be of use to the next question.
pub const NEIGHBOURS_CALL_MS_MAX: u64 = 3000;
/// What another node reported is shown for so long without a newer report.
pub const NEIGHBOURS_FRESH_MS: u64 = 8000;
/// Events that a node remembers.
pub const EVENTS_MAX: usize = 128;
/// Clients, slow commands or keys that a page lists.
pub const ROWS_MAX: usize = 50;
/// Characters of a name or an argument that a page shows.
pub const NAME_CHARS_MAX: usize = 160;
/// Digits of a password's digest that the list of users shows.
pub const DIGEST_CHARS_SHOWN: usize = 8;
/// Lifetime of a login cookie.
pub const LOGIN_SECONDS: u64 = 8 * 3600;
/// Longest wait for the cluster to store its login key; then the node signs with its own.
pub const LOGIN_KEY_MS_MAX: u64 = 3000;
/// Largest body of a request.
pub const BODY_BYTES_MAX: usize = 16 * 1024;
/// Longest wait for it. Meanwhile the connection does not make way for health checks.
pub const BODY_MS_MAX: u64 = 1000;

const _: () = assert!(NEIGHBOURS_MS_MAX < NEIGHBOURS_ASK_MS);

// The key browser.

/// Longest pattern.
pub const PATTERN_BYTES_MAX: usize = 1024;
/// Most keys in a page.
pub const BROWSE_KEYS_MAX: usize = 100;
/// A longer name is cut, since its escaped form would not fit into a request.
pub const BROWSE_NAME_BYTES_MAX: usize = 1024;
/// After this time, a page is returned with the keys that it has.
pub const BROWSE_PAGE_MS: u64 = 300;
/// Keys that are examined under one lock, …
pub const BROWSE_STEP_KEYS: usize = 512;
/// … and the bytes of their names that are copied.
pub const BROWSE_STEP_BYTES_MAX: usize = 256 * 1024;
/// A node replies once it has matched names of this size, …
pub const BROWSE_WORK_BYTES_MAX: usize = 4 << 20;
/// … in which each name counts as so much longer.
pub const BROWSE_WORK_BYTES_PER_KEY: usize = 64;
/// A node is skipped after so many replies in a row that it is busy, …
pub const BROWSE_BUSY_TRIES_MAX: usize = 5;
/// … with this pause between them, in which a group can finish moving.
pub const BROWSE_RETRY_MS: u64 = 100;
/// Longest wait for a shard in a search for keys or a query about indexes.
pub const SHARD_WAIT_MS_MAX: u64 = 200;
/// Bytes in a part of a string or a JSON document.
pub const VALUE_BYTES_MAX: usize = 4096;
/// Elements in a part of a collection, …
pub const ELEMENTS_MAX: usize = 100;
/// … which also ends after this many bytes.
pub const ELEMENTS_BYTES_MAX: usize = 64 * 1024;
/// Bytes that are shown of a member, or of a field's name or value.
pub const ELEMENT_BYTES_MAX: usize = 1024;
/// Fields that are shown of a stream's entry.
pub const ENTRY_FIELDS_MAX: usize = 32;

const _: () = assert!(crabcache_protocol::limits::KEY_BYTES_MAX < BROWSE_STEP_BYTES_MAX);

// Since when a node is down.

/// The time is exact if the node was seen up at most this long before.
pub const OUTAGE_GAP_MS_MAX: u64 = 10_000;
/// A node that has sent no report is known to be alive once it has counted as up for this long.
pub const OUTAGE_DOUBT_MS: u64 = 60_000;
/// A node that has no exact time asks other nodes for this long, …
pub const OUTAGE_ASK_MS: u64 = 60_000;
/// … and at most this many of them.
pub const OUTAGE_WITNESSES_MAX: usize = 4;

// From when on something is a finding.

/// Segments of the log for which the disk must have space, besides a snapshot.
pub const DISK_SEGMENTS_MIN: u64 = 2;

// Hot keys.

/// One in so many commands is counted.
pub const HOT_EVERY: usize = 64;
/// Keys that are counted.
pub const HOT_KEYS_MAX: usize = 64;
/// A key is reported as hot if it was certainly in this many samples, …
pub const HOT_SAMPLES_MIN: u64 = 4;
/// … and in one of this many.
pub const HOT_PART_MAX: u64 = 200;
/// Bytes of a key that are kept.
pub const HOT_KEY_BYTES_MAX: usize = 128;
/// Commands are counted for so long after somebody has looked.
pub const HOT_NANOS: u64 = 30_000_000_000;
/// Otherwise for this part of every ten seconds, so that who looks sees something at once.
pub const HOT_GLANCE_NANOS: u64 = 2_000_000_000;
/// After this time earlier commands count half.
pub const HOT_HALF_NANOS: u64 = 10_000_000_000;

/// How quickly a disk fills up is measured over this time.
pub const DISK_RATE_NANOS: u64 = 300_000_000_000;

/// How often a stream of `/v1/events` looks for new events.
pub const EVENTS_POLL_MS: u64 = 1_000;
