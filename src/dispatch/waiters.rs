//! Queues of blocked clients, which are woken in order of arrival when a key changes. Clients of
//! other nodes are in the same queues.

mod queue;
mod ticket;

pub(crate) use ticket::{Client, Recheck, Ticket, Unblocked, WaitKeys, Wants};

use super::{Buffers, wakeup};
use crate::limits::waiters::QUEUE_BYTES;
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_engine::engine::{Change, Charges, Engine, Listener, MemoryClass};
use parking_lot::Mutex;
use queue::{Counts, Queue};
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// All clients that are blocked on keys of this node, and those of this node that are blocked
/// elsewhere.
#[derive(Debug)]
pub struct Waiters {
    queues: Mutex<Queues>,
    /// For each group, whether it has queues. Changes of other groups need no lock.
    has_queues: Box<[AtomicBool]>,
    /// The monotonic time of the last change that may have added to a key with a queue.
    pushed_nanos: AtomicU64,
}

#[derive(Debug, Default)]
struct Queues {
    by_key: BTreeMap<Group, BTreeMap<Box<[u8]>, Queue>>,
    by_client: BTreeMap<u64, Arc<Ticket>>,
    counts: Counts,
    last_number: u64,
    /// That number when the rights of a client last changed. The client may not have joined yet.
    rights_changed_at: u64,
    /// Receives the engine's changes. Registered only while clients are blocked.
    listener: Option<Arc<dyn Listener>>,
}

impl Default for Waiters {
    fn default() -> Waiters {
        let has_queues = Group::with_pinned().map(|_| AtomicBool::new(false)).collect();
        Waiters { queues: Mutex::default(), has_queues, pushed_nanos: AtomicU64::new(0) }
    }
}

impl Waiters {
    /// Adds a client to the queues of these keys. It is woken at once, because they may have
    /// changed since it checked them, unless the clients before it would pass that on. A client of
    /// this node whose keys do not fit is refused.
    pub(crate) fn join(
        self: &Arc<Waiters>,
        engine: &Engine,
        client: Client,
        keys: WaitKeys,
    ) -> Arc<Ticket> {
        self.join_after(engine, client, keys, 0)
    }

    /// Like [`Waiters::join`], for a client that checked its keys after the ticket with the number
    /// `earlier` had joined. Keys that have not changed since then need no second check.
    pub(crate) fn join_after(
        self: &Arc<Waiters>,
        engine: &Engine,
        client: Client,
        mut keys: WaitKeys,
        earlier: u64,
    ) -> Arc<Ticket> {
        keys.names.sort_unstable();
        keys.names.dedup();
        let is_refused = !matches!(client, Client::Remote(_)) && !has_memory_for(engine, &keys);
        if is_refused {
            keys.names = Vec::new();
        }
        let charge = engine.charges().charge(MemoryClass::Blocked);
        let mut queues = self.queues.lock();
        queues.last_number += 1;
        let ticket = Arc::new(Ticket::new(client, queues.last_number, keys, charge));
        let earlier = if earlier > queues.rights_changed_at { earlier } else { 0 };
        let misses_nothing = self.enqueue(&mut queues, engine, &ticket, earlier);
        if let Client::Local(id) | Client::Forwarding(id) = ticket.client {
            queues.by_client.insert(id, ticket.clone());
        }
        drop(queues);
        if is_refused {
            ticket.unblock(Unblocked::NoMemory);
        }
        if !misses_nothing {
            ticket.wake();
        }
        ticket
    }

    /// Returns whether each key is unchanged since the ticket `earlier` joined, or has a client
    /// that will pass its turn on to this one.
    fn enqueue(
        self: &Arc<Self>,
        queues: &mut Queues,
        engine: &Engine,
        ticket: &Arc<Ticket>,
        earlier: u64,
    ) -> bool {
        let (mut misses_nothing, last_number) = (!ticket.keys.names.is_empty(), queues.last_number);
        self.change_queues(queues, engine, &ticket.keys, |queue| {
            misses_nothing &= queue.add(ticket, last_number) || queue.is_unchanged_since(earlier);
        });
        if queues.listener.is_none() && queues.counts.places > 0 {
            let listener: Arc<dyn Listener> = self.clone();
            engine.add_listener(&listener);
            queues.listener = Some(listener);
        }
        misses_nothing
    }

    fn dequeue(&self, queues: &mut Queues, engine: &Engine, ticket: &Ticket) {
        if !ticket.is_suspended.swap(true, Ordering::Relaxed) {
            // Clients that have woken it now wait for those behind it.
            let _serving = ticket.wakers.serve();
            self.change_queues(queues, engine, &ticket.keys, |queue| queue.remove(ticket));
        }
    }

    /// Passes on the turn of a client that cannot execute its command for now.
    pub(crate) fn suspend(&self, engine: &Engine, ticket: &Ticket) {
        self.dequeue(&mut self.queues.lock(), engine, ticket);
    }

    /// Gives a suspended client its places back. It must check its keys next.
    pub(crate) fn resume(self: &Arc<Waiters>, engine: &Engine, ticket: &Arc<Ticket>) {
        if ticket.is_suspended.swap(false, Ordering::Relaxed) {
            self.enqueue(&mut self.queues.lock(), engine, ticket, 0);
        }
    }

