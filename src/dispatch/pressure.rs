//! Delays writers while replicas on other nodes are too far behind. Knows no replica; the caller
//! sets the delay.

use crate::limits::WRITE_HOLD_MS_MAX;
use cluster::replication::DELAY_MS_MAX;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The delay between a write and the next command of its connection.
#[derive(Debug, Default)]
pub struct WriteDelay {
    delay_ms: AtomicU64,
}

impl WriteDelay {
    /// Sets the delay in milliseconds.
    pub fn set(&self, delay_ms: u64) {
        self.delay_ms.store(delay_ms, Ordering::Relaxed);
    }

    /// Delay of writers in milliseconds; 0: none.
    pub fn delay_ms(&self) -> u64 {
        self.delay_ms.load(Ordering::Relaxed)
    }

    /// Whether there is a delay.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.delay_ms.load(Ordering::Relaxed) > 0
    }

    /// Waits for the delay; longer while it has its maximum, but not forever.
    pub async fn pass(&self) {
        let mut passed_ms = 0;
        while passed_ms < WRITE_HOLD_MS_MAX && self.is_on() {
            let delay_ms = self.delay_ms.load(Ordering::Relaxed).min(DELAY_MS_MAX);
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            passed_ms += delay_ms;
            if delay_ms < DELAY_MS_MAX {
                return;
            }
        }
    }
}
