//! What a stream remembers of its idempotent producers: the entries that their recent messages
//! became. A message expires by the time in its entry's ID, so no other time is stored.

use super::Id;
use super::group::{Name, name_bytes};
use super::tree::Tree;
use crate::Edits;
use std::sync::Arc;

/// Bits of an export cursor that count the messages of one producer.
const MESSAGE_BITS: u32 = 14;
const _: () = assert!(Retention::MAX.messages < 1 << MESSAGE_BITS);

/// How long, and how many, messages are remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// IDMP-DURATION.
    pub seconds: u64,
    /// IDMP-MAXSIZE, which applies to each producer.
    pub messages: u64,
}

impl Retention {
    /// The largest values, which are those of Redis.
    pub const MAX: Retention = Retention { seconds: 86_400, messages: 10_000 };

    /// Messages whose entries have a time up to the result have expired at `now`. Both are
    /// milliseconds since the Unix epoch.
    pub fn horizon(self, now: u64) -> u64 {
        now.saturating_sub(self.seconds.saturating_mul(1000))
    }
}

impl Default for Retention {
    fn default() -> Retention {
        Retention { seconds: 100, messages: 100 }
    }
}

/// A stream's settings for idempotent producers, and its counts of their messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Idempotence {
    /// The settings.
    pub retention: Retention,
    /// Number of messages that were ever remembered.
    pub added: u64,
    /// Number of duplicates that were suppressed.
    pub duplicates: u64,
}

/// The producers of a stream. Each has at least one message.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    idempotence: Idempotence,
    by_name: Tree<Name, Arc<Producer>>,
    /// Each producer, by the time of its oldest message.
    by_age: Tree<(u64, Name), ()>,
    /// Number of messages of all producers.
    messages: u64,
    /// No message has a later time.
    newest_time: u64,
    /// Memory of the producers and their names.
    bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct Producer {
    /// The messages, numbered in the order of their arrival.
    queue: Tree<u64, (Name, Id)>,
    numbers: Tree<Name, u64>,
    names_bytes: usize,
}

impl Producer {
    fn oldest_time(&self) -> Option<u64> {
        self.queue.iter().next().map(|(_, (_, id))| id.ms)
    }

    /// The number of messages with a time up to `horizon`, by a binary search. It is an estimate if
    /// XIDMPRECORD has recorded messages out of order.
    fn count_expired(&self, horizon: u64) -> usize {
        let (mut low, mut high) = (0, self.queue.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            match self.queue.at(middle).next().is_some_and(|(_, (_, id))| id.ms <= horizon) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    fn bytes(&self) -> usize {
        size_of::<Producer>() + self.names_bytes + self.queue.bytes() + self.numbers.bytes()
    }

    fn push(&mut self, message: &[u8], id: Id) {
        self.remove(message);
        let (name, number) = (Name::from(message), self.queue.last().map_or(0, |last| last.0 + 1));
        self.names_bytes += name_bytes(message);
        self.numbers.insert(name.clone(), number);
        self.queue.insert(number, (name, id));
    }

    fn remove(&mut self, message: &[u8]) {
        if let Some(number) = self.numbers.remove(message) {
            self.names_bytes -= name_bytes(message);
            self.queue.remove(&number);
        }
    }

    fn remove_oldest(&mut self) {
        if let Some(name) = self.queue.iter().next().map(|(_, (name, _))| name.clone()) {
            self.remove(&name);
        }
    }
}

impl Producers {
    /// The settings and counts.
    pub fn idempotence(&self) -> Idempotence {
        self.idempotence
    }

    /// The entry that a message became, unless the message has expired at `now`.
    pub fn find(&self, producer: &[u8], message: &[u8], now: u64) -> Option<Id> {
        let producer = self.by_name.get(producer)?;
        let (_, id) = producer.queue.get(producer.numbers.get(message)?)?;
        (id.ms > self.idempotence.retention.horizon(now)).then_some(*id)
    }

    /// Whether a producer's oldest message has expired at `now`, so that it can be forgotten.
    pub fn has_expired(&self, now: u64) -> bool {
        let horizon = self.idempotence.retention.horizon(now);
        self.by_age.iter().next().is_some_and(|((time, _), ())| *time <= horizon)
    }

    /// The numbers of producers and of messages that have not expired at `now`. If more than
    /// `examined_max` producers still store expired messages, the numbers can be too high.
    pub fn count(&self, now: u64, examined_max: usize) -> (u64, u64) {
        let horizon = self.idempotence.retention.horizon(now);
        if self.newest_time <= horizon {
            return (0, 0);
        }
        let (mut producers, mut messages) = (self.by_name.len() as u64, self.messages);
        let stale = self.by_age.iter().take_while(|((time, _), ())| *time <= horizon);
        for producer in
            stale.take(examined_max).filter_map(|((_, name), ())| self.by_name.get(&**name))
        {
            let expired = producer.count_expired(horizon);
            messages -= expired as u64;
            producers -= u64::from(expired == producer.queue.len());
        }
        (producers, messages)
    }

    /// Each producer by name, with its stored messages from the oldest on. Some may have expired.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], impl Iterator<Item = (&[u8], Id)>)> {
        self.by_name.iter().map(|(name, producer)| {
            (&**name, producer.queue.iter().map(|(_, (message, id))| (&**message, *id)))
        })
    }

    /// Memory that it uses.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Producers>() + self.bytes + self.by_name.bytes() + self.by_age.bytes()
    }

