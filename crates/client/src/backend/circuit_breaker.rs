//! Keeps requests from waiting for a node that keeps failing. Time is an argument.

use crate::limits::{BREAKER_FAILURES, BREAKER_OPEN_MS};

/// The state since a node's last success.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    failures: u32,
    open_ms: u64,
    next_probe_ms: u64,
}

impl CircuitBreaker {
    pub(super) fn is_open(&self) -> bool {
        self.failures >= BREAKER_FAILURES
    }

    /// Whether the node may be tried. An open breaker allows one probe per period, which grows.
    pub(super) fn allows(&mut self, now_ms: u64) -> bool {
        let is_probe = self.is_open() && now_ms >= self.next_probe_ms;
        if is_probe {
            self.wait(now_ms);
        }
        is_probe || !self.is_open()
    }

    /// Counts a failure, and returns whether it has opened the breaker.
    pub(super) fn fail(&mut self, now_ms: u64) -> bool {
        self.failures = self.failures.saturating_add(1);
        let opens = self.failures == BREAKER_FAILURES;
        if opens {
            self.wait(now_ms);
        }
        opens
    }

    /// Opens the breaker, with its first probe due at once. Returns whether it was closed.
    pub(super) fn trip(&mut self) -> bool {
        std::mem::replace(&mut self.failures, BREAKER_FAILURES) < BREAKER_FAILURES
    }

    pub(super) fn ms_until_probe(&self, now_ms: u64) -> u64 {
        self.next_probe_ms.saturating_sub(now_ms)
    }

    fn wait(&mut self, now_ms: u64) {
        self.open_ms = (2 * self.open_ms).clamp(BREAKER_OPEN_MS.0, BREAKER_OPEN_MS.1);
        self.next_probe_ms = now_ms + self.open_ms;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn probes_back_off() {
        let mut breaker = super::CircuitBreaker::default();
        assert!((0..9).all(|_| !breaker.fail(0) && breaker.allows(0)) && breaker.fail(0));
        let probes: Vec<u64> = (0..8000).filter(|now| breaker.allows(*now)).collect();
        assert_eq!(probes, [100, 300, 700, 1500, 3100, 5100, 7100]);
    }
}
