//! Writes a stream as changes that make an equal one.

use super::Stream;
use super::group::Group;
use crate::Edits;

/// Most pending entries of one change.
const DELIVERIES_MAX: usize = 256;

impl Stream {
    /// Writes changes that make a part of this stream, from `cursor` on: about `bytes` of them, in
    /// order. An empty stream with all parts applied equals this one. Returns where the next part
    /// begins, if there is one. The stream must not change in between.
    pub fn export(&self, cursor: u64, bytes: usize, edits: &mut Edits) -> Option<u64> {
        // At least one part.
        let end = edits.bytes().len().saturating_add(bytes.max(1));
        let is_full = |edits: &Edits| edits.bytes().len() >= end;
        // A place counts the blocks, then one for the counters, then the parts of each group,
        // then those of the producers.
        let mut place = usize::try_from(cursor).unwrap_or(usize::MAX);
        for (_, block) in self.blocks.at(place) {
            for (i, entry) in block.iter().enumerate() {
                edits.entry(entry.id, &entry.fields, i == 0);
            }
            place += 1;
            if is_full(edits) {
                return Some(place as u64);
            }
        }
        if place == self.blocks.len() {
            edits.counters(&self.counters);
            place += 1;
        }
        let mut first = self.blocks.len() + 1;
        for (name, group) in self.groups.iter() {
            let next = first + group.parts();
            while place < next {
                if is_full(edits) {
                    return Some(place as u64);
                }
                place += group.export(name, place - first, edits);
            }
            first = next;
        }
        let rest = self.producers()?.export(place.saturating_sub(first) as u64, end, edits)?;
        Some(first as u64 + rest)
    }
}

impl Group {
    /// Writes the parts from this place on that fit into one change, and returns their number.
    fn export(&self, name: &[u8], place: usize, edits: &mut Edits) -> usize {
        if place == 0 {
            edits.group(name, self.last(), self.read());
            return 1;
        }
        let consumers = self.consumers_len();
        if let Some(consumer) = self.consumers_at(place - 1).next() {
            edits.consumer(name, consumer.name(), consumer.seen, consumer.active);
            return 1;
        }
        let mut owned = self.owned_at(place - 1 - consumers).take(DELIVERIES_MAX).peekable();
        let Some((_, consumer)) = owned.peek().copied() else { return 1 };
        let mut deliveries = Vec::new();
        deliveries.extend(
            owned.take_while(|(_, owner)| std::ptr::eq(*owner, consumer)).map(|(one, _)| one),
        );
        edits.deliver(name, consumer.name(), deliveries.iter().copied());
        deliveries.len()
    }
}
