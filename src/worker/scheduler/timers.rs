//! The time limits of a worker's parked connections. They share one timer of the runtime, which is
//! set again only when an earlier limit is added.

use crate::clock;
use crate::worker::Worker;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The timers of a worker.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// Monotonic nanoseconds, and the index of the connection.
    all: RefCell<BTreeSet<(u64, usize)>>,
    /// When the runtime's timer is due, if it is set.
    set_to: Cell<Option<u64>>,
    earlier: Notify,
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
    fn take_due(&self, now: u64) -> Option<usize> {
        let mut all = self.all.borrow_mut();
        all.first().filter(|(nanos, _)| *nanos <= now)?;
        all.pop_first().map(|(_, index)| index)
    }
}

impl Timer {
    pub(crate) fn new(worker: &Rc<Worker>, nanos: u64, index: usize) -> Timer {
        let timers = &worker.connections.timers;
        timers.all.borrow_mut().insert((nanos, index));
        if timers.set_to.get().is_none_or(|set_to| nanos < set_to) {
            timers.set_to.set(Some(nanos));
            timers.earlier.notify_one();
        }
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

/// Calls the connections whose timers are due, forever.
pub(super) async fn run(worker: Rc<Worker>) {
    let timers = &worker.connections.timers;
    loop {
        let now = clock::monotonic_nanos();
        while let Some(index) = timers.take_due(now) {
            worker.connections.call(index);
        }
        // A time that is still ahead stays, since the next short wait would set it again.
        let next =
            timers.first().into_iter().chain(timers.set_to.get().filter(|it| *it > now)).min();
        timers.set_to.set(next);
        match next {
            Some(nanos) => {
                drop(timeout(Duration::from_nanos(nanos - now), timers.earlier.notified()).await)
            }
            None => timers.earlier.notified().await,
        }
    }
}
