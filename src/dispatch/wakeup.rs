//! Lets blocked clients go before the next command of the client that woke them, as in Redis.
//!
//! A command that wakes clients gives each a token. They drop it when they have looked at their
//! keys, after passing copies to the clients that they wake in turn. The command's connection
//! continues when no token is left. The engine reports changes without naming the command, so the
//! token of the running command is kept per thread.

use crate::limits::{WAKERS_MAX, WAKEUP_MS_MAX};
use crabcache_common::clock;
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::sync::oneshot;

type Token = Arc<oneshot::Sender<()>>;

thread_local! {
    /// The tokens for clients that this thread wakes.
    static TOKENS: RefCell<Vec<Token>> = const { RefCell::new(Vec::new()) };
    /// The other end of the token that this thread has created.
    static CREATED: RefCell<Option<oneshot::Receiver<()>>> = const { RefCell::new(None) };
    /// Whether there is one. Unlike the others, it is read without a check for a destructor.
    static HAS_CREATED: Cell<bool> = const { Cell::new(false) };
}

/// Whether a command on this thread has woken blocked clients since the last [`Wakeup::take`].
#[inline]
pub(crate) fn has_woken_clients() -> bool {
    HAS_CREATED.get()
}

/// Creates a token for the running command, unless this thread has tokens already.
pub(super) fn begin() {
    TOKENS.with_borrow_mut(|tokens| {
        if tokens.is_empty() {
            let (sender, receiver) = oneshot::channel();
            tokens.push(Arc::new(sender));
            CREATED.set(Some(receiver));
            HAS_CREATED.set(true);
        }
    });
}

/// Blocked clients that a command has woken.
#[derive(Debug)]
pub(crate) struct Wakeup(oneshot::Receiver<()>);

impl Wakeup {
    /// The clients that commands on this thread have woken since the last call, if any.
    #[inline]
    pub(crate) fn take() -> Option<Wakeup> {
        if !has_woken_clients() {
            return None;
        }
        HAS_CREATED.set(false);
        drop(TOKENS.take());
        CREATED.take().map(Wakeup)
    }

    /// Whether all of them have looked at their keys. If not, the waker is called once they have.
    /// Do not call it again after it has returned true.
    pub(crate) fn is_served(&mut self, waker: &Waker) -> bool {
        Pin::new(&mut self.0).poll(&mut Context::from_waker(waker)).is_ready()
    }

    /// Waits until all of them have looked at their keys. Several waits share the time limit.
    pub(crate) async fn served_within(self, budget: &mut WakeupBudget) {
        let began = clock::monotonic_nanos();
        let left = Duration::from_millis(WAKEUP_MS_MAX).saturating_sub(budget.spent);
        if !left.is_zero() {
            let _ = tokio::time::timeout(left, self.0).await;
            budget.spent += Duration::from_nanos(clock::monotonic_nanos().saturating_sub(began));
        }
    }
}

/// The time that the requests of one forwarded call have waited for woken clients.
#[derive(Debug, Default)]
pub(crate) struct WakeupBudget {
    spent: Duration,
}

/// The tokens that a blocked client holds.
#[derive(Debug, Default)]
pub(super) struct Wakers(Mutex<SmallVec<Token, 1>>);

impl Wakers {
    /// Adds the tokens of this thread. A client for which another has waited in vain gets none, so
    /// that one that is stuck does not delay every write to its keys.
    pub(super) fn add_current(&self) {
        let mut held = self.0.lock();
        if held.iter().any(|token| token.is_closed()) {
            return;
        }
        TOKENS.with_borrow(|tokens| {
            for token in tokens {
                if held.len() < WAKERS_MAX && !held.iter().any(|own| Arc::ptr_eq(own, token)) {
                    held.push(token.clone());
                }
            }
        });
    }

    /// Moves the tokens to this thread, for the clients that it wakes until the result is dropped.
    pub(super) fn serve(&self) -> Serving {
        let mut tokens = std::mem::take(&mut *self.0.lock());
        // A closed token would mark the next clients as stuck.
        tokens.retain(|token| !token.is_closed());
        if tokens.is_empty() {
            return Serving { before: None };
        }
        TOKENS.with_borrow_mut(|current| {
            let before = Some(current.len());
            current.extend(tokens);
            Serving { before }
        })
    }
}

/// A woken client that is being served on this thread.
#[must_use]
pub(super) struct Serving {
    /// The number of tokens that the thread had before; `None` if the client brought none.
    before: Option<usize>,
}

impl Drop for Serving {
    fn drop(&mut self) {
        if let Some(before) = self.before {
            TOKENS.with_borrow_mut(|tokens| tokens.truncate(before));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Wakers, Wakeup, begin, has_woken_clients};
    use tokio::sync::oneshot::error::TryRecvError;

    fn wake(client: &Wakers) -> Wakeup {
        begin();
        client.add_current();
        assert!(has_woken_clients());
        Wakeup::take().expect("a wakeup")
    }

    fn is_served(wakeup: &mut Wakeup) -> bool {
        wakeup.0.try_recv() == Err(TryRecvError::Closed)
    }

    #[test]
    fn a_waker_waits_for_clients_that_are_woken_in_turn() {
        let (first, second) = (Wakers::default(), Wakers::default());
        let mut wakeup = wake(&first);
        let serving = first.serve();
        begin();
        second.add_current();
        drop(serving);
        assert!(!has_woken_clients() && !is_served(&mut wakeup));
        drop(second.serve());
        assert!(is_served(&mut wakeup));
    }

    #[test]
    fn a_stuck_client_delays_only_one_waker() {
        let stuck = Wakers::default();
        drop(wake(&stuck));
        assert!(is_served(&mut wake(&stuck)));
        drop(stuck.serve());
        assert!(!is_served(&mut wake(&stuck)));
    }
}
