//! The bound of every queue, buffer, retry and wait.

use crate::clock::{hours, millis, secs};
use std::time::Duration;

/// Longest key, with its prefix and cache name.
pub(crate) const KEY_BYTES_MAX: usize = 512;
/// A longer default key of `#[cached]` is replaced by its hash, to fit any prefix and name.
#[cfg(feature = "macros")]
pub(crate) const DERIVED_KEY_BYTES_MAX: usize = 250;
/// Longest encoded value, before compression.
pub(crate) const VALUE_BYTES_MAX: usize = 16 << 20;
/// Shorter values are not compressed.
pub(crate) const COMPRESSED_BYTES_MIN: usize = 1024;
/// Most tags of an entry, apart from that of its cache. An entry with more is not stored.
pub(crate) const TAGS_MAX: usize = 64;
/// Longer durations are cut to this, which keeps all arithmetic in range.
pub(crate) const DURATION_MAX: Duration = hours(24 * 365 * 30);
/// Keys of a batch that are in flight together.
pub(crate) const BATCH_KEYS_MAX: usize = 1024;
/// Bytes of a batch's commands after which it waits for their replies.
pub(crate) const BATCH_BYTES_MAX: usize = 16 << 20;

/// Size of the in-memory backend.
pub(crate) const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// Encoded size of all values of a near cache.
pub(crate) const NEAR_BYTES_MAX: u64 = 64 << 20;
/// Larger values are not kept in the process.
pub(crate) const NEAR_VALUE_BYTES_MAX: usize = 64 << 10;
/// Tag versions that a client keeps.
pub(crate) const NEAR_TAGS_MAX: usize = 65_536;
/// A tag in use is read this often, so that the server does not evict it as cold.
pub(crate) const TAG_REREAD_MS: u64 = 2_000;
/// Lifetime of a tag's version on the server. Its entries miss afterwards.
pub(crate) const TAG_TTL_MS: u64 = 7 * 86_400_000;

/// Lifetime of a lease, which its holder renews.
pub(crate) const LEASE_MS: u64 = 10_000;
/// First and longest pause while another process holds a lease.
pub(crate) const LEASE_POLL: (Duration, Duration) = (millis(5), millis(100));
/// Time for which a failed load is not repeated.
pub(crate) const LOAD_ERROR_MS: u64 = 1_000;
/// Failed loads that a cache remembers.
pub(crate) const LOAD_ERRORS_MAX: usize = 1024;
/// Concurrent loads of a cache during an outage, unless the application sets another number.
pub(crate) const OUTAGE_LOADS_DEFAULT: u32 = 32;
/// Largest number that it can set.
pub(crate) const OUTAGE_LOADS_MAX: u32 = 1_000_000;
/// Loads stay limited for this long after an outage, because the server may have returned empty.
pub(crate) const RECOVERY_MS: u64 = 10_000;
/// Entries of a cache's fallback for outages.
pub(crate) const FALLBACK_ENTRIES_MAX: usize = 10_000;
/// Background refreshes of a cache at a time. Further ones are left to later calls.
pub(crate) const REFRESHES_MAX: usize = 32;
/// Pause after the writer of a write-behind cache has failed.
pub(crate) const FLUSH_RETRY_PAUSE: Duration = secs(1);
/// Attempts to write the queue of a dropped write-behind cache.
pub(crate) const FINAL_FLUSHES_MAX: usize = 10;

/// Failed removals that are replayed; beyond that their whole cache is cleared. Also the number of
/// recent removals that are kept.
pub(crate) const REMOVALS_MAX: usize = 10_000;
/// Removals of this age are repeated after a failure, which may have undone them.
pub(crate) const RECENT_REMOVAL_MS: u64 = 5_000;
/// Pause between attempts to replay removals, to fetch the slot map, or to subscribe.
pub(crate) const REPAIR_PAUSE: Duration = millis(100);

/// Unanswered requests of a connection. Further ones fail.
pub(crate) const REQUESTS_MAX: usize = 65_536;
/// Unsent bytes of a connection at which further requests fail.
pub(crate) const UNSENT_BYTES_MAX: usize = 128 << 20;
/// Longest reply. A longer one closes the connection.
pub(crate) const REPLY_BYTES_MAX: usize = 1 << 30;
/// Deepest nesting of a reply.
pub(crate) const REPLY_DEPTH_MAX: usize = 64;
/// Size of a connection's buffers while no large value passes.
pub(crate) const BUFFER_BYTES: usize = 32 << 10;
/// Interval of health checks.
pub(crate) const PING_INTERVAL: Duration = secs(1);
/// Interval at which the slot map and the server's time are fetched without a reason.
pub(crate) const REFRESH_INTERVAL: Duration = secs(30);
/// Least time between attempts to reach the nodes behind a forwarding port.
pub(crate) const DIRECT_UPDATE_PAUSE: Duration = secs(1);
/// Interval at which a Sentinel is polled for the address of the primary.
pub(crate) const SENTINEL_INTERVAL: Duration = millis(200);
/// Least time between searches for a primary by a client that has seen only replicas.
pub(crate) const PRIMARY_SEARCH_MS: u64 = 1_000;
/// Time for which caches wait after leaving a primary that still runs, so that other processes can
/// leave it too and repeat their removals.
pub(crate) const SWITCH_PAUSE: Duration = SENTINEL_INTERVAL.saturating_mul(2);
/// Interval at which the lag of replicas is measured.
pub(crate) const REPLICA_CHECK_INTERVAL: Duration = millis(500);
/// A replica that may lack writes of this age is not read.
pub(crate) const REPLICA_LAG_MS: u64 = 2_000;
/// Time for which a written slot is read from its primary, if the lag cannot be measured.
pub(crate) const UNMEASURED_LAG_MS: u64 = 30_000;
/// Redirects that one request follows.
pub(crate) const REDIRECTS_MAX: usize = 8;
/// Pause before the first retry, without jitter. Each further one is four times as long.
pub(crate) const RETRY_PAUSE: Duration = millis(10);
/// So many requests earn one retry.
pub(crate) const REQUESTS_PER_RETRY: u32 = 10;
/// Retries that can be saved up.
pub(crate) const RETRIES_SAVED_MAX: u32 = 100;
/// Consecutive failures that open a node's circuit breaker.
pub(crate) const BREAKER_FAILURES: u32 = 10;
/// Shortest and longest time between probes of an open circuit breaker.
pub(crate) const BREAKER_OPEN_MS: (u64, u64) = (100, 2_000);
/// Unread bytes of a subscription. Further messages become a gap.
pub(crate) const UNREAD_BYTES_MAX: usize = 32 << 20;
/// Longest wait on the server for stream entries, after which the read is repeated.
pub(crate) const STREAM_BLOCK: Duration = secs(2);
/// Times in a row that a consumer creates its missing group before it reports the error.
pub(crate) const REJOINS_MAX: usize = 3;

/// Largest body of a cached HTTP response, unless the application sets another size.
#[cfg(feature = "http")]
pub(crate) const PAGE_BYTES_DEFAULT: usize = 1 << 20;
/// Largest size that it can set, which leaves space for the headers.
#[cfg(feature = "http")]
pub(crate) const PAGE_BYTES_MAX: usize = VALUE_BYTES_MAX - (1 << 20);
/// A body that takes longer is streamed to its client and not stored.
#[cfg(feature = "http")]
pub(crate) const PAGE_BODY_WAIT: Duration = secs(1);
/// Time for which requests go straight to a handler whose response could not be stored.
#[cfg(feature = "http")]
pub(crate) const PAGE_REFUSAL_TTL: Duration = secs(60);
