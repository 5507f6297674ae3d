//! Time and random tokens.

use crate::limits::DURATION_MAX;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// So many milliseconds.
pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// So many seconds.
pub const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// So many minutes.
pub const fn minutes(count: u64) -> Duration {
    secs(count.saturating_mul(60))
}

/// So many hours.
pub const fn hours(count: u64) -> Duration {
    minutes(count.saturating_mul(60))
}

pub(crate) fn as_ms(duration: Duration) -> u64 {
    duration.min(DURATION_MAX).as_millis() as u64
}

#[expect(clippy::disallowed_methods, reason = "this is the crate's clock")]
pub(crate) fn system_time() -> SystemTime {
    SystemTime::now()
}

/// Random bytes that differ between processes, even if the application seeds its own generators.
pub(crate) fn token<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    if getrandom::fill(&mut bytes).is_err() {
        fastrand::fill(&mut bytes);
    }
    bytes
}

/// A monotonic clock for local deadlines, and the server's time for those that processes share.
#[derive(Debug)]
pub(crate) struct Clock {
    start: Instant,
    skipped_ms: AtomicU64,
    /// The server's time at local time 0.
    epoch_ms: AtomicU64,
}

impl Default for Clock {
    fn default() -> Clock {
        let epoch = system_time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Clock {
            start: Instant::now(),
            skipped_ms: 0.into(),
            epoch_ms: (epoch.as_millis() as u64).into(),
        }
    }
}

impl Clock {
    /// Milliseconds since the clock was created.
    #[inline]
    pub(crate) fn local_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64 + self.skipped_ms.load(Relaxed)
    }

    /// The server's Unix time at a local time.
    pub(crate) fn server_ms(&self, local_ms: u64) -> u64 {
        self.epoch_ms.load(Relaxed) + local_ms
    }

    pub(crate) fn set_server_ms(&self, now: u64) {
        self.epoch_ms.store(now.saturating_sub(self.local_ms()), Relaxed);
    }

    pub(crate) fn advance(&self, by: Duration) {
        self.skipped_ms.fetch_add(as_ms(by), Relaxed);
    }
}
