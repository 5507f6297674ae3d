//! How long to wait for the answers of another node, by how long they took. Pure.

use crate::limits::{CONTROL_CALL_MS_MAX, RAFT_CALL_MS_MAX};

/// The observed response times of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pace {
    /// The longest that one took recently.
    took_ms: u64,
    /// How long the last call waited, if it was in vain.
    missed_ms: u64,
}

impl Pace {
    /// Records an answer after `ms` milliseconds. The estimate rises at once and decays slowly.
    pub(super) fn answered(&mut self, ms: u64) {
        *self = Pace { took_ms: slowest(self.took_ms, ms), missed_ms: 0 };
    }

    /// Records that a live node did not answer within `waited_ms`.
    pub(super) fn missed(&mut self, waited_ms: u64) {
        self.missed_ms = waited_ms;
    }

    /// The node is gone: once it is back, nothing of this holds any more.
    pub(super) fn gone(&mut self) {
        *self = Pace::default();
    }

    /// How long answers take.
    pub(super) fn took_ms(self) -> u64 {
        self.took_ms
    }

    /// How long to wait for the next answer: a good deal longer than for the slowest, and twice as
    /// long as the last time, if that was not enough.
    pub(super) fn wait_ms(self) -> u64 {
        (4 * self.took_ms).max(2 * self.missed_ms).clamp(CONTROL_CALL_MS_MAX, RAFT_CALL_MS_MAX)
    }
}

/// The slowest recent one of many times, when another comes: it sinks by an eighth each.
pub(super) fn slowest(before_ms: u64, ms: u64) -> u64 {
    ms.max(before_ms - before_ms.div_ceil(8))
}

#[cfg(test)]
mod tests {
    use super::{Pace, slowest};
    use crate::limits::{CONTROL_CALL_MS_MAX, RAFT_CALL_MS_MAX};

    #[test]
    fn slow_answers_are_waited_for() {
        let mut pace = Pace::default();
        assert_eq!(pace.wait_ms(), CONTROL_CALL_MS_MAX);
        pace.answered(1);
        assert_eq!(pace.wait_ms(), CONTROL_CALL_MS_MAX, "a fast network");
        // The timeout grows until it covers the response time, up to a bound.
        let mut waits = Vec::new();
        while pace.wait_ms() < 1700 {
            waits.push(pace.wait_ms());
            pace.missed(pace.wait_ms());
        }
        assert_eq!(waits, [500, 1000]);
        pace.answered(1700);
        assert_eq!(pace.wait_ms(), RAFT_CALL_MS_MAX);
        (0..40).for_each(|_| pace.answered(1));
        assert_eq!(pace.wait_ms(), CONTROL_CALL_MS_MAX, "it is forgotten");
        pace.missed(u64::MAX / 2);
        assert_eq!(pace.wait_ms(), RAFT_CALL_MS_MAX);
        pace.gone();
        assert_eq!(pace, Pace::default());
    }

    #[test]
    fn the_slowest_sinks_to_what_is_usual() {
        let after = |count| (0..count).fold(200, |slow, _| slowest(slow, 3));
        assert_eq!((after(0), after(1), after(100)), (200, 175, 3));
        assert_eq!(slowest(0, 0), 0);
    }
}
