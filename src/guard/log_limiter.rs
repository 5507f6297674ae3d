//! Limits log lines that a hostile client could cause at will: a few per second are logged, the
//! rest counted. Knows no logger.

use crate::limits;
use std::cell::Cell;

/// Number of lines logged and suppressed in the current second.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter {
    second: Cell<u64>,
    passed: Cell<u32>,
    dropped: Cell<u64>,
}

impl LogLimiter {
    /// Whether a line may be logged at this monotonic time; if so, returns how many were suppressed
    /// before.
    pub(crate) fn pass(&self, nanos: u64) -> Option<u64> {
        let second = nanos / 1_000_000_000;
        if second != self.second.replace(second) {
            self.passed.set(0);
        }
        if self.passed.get() >= limits::LOG_LINES_PER_SECOND_MAX {
            self.dropped.set(self.dropped.get() + 1);
            return None;
        }
        self.passed.set(self.passed.get() + 1);
        Some(self.dropped.take())
    }
}

#[cfg(test)]
mod tests {
    use super::LogLimiter;
    use crate::limits::LOG_LINES_PER_SECOND_MAX;

    #[test]
    fn a_few_a_second() {
        let limiter = LogLimiter::default();
        for _ in 0..LOG_LINES_PER_SECOND_MAX {
            assert_eq!(limiter.pass(5), Some(0));
        }
        assert_eq!(limiter.pass(6), None);
        assert_eq!(limiter.pass(7), None);
        assert_eq!(limiter.pass(1_000_000_005), Some(2));
        assert_eq!(limiter.pass(1_000_000_006), Some(0));
    }
}
