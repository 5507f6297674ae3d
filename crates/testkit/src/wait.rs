//! Bounded waits for conditions.

use crate::variable;
use std::thread;
use std::time::{Duration, Instant};

/// Longest wait for a reply or a log line on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(90);
/// Longest wait for a condition, which may need all groups of a cluster to move. It is below the
/// gate's time limit for a test, so that a failure names the condition.
const CONDITION_PATIENCE: Duration = Duration::from_secs(180);
/// The pause after a check grows with its cost, so that polling leaves the CPU to the servers.
const PAUSE_MIN: Duration = Duration::from_millis(1);
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(20);

pub(crate) struct Stopwatch(Instant);

#[allow(clippy::disallowed_methods, reason = "the kit does not link the server's clock")]
impl Stopwatch {
    pub(crate) fn start() -> Stopwatch {
        Stopwatch(Instant::now())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Polls a condition until it holds, and fails the test if it never does.
#[track_caller]
pub fn eventually(what: &str, holds: impl FnMut() -> bool) {
    assert!(within_patience(holds), "never: {what}");
}

/// Like [`eventually`], but returns whether the condition came to hold.
pub fn within_patience(holds: impl FnMut() -> bool) -> bool {
    let seconds = variable("CRABCACHE_PATIENCE").map(|text| text.parse().expect("seconds"));
    poll(seconds.map_or(CONDITION_PATIENCE, Duration::from_secs), PAUSE_MIN, holds)
}

pub(crate) fn poll(limit: Duration, pause_min: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let waited = Stopwatch::start();
    while waited.elapsed() < limit {
        let check = Stopwatch::start();
        if holds() {
            return true;
        }
        // A wait that has already lasted for seconds loses little by pausing longer.
        let pause_max = (waited.elapsed() / 20).clamp(PAUSE_MAX, 10 * PAUSE_MAX);
        thread::park_timeout((8 * check.elapsed()).clamp(pause_min, pause_max));
    }
    false
}