    /// Another retention makes it forget all messages.
    pub(super) fn set(&mut self, idempotence: Idempotence) {
        if idempotence.retention != self.idempotence.retention {
            *self = Producers::default();
        }
        self.idempotence = idempotence;
    }

    pub(super) fn remember(&mut self, producer: &[u8], message: &[u8], id: Id) {
        self.newest_time = self.newest_time.max(id.ms);
        let messages_max = self.idempotence.retention.messages;
        let known = self.by_name.from(producer).next().map(|(name, _)| name);
        let name = known.filter(|name| ***name == *producer).cloned();
        self.change(name.unwrap_or_else(|| producer.into()), |producer| {
            producer.push(message, id);
            if producer.queue.len() as u64 > messages_max {
                producer.remove_oldest();
            }
        });
    }

    /// Removes at most `count` of the oldest messages, of those with a time up to `horizon`.
    pub(super) fn forget(&mut self, horizon: u64, count: u64) {
        for _ in 0..count {
            let oldest = self.by_age.iter().next().filter(|((time, _), ())| *time <= horizon);
            let Some(name) = oldest.map(|((_, name), ())| name.clone()) else { return };
            self.change(name, Producer::remove_oldest);
        }
    }

    /// Changes a producer, which is created if it is missing and removed if it ends up empty.
    fn change(&mut self, name: Name, change: impl FnOnce(&mut Producer)) {
        if self.by_name.get(&*name).is_none() {
            self.bytes += Producer::default().bytes() + name_bytes(&name);
            self.by_name.insert(name.clone(), Arc::default());
        }
        let Some(producer) = self.by_name.get_mut(&*name) else { return };
        let before = producer.oldest_time();
        self.bytes -= producer.bytes();
        self.messages -= producer.queue.len() as u64;
        let producer = Arc::make_mut(producer);
        change(producer);
        let after = producer.oldest_time();
        self.messages += producer.queue.len() as u64;
        if after.is_some() {
            self.bytes += producer.bytes();
        } else {
            self.bytes -= name_bytes(&name);
            self.by_name.remove(&*name);
        }
        if before != after {
            if let Some(time) = before {
                self.by_age.remove(&(time, name.clone()));
            }
            if let Some(time) = after {
                self.by_age.insert((time, name), ());
            }
        }
    }

    /// Writes the changes that make them, from `cursor` on, until `edits` has `end` bytes. Returns
    /// the cursor of the rest, if there is one.
    pub(super) fn export(&self, cursor: u64, end: usize, edits: &mut Edits) -> Option<u64> {
        if cursor == 0 {
            edits.idempotence(&self.idempotence);
        }
        let (first, mut skipped) = (cursor >> MESSAGE_BITS, cursor % (1 << MESSAGE_BITS));
        for (index, (name, producer)) in (first..).zip(self.by_name.at(first as usize)) {
            for (place, (_, (message, id))) in (skipped..).zip(producer.queue.at(skipped as usize))
            {
                edits.remember(name, message, *id);
                if edits.bytes().len() >= end {
                    return Some((index << MESSAGE_BITS) + place + 1);
                }
            }
            skipped = 0;
        }
        None
    }

