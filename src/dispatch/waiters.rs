//! Queues of blocked clients, which are woken in order of arrival when a key changes. Clients of
//! other nodes are in the same queues.

use super::remote_waiters::RemoteClient;
use super::wakeup::{self, Serving, Wakers};
use crate::engine::{Change, Engine, Listener};
use cluster::database::{DATABASES, Database};
use cluster::slot::Group;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use tokio::sync::Notify;

/// All clients that are blocked on keys of this node.
#[derive(Debug, Default)]
pub struct Waiters {
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    /// By database, and then by name.
    by_key: [BTreeMap<Box<[u8]>, Queue>; DATABASES],
    by_client: BTreeMap<u64, Arc<Ticket>>,
    /// What clients of this node wait for on other nodes. Only INFO needs it.
    elsewhere: BTreeMap<u64, WaitKeys>,
    /// Receives the engine's changes. Registered only while a client is blocked.
    listener: Option<Arc<dyn Listener>>,
}

type Queue = VecDeque<Arc<Ticket>>;

/// A client's place in the queues of its keys.
#[derive(Debug)]
pub(crate) struct Ticket {
    client: Client,
    keys: WaitKeys,
    woken: AtomicBool,
    wake: Notify,
    /// The clients that have woken it and wait until it has looked at its keys.
    wakers: Wakers,
    unblocked: AtomicU8,
}

/// The owner of a ticket.
#[derive(Debug)]
pub(super) enum Client {
    /// The client of this node with this ID.
    Local(u64),
    /// A client of another node.
    Remote(RemoteClient),
}

/// The keys that a client waits for, and what it wants of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitKeys {
    pub(crate) database: Database,
    pub(crate) names: Vec<Box<[u8]>>,
    pub(crate) wants: Wants,
    /// Whether the command is XREADGROUP.
    pub(crate) by_group: bool,
}

impl WaitKeys {
    /// No keys of this node, for a wait that only CLIENT UNBLOCK has to find.
    pub(crate) fn none() -> WaitKeys {
        WaitKeys {
            database: Database::SPREAD,
            names: Vec::new(),
            wants: Wants::Entries,
            by_group: false,
        }
    }
}

/// What a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wants {
    /// To take values of a list. Later clients keep waiting, since there may be only one value.
    Values,
    /// To take members of a sorted set, likewise.
    Members,
    /// To read entries of a stream, as others may too.
    Entries,
    /// To receive entries of a stream that only one consumer of a group receives. Clients with the
    /// same number would receive the same entries.
    Deliveries(u64),
}

/// How CLIENT UNBLOCK ended a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unblocked {
    /// As if it had timed out.
    AsTimeout = 1,
    /// With an error.
    WithError = 2,
    /// With an error, because its listener has become a replica.
    Demoted = 3,
}

impl Ticket {
    /// Waits until a key may have something for the client, or it was unblocked.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Marks the client as checking its keys, until the result is dropped. Any later change wakes
    /// it again.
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
            2 => Some(Unblocked::WithError),
            _ => Some(Unblocked::Demoted),
        }
    }

    /// Wakes the client, and has the command that runs on this thread wait until it has looked.
    fn wake_for_change(&self) {
        // Waiting for a client of another node would add two round trips to every push.
        if self.remote().is_none() {
            self.wakers.add_current();
        }
        self.wake();
    }

    pub(super) fn wake(&self) {
        if let Some(remote) = self.remote() {
            remote.wake();
        } else if !self.woken.swap(true, Ordering::AcqRel) {
            self.wake.notify_one();
        }
    }

    pub(super) fn keys(&self) -> &WaitKeys {
        &self.keys
    }

    pub(super) fn remote(&self) -> Option<&RemoteClient> {
        match &self.client {
            Client::Local(_) => None,
            Client::Remote(remote) => Some(remote),
        }
    }
}

impl Waiters {
    /// Adds a client to the queues of these keys. It is woken once immediately, because they may
    /// have changed since it checked them.
    pub(crate) fn join(
        self: &Arc<Waiters>,
        engine: &Engine,
        client: u64,
        keys: WaitKeys,
    ) -> Arc<Ticket> {
        self.add(engine, Client::Local(client), keys)
    }

