//! The clients that wait for one key, and which of them a change wakes. No operation looks at more
//! clients than it wakes.

use super::ticket::{Client, Ticket, Wants};
use crate::dispatch::remote_waiters::RemoteClient;
use crabcache_engine::engine::Charge;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

/// A ticket's position: those that want the same form a line, in the order of their arrival.
type Position = (Wants, u64);

/// The clients that wait for a key.
#[derive(Debug)]
pub(super) struct Queue {
    tickets: BTreeMap<Position, Arc<Ticket>>,
    /// Clients of this node that wait for the key on another one.
    forwarding: usize,
    /// Clients of any kind whose command is XREADGROUP.
    consumers: usize,
    /// The last client of another node that was woken before its turn.
    woken_ahead: Option<Position>,
    /// Whether the last change has deleted the key, so that no element is left.
    is_deleted: bool,
    /// The number of the node's newest ticket when the key last changed, or may have.
    changed_at: u64,
    _charge: Charge,
}

/// What queues add to the statistics of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Clients that wait on this node.
    pub(super) places: usize,
    /// Keys for which they wait.
    pub(super) keys: usize,
    /// The same with the keys that this node's clients wait for elsewhere.
    pub(super) keys_anywhere: usize,
    /// Those of them that XREADGROUP waits for.
    pub(super) group_keys: usize,
}

impl Counts {
    /// Counts a queue in its new state instead of its old one.
    pub(super) fn change(&mut self, old: Counts, new: Counts) {
        self.places = self.places + new.places - old.places;
        self.keys = self.keys + new.keys - old.keys;
        self.keys_anywhere = self.keys_anywhere + new.keys_anywhere - old.keys_anywhere;
        self.group_keys = self.group_keys + new.group_keys - old.group_keys;
    }
}

fn position(ticket: &Ticket) -> Position {
    (ticket.keys.wants, ticket.number)
}

fn is_consumer(ticket: &Ticket) -> bool {
    matches!(ticket.keys.wants, Wants::Deliveries(_))
}

impl Queue {
    pub(super) fn new(charge: Charge) -> Queue {
        let (tickets, forwarding, consumers, woken_ahead, is_deleted) = Default::default();
        Queue {
            tickets,
            forwarding,
            consumers,
            woken_ahead,
            is_deleted,
            changed_at: 0,
            _charge: charge,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tickets.is_empty() && self.forwarding == 0
    }

    /// Whether the key has not changed since the ticket with this number joined any queue.
    pub(super) fn is_unchanged_since(&self, number: u64) -> bool {
        self.changed_at < number
    }

    /// Whether the running command is that of the first client, which only takes from the key.
    pub(super) fn is_serving_first(&self) -> bool {
        self.tickets.first_key_value().is_some_and(|(_, first)| first.is_rechecking())
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            places: self.tickets.len(),
            keys: usize::from(!self.tickets.is_empty()),
            keys_anywhere: usize::from(!self.is_empty()),
            group_keys: usize::from(self.consumers > 0),
        }
    }

    /// Adds a client. Returns whether it is a local one that follows another local one, which takes
    /// any element that is there and then wakes it.
    pub(super) fn add(&mut self, ticket: &Arc<Ticket>, last_number: u64) -> bool {
        let wants = ticket.keys.wants;
        let is_local = |ticket: &Ticket| matches!(ticket.client, Client::Local(_));
        let follows =
            wants != Wants::Entries && self.before(position(ticket)).is_some_and(is_local);
        self.consumers += usize::from(is_consumer(ticket));
        if let Client::Forwarding(_) = ticket.client {
            self.forwarding += 1;
        } else {
            if self.tickets.is_empty() {
                // Changes may not have been reported while nobody waited here.
                (self.is_deleted, self.changed_at) = (false, last_number);
            }
            self.tickets.insert(position(ticket), ticket.clone());
        }
        follows && is_local(ticket)
    }

