//! Commands on groups without a primary: how long they wait, what ends the wait, and the error
//! otherwise. Knows no command.

use super::pause::Pause;
use crate::clock;
use crate::dispatch::primary_wait_ms;
use crate::limits::{FORWARD_REST_MS, FORWARD_STEP_MS_MAX, FORWARD_STEP_MS_MIN};
use crate::worker::connection::Connection;
use std::time::Duration;

/// How long a connection's commands wait for a primary.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    /// Monotonic nanoseconds when the wait began; 0 while there is none.
    since: u64,
}

const REST_NANOS: u64 = FORWARD_REST_MS * 1_000_000;

#[inline]
fn wait_nanos() -> u64 {
    primary_wait_ms() * 1_000_000
}

impl Patience {
    /// A command was executed.
    #[inline]
    pub(crate) fn renew(&mut self) {
        self.since = 0;
    }

    /// Notes how a batch ended. `patient`: its commands were allowed to wait.
    #[inline]
    pub(crate) fn judge(
        &mut self,
        patient: bool,
        executed: usize,
        pause: Option<Pause>,
        now_nanos: u64,
    ) {
        let waits = pause == Some(Pause::Primary);
        if patient && (executed > 0 || !waits) {
            self.renew();
        }
        if waits {
            self.begin(now_nanos);
        }
    }

    /// A command starts or continues to wait.
    pub(crate) fn begin(&mut self, now_nanos: u64) {
        if self.since == 0 || self.has_rested(now_nanos) {
            self.since = now_nanos.max(1);
        }
    }

    /// Whether a command may wait or continue to. After a wait has failed, the next commands do not
    /// wait for a while; otherwise each of them would.
    #[inline]
    pub(crate) fn may_last(self, now_nanos: u64) -> bool {
        self.since == 0
            || now_nanos.saturating_sub(self.since) < wait_nanos()
            || self.has_rested(now_nanos)
    }

    fn has_rested(self, now_nanos: u64) -> bool {
        now_nanos.saturating_sub(self.since) >= wait_nanos() + REST_NANOS
    }

    /// Time until the next check, which is short at first, because waits usually are.
    fn step(self, now_nanos: u64) -> Duration {
        let half_ms = now_nanos.saturating_sub(self.since) / 2_000_000;
        Duration::from_millis(half_ms.clamp(FORWARD_STEP_MS_MIN, FORWARD_STEP_MS_MAX))
    }
}

impl Connection {
    /// Waits until the next command may have a primary.
    pub(crate) async fn wait_for_primary(&mut self) {
        let shared = self.worker.shared.clone();
        let step = self.state.patience.step(clock::monotonic_nanos());
        let waiting = self.waiting();
        let changed = tokio::time::timeout(step, shared.views.changed());
        tokio::pin!(changed);
        tokio::select! {
            _ = &mut changed => {}
            // Waiting replies are still sent.
            _ = self.flush() => { let _ = changed.await; }
        }
        drop(waiting);
    }
}

#[cfg(test)]
mod tests {
    use super::{Patience, REST_NANOS, wait_nanos};

    #[test]
    fn many_commands_wait_together() {
        let mut patience = Patience::default();
        assert!(patience.may_last(5));
        patience.begin(5);
        assert!(patience.may_last(wait_nanos()));
        patience.begin(wait_nanos());
        // It is over, for this command and for those behind it, but not for ever.
        assert!(!patience.may_last(5 + wait_nanos()) && !patience.may_last(6 + wait_nanos()));
        assert!(patience.may_last(5 + wait_nanos() + REST_NANOS));
        patience.renew();
        assert!(patience.may_last(6 + wait_nanos()));
    }
}
