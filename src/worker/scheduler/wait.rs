//! Decides where and for how long a worker's event loop waits. Reads no clock.

use crate::limits::{EPOLL_WAIT_MS_MAX, EPOLL_WAIT_MS_MIN};

/// What the worker's runtime has to do, apart from the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Runtime {
    /// It only waits for new clients, which the loop notices too.
    Idle,
    /// It has tasks, whose timers and wake-ups the loop does not know.
    Busy,
    /// Clients are waiting for such timers or wake-ups.
    Awaited,
    /// It may have something to do at once.
    Ready,
}

/// A wait of at most this many milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    InEpoll(u64),
    /// An event then takes a second system call.
    InRuntime(u64),
}

/// What the next wait depends on.
#[derive(Clone, Copy)]
pub(super) struct Outlook {
    pub(super) runtime: Runtime,
    /// Whether the last events came in quick succession.
    pub(super) is_frequent: bool,
    /// Whether the last round has left called connections without a turn.
    pub(super) has_calls: bool,
    /// Nanoseconds until the first timeout that must be kept.
    pub(super) timeout_nanos: u64,
    /// Nanoseconds until maintenance is due.
    pub(super) upkeep_nanos: u64,
}

impl Outlook {
    #[inline]
    pub(super) fn wait(self) -> Wait {
        let timeout_ms = self.timeout_nanos.div_ceil(1_000_000);
        let upkeep_ms = self.upkeep_nanos.div_ceil(1_000_000);
        let first_ms = timeout_ms.min(upkeep_ms);
        // A wait that ends before the kernel's next tick has to reprogram a timer. Between frequent
        // events, maintenance is not worth that.
        match (self.runtime, self.is_frequent) {
            // One poll saves each of the woken clients its own check for a hang-up.
            _ if self.has_calls => Wait::InEpoll(0),
            (Runtime::Idle, false) => Wait::InEpoll(first_ms),
            (Runtime::Idle, true) => {
                Wait::InEpoll(timeout_ms.min(upkeep_ms.max(EPOLL_WAIT_MS_MAX)))
            }
            (Runtime::Busy, true) => Wait::InEpoll(timeout_ms.min(EPOLL_WAIT_MS_MAX)),
            (Runtime::Awaited, true) => Wait::InEpoll(timeout_ms.min(EPOLL_WAIT_MS_MIN)),
            (Runtime::Busy | Runtime::Awaited, false) | (Runtime::Ready, _) => {
                Wait::InRuntime(first_ms)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Outlook;
    use super::Runtime::{self, Awaited, Busy, Idle, Ready};
    use super::Wait::{self, InEpoll, InRuntime};

    const CALM: Outlook = Outlook {
        runtime: Idle,
        is_frequent: false,
        has_calls: false,
        timeout_nanos: u64::MAX,
        upkeep_nanos: u64::MAX,
    };

    fn wait(runtime: Runtime, is_frequent: bool, timeout_ms: u64, upkeep_ms: u64) -> Wait {
        let (timeout_nanos, upkeep_nanos) = (timeout_ms * 1_000_000, upkeep_ms * 1_000_000);
        Outlook { runtime, is_frequent, has_calls: false, timeout_nanos, upkeep_nanos }.wait()
    }

    #[test]
    fn rare_events_are_awaited_in_the_runtime_only_if_it_has_work() {
        let waits = [Idle, Busy, Awaited, Ready].map(|runtime| wait(runtime, false, 900, 128));
        assert_eq!(waits, [InEpoll(128), InRuntime(128), InRuntime(128), InRuntime(128)]);
    }

    #[test]
    fn frequent_events_delay_the_runtime_and_maintenance_briefly() {
        let waits = [Idle, Busy, Awaited, Ready].map(|runtime| wait(runtime, true, 900, 3));
        assert_eq!(waits, [InEpoll(10), InEpoll(10), InEpoll(1), InRuntime(3)]);
    }

    #[test]
    fn no_wait_outlasts_a_timeout() {
        for runtime in [Idle, Busy, Awaited, Ready] {
            for (is_frequent, timeout_ms) in [(false, 0), (false, 2), (true, 0), (true, 2)] {
                let (InEpoll(ms) | InRuntime(ms)) = wait(runtime, is_frequent, timeout_ms, 128);
                assert!(ms <= timeout_ms, "{ms} ms with {runtime:?}");
            }
        }
    }

    #[test]
    fn a_part_of_a_millisecond_is_waited_for_instead_of_spinning() {
        assert_eq!(Outlook { timeout_nanos: 1, ..CALM }.wait(), InEpoll(1));
    }

    #[test]
    fn remaining_calls_follow_a_poll_without_a_wait() {
        for runtime in [Idle, Busy, Awaited, Ready] {
            assert_eq!(Outlook { runtime, has_calls: true, ..CALM }.wait(), InEpoll(0));
        }
    }
}