    /// Frees a part of their memory, and returns whether there is more. They must not be used for
    /// anything else afterwards.
    pub(super) fn free_some(&mut self) -> bool {
        let Some(name) = self.by_name.iter().next().map(|(name, _)| name.clone()) else {
            return self.by_age.free_leaf(&mut |()| ());
        };
        let mut has_more = false;
        if let Some(producer) = self.by_name.get_mut(&*name) {
            let before = producer.bytes();
            // What a clone still uses is not ours to free.
            if let Some(producer) = Arc::get_mut(producer) {
                has_more = producer.queue.free_leaf(&mut |_| ())
                    || producer.numbers.free_leaf(&mut |_| ());
            }
            let after = if has_more { producer.bytes() } else { 0 };
            self.bytes = (self.bytes + after).saturating_sub(before);
        }
        if !has_more {
            self.by_name.remove(&*name);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{Id, Idempotence, Producers, Retention};
    use crate::stream::Stream;
    use crate::{Edit, Edits, Kind, each_edit};
    use proptest::{collection, proptest};
    use std::collections::BTreeMap;

    /// The messages of each producer, from the oldest on.
    type Model = BTreeMap<Vec<u8>, Vec<(Vec<u8>, Id)>>;

    fn apply(stream: &mut Stream, write: impl FnOnce(&mut Edits)) {
        let mut edits = Edits::new();
        write(&mut edits);
        each_edit(Kind::Stream, edits.bytes(), |edit| {
            let Edit::Stream(change) = edit else { panic!("a change of a stream") };
            stream.apply(change);
        });
    }

    fn contents(stream: &Stream) -> Model {
        let producers = stream.producers().into_iter().flat_map(Producers::iter);
        let own = |(message, id): (&[u8], Id)| (message.to_vec(), id);
        producers.map(|(name, messages)| (name.to_vec(), messages.map(own).collect())).collect()
    }

    proptest! {
        #[test]
        fn producers_equal_a_model_also_when_exported(
            steps in collection::vec((0..12u8, 0..12u8, 0..20u8), 1..200),
            part_bytes in 1..200usize,
        ) {
            let (mut stream, mut model) = (Stream::new(), Model::new());
            let retention = Retention { seconds: 1, messages: 7 };
            let idempotence = Idempotence { retention, added: 3, duplicates: 4 };
            apply(&mut stream, |edits| edits.idempotence(&idempotence));
            for (now, (producer, message, chance)) in (100..).zip(steps) {
                let (clone, before) = (stream.clone(), model.clone());
                if chance == 0 {
                    apply(&mut stream, |edits| edits.forget(now - 50, u64::MAX));
                    model.values_mut().for_each(|all| all.retain(|(_, id)| id.ms > now - 50));
                    model.retain(|_, all| !all.is_empty());
                } else {
                    apply(&mut stream, |it| it.remember(&[producer], &[message], Id::new(now, 0)));
                    let all = model.entry(vec![producer]).or_default();
                    all.retain(|(name, _)| *name != [message]);
                    all.push((vec![message], Id::new(now, 0)));
                    all.drain(..all.len().saturating_sub(7));
                }
                assert_eq!((contents(&stream), contents(&clone)), (model.clone(), before));
                let live = model.values().map(|all| all.iter().filter(|it| it.1.ms > now - 9));
                let live = live.map(|all| all.count() as u64);
                let expected = live.fold((0, 0), |(a, b), count| (a + count.min(1), b + count));
                assert_eq!(stream.producers().map(|it| it.count(now + 991, 12)), Some(expected));
            }
            let (mut copy, mut cursor) = (Stream::new(), Some(0));
            while let Some(at) = cursor {
                apply(&mut copy, |edits| cursor = stream.export(at, part_bytes, edits));
            }
            assert_eq!((contents(&copy), copy.idempotence()), (model, idempotence));
            assert!((0..1000).any(|_| !copy.free_some(1)));
            apply(&mut stream, |edits| edits.forget(u64::MAX, u64::MAX));
            assert_eq!(stream.producers().map(|it| (it.bytes, it.messages)), Some((0, 0)));
        }
    }
}