    /// Removes a client from its queues, and wakes the next one if elements may be left.
    pub(crate) fn leave(&self, engine: &Engine, ticket: &Arc<Ticket>) {
        let mut queues = self.queues.lock();
        if let Client::Local(id) | Client::Forwarding(id) = ticket.client
            && let Entry::Occupied(entry) = queues.by_client.entry(id)
            && Arc::ptr_eq(entry.get(), ticket)
        {
            entry.remove();
        }
        self.dequeue(&mut queues, engine, ticket);
    }

    /// A monotonic time since which no element was added to the keys of a waiting client.
    pub(crate) fn last_push_nanos(&self, ticket: &Ticket) -> u64 {
        self.pushed_nanos.load(Ordering::Relaxed).max(ticket.joined_nanos)
    }

    /// Stops listening to the engine if nobody waits. Call it regularly. It is not done when the
    /// last client leaves, since the next one often follows at once.
    pub fn rest(&self, engine: &Engine) {
        let mut queues = self.queues.lock();
        if queues.counts.places == 0
            && let Some(listener) = queues.listener.take()
        {
            engine.remove_listener(&listener);
        }
    }

    /// Applies a change to the queue of each key. A queue exists while it has clients.
    fn change_queues(
        &self,
        Queues { by_key, counts, .. }: &mut Queues,
        engine: &Engine,
        WaitKeys { database, names, .. }: &WaitKeys,
        mut change: impl FnMut(&mut Queue),
    ) {
        for name in names {
            let group = database.group_of(name);
            let of_group = by_key.entry(group).or_default();
            let queue = match of_group.get_mut(name) {
                Some(queue) => queue,
                None => {
                    let mut charge = engine.charges().charge(MemoryClass::Blocked);
                    charge.set(name.len() + QUEUE_BYTES);
                    of_group.entry(name.clone()).or_insert(Queue::new(charge))
                }
            };
            let before = queue.counts();
            change(queue);
            counts.change(before, queue.counts());
            if queue.is_empty() {
                of_group.remove(name);
            }
            self.has_queues(group).store(!of_group.is_empty(), Ordering::Relaxed);
            if of_group.is_empty() {
                by_key.remove(&group);
            }
        }
    }

    fn has_queues(&self, group: Group) -> &AtomicBool {
        &self.has_queues[usize::from(group.number())]
    }

    /// Number of places in all queues: one for each key of each waiting client, of any node.
    pub fn places(&self) -> usize {
        self.queues.lock().counts.places
    }

    /// Number of keys that clients of any node wait for.
    pub fn keys(&self) -> usize {
        self.queues.lock().counts.keys
    }

    /// Like [`Waiters::keys`], including the keys that this node's clients wait for elsewhere.
    /// With `only_groups`, counts only the keys that XREADGROUP waits for.
    pub fn keys_anywhere(&self, only_groups: bool) -> usize {
        let counts = self.queues.lock().counts;
        if only_groups { counts.group_keys } else { counts.keys_anywhere }
    }

    /// Executes CLIENT UNBLOCK, and returns whether the client was blocked.
    pub fn unblock(&self, client: u64, with_error: bool) -> bool {
        self.end_wait(client, if with_error { Unblocked::WithError } else { Unblocked::AsTimeout })
    }

    /// Ends the wait of a client whose listener has become a replica, if it is blocked.
    pub fn unblock_demoted(&self, client: u64) {
        self.end_wait(client, Unblocked::Demoted);
    }

    fn end_wait(&self, client: u64, reason: Unblocked) -> bool {
        self.queues.lock().by_client.get(&client).map(|ticket| ticket.unblock(reason)).is_some()
    }

    /// Makes a client that is blocked execute its command again, and so have it checked again.
    pub fn wake_client(&self, client: u64) {
        let mut queues = self.queues.lock();
        queues.rights_changed_at = queues.last_number;
        if let Some(ticket) = queues.by_client.get(&client) {
            ticket.wake();
        }
    }
}

/// Whether a client may wait for these keys, if nobody else waits for them yet.
fn has_memory_for(engine: &Engine, keys: &WaitKeys) -> bool {
    let own = keys.bytes() + keys.names.iter().map(|it| it.len() + QUEUE_BYTES).sum::<usize>();
    let all = engine.charges().bytes(MemoryClass::Blocked) + own as u64;
    Charges::admits(own, all, Buffers::bytes_max(engine.max_memory()))
}

impl Listener for Waiters {
    fn changed(&self, key: &[u8], change: Change) {
        self.changed_in(Database::SPREAD, key, change);
    }

    fn changed_in(&self, database: Database, key: &[u8], change: Change) {
        if change == Change::Deadline || !(change.is_of_value() || change == Change::CLAIMABLE) {
            return;
        }
        // The first client of a queue checks its keys again, under the lock that the caller holds.
        let group = database.group_of(key);
        if self.has_queues(group).load(Ordering::Relaxed)
            && let Queues { by_key, last_number, .. } = &mut *self.queues.lock()
            && let Some(queue) = by_key.get_mut(&group).and_then(|it| it.get_mut(key))
            && queue.counts().places > 0
        {
            if !queue.is_serving_first() {
                self.pushed_nanos.store(clock::monotonic_nanos(), Ordering::Relaxed);
            }
            wakeup::begin();
            queue.wake_next(change == Change::Deleted, *last_number);
        }
    }

    fn emptied(&self, group: Group) {
        let Queues { by_key, last_number, .. } = &mut *self.queues.lock();
        if let Some(queues) = by_key.get_mut(&group) {
            queues.values_mut().for_each(|queue| queue.wake_all(*last_number));
        }
    }
}

#[cfg(test)]
mod tests;
