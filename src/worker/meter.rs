//! A counter that a connection's worker updates without atomic read-modify-write instructions.

use std::sync::atomic::{AtomicU64, Ordering};

/// A number that one thread writes and any thread can read.
#[derive(Debug, Default)]
pub struct Meter(AtomicU64);

impl Meter {
    /// Sets the number.
    #[inline]
    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// Adds to the number. Only its writer may do so.
    #[inline]
    pub fn add(&self, n: u64) {
        self.set(self.get().wrapping_add(n));
    }

    /// Returns the number.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
