//! Bounds the bytes of a worker's forwarded commands that have no reply yet. While the window is
//! full, connections with long requests or replies wait in a queue.
//! Reads no clock and knows no socket. See `docs/internals/forwarding.md`.

use crate::limits::{WINDOW_EXEMPT_BYTES, WINDOW_REQUEST_PART, WINDOW_STALL_MS};
use crabcache_engine::engine::{Charge, Charges, MemoryClass};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;

/// The window of a worker, with a queue of `T`.
pub(crate) struct ForwardWindow<T> {
    /// A total of its own, apart from the memory of the node.
    in_flight: RefCell<Arc<Charges>>,
    /// Since when it has been full, in milliseconds.
    full_since_ms: Cell<Option<u64>>,
    queue: RefCell<VecDeque<T>>,
    /// How many have left the queue so far.
    admitted: Cell<u64>,
}

/// A connection's latest position in the queue. The default is that of one that is not queued.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WindowTicket(u64);

impl<T> Default for ForwardWindow<T> {
    fn default() -> ForwardWindow<T> {
        let (in_flight, full_since_ms, queue, admitted) = Default::default();
        ForwardWindow { in_flight, full_since_ms, queue, admitted }
    }
}

impl<T> ForwardWindow<T> {
    /// Whether long requests must queue. Only [`ForwardWindow::admit`] ends that, so
    /// those that wait get the free space first.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.full_since_ms.get().is_some()
    }

    /// Whether [`ForwardWindow::admit`] may have something to do.
    #[inline]
    pub(super) fn is_in_use(&self) -> bool {
        self.is_full() || !self.queue.borrow().is_empty()
    }

    /// Counts a request in a window of `size` bytes, until the result is dropped.
    pub(crate) fn add(&self, bytes: usize, size: usize, now_ms: u64) -> Charge {
        let bytes =
            bytes.saturating_sub(WINDOW_EXEMPT_BYTES).min(size.div_ceil(WINDOW_REQUEST_PART));
        let charge = self.in_flight.borrow().counted(MemoryClass::Transfers, bytes);
        if self.bytes() >= size && !self.is_full() {
            self.full_since_ms.set(Some(now_ms));
        }
        charge
    }

    fn bytes(&self) -> usize {
        self.in_flight.borrow().bytes(MemoryClass::Transfers) as usize
    }

    /// Whether the holder of this ticket is in the queue.
    pub(crate) fn is_queued(&self, ticket: WindowTicket) -> bool {
        ticket.0 > self.admitted.get()
    }

    pub(crate) fn enqueue(&self, waiter: T) -> WindowTicket {
        let mut queue = self.queue.borrow_mut();
        queue.push_back(waiter);
        WindowTicket(self.admitted.get() + queue.len() as u64)
    }

    /// Removes the first of the queue, if a window of `size` bytes has space.
    pub(super) fn admit(&self, size: usize, now_ms: u64) -> Option<T> {
        if self.bytes() >= size {
            let since_ms = self.full_since_ms.get().unwrap_or(now_ms);
            self.full_since_ms.set(Some(since_ms));
            if now_ms < since_ms + WINDOW_STALL_MS {
                return None;
            }
            // Requests to a node that does not respond must not block those to other nodes.
            self.in_flight.take();
        }
        self.full_since_ms.set(None);
        self.queue.borrow_mut().pop_front().inspect(|_| self.admitted.update(|count| count + 1))
    }

    pub(super) fn for_each_queued(&self, visit: impl FnMut(&T)) {
        self.queue.borrow().iter().for_each(visit);
    }
}

#[cfg(test)]
mod tests {
    use super::{ForwardWindow, WINDOW_EXEMPT_BYTES, WINDOW_STALL_MS, WindowTicket};

    const SIZE: usize = 1 << 20;
    const HUGE: usize = 100 * SIZE;

    #[test]
    fn neither_many_short_requests_nor_a_huge_one_fill_it() {
        let window = ForwardWindow::<char>::default();
        let _short = Vec::from_iter((0..100_000).map(|_| window.add(WINDOW_EXEMPT_BYTES, SIZE, 0)));
        let _huge = window.add(HUGE, SIZE, 0);
        assert!(!window.is_full() && !window.is_in_use());
    }

    #[test]
    fn replies_make_space_for_the_queue_in_order() {
        let window = ForwardWindow::default();
        let [first, second, _third, _fourth] = [HUGE; 4].map(|bytes| window.add(bytes, SIZE, 0));
        let tickets = ['a', 'b'].map(|waiter| window.enqueue(waiter));
        assert_eq!(window.admit(SIZE, 1), None);
        drop(first);
        assert!(window.is_full(), "a new connection would overtake the queue");
        assert_eq!(window.admit(SIZE, 2), Some('a'));
        assert_eq!(tickets.map(|ticket| window.is_queued(ticket)), [false, true]);
        assert!(!window.is_queued(WindowTicket::default()));
        let _fifth = window.add(HUGE, SIZE, 2);
        assert_eq!(window.admit(SIZE, 3), None);
        drop(second);
        assert_eq!([4, 5].map(|now_ms| window.admit(SIZE, now_ms)), [Some('b'), None]);
        assert!(!window.is_in_use());
    }

    #[test]
    fn stalled_requests_stop_counting_and_their_replies_free_nothing() {
        let window = ForwardWindow::default();
        let stalled = [HUGE; 4].map(|bytes| window.add(bytes, SIZE, 1000));
        let _tickets = ['a', 'b'].map(|waiter| window.enqueue(waiter));
        let now_ms = 1000 + WINDOW_STALL_MS;
        assert_eq!([now_ms - 1, now_ms].map(|ms| window.admit(SIZE, ms)), [None, Some('a')]);
        let _later = [HUGE; 4].map(|bytes| window.add(bytes, SIZE, now_ms));
        drop(stalled);
        assert_eq!(window.admit(SIZE, now_ms + 1), None);
    }
}
