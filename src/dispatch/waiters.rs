//! Clients that wait for a key: who is woken when it changes, in the order in which they came.
//! Knows no command and no connection.

use super::wakeup::{self, Serving, Wakers};
use crate::engine::{Change, Engine, Listener};
use cluster::slot::{Group, Slot};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use tokio::sync::Notify;

/// Everybody who waits for a key of this node.
#[derive(Debug, Default)]
pub struct Waiters {
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    by_key: BTreeMap<Box<[u8]>, VecDeque<Arc<Ticket>>>,
    by_client: BTreeMap<u64, Arc<Ticket>>,
    /// What the engine reports changes to while anybody waits.
    listener: Option<Arc<dyn Listener>>,
}

/// A client's place in the queues of its keys.
#[derive(Debug)]
pub(crate) struct Ticket {
    client: u64,
    keys: Vec<Box<[u8]>>,
    wants: Wants,
    woken: AtomicBool,
    wake: Notify,
    /// The clients that have woken it and wait until it has looked at its keys.
    wakers: Wakers,
    unblocked: AtomicU8,
}

/// What a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wants {
    /// To take values of a list. Who came later waits, since there may be only one.
    Values,
    /// To take members of a sorted set, likewise.
    Members,
    /// To read entries of a stream, as others may too.
    Entries,
}

/// How CLIENT UNBLOCK ended a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unblocked {
    /// As if its time were over.
    AsTimeout,
    /// With an error.
    WithError,
}

impl Ticket {
    /// Waits until a key may have something for the client, or it was unblocked.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// The client looks at its keys, until the result is dropped. A change from now on wakes it
    /// again.
    pub(crate) fn begin_look(&self) -> Serving {
        // In this order, so that a waker that is added later also wakes the client again.
        self.woken.store(false, Ordering::Release);
        self.wakers.serve()
    }

    /// How CLIENT UNBLOCK ended the wait, if it did.
    pub(crate) fn unblocked(&self) -> Option<Unblocked> {
        match self.unblocked.load(Ordering::Acquire) {
            0 => None,
            1 => Some(Unblocked::AsTimeout),
            _ => Some(Unblocked::WithError),
        }
    }

    /// Wakes the client, and has the command that runs on this thread wait until it has looked.
    fn wake_for_change(&self) {
        self.wakers.add_current();
        self.wake();
    }

    fn wake(&self) {
        if !self.woken.swap(true, Ordering::AcqRel) {
            self.wake.notify_one();
        }
    }
}

impl Waiters {
    /// A client begins to wait for these keys. It is woken once at first, because they may have
    /// changed since it looked.
    pub(crate) fn join(
        self: &Arc<Waiters>,
        engine: &Engine,
        client: u64,
        keys: Vec<Box<[u8]>>,
        wants: Wants,
    ) -> Arc<Ticket> {
        let ticket = Arc::new(Ticket {
            client,
            keys,
            wants,
            woken: AtomicBool::new(false),
            wake: Notify::new(),
            wakers: Wakers::default(),
            unblocked: AtomicU8::new(0),
        });
        let mut queues = self.queues.lock();
        for key in &ticket.keys {
            let queue = queues.by_key.entry(key.clone()).or_default();
            if !queue.iter().any(|other| Arc::ptr_eq(other, &ticket)) {
                queue.push_back(ticket.clone());
            }
        }
        queues.by_client.insert(client, ticket.clone());
        if queues.listener.is_none() && !ticket.keys.is_empty() {
            let listener: Arc<dyn Listener> = self.clone();
            engine.add_listener(&listener);
            queues.listener = Some(listener);
        }
        drop(queues);
        ticket.wake();
        ticket
    }

    /// A client no longer waits. Whoever is behind it has its turn: there may be more.
    pub(crate) fn leave(&self, engine: &Engine, ticket: &Arc<Ticket>) {
        let mut queues = self.queues.lock();
        let is_same = |other: &Arc<Ticket>| Arc::ptr_eq(other, ticket);
        if queues.by_client.get(&ticket.client).is_some_and(is_same) {
            queues.by_client.remove(&ticket.client);
        }
        // Clients that have woken it now wait for those behind it.
        let _serving = ticket.wakers.serve();
        for key in &ticket.keys {
            let Some(queue) = queues.by_key.get_mut(key) else { continue };
            queue.retain(|other| !is_same(other));
            match queue.is_empty() {
                true => drop(queues.by_key.remove(key)),
                false => wake_next(queue),
            }
        }
        if queues.by_key.is_empty()
            && let Some(listener) = queues.listener.take()
        {
            engine.remove_listener(&listener);
        }
    }

