//! Periodic timers that wake an idle thread as seldom as possible.
//!
//! Tokio's timer wheel wakes a thread twice for a distant deadline: at the preceding multiple of
//! 64 ms since the runtime was built, and at the deadline. Ticks lie on those multiples, so each
//! takes one wake-up, which all ticks of the thread share. A wrong origin only costs wake-ups.

use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// Tokio rounds deadlines up to whole milliseconds, and its origin is slightly before ours.
const MARGIN: Duration = Duration::from_micros(900);

const WHEEL_MS: u64 = 64;

thread_local! {
    static ORIGIN: Cell<Origin> = Cell::new(Origin::now());
}

/// The time at which a runtime was built.
#[derive(Clone, Copy, Debug)]
pub struct Origin(Instant);

impl Origin {
    /// Call this right after building the runtime.
    pub fn now() -> Origin {
        Origin(Instant::now())
    }

    /// Aligns the ticks of this thread, which must be the one that drives the runtime.
    pub fn align_ticks(self) {
        ORIGIN.set(self);
    }
}

/// Sleeps until the next multiple of `period_ms`, which should be 64 times a power of two.
pub fn next(period_ms: u64) -> Sleep {
    let Origin(origin) = ORIGIN.get();
    sleep_until(origin + next_after(origin.elapsed(), period_ms))
}

/// The last multiple of 64 ms that is at most `longest` ahead. If there is none, the end of
/// `longest`, which then takes only one wake-up too.
pub fn within(longest: Duration) -> Instant {
    let Origin(origin) = ORIGIN.get();
    origin + last_within(origin.elapsed(), longest)
}

fn last_within(elapsed: Duration, longest: Duration) -> Duration {
    let end = elapsed + longest;
    let tick = next_after(end, WHEEL_MS).saturating_sub(Duration::from_millis(WHEEL_MS));
    if tick > elapsed { tick } else { end }
}

fn next_after(elapsed: Duration, period_ms: u64) -> Duration {
    let periods = (elapsed + MARGIN).as_millis() as u64 / period_ms;
    Duration::from_millis((periods + 1) * period_ms) - MARGIN
}

#[cfg(test)]
mod tests {
    use super::{Duration, MARGIN, last_within, next_after};

    #[test]
    fn an_aligned_pause_is_neither_longer_nor_empty() {
        let ms = Duration::from_millis;
        assert_eq!(last_within(ms(64) - MARGIN, ms(200)), ms(256) - MARGIN);
        assert_eq!(last_within(ms(64), ms(100)), ms(128) - MARGIN);
        assert_eq!(last_within(ms(64), ms(20)), ms(84));
        assert_eq!(last_within(ms(0), ms(20)), ms(20));
    }

    #[test]
    fn each_tick_fires_once_and_missed_ones_are_skipped() {
        let tick = |ms| Duration::from_millis(ms) - MARGIN;
        assert_eq!(next_after(Duration::ZERO, 128), tick(128));
        assert_eq!(next_after(tick(128), 128), tick(256));
        assert_eq!(next_after(Duration::from_millis(1000), 128), tick(1024));
    }
}
