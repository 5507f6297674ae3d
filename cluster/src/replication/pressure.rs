//! Backpressure: how long writers are delayed while records wait for a receiver. Pure.

use super::{DELAY_MS_MAX, DELAY_MS_STOPPED, PRESSED_MS_MAX};
use crate::time::Millis;

/// The delay reaches its maximum when `1 / RESERVE_PART` of half the capacity is left.
const RESERVE_PART: u64 = 4;

/// The delay for `bytes` in a queue with a capacity of `bytes_max`. It grows from half full
/// onwards. Writes stop when the queue is overfull even without its `largest` entry.
pub(super) fn delay_ms(bytes: u64, bytes_max: u64, largest: u64) -> u64 {
    if bytes.saturating_sub(largest) > bytes_max {
        return DELAY_MS_STOPPED;
    }
    let half = bytes_max / 2;
    let span = half - half / RESERVE_PART;
    (bytes.saturating_sub(half).saturating_mul(DELAY_MS_MAX) / span.max(1)).min(DELAY_MS_MAX)
}

/// How much writers are held back for a queue with one receiver. Replace it with the default
/// whenever the receiver makes progress.
#[derive(Clone, Debug, Default)]
pub struct Pressure {
    delay_ms: u64,
    /// Since when the delay has been at its maximum.
    full_since: Option<Millis>,
}

impl Pressure {
    /// Updates the delay for `bytes` queued out of a capacity of `bytes_max`, of which the
    /// `largest` entry takes this many. The maximum applies only for a limited time, so that a
    /// stalled receiver does not block writers.
    pub fn look(&mut self, bytes: u64, bytes_max: u64, largest: u64, now: Millis) {
        let delay_ms = delay_ms(bytes, bytes_max, largest);
        if delay_ms < DELAY_MS_MAX {
            (self.full_since, self.delay_ms) = (None, delay_ms);
            return;
        }
        let since = *self.full_since.get_or_insert(now);
        self.delay_ms = if now.since(since) < PRESSED_MS_MAX { delay_ms } else { 0 };
    }

    /// How many milliseconds each write is to be delayed.
    pub fn delay_ms(&self) -> u64 {
        self.delay_ms
    }

    /// Whether writers no longer wait for the receiver, although the queue is full.
    pub fn has_timed_out(&self) -> bool {
        self.full_since.is_some() && self.delay_ms == 0
    }
}