    /// Like [`Waiters::join`], for a client of any node.
    pub(super) fn add(
        self: &Arc<Waiters>,
        engine: &Engine,
        client: Client,
        keys: WaitKeys,
    ) -> Arc<Ticket> {
        let ticket = Arc::new(Ticket {
            client,
            keys,
            woken: AtomicBool::new(false),
            wake: Notify::new(),
            wakers: Wakers::default(),
            unblocked: AtomicU8::new(0),
        });
        let mut queues = self.queues.lock();
        for key in &ticket.keys.names {
            let queue = queues.by_key[ticket.keys.database.index()].entry(key.clone()).or_default();
            if !queue.back().is_some_and(|last| Arc::ptr_eq(last, &ticket)) {
                queue.push_back(ticket.clone());
            }
        }
        if let Client::Local(client) = ticket.client {
            queues.by_client.insert(client, ticket.clone());
        }
        if queues.listener.is_none() && !ticket.keys.names.is_empty() {
            let listener: Arc<dyn Listener> = self.clone();
            engine.add_listener(&listener);
            queues.listener = Some(listener);
        }
        drop(queues);
        ticket.wake();
        ticket
    }

    /// Removes a client from its queues, and wakes the next one, since elements may be left.
    pub(crate) fn leave(&self, engine: &Engine, ticket: &Arc<Ticket>) {
        let mut queues = self.queues.lock();
        let is_same = |other: &Arc<Ticket>| Arc::ptr_eq(other, ticket);
        if let Client::Local(client) = ticket.client
            && queues.by_client.get(&client).is_some_and(is_same)
        {
            queues.by_client.remove(&client);
            queues.elsewhere.remove(&client);
        }
        // Clients that have woken it now wait for those behind it.
        let _serving = ticket.wakers.serve();
        let (by_key, wants) = (&mut queues.by_key[ticket.keys.database.index()], ticket.keys.wants);
        for key in &ticket.keys.names {
            let Some(queue) = by_key.get_mut(key) else { continue };
            let first = queue.iter().find(|other| other.keys.wants == wants);
            let had_turn = wants != Wants::Entries && first.is_some_and(is_same);
            queue.retain(|other| !is_same(other));
            match queue.is_empty() {
                true => drop(by_key.remove(key)),
                false => pass_turn(queue, had_turn.then_some(wants)),
            }
        }
        if queues.by_key.iter().all(BTreeMap::is_empty)
            && let Some(listener) = queues.listener.take()
        {
            engine.remove_listener(&listener);
        }
    }

    /// Number of places in all queues: one for each key of each waiting client, of any node.
    pub fn places(&self) -> usize {
        self.queues.lock().by_key.iter().flat_map(BTreeMap::values).map(Queue::len).sum()
    }

    /// Number of keys that clients of any node wait for.
    pub fn keys(&self) -> usize {
        self.queues.lock().by_key.iter().map(BTreeMap::len).sum()
    }

    /// Records the keys of other nodes that a client waits for, until it leaves.
    pub(crate) fn note_elsewhere(&self, client: u64, keys: WaitKeys) {
        self.queues.lock().elsewhere.insert(client, keys);
    }

    /// Like [`Waiters::keys`], including the keys that this node's clients wait for elsewhere.
    /// With `only_groups`, counts only the keys that XREADGROUP waits for.
    pub fn keys_anywhere(&self, only_groups: bool) -> usize {
        let (queues, counts) =
            (self.queues.lock(), |keys: &WaitKeys| keys.by_group || !only_groups);
        let is_counted = |queue: &Queue| queue.iter().any(|ticket| counts(&ticket.keys));
        let mut elsewhere = BTreeSet::new();
        for WaitKeys { database, names, .. } in queues.elsewhere.values().filter(|it| counts(it)) {
            let here = &queues.by_key[database.index()];
            let names = names.iter().filter(|name| !here.get(*name).is_some_and(is_counted));
            elsewhere.extend(names.map(|name| (database, name)));
        }
        let here = queues.by_key.iter().flat_map(BTreeMap::values);
        here.filter(|queue| is_counted(queue)).count() + elsewhere.len()
    }

    /// Executes CLIENT UNBLOCK, and returns whether the client was blocked.
    pub fn unblock(&self, client: u64, with_error: bool) -> bool {
        self.end_wait(client, if with_error { Unblocked::WithError } else { Unblocked::AsTimeout })
    }

