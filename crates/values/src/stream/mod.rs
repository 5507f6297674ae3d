//! Streams: entries in the order of their IDs, and consumer groups that share them out. Knows no
//! clock and no command: IDs, times and consumers are arguments, and each change can be repeated.

mod block;
mod change;
mod compact;
mod export;
mod group;
mod id;
mod producers;
mod tree;
mod wire;

#[cfg(test)]
mod tests;

use crate::Edits;
use block::Block;
use change::Change;
use group::Name;
use std::sync::Arc;
use tree::Tree;

pub use block::{BLOCK_ENTRIES_MAX, Entry};
pub use change::is_about_groups;
pub(crate) use change::is_valid;
pub use group::{Consumer, Group};
pub use id::Id;
pub use producers::{Idempotence, Producers, Retention};
pub use wire::{Delivery, Fields, NewFields};

/// A stream. A clone shares its memory until one of them changes.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    /// By an ID that is at most that of the first entry, and larger than those before.
    blocks: Tree<Id, Arc<Block>>,
    len: u64,
    counters: Counters,
    groups: Tree<Name, Arc<Group>>,
    /// `None` until the first change that concerns idempotent producers.
    producers: Option<Arc<Producers>>,
    /// Memory of blocks and groups.
    bytes: usize,
}

/// What a stream remembers about all entries that it ever had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The last ID that was given to an entry.
    pub last: Id,
    /// The largest ID of the deleted entries. Trimmed ones do not count.
    pub deleted: Id,
    /// Number of entries that were added.
    pub added: u64,
}

/// Which entries stay when a stream is trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// So many of the newest.
    Newest(u64),
    /// Those from this ID on.
    From(Id),
}

impl Stream {
    /// An empty stream.
    pub fn new() -> Stream {
        Stream::default()
    }

    /// Number of entries.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether there are no entries. There may still be groups.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// What it remembers about all its entries.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Number of blocks.
    pub fn blocks_len(&self) -> usize {
        self.blocks.len()
    }

    /// Number of entries in the last block.
    pub fn last_block_len(&self) -> usize {
        self.blocks.last().map_or(0, |(_, block)| block.len())
    }

    /// Memory that it uses.
    pub fn bytes(&self) -> usize {
        let producers = self.producers().map_or(0, Producers::bytes);
        size_of::<Stream>() + self.bytes + self.blocks.bytes() + self.groups.bytes() + producers
    }

    /// Its idempotent producers, if it has ever had any or settings for them.
    pub fn producers(&self) -> Option<&Producers> {
        self.producers.as_deref()
    }

    /// Whether a change has other settings for its producers, and so frees all their messages.
    pub fn forgets_all(&self, change: &[u8]) -> bool {
        self.producers().is_some_and(|all| {
            matches!(Change::decode(change), Some(Change::Idempotence(new))
                if new.retention != all.idempotence().retention)
        })
    }

    /// Its settings for idempotent producers, and its counts of their messages.
    pub fn idempotence(&self) -> Idempotence {
        self.producers().map(Producers::idempotence).unwrap_or_default()
    }

