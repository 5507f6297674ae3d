//! Changes of several commands that belong together: one record for each group, so that nobody who
//! has the log can see a part of them.

use super::{Deferred, Journal, Scope};
use bytes::Bytes;
use cluster::record::Header;
use cluster::record::frame::BODY_BYTES_MAX;
use crabcache_protocol::command::effect::Effect;

/// A record with more bytes gets no further effect. A frame contains something beside the record.
pub(in crate::engine) const RECORD_BYTES_MAX: usize = BODY_BYTES_MAX - 1024;

/// A large value of a record.
#[derive(Clone, Debug)]
pub(in crate::engine) struct Apart {
    key: Box<[u8]>,
    /// Where its effect begins in the payload, …
    from: usize,
    /// … where the value belongs, …
    at: usize,
    /// … and where the effect ends.
    to: usize,
    value: Bytes,
}

/// Bytes of records that wait.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct Size {
    /// Without large values; with a collection, an upper bound.
    pub(in crate::engine) own: usize,
    /// Of large values, which they share with the store while that has them.
    pub(in crate::engine) large: usize,
}

impl Size {
    /// Counts a record with its new size instead of its old one.
    pub(super) fn replace(&mut self, old: Size, new: Size) {
        self.own = self.own.saturating_add(new.own) - old.own;
        self.large = self.large.saturating_add(new.large) - old.large;
    }
}

impl Deferred {
    /// A record without effects, with space for `bytes` of them.
    pub(super) fn new(header: Header, bytes: usize) -> Deferred {
        Deferred { header, payload: Vec::with_capacity(bytes), values: Vec::new(), export: None }
    }

    /// Its header and whole payload. This may take long, so no shard should be locked.
    pub(in crate::engine) fn into_record(self) -> (Header, Bytes) {
        let (mut whole, mut from) = (Vec::with_capacity(self.bytes()), 0);
        if let Some(mut export) = self.export {
            while export.step(|effect| effect.encode(&mut whole)) {}
        }
        for apart in self.values {
            whole.extend_from_slice(&self.payload[from..apart.at]);
            whole.extend_from_slice(&apart.value);
            from = apart.at;
        }
        whole.extend_from_slice(&self.payload[from..]);
        (self.header, whole.into())
    }

    /// Adds an effect behind the others.
    pub(super) fn add(&mut self, effect: &Effect<'_>, scope: Scope<'_>) {
        let from = self.payload.len();
        match scope {
            Scope::Shared(_, value) => {
                let at = effect.encode_around(&mut self.payload);
                let (key, to) = (effect.key().unwrap_or_default().into(), self.payload.len());
                self.values.push(Apart { key, from, at, to, value: value.clone() });
            }
            Scope::Item(_) | Scope::Group | Scope::Log => effect.encode(&mut self.payload),
        }
    }

    /// Bytes of its payload; with a collection, an upper bound.
    fn bytes(&self) -> usize {
        let Size { own, large } = self.size();
        own + large
    }

    pub(super) fn size(&self) -> Size {
        let export = self.export.as_ref().and_then(|export| export.encoded_bytes_max());
        let large = self.values.iter().map(|apart| apart.value.len()).sum();
        Size { own: self.payload.len() + export.unwrap_or(0), large }
    }

    /// Removes an earlier large value of the key that gets another one, so that a value which
    /// grows in many steps does not stay in memory with each of them. Effects in between do not
    /// matter: the new one determines the whole item, and no other key refers to the old value;
    /// see [`Journal::may_supersede`].
    fn supersede(&mut self, key: &[u8]) {
        let Some(i) = self.values.iter().rposition(|apart| *apart.key == *key) else { return };
        let Apart { from, to, .. } = self.values.remove(i);
        self.payload.drain(from..to);
        for later in &mut self.values[i..] {
            later.from -= to - from;
            later.at -= to - from;
            later.to -= to - from;
        }
    }
}

impl Journal {
    /// Keeps all changes until [`Journal::take_deferred`] or [`Journal::write_deferred`] is
    /// called, and makes one record of those of a group.
    pub(in crate::engine) fn defer_together(&mut self) {
        (self.deferred, self.merging) = (Some(Vec::new()), true);
        self.deferred_size = Size::default();
    }

    /// Whether records of different groups must not share a frame.
    pub(in crate::engine) fn keeps_groups_apart(&self) -> bool {
        self.apart
    }

    /// Size of what waits since [`Journal::defer_together`].
    pub(in crate::engine) fn deferred_size(&self) -> Size {
        self.deferred_size
    }

    /// Whether a large value of the key may still be removed from a waiting record, so that no
    /// other effect may refer to it.
    pub(super) fn may_supersede(&self, key: &[u8]) -> bool {
        let mut values = self.deferred.iter().flatten().flat_map(|record| &record.values);
        self.merging && values.any(|apart| *apart.key == *key)
    }

    /// Adds an effect to the record of its group that waits, if there is one. `header` is the one
    /// it would have had.
    pub(super) fn merge(&mut self, header: &Header, effect: &Effect<'_>, scope: Scope<'_>) -> bool {
        let records = self.deferred.iter_mut().flatten();
        let Some(record) = records.rev().find(|record| record.header.group == header.group) else {
            return false;
        };
        let before = record.size();
        if let (Scope::Shared(..), Some(key)) = (scope, effect.key()) {
            record.supersede(key);
        }
        let fits =
            record.export.is_none() && record.bytes() + effect.encoded_bytes() <= RECORD_BYTES_MAX;
        if fits {
            record.add(effect, scope);
        }
        self.deferred_size.replace(before, record.size());
        if !fits {
            return false;
        }
        let seq = record.header.seq;
        let local = self.local(header.group);
        self.groups[local].seq = seq;
        true
    }

    /// Writes what waits to this shard's log, behind what is there.
    pub(in crate::engine) fn write_deferred(&mut self) {
        self.merging = false;
        let records = self.deferred.take().unwrap_or_default();
        self.write_records(records);
    }

    /// Writes records one after the other, or leaves that to the log if one has a collection.
    pub(super) fn write_records(&mut self, records: Vec<Deferred>) {
        if records.iter().all(|record| record.export.is_none()) {
            return records.into_iter().for_each(|record| self.write_record(record));
        }
        self.close();
        let counted =
            self.shared.add_postponed(records.iter().map(Deferred::bytes).sum::<usize>() as u64);
        self.piece.postpone(records, counted);
        self.shared.mark(self.shard);
    }

    fn write_record(&mut self, record: Deferred) {
        self.push(&record.header, record.bytes());
        let start = self.piece.bytes.len();
        self.piece.bytes.extend_from_slice(&record.payload);
        record.values.into_iter().for_each(|apart| self.splice(start + apart.at, apart.value));
    }
}
