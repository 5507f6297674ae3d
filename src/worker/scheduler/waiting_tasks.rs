//! Waits for events other than those of sockets, for all connections of a worker in a single task.
//! If another thread completes many waits at once, this task is woken only once. Knows no
//! connection.

use futures_util::future::{AbortHandle, FutureExt, abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, Waker};

type Wait = Pin<Box<dyn Future<Output = ()>>>;

/// The waits of a worker's connections.
#[derive(Default)]
pub(crate) struct WaitingTasks {
    /// Waits that have not started yet.
    new: RefCell<Vec<Wait>>,
    running: Cell<usize>,
    waker: RefCell<Option<Waker>>,
}

impl WaitingTasks {
    /// Starts a wait, and returns a way to end it early.
    pub(crate) fn add(&self, wait: impl Future<Output = ()> + 'static) -> AbortHandle {
        let (wait, handle) = abortable(wait);
        // An async block would store the large future twice.
        self.new.borrow_mut().push(Box::pin(wait.map(drop)));
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
        handle
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.running.get() == 0
    }

    /// Drops the waits that have not started. The others are dropped with the future of
    /// [`WaitingTasks::attend`].
    pub(crate) fn clear(&self) {
        drop(self.new.take());
    }

    /// Runs all waits forever.
    pub(crate) async fn attend(&self) {
        let mut waits = FuturesUnordered::new();
        poll_fn(|cx| {
            if !self.waker.borrow().as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                *self.waker.borrow_mut() = Some(cx.waker().clone());
            }
            loop {
                waits.extend(self.new.take());
                if !matches!(waits.poll_next_unpin(cx), Poll::Ready(Some(()))) {
                    self.running.set(waits.len());
                    return Poll::Pending;
                }
            }
        })
        .await
    }
}

impl fmt::Debug for WaitingTasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WaitingTasks").finish_non_exhaustive()
    }
}
