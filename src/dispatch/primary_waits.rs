//! Decides how long a client's commands wait for a primary, whether they are forwarded or not.

use super::primary_wait_ms;
use crate::limits::{FORWARD_REST_MS, FORWARD_STEP_MS_MAX, FORWARD_STEP_MS_MIN};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;

const REST_NANOS: u64 = FORWARD_REST_MS * 1_000_000;

/// A client waits once per outage. After a wait in vain, its commands without a primary fail at
/// once, until none has failed for [`FORWARD_REST_MS`]. Commands that succeed in between do not
/// end the outage, since they may belong to other groups.
#[derive(Debug, Default)]
pub(crate) struct PrimaryWaits(Mutex<Outages>);

#[derive(Debug, Default)]
struct Outages {
    /// When the outage ends, by client ID.
    ends_nanos: HashMap<u64, u64>,
    next_sweep_nanos: u64,
}

impl PrimaryWaits {
    /// The pause before the next attempt of a command that has waited since `since_nanos`, or
    /// `None` if it must fail. Pauses are short at first, because waits usually are. Requests that
    /// have no client use the ID 0, and each of them waits.
    pub(crate) fn step(&self, client: u64, since_nanos: u64, now_nanos: u64) -> Option<Duration> {
        let passed_ms = now_nanos.saturating_sub(since_nanos) / 1_000_000;
        let Outages { ends_nanos, next_sweep_nanos } = &mut *self.0.lock();
        if now_nanos >= *next_sweep_nanos {
            ends_nanos.retain(|_, end| *end > now_nanos);
            *next_sweep_nanos = now_nanos + REST_NANOS;
        }
        let is_in_outage = ends_nanos.get(&client).is_some_and(|end| *end > now_nanos);
        if passed_ms < primary_wait_ms() && !is_in_outage {
            let step_ms = (passed_ms / 2).clamp(FORWARD_STEP_MS_MIN, FORWARD_STEP_MS_MAX);
            return Some(Duration::from_millis(step_ms));
        }
        if client != 0 {
            ends_nanos.insert(client, now_nanos + REST_NANOS);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::{PrimaryWaits, REST_NANOS, primary_wait_ms};

    #[test]
    fn each_client_waits_once_per_outage() {
        let (waits, mut now) = (PrimaryWaits::default(), primary_wait_ms() * 1_000_000);
        assert!(waits.step(1, 0, now - 1).is_some());
        assert_eq!([waits.step(1, 0, now), waits.step(0, 0, now)], [None; 2]);
        for _ in 0..10 {
            now += REST_NANOS / 2;
            let may_wait = [0, 1, 2].map(|client| waits.step(client, now, now).is_some());
            assert_eq!(may_wait, [true, false, true]);
        }
        now += REST_NANOS;
        assert!(waits.step(1, now, now).is_some());
        assert!(waits.0.lock().ends_nanos.is_empty());
    }
}