    /// CLIENT UNBLOCK: whether the client waited.
    pub fn unblock(&self, client: u64, with_error: bool) -> bool {
        let queues = self.queues.lock();
        let Some(ticket) = queues.by_client.get(&client) else { return false };
        ticket.unblocked.store(1 + u8::from(with_error), Ordering::Release);
        ticket.woken.store(true, Ordering::Release);
        ticket.wake.notify_one();
        true
    }
}

/// Wakes all who read, and the first of those who take: one for each type that the key may have.
fn wake_next(queue: &VecDeque<Arc<Ticket>>) {
    queue
        .iter()
        .filter(|ticket| ticket.wants == Wants::Entries)
        .for_each(|ticket| ticket.wake_for_change());
    for wants in [Wants::Values, Wants::Members] {
        if let Some(first) = queue.iter().find(|ticket| ticket.wants == wants) {
            first.wake_for_change();
        }
    }
}

impl Listener for Waiters {
    fn changed(&self, key: &[u8], change: Change) {
        if change == Change::Deadline || !(change.is_of_value() || change == Change::CLAIMABLE) {
            return;
        }
        if let Some(queue) = self.queues.lock().by_key.get(key) {
            wakeup::begin();
            wake_next(queue);
        }
    }

    fn emptied(&self, group: Group) {
        let queues = self.queues.lock();
        let of_group = queues.by_key.iter().filter(|(key, _)| Slot::of(key).group() == group);
        of_group.flat_map(|(_, queue)| queue).for_each(|ticket| ticket.wake());
    }
}

#[cfg(test)]
mod tests {
    use super::{Waiters, Wants};
    use crate::engine::{Change, Engine, EngineOptions, Listener};
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    #[test]
    fn first_come_first_served() {
        let (engine, waiters) = (Engine::new(&EngineOptions::default()), Arc::<Waiters>::default());
        let keys = || vec![b"k".to_vec().into_boxed_slice()];
        let tickets: Vec<_> =
            (0..3).map(|client| waiters.join(&engine, client, keys(), Wants::Values)).collect();
        let reader = waiters.join(&engine, 9, keys(), Wants::Entries);
        tickets.iter().chain([&reader]).for_each(|ticket| drop(ticket.begin_look()));
        let woken = || {
            let all = tickets.iter().chain([&reader]);
            all.map(|ticket| ticket.woken.load(Ordering::Relaxed)).collect::<Vec<_>>()
        };
        waiters.changed(b"other", Change::Value);
        assert_eq!(woken(), [false; 4]);
        waiters.changed(b"k", Change::Value);
        assert_eq!(woken(), [true, false, false, true]);
        waiters.leave(&engine, &tickets[0]);
        assert_eq!(woken(), [true, true, false, true]);
        assert!(waiters.unblock(2, true) && !waiters.unblock(0, true));
        for ticket in [&tickets[1], &tickets[2], &reader] {
            waiters.leave(&engine, ticket);
        }
        assert!(waiters.queues.lock().listener.is_none());
    }

    #[test]
    fn one_is_woken_for_each_type_that_a_key_may_have() {
        let (engine, waiters) = (Engine::new(&EngineOptions::default()), Arc::<Waiters>::default());
        let tickets = [Wants::Members, Wants::Members, Wants::Values, Wants::Values]
            .map(|wants| waiters.join(&engine, 1, vec![b"k".to_vec().into_boxed_slice()], wants));
        tickets.iter().for_each(|ticket| drop(ticket.begin_look()));
        waiters.changed(b"k", Change::Value);
        let woken = tickets.map(|ticket| ticket.woken.load(Ordering::Relaxed));
        assert_eq!(woken, [true, false, true, false]);
    }
}
