//! Marks threads that must never wait for a shard lock.
//!
//! A script or a command on a large key can hold a shard for seconds. A thread that renews the
//! lease, sends heartbeats or answers health probes would make the node look dead if it waited that
//! long. Debug builds check the rule at every lock, so any test finds a violation, also without a
//! long command.

use std::cell::Cell;
use std::marker::PhantomData;

thread_local! {
    static IS_NONBLOCKING: Cell<bool> = const { Cell::new(false) };
}

/// Marks the current thread as non-blocking until it is dropped.
#[must_use = "the mark ends when this is dropped"]
pub struct NonBlocking {
    was_marked: bool,
    /// The mark belongs to one thread.
    _not_send: PhantomData<*const ()>,
}

impl NonBlocking {
    /// Marks the current thread.
    pub fn enter() -> NonBlocking {
        NonBlocking { was_marked: IS_NONBLOCKING.replace(true), _not_send: PhantomData }
    }
}

impl Drop for NonBlocking {
    fn drop(&mut self) {
        IS_NONBLOCKING.set(self.was_marked);
    }
}

/// Panics in debug builds if the current thread is marked. Call it before an unbounded wait.
#[inline(always)]
pub fn assert_may_block() {
    debug_assert!(!IS_NONBLOCKING.get(), "a non-blocking thread must not wait for a shard lock");
}
