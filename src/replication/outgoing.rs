//! Slows writers while the changes of a group pile up behind an outgoing resync, so that it ends
//! however fast they write.

use cluster::replication::{PRESSED_MS_MAX, Pressure, RECEIVER_BYTES_PER_MS_MIN};
use cluster::time::Millis;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::AbortHandle;

/// A resync that this node is sending.
pub(super) struct Outgoing {
    task: AbortHandle,
    /// The size of the changes that wait for the next step of its walk. The engine updates it.
    waiting_bytes: Arc<AtomicUsize>,
    pressure: Pressure,
    /// Bytes sent since `pressure` was last reset.
    sent_bytes: u64,
    /// Whether the walk has ended. Later changes wait in the backlog.
    pub(super) is_walked: bool,
    /// Whether writers have had to wait for it. It is then no longer paced for their sake.
    pub(super) has_delayed: bool,
}

impl Outgoing {
    pub(super) fn new(task: AbortHandle, waiting_bytes: Arc<AtomicUsize>) -> Outgoing {
        let pressure = Pressure::default();
        Outgoing {
            task,
            waiting_bytes,
            pressure,
            sent_bytes: 0,
            is_walked: false,
            has_delayed: false,
        }
    }

    pub(super) fn abort(&self) {
        self.task.abort();
    }

    /// Notes that more was sent. Writers keep waiting for a receiver that takes the least rate.
    pub(super) fn sent(&mut self, bytes: usize) {
        self.sent_bytes += bytes as u64;
        if self.sent_bytes >= PRESSED_MS_MAX * RECEIVER_BYTES_PER_MS_MIN {
            (self.sent_bytes, self.pressure) = Default::default();
        }
    }

    /// The delay of writers for this resync, given the one for the backlog.
    pub(super) fn delay_ms(&mut self, bytes_max: u64, backlog_delay_ms: u64, now: Millis) -> u64 {
        self.pressure.look(self.waiting_bytes.load(Ordering::Relaxed) as u64, bytes_max, 0, now);
        self.has_delayed |= self.pressure.delay_ms() > 0 || self.is_walked && backlog_delay_ms > 0;
        self.pressure.delay_ms()
    }

    /// Whether the receiver has held writers back for too long.
    pub(super) fn is_stalled(&self) -> bool {
        self.pressure.has_timed_out()
    }
}
