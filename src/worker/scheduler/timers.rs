//! The time limits of a worker's parked connections. The event loop waits no longer than until the
//! first of them.

use crate::worker::Worker;
use crabcache_common::clock;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The timers of a worker.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// Monotonic nanoseconds, and the index of the connection.
    all: RefCell<BTreeSet<(u64, usize)>>,
}

/// Gives a connection a turn at a time, unless it is dropped before.
pub(crate) struct Timer {
    worker: Rc<Worker>,
    entry: (u64, usize),
}

impl Timers {
    /// When the first timer is due, in monotonic nanoseconds.
    pub(super) fn first(&self) -> Option<u64> {
        self.all.borrow().first().map(|(nanos, _)| *nanos)
    }

    /// Removes a timer that is due, and returns the index of its connection.
    pub(super) fn take_due(&self, now: u64) -> Option<usize> {
        let mut all = self.all.borrow_mut();
        all.first().filter(|(nanos, _)| *nanos <= now)?;
        all.pop_first().map(|(_, index)| index)
    }
}

impl Timer {
    pub(crate) fn new(worker: &Rc<Worker>, nanos: u64, index: usize) -> Timer {
        worker.connections.timers.all.borrow_mut().insert((nanos, index));
        Timer { worker: worker.clone(), entry: (nanos, index) }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.entry.0 <= clock::monotonic_nanos()
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.worker.connections.timers.all.borrow_mut().remove(&self.entry);
    }
}
