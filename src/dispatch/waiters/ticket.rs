//! A blocked client's place in the queues: what it waits for, and whether it has been woken.

use crate::dispatch::remote_waiters::RemoteClient;
use crate::dispatch::wakeup::{Serving, Wakers};
use crate::limits::waiters::{TICKET_BYTES, TICKET_KEY_BYTES};
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_engine::engine::Charge;
use futures_util::task::AtomicWaker;
use std::cell::Cell;
use std::future::poll_fn;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

thread_local! {
    /// The number of the ticket whose command this thread is repeating.
    static RECHECKING: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Marks the running command as the repetition of a blocked one, until it is dropped.
#[must_use]
pub(crate) struct Recheck {
    _serving: Serving,
}

impl Drop for Recheck {
    fn drop(&mut self) {
        RECHECKING.set(None);
    }
}

/// A client's place in the queues of its keys.
#[derive(Debug)]
pub(crate) struct Ticket {
    pub(super) client: Client,
    /// Tickets are numbered in the order of their arrival.
    pub(crate) number: u64,
    /// The monotonic time of its arrival.
    pub(super) joined_nanos: u64,
    /// Its distinct keys.
    pub(super) keys: WaitKeys,
    /// Whether it has been taken out of its queues.
    pub(super) is_suspended: AtomicBool,
    woken: AtomicBool,
    waker: AtomicWaker,
    /// The clients that have woken it and wait until it has looked at its keys.
    pub(super) wakers: Wakers,
    unblocked: OnceLock<Unblocked>,
    _charge: Charge,
}

/// The owner of a ticket.
#[derive(Debug)]
pub(crate) enum Client {
    /// The client of this node with this ID.
    Local(u64),
    /// The same, if its keys are on another node. Only CLIENT UNBLOCK and INFO need its ticket.
    Forwarding(u64),
    /// A client of another node.
    Remote(RemoteClient),
}

/// The keys that a client waits for, and what it wants of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitKeys {
    pub(crate) database: Database,
    pub(crate) names: Vec<Box<[u8]>>,
    pub(crate) wants: Wants,
}

impl WaitKeys {
    /// The memory of a ticket for these keys, and of the command that waits with it.
    pub(super) fn bytes(&self) -> usize {
        TICKET_BYTES + self.names.iter().map(|it| 2 * it.len() + TICKET_KEY_BYTES).sum::<usize>()
    }
}

/// What a client waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wants {
    /// To take values of a list. Later clients keep waiting, since there may be only one value.
    Values,
    /// To take members of a sorted set, likewise.
    Members,
    /// To read entries of a stream, as others may too.
    #[default]
    Entries,
    /// To receive entries of a stream that only one consumer of a group receives. Clients with the
    /// same number would receive the same entries.
    Deliveries(u64),
}

/// Why a wait has ended before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unblocked {
    /// CLIENT UNBLOCK has ended it as if it had timed out.
    AsTimeout,
    /// CLIENT UNBLOCK has ended it with an error.
    WithError,
    /// Its listener has become a replica.
    Demoted,
    /// There was no memory for its keys.
    NoMemory,
}

impl Ticket {
    pub(super) fn new(client: Client, number: u64, keys: WaitKeys, mut charge: Charge) -> Ticket {
        charge.set(keys.bytes());
        let (is_suspended, woken, waker, wakers, unblocked) = Default::default();
        Ticket {
            client,
            number,
            joined_nanos: clock::monotonic_nanos(),
            keys,
            is_suspended,
            woken,
            waker,
            wakers,
            unblocked,
            _charge: charge,
        }
    }

    /// Whether a key may have something for the client, or it was unblocked. If not, the waker is
    /// called once that changes.
    pub(crate) fn is_woken(&self, waker: &Waker) -> bool {
        let is_woken = || self.woken.load(Ordering::Acquire) || self.unblocked().is_some();
        is_woken() || {
            self.waker.register(waker);
            is_woken()
        }
    }

    /// Waits until the client is woken, for a client that does not look at keys of this node.
    pub(crate) async fn woken(&self) {
        poll_fn(|cx| if self.is_woken(cx.waker()) { Poll::Ready(()) } else { Poll::Pending }).await;
        self.woken.store(false, Ordering::Release);
    }

    /// Marks the client as checking its keys, until the result is dropped. Any later change wakes
    /// it again.
    pub(crate) fn begin_look(&self) -> Recheck {
        // In this order, so that a waker that is added later also wakes the client again.
        self.woken.store(false, Ordering::Release);
        RECHECKING.set(Some(self.number));
        Recheck { _serving: self.wakers.serve() }
    }

    /// Whether this thread is repeating the client's command.
    pub(super) fn is_rechecking(&self) -> bool {
        RECHECKING.get() == Some(self.number)
    }

    /// Why the wait has ended before its time, if it has.
    pub(crate) fn unblocked(&self) -> Option<Unblocked> {
        self.unblocked.get().copied()
    }

    pub(super) fn unblock(&self, reason: Unblocked) {
        // The first reason counts.
        let _ = self.unblocked.set(reason);
        self.waker.wake();
    }

    /// Wakes the client, and has the command that runs on this thread wait until it has looked.
    pub(super) fn wake_for_change(&self) {
        // Waiting for a client of another node would add two round trips to every push.
        if self.remote().is_none() {
            self.wakers.add_current();
        }
        self.wake();
    }

    pub(crate) fn wake(&self) {
        if let Some(remote) = self.remote() {
            remote.wake();
        } else if !self.woken.swap(true, Ordering::AcqRel) {
            self.waker.wake();
        }
    }

    pub(crate) fn keys(&self) -> &WaitKeys {
        &self.keys
    }

    pub(in crate::dispatch) fn remote(&self) -> Option<&RemoteClient> {
        match &self.client {
            Client::Local(_) | Client::Forwarding(_) => None,
            Client::Remote(remote) => Some(remote),
        }
    }
}