    /// Ends the wait of a client whose listener has become a replica, if it is blocked.
    pub fn unblock_demoted(&self, client: u64) {
        self.end_wait(client, Unblocked::Demoted);
    }

    fn end_wait(&self, client: u64, how: Unblocked) -> bool {
        let queues = self.queues.lock();
        let Some(ticket) = queues.by_client.get(&client) else { return false };
        ticket.unblocked.store(how as u8, Ordering::Release);
        ticket.woken.store(true, Ordering::Release);
        ticket.wake.notify_one();
        true
    }

    /// Makes a client that is blocked execute its command again, and so have it checked again.
    pub fn wake_client(&self, client: u64) {
        if let Some(ticket) = self.queues.lock().by_client.get(&client) {
            ticket.wake.notify_one();
        }
    }
}

/// After a change, wakes all readers, and the first client of each kind that takes elements.
///
/// A client of another node needs a round trip to look. If it has been woken already, the change
/// may be a further element, so the next one is woken too. A client of this node would be faster
/// and take the element of the first, so it waits for its turn.
fn wake_next(queue: &Queue) {
    // For each kind of taker: whether a further client of another node is to be woken.
    let mut seen = BTreeMap::new();
    for ticket in queue {
        let is_busy = || ticket.remote().is_some_and(RemoteClient::is_woken);
        match (ticket.keys.wants, seen.get_mut(&ticket.keys.wants)) {
            (Wants::Entries, _) => ticket.wake_for_change(),
            (wants, None) => {
                seen.insert(wants, is_busy());
                ticket.wake_for_change();
            }
            (_, Some(is_open)) if *is_open && !is_busy() => {
                *is_open = false;
                ticket.remote().into_iter().for_each(RemoteClient::wake);
            }
            (_, Some(_)) => {}
        }
    }
}

/// After a client has left, wakes all readers, and the first client of each kind that takes
/// elements. A client of another node needs a round trip to check its keys, so it is woken only if
/// `turn` passes to it.
fn pass_turn(queue: &Queue, turn: Option<Wants>) {
    let mut seen = BTreeSet::new();
    for ticket in queue {
        let wants = ticket.keys.wants;
        let is_next = wants == Wants::Entries || seen.insert(wants);
        if is_next && (ticket.remote().is_none() || turn == Some(wants)) {
            ticket.wake_for_change();
        }
    }
}

impl Listener for Waiters {
    fn changed(&self, key: &[u8], change: Change) {
        self.changed_in(Database::SPREAD, key, change);
    }

    fn changed_in(&self, database: Database, key: &[u8], change: Change) {
        if change == Change::Deadline || !(change.is_of_value() || change == Change::CLAIMABLE) {
            return;
        }
        if let Some(queue) = self.queues.lock().by_key[database.index()].get(key) {
            wakeup::begin();
            wake_next(queue);
        }
    }

    fn emptied(&self, group: Group) {
        let (queues, database) = (self.queues.lock(), group.database());
        let of_database = queues.by_key[database.index()].iter();
        let of_group = of_database.filter(|(key, _)| database.group_of(key) == group);
        of_group.flat_map(|(_, queue)| queue).for_each(|ticket| ticket.wake());
    }
}

#[cfg(test)]
mod tests {
    use super::{WaitKeys, Waiters, Wants};
    use crate::engine::{Change, Engine, EngineOptions, Listener};
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    fn keys(wants: Wants) -> WaitKeys {
        WaitKeys { names: vec![b"k"[..].into()], wants, ..WaitKeys::none() }
    }

    #[test]
    fn first_come_first_served() {
        let (engine, waiters) = (Engine::new(&EngineOptions::default()), Arc::<Waiters>::default());
        let tickets: Vec<_> =
            (0..3).map(|client| waiters.join(&engine, client, keys(Wants::Values))).collect();
        let reader = waiters.join(&engine, 9, keys(Wants::Entries));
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
            .map(|wants| waiters.join(&engine, 1, keys(wants)));
        tickets.iter().for_each(|ticket| drop(ticket.begin_look()));
        waiters.changed(b"k", Change::Value);
        let woken = tickets.map(|ticket| ticket.woken.load(Ordering::Relaxed));
        assert_eq!(woken, [true, false, true, false]);
    }
}
