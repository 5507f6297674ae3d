//! Detects a disk that has stopped responding. Only the time within one call to the file system
//! counts, and only while the observing thread runs, so a shortage of CPU is not a stall.

use super::Log;
use crate::limits::{WAL_STALL_RECOVERY_MS, WAL_STALL_STEP_MS_MAX};
use crate::wal::files::Files;
use crabcache_common::{clock, logging};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Decides from regular observations whether the disk is stalled.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    observed_ms: u64,
    /// The call that was in progress then, and for how long it has been observed.
    call: Option<u64>,
    call_ms: u64,
    /// How much longer the disk must respond before the stall is over.
    recovery_ms: u64,
}

impl StallDetector {
    /// Notes which call is in progress, and returns whether the disk is stalled.
    fn observe(&mut self, call: Option<u64>, timeout_ms: u64, now_ms: u64) -> bool {
        let step_ms = now_ms.saturating_sub(self.observed_ms).min(WAL_STALL_STEP_MS_MAX);
        if call.is_some() && call == self.call {
            self.call_ms += step_ms;
        } else {
            self.call_ms = 0;
            self.recovery_ms = self.recovery_ms.saturating_sub(step_ms);
        }
        (self.call, self.observed_ms) = (call, now_ms);
        if timeout_ms > 0 && self.call_ms >= timeout_ms {
            self.recovery_ms = WAL_STALL_RECOVERY_MS;
        }
        self.recovery_ms > 0
    }
}

impl Log {
    /// Wraps the file system of this log's lane, so that [`Log::check_disk`] sees its calls.
    pub fn watch(&self, files: Arc<dyn Files>) -> Arc<dyn Files> {
        self.calls.watch(files)
    }

    /// Updates [`Log::is_stalled`]. Call it several times a second.
    pub fn check_disk(&self) {
        let timeout_ms = self.options.stall_timeout.as_millis().try_into().unwrap_or(u64::MAX);
        let mut detector = self.detector.lock();
        let is_stalled = detector.observe(self.calls.current(), timeout_ms, clock::boot_millis());
        let was_stalled = self.stalled.swap(is_stalled, Ordering::Relaxed);
        drop(detector);
        if is_stalled && !was_stalled {
            logging::error!("cannot write the WAL: {}", self.stall_reason());
        } else if was_stalled && !is_stalled {
            logging::info!("the disk responds again");
        }
    }

    /// Whether a call to the disk has exceeded `wal.stall_timeout`, now or a moment ago.
    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Describes a stall for operators.
    pub fn stall_reason(&self) -> String {
        let timeout = self.options.stall_timeout;
        format!("the disk has not responded within wal.stall_timeout ({timeout:?})")
    }

    /// Whether the disk is stalled and the node has no lease. Then nothing waits for the log, and
    /// it accepts no records from other nodes.
    #[inline]
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Relaxed)
    }

    /// Sets [`Log::is_offline`].
    pub fn set_offline(&self, is_offline: bool) {
        if self.offline.swap(is_offline, Ordering::Relaxed) != is_offline {
            self.end_round();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StallDetector;

    /// The first and last time within a minute at which the disk counts as stalled.
    fn stall(step: usize, timeout: u64, call: fn(u64) -> Option<u64>) -> Option<(u64, u64)> {
        let (mut detector, times) = (StallDetector::default(), (0..=60_000).step_by(step));
        let mut stalled = times.filter(|&now| detector.observe(call(now), timeout, now));
        stalled.next().zip(stalled.max())
    }

    #[test]
    fn stall_begins_at_the_timeout_and_ends_soon_after_the_call() {
        assert_eq!(stall(100, 5000, |now| (now <= 9000).then_some(1)), Some((5000, 9900)));
    }

    #[test]
    fn slow_or_idle_disk_is_not_stalled() {
        assert_eq!(stall(100, 5000, |now| Some(now / 4000)), None);
        assert_eq!(stall(100, 5000, |_| None), None);
    }

    #[test]
    fn time_without_cpu_does_not_count() {
        assert_eq!(stall(10_000, 5000, |_| Some(1)), None);
    }

    #[test]
    fn timeout_of_zero_disables_detection() {
        assert_eq!(stall(100, 0, |_| Some(1)), None);
    }
}