    /// Removes a client. If it was the first to take elements, the next one is woken, since some
    /// may be left.
    pub(super) fn remove(&mut self, ticket: &Ticket) {
        self.consumers -= usize::from(is_consumer(ticket));
        if let Client::Forwarding(_) = ticket.client {
            self.forwarding -= 1;
            return;
        }
        let (wants, number) = position(ticket);
        self.tickets.remove(&(wants, number));
        if wants != Wants::Entries
            && self.may_serve(wants)
            && let Some(first) = self.first(wants).filter(|it| it.number > number)
        {
            first.wake_for_change();
        }
    }

    /// Whether a client may get a reply. A consumer gets an error when its stream is gone.
    fn may_serve(&self, wants: Wants) -> bool {
        !self.is_deleted || matches!(wants, Wants::Deliveries(_))
    }

    /// The first ticket of a line. Most queues have a single line, and need no search.
    fn first(&self, wants: Wants) -> Option<&Arc<Ticket>> {
        let (position, ticket) = self.tickets.first_key_value()?;
        if position.0 == wants { Some(ticket) } else { self.line((wants, 0)).next() }
    }

    /// The ticket before a position in the same line, which is usually the last of the queue.
    fn before(&self, position: Position) -> Option<&Ticket> {
        let last = self.tickets.last_key_value().filter(|(last, _)| **last < position);
        let (found, ticket) = last.or_else(|| self.tickets.range(..position).next_back())?;
        (found.0 == position.0).then_some(&**ticket)
    }

    /// The first ticket of the line after this one, or of the first line.
    fn next_line(&self, after: Option<Wants>) -> Option<(&Position, &Arc<Ticket>)> {
        let Some(after) = after else { return self.tickets.first_key_value() };
        self.tickets.last_key_value().filter(|(last, _)| last.0 > after)?;
        self.tickets.range((Excluded((after, u64::MAX)), Unbounded)).next()
    }

    /// The tickets from a position to the end of its line.
    fn line(&self, from: Position) -> impl Iterator<Item = &Arc<Ticket>> {
        self.tickets.range((Included(from), Included((from.0, u64::MAX)))).map(|(_, it)| it)
    }

    /// After a change, wakes all readers, and the first client of each line that takes elements.
    pub(super) fn wake_next(&mut self, is_deleted: bool, last_number: u64) {
        (self.is_deleted, self.changed_at) = (is_deleted, last_number);
        let mut after = None;
        while let Some((&first, ticket)) = self.next_line(after) {
            after = Some(first.0);
            if !self.may_serve(first.0) {
                continue;
            }
            if first.0 == Wants::Entries {
                self.line(first).for_each(|reader| reader.wake_for_change());
                continue;
            }
            let was_busy = is_busy(ticket);
            ticket.wake_for_change();
            if was_busy {
                self.wake_ahead(first);
            } else {
                self.woken_ahead.take_if(|(wants, _)| *wants == first.0);
            }
        }
    }

    /// A client of another node needs a round trip to look. If the first one is woken already, the
    /// change may be a further element, so the next one is woken too. A client of this node would
    /// be faster and take the element of the first, so it waits for its turn.
    fn wake_ahead(&mut self, first: Position) {
        let from =
            self.woken_ahead.filter(|last| last.0 == first.0).map_or(first, |it| it.max(first));
        let next = self.line(from).find(|ticket| !is_busy(ticket)).cloned();
        if let Some(next) = next {
            self.woken_ahead = Some(position(&next));
            next.remote().into_iter().for_each(RemoteClient::wake);
        }
    }

    /// Wakes all clients, since anything may have changed.
    pub(super) fn wake_all(&mut self, last_number: u64) {
        (self.is_deleted, self.changed_at) = (false, last_number);
        self.tickets.values().for_each(|ticket| ticket.wake());
    }
}

/// Whether it is a client of another node that has been woken and has not looked yet.
fn is_busy(ticket: &Ticket) -> bool {
    ticket.remote().is_some_and(RemoteClient::is_woken)
}
