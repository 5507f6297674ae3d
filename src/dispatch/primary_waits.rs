//! Decides how long a client's commands wait for a primary, whether they are forwarded or not.

use super::primary_wait_ms;
use crate::limits::{FORWARD_REST_MS, FORWARD_STEP_MS_MAX, FORWARD_STEP_MS_MIN};
use cluster::node::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

const REST_NANOS: u64 = FORWARD_REST_MS * 1_000_000;

/// What a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    /// A group that a worker can neither serve nor forward.
    Unrouted,
    /// The primary of a forwarded command, if its group has one.
    Primary(Option<NodeId>),
    /// The primaries of a command on all keys.
    AllPrimaries,
}

/// A client waits once per outage. After a wait in vain, its commands that would wait for the same
/// primaries fail at once, until none has waited or failed for [`FORWARD_REST_MS`]. Commands that
/// succeed in between do not end the outage, since they may belong to other groups.
#[derive(Debug, Default)]
pub(crate) struct PrimaryWaits(Mutex<Outages>);

#[derive(Debug, Default)]
struct Outages {
    by_client: HashMap<u64, Outage>,
    next_sweep_nanos: u64,
}

#[derive(Debug, Default)]
struct Outage {
    failed: BTreeSet<Awaited>,
    end_nanos: u64,
}

impl PrimaryWaits {
    /// The pause before the next attempt of a command that has waited since `since_nanos`, or
    /// `None` if it must fail. Pauses are short at first, because waits usually are. Requests that
    /// have no client use the ID 0, and each of them waits.
    pub(crate) fn step(
        &self,
        client: u64,
        awaited: &[Awaited],
        since_nanos: u64,
        now_nanos: u64,
    ) -> Option<Duration> {
        let passed_ms = now_nanos.saturating_sub(since_nanos) / 1_000_000;
        let Outages { by_client, next_sweep_nanos } = &mut *self.0.lock();
        if now_nanos >= *next_sweep_nanos {
            by_client.retain(|_, outage| outage.end_nanos > now_nanos);
            *next_sweep_nanos = now_nanos + REST_NANOS;
        }
        let outage = by_client.remove(&client).filter(|outage| outage.end_nanos > now_nanos);
        let mut failed = outage.unwrap_or_default().failed;
        if passed_ms >= primary_wait_ms() {
            failed.extend(awaited.iter().copied());
        }
        let may_wait = awaited.iter().any(|one| !failed.contains(one));
        if client != 0 && !failed.is_empty() {
            by_client.insert(client, Outage { failed, end_nanos: now_nanos + REST_NANOS });
        }
        let step_ms = (passed_ms / 2).clamp(FORWARD_STEP_MS_MIN, FORWARD_STEP_MS_MAX);
        may_wait.then(|| Duration::from_millis(step_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::{Awaited, PrimaryWaits, REST_NANOS, primary_wait_ms};

    #[test]
    fn each_client_waits_once_per_outage() {
        let (waits, mut now) = (PrimaryWaits::default(), primary_wait_ms() * 1_000_000);
        let dead = Awaited::Primary(None);
        let may_wait = |client, since, now| waits.step(client, &[dead], since, now).is_some();
        assert!(may_wait(1, 0, now - 1));
        assert!(!may_wait(1, 0, now) && !may_wait(0, 0, now));
        for _ in 0..10 {
            now += REST_NANOS / 2;
            assert_eq!([0, 1, 2].map(|client| may_wait(client, now, now)), [true, false, true]);
            assert!(waits.step(1, &[dead, Awaited::Unrouted], now, now).is_some());
        }
        now += REST_NANOS;
        assert!(may_wait(1, now, now));
        assert!(waits.0.lock().by_client.is_empty());
    }
}
