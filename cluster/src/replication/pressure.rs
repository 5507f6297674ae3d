//! Backpressure: how long writers are delayed while records wait for a receiver. Pure.

use super::{DELAY_MS_MAX, PRESSED_MS_MAX};
use crate::time::Millis;

/// The delay reaches its maximum when `1 / RESERVE_PART` of half the capacity is left.
const RESERVE_PART: u64 = 4;

/// How much writers are held back.
#[derive(Clone, Debug, Default)]
pub struct Pressure {
    delay_ms: u64,
    /// Since when the delay has been at its maximum.
    full_since: Option<Millis>,
}

impl Pressure {
    /// Updates the delay for `bytes` queued out of a capacity of `bytes_max`. It grows from half
    /// full onwards. The maximum applies only for a limited time, so that a stalled receiver does
    /// not block writers.
    pub fn look(&mut self, bytes: u64, bytes_max: u64, now: Millis) {
        let half = bytes_max / 2;
        let span = half - half / RESERVE_PART;
        let over = bytes.saturating_sub(half);
        let delay_ms = (over.saturating_mul(DELAY_MS_MAX) / span.max(1)).min(DELAY_MS_MAX);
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
}