    /// Entries in order, from the first that is not before `from` to the last that is not behind
    /// `to`.
    pub fn range(&self, from: Id, to: Id) -> impl Iterator<Item = Entry<'_>> {
        let first = self.blocks.back_from(&from).next().map_or(Id::MIN, |(id, _)| *id);
        let entries = self.blocks.from(&first).flat_map(|(_, block)| block.iter());
        entries.skip_while(move |entry| entry.id < from).take_while(move |entry| entry.id <= to)
    }

    /// The same entries as [`Stream::range`], the last one first.
    pub fn range_back(&self, from: Id, to: Id) -> impl Iterator<Item = Entry<'_>> {
        let blocks = self.blocks.back_from(&to);
        let entries =
            blocks.flat_map(|(_, block)| block.iter().collect::<Vec<_>>().into_iter().rev());
        entries.skip_while(move |entry| entry.id > to).take_while(move |entry| entry.id >= from)
    }

    /// Number of entries of [`Stream::range`], but at most `max`.
    pub fn count(&self, from: Id, to: Id, max: u64) -> u64 {
        let first = self.blocks.back_from(&from).next().map_or(Id::MIN, |(id, _)| *id);
        let (mut blocks, mut count) = (self.blocks.from(&first).peekable(), 0);
        while let Some((id, block)) = blocks.next()
            && *id <= to
            && count < max
        {
            let is_inside = *id >= from && blocks.peek().is_some_and(|(next, _)| **next <= to);
            count += match is_inside {
                true => block.len(),
                false => block.iter().filter(|one| (from..=to).contains(&one.id)).count(),
            } as u64;
        }
        count.min(max)
    }

    /// The entry with this ID.
    pub fn get(&self, id: Id) -> Option<Entry<'_>> {
        self.range(id, id).next()
    }

    /// ID of the first entry.
    pub fn first_id(&self) -> Option<Id> {
        self.range(Id::MIN, Id::MAX).next().map(|entry| entry.id)
    }

    /// ID of the last entry. [`Counters::last`] may be larger.
    pub fn last_id(&self) -> Option<Id> {
        self.blocks.last().and_then(|(_, block)| block.iter().last()).map(|entry| entry.id)
    }

    /// ID of an entry that is added at this time: milliseconds since the Unix epoch. `None` if all
    /// IDs are used up.
    pub fn next_id(&self, now: u64) -> Option<Id> {
        let last = self.counters.last;
        if now > last.ms { Some(Id::new(now, 0)) } else { last.next() }
    }

    /// Number of entries to trim, so that only those to `keep` stay. With `limit`, only whole
    /// blocks are trimmed, and not more entries than that (0: any number).
    pub fn excess(&self, keep: Keep, limit: Option<u64>) -> u64 {
        let mut excess = 0;
        for (_, block) in self.blocks.iter() {
            let (left, len) = (self.len - excess, block.len() as u64);
            let inside = match keep {
                Keep::Newest(count) => left.saturating_sub(count).min(len),
                Keep::From(id) => block.iter().take_while(|entry| entry.id < id).count() as u64,
            };
            let is_allowed = limit.is_none_or(|limit| {
                inside == len && (limit == 0 || excess.saturating_add(len) <= limit)
            });
            excess += if is_allowed { inside } else { 0 };
            if inside < len || !is_allowed {
                break;
            }
        }
        excess
    }

    /// A consumer group.
    pub fn group(&self, name: &[u8]) -> Option<&Group> {
        self.groups.get(name).map(|group| &**group)
    }

    /// All consumer groups, by name.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        let groups: Vec<_> = self.groups.iter().map(|(name, group)| (&**name, &**group)).collect();
        groups.into_iter()
    }

    /// Number of consumer groups.
    pub fn groups_len(&self) -> usize {
        self.groups.len()
    }

    /// Number of entries that a group has still to read, if it can be known.
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let Some(first) = self.first_id() else { return Some(0) };
        if group.last() < first && self.counters.deleted < first {
            return Some(self.len as i64);
        }
        let counted = group.read().filter(|_| !self.has_deleted_from(group.last()));
        let read = counted.or_else(|| self.read_up_to(group.last()))?;
        Some(self.counters.added.wrapping_sub(read) as i64)
    }

    /// Number of entries that a group has read after it receives the one with this ID, if it can be
    /// known; `last` and `read` are its last ID and that number before. Entries that were removed
    /// before the group reached them count as read.
    pub fn read_after(&self, (last, read): (Id, Option<u64>), id: Id) -> Option<u64> {
        let skips_none =
            self.first_id().is_some_and(|first| first <= last) && !self.has_deleted_from(last);
        match read {
            Some(read) if skips_none => Some(read.saturating_add(1)),
            _ if self.counters.added == 0 => read,
            _ => self.read_up_to(id),
        }
    }

    /// Whether entries were deleted from this ID on.
    fn has_deleted_from(&self, id: Id) -> bool {
        self.counters.deleted != Id::MIN && id <= self.counters.deleted
    }

    /// Number of entries that were ever added up to this ID, if it can be known.
    fn read_up_to(&self, id: Id) -> Option<u64> {
        let Counters { last, deleted, added } = self.counters;
        let first = self.first_id()?;
        if id == last {
            return Some(added);
        }
        if id > first || id != Id::MIN && id < deleted || deleted >= first {
            return None;
        }
        Some(added.saturating_sub(self.len).saturating_add(u64::from(id == first)))
    }

    /// Describes each of its parts as bytes, which are equal for equal streams, however they were
    /// made.
    pub fn describe(&self, visit: &mut dyn FnMut(&[u8])) {
        let mut edits = Edits::new();
        let mut visit = |edits: &mut Edits| {
            visit(edits.bytes());
            edits.clear();
        };
        edits.counters(&self.counters);
        visit(&mut edits);
        for entry in self.range(Id::MIN, Id::MAX) {
            edits.entry(entry.id, &entry.fields, false);
            visit(&mut edits);
        }
        for (name, group) in self.groups() {
            edits.group(name, group.last(), group.read());
            visit(&mut edits);
            for consumer in group.consumers() {
                edits.consumer(name, consumer.name(), consumer.seen, consumer.active);
                visit(&mut edits);
            }
            for (delivery, consumer) in group.pending_from(Id::MIN) {
                edits.deliver(name, consumer.name(), std::iter::once(delivery));
                visit(&mut edits);
            }
        }
        let Some(producers) = self.producers() else { return };
        edits.idempotence(&producers.idempotence());
        visit(&mut edits);
        for (producer, messages) in producers.iter() {
            for (message, id) in messages {
                edits.remember(producer, message, id);
                visit(&mut edits);
            }
        }
    }

    /// Applies a change that was encoded by [`crate::Edits`]. What it refers to and is not there is
    /// ignored.
    pub fn apply(&mut self, change: &[u8]) {
        match Change::decode(change) {
            Some(Change::Add { entry, apart }) => self.add(&entry, apart),
            Some(Change::Delete(ids)) => ids.iter().for_each(|id| self.delete(id)),
            Some(Change::Trim(keep)) => self.trim(self.len.saturating_sub(keep)),
            Some(Change::Counters(counters)) => {
                let last = self.last_id().unwrap_or(Id::MIN).max(counters.last);
                self.counters = Counters { last, ..counters };
            }
            Some(Change::Group { name, last, read }) => {
                if self.group(name).is_none() {
                    let group = Group::default();
                    self.bytes += group.bytes() + group::name_bytes(name);
                    self.groups.insert(Name::from(name), Arc::new(group));
                }
                self.change_group(name, |group| group.set(last, read));
            }
            Some(Change::DropGroup(name)) => {
                if let Some(group) = self.groups.remove(name) {
                    self.bytes -= group.bytes() + group::name_bytes(name);
                }
            }
            Some(Change::Consumer { group, name, seen, active }) => {
                self.change_group(group, |group| group.set_consumer(name, seen, active));
            }
            Some(Change::DropConsumer { group, name }) => {
                self.change_group(group, |group| group.drop_consumer(name));
            }
            Some(Change::Deliver { group, consumer, deliveries }) => {
                self.change_group(group, |group| group.deliver(consumer, deliveries.iter()));
            }
            Some(Change::Acknowledge { group, ids }) => {
                self.change_group(group, |group| ids.iter().for_each(|id| group.acknowledge(id)));
            }
            Some(Change::Idempotence(idempotence)) => self.own_producers().set(idempotence),
            Some(Change::Remember { producer, message, id }) => {
                self.own_producers().remember(producer, message, id);
            }
            Some(Change::Forget { horizon, count }) => self.own_producers().forget(horizon, count),
            None => {}
        }
    }

    fn own_producers(&mut self) -> &mut Producers {
        Arc::make_mut(self.producers.get_or_insert_default())
    }

    fn add(&mut self, entry: &Entry<'_>, apart: bool) {
        if entry.id <= self.counters.last {
            return;
        }
        let last = self.blocks.last().map(|(id, block)| (*id, block.has_space(&entry.fields)));
        match last {
            Some((block, true)) if !apart => self.change_block(block, |block| block.push(entry)),
            _ => {
                if let Some((block, _)) = last {
                    self.change_block(block, Block::shrink);
                }
                let block = Block::new(entry);
                self.bytes += block.bytes();
                self.blocks.insert(entry.id, Arc::new(block));
            }
        }
        self.len += 1;
        self.counters.last = entry.id;
        self.counters.added = self.counters.added.saturating_add(1);
    }

    fn delete(&mut self, id: Id) {
        let Some(block) = self.blocks.back_from(&id).next().map(|(id, _)| *id) else { return };
        if self.get(id).is_some() {
            self.change_block(block, |block| _ = block.remove(id));
            self.len -= 1;
            self.counters.deleted = self.counters.deleted.max(id);
        }
    }

    fn trim(&mut self, count: u64) {
        let mut left = count;
        while left > 0
            && let Some((id, len)) = self.blocks.iter().next().map(|(id, block)| (*id, block.len()))
        {
            let trimmed = left.min(len as u64);
            self.change_block(id, |block| block.trim(trimmed as usize));
            self.len -= trimmed;
            left -= trimmed;
        }
    }

    /// Changes a block, and removes it if it is empty afterwards.
    fn change_block(&mut self, id: Id, change: impl FnOnce(&mut Block)) {
        let Some(block) = self.blocks.get_mut(&id) else { return };
        self.bytes -= block.bytes();
        let block = Arc::make_mut(block);
        change(block);
        if block.len() == 0 {
            self.blocks.remove(&id);
        } else {
            self.bytes += block.bytes();
        }
    }

    fn change_group(&mut self, name: &[u8], change: impl FnOnce(&mut Group)) {
        let Some(group) = self.groups.get_mut(name) else { return };
        self.bytes -= group.bytes();
        let group = Arc::make_mut(group);
        change(group);
        self.bytes += group.bytes();
    }

    /// Frees about `parts` parts of its memory, and returns whether there is more. It must not be
    /// used for anything else afterwards.
    pub fn free_some(&mut self, parts: usize) -> bool {
        for _ in 0..parts {
            let bytes = &mut self.bytes;
            let has_blocks = self.blocks.free_leaf(&mut |block| {
                *bytes = bytes.saturating_sub(block.bytes());
            });
            if !has_blocks
                && !self.free_group()
                && !self.producers.as_mut().and_then(Arc::get_mut).is_some_and(Producers::free_some)
            {
                *self = Stream::default();
                return false;
            }
        }
        true
    }

    /// Frees a part of the first group, and returns whether there are more.
    fn free_group(&mut self) -> bool {
        let Some(name) = self.groups.iter().next().map(|(name, _)| name.clone()) else {
            return false;
        };
        let mut has_more = false;
        if let Some(group) = self.groups.get_mut(&*name) {
            let before = group.bytes();
            // What a clone still uses is not ours to free.
            if let Some(group) = Arc::get_mut(group) {
                has_more = group.free_some();
            }
            let after = if has_more { group.bytes() } else { 0 };
            self.bytes = (self.bytes + after).saturating_sub(before);
        }
        if !has_more {
            self.groups.remove(&*name);
        }
        !self.groups.is_empty()
    }
}
