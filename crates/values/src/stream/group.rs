//! Consumer groups: who has received which entries and not acknowledged them.

use super::Id;
use super::tree::Tree;
use super::wire::Delivery;
use crate::compaction::Compactor;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Name of a group or consumer. Clones of it share its bytes.
pub(super) type Name = Arc<[u8]>;

/// What an allocation of a name has beside its bytes.
const NAME_OVERHEAD: usize = 24;

/// A consumer group.
#[derive(Clone, Debug, Default)]
pub struct Group {
    last: Id,
    read: Option<u64>,
    pending: Tree<Id, Pending>,
    /// The same IDs by consumer.
    owned: Tree<(u32, Id), ()>,
    numbers: Tree<Name, u32>,
    consumers: Tree<u32, Consumer>,
    names_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    time: u64,
    count: u64,
    consumer: u32,
}

/// A consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    name: Name,
    /// When it last sent a command: milliseconds since the Unix epoch.
    pub seen: u64,
    /// When it last received an entry.
    pub active: Option<u64>,
    /// Number of its pending entries.
    pub pending: u64,
}

impl Consumer {
    /// Its name.
    pub fn name(&self) -> &[u8] {
        &self.name
    }
}

impl Group {
    /// ID of the last entry that was delivered to any of its consumers.
    pub fn last(&self) -> Id {
        self.last
    }

    /// Number of entries that its consumers have read, if it is known.
    pub fn read(&self) -> Option<u64> {
        self.read
    }

    /// Number of pending entries.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Number of consumers.
    pub fn consumers_len(&self) -> usize {
        self.consumers.len()
    }

    /// A consumer.
    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.get(self.numbers.get(name)?)
    }

    /// All consumers, by name.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.numbers.iter().filter_map(|(_, number)| self.consumers.get(number))
    }

    /// A pending entry, and the consumer that has it.
    pub fn pending(&self, id: Id) -> Option<(Delivery, &Consumer)> {
        self.delivery(id, self.pending.get(&id)?)
    }

    /// The pending entries from this ID on, each with the consumer that has it.
    pub fn pending_from(&self, id: Id) -> impl Iterator<Item = (Delivery, &Consumer)> {
        self.pending.from(&id).filter_map(|(&id, pending)| self.delivery(id, pending))
    }

    /// The pending entries of a consumer from this ID on.
    pub fn pending_of(&self, consumer: &[u8], id: Id) -> impl Iterator<Item = Delivery> {
        let number = self.numbers.get(consumer).copied();
        let owned = number.into_iter().flat_map(move |number| {
            self.owned.from(&(number, id)).take_while(move |((owner, _), ())| *owner == number)
        });
        owned.filter_map(|((_, id), ())| self.pending(*id).map(|(delivery, _)| delivery))
    }

    /// The last pending entry.
    pub fn last_pending(&self) -> Option<Id> {
        self.pending.last().map(|(id, _)| *id)
    }

    fn delivery(&self, id: Id, pending: &Pending) -> Option<(Delivery, &Consumer)> {
        let consumer = self.consumers.get(&pending.consumer)?;
        Some((Delivery { id, time: pending.time, count: pending.count }, consumer))
    }

    /// Memory that it uses.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Group>()
            + self.names_bytes
            + self.pending.bytes()
            + self.owned.bytes()
            + self.numbers.bytes()
            + self.consumers.bytes()
    }

    pub(super) fn set(&mut self, last: Id, read: Option<u64>) {
        (self.last, self.read) = (last, read);
    }

    pub(super) fn set_consumer(&mut self, name: &[u8], seen: u64, active: Option<u64>) {
        if let Some(number) = self.numbers.get(name) {
            if let Some(consumer) = self.consumers.get_mut(number) {
                (consumer.seen, consumer.active) = (seen, active);
            }
            return;
        }
        let name = Name::from(name);
        let number = self.free_number();
        self.names_bytes += name_bytes(&name);
        self.numbers.insert(name.clone(), number);
        self.consumers.insert(number, Consumer { name, seen, active, pending: 0 });
    }

    /// A number that no consumer has.
    fn free_number(&self) -> u32 {
        match self.consumers.last().map(|(last, _)| last.checked_add(1)) {
            None => 0,
            Some(Some(next)) => next,
            Some(None) => {
                let numbers = self.consumers.iter().map(|(number, _)| *number);
                let gap = numbers.zip(0..).find(|(number, place)| number != place);
                gap.map_or(u32::MAX, |(_, place)| place)
            }
        }
    }

    pub(super) fn drop_consumer(&mut self, name: &[u8]) {
        let Some(number) = self.numbers.remove(name) else { return };
        self.names_bytes -= name_bytes(name);
        self.consumers.remove(&number);
        while let Some((&(owner, id), ())) = self.owned.from(&(number, Id::MIN)).next()
            && owner == number
        {
            self.owned.remove(&(owner, id));
            self.pending.remove(&id);
        }
    }

    pub(super) fn deliver(&mut self, name: &[u8], deliveries: impl Iterator<Item = Delivery>) {
        let Some(&number) = self.numbers.get(name) else { return };
        for Delivery { id, time, count } in deliveries {
            let before = self.pending.insert(id, Pending { time, count, consumer: number });
            if let Some(before) = before
                && before.consumer != number
            {
                self.disown(before.consumer, id);
            }
            if before.is_none_or(|before| before.consumer != number) {
                self.owned.insert((number, id), ());
                self.count(number, 1);
            }
        }
    }

    pub(super) fn acknowledge(&mut self, id: Id) {
        if let Some(pending) = self.pending.remove(&id) {
            self.disown(pending.consumer, id);
        }
    }

    fn disown(&mut self, consumer: u32, id: Id) {
        self.owned.remove(&(consumer, id));
        self.count(consumer, -1);
    }

    fn count(&mut self, consumer: u32, change: i64) {
        if let Some(consumer) = self.consumers.get_mut(&consumer) {
            consumer.pending = consumer.pending.wrapping_add_signed(change);
        }
    }

    /// Number of parts that [`Group::export`] writes.
    pub(super) fn parts(&self) -> usize {
        1 + self.consumers.len() + self.owned.len()
    }

    /// Consumers in the order of their numbers, from this place on.
    pub(super) fn consumers_at(&self, place: usize) -> impl Iterator<Item = &Consumer> {
        self.consumers.at(place).map(|(_, consumer)| consumer)
    }

    /// Pending entries in the order of their consumers, from this place on.
    pub(super) fn owned_at(&self, place: usize) -> impl Iterator<Item = (Delivery, &Consumer)> {
        self.owned.at(place).filter_map(|((_, id), ())| self.pending(*id))
    }

    /// Visits its trees from a position on, and breaks with the one for the next step.
    pub(super) fn compact(&mut self, from: usize, compactor: &mut Compactor) -> ControlFlow<usize> {
        let start = &mut 0;
        self.pending.compact_nodes((start, from), compactor)?;
        self.owned.compact_nodes((start, from), compactor)?;
        self.numbers.compact_nodes((start, from), compactor)?;
        self.consumers.compact_nodes((start, from), compactor)
    }

    /// Frees a part of its memory, and returns whether there is more. It must not be used for
    /// anything else afterwards.
    pub(super) fn free_some(&mut self) -> bool {
        self.pending.free_leaf(&mut |_| ())
            || self.owned.free_leaf(&mut |_| ())
            || self.numbers.free_leaf(&mut |_| ())
            || self.consumers.free_leaf(&mut |_| ())
    }
}

/// Memory of a name.
pub(super) fn name_bytes(name: &[u8]) -> usize {
    name.len() + NAME_OVERHEAD
}
