//! The deadlines of a large hash's fields in order, so that nobody has to look at all its fields.

use crate::element::Field;
use crate::sequence::{Order, Sequence};

/// The fields that have a deadline, as the deadline's bytes and the name. Most hashes have none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deadlines(Option<Box<Sequence>>);

const DEADLINE_BYTES: usize = size_of::<u64>();

fn entry(field: Field<'_>) -> Option<Vec<u8>> {
    Some([&field.deadline?.to_be_bytes(), field.name].concat())
}

/// Deadline and name.
fn parts(entry: &[u8]) -> (u64, &[u8]) {
    match entry.split_first_chunk::<DEADLINE_BYTES>() {
        Some((deadline, name)) => (u64::from_be_bytes(*deadline), name),
        None => (u64::MAX, &[]),
    }
}

impl Deadlines {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Notes that a field has taken the place of another one, or has gone.
    pub(super) fn change(&mut self, old: Option<Field<'_>>, new: Option<Field<'_>>) {
        let (old, new) = (old.and_then(entry), new.and_then(entry));
        if old == new {
            return;
        }
        if let (Some(fields), Some(old)) = (&mut self.0, old) {
            fields.remove_sorted(&old);
        }
        if let Some(new) = new {
            let none = || Box::new(Sequence::new(Order::Bytes));
            self.0.get_or_insert_with(none).insert_sorted(&new);
        }
        if self.0.as_ref().is_some_and(|fields| fields.len() == 0) {
            self.0 = None;
        }
    }

    /// The earliest one.
    pub(crate) fn first(&self) -> Option<u64> {
        self.until(u64::MAX).next().map(|(deadline, _)| deadline)
    }

    /// Number of fields that have expired by `now`.
    pub(crate) fn expired_len(&self, now: u64) -> usize {
        let bound = now.saturating_add(1).to_be_bytes();
        self.0.as_ref().map_or(0, |fields| fields.count_below(&bound))
    }

    /// The names of these, the earliest first.
    pub(crate) fn expired(&self, now: u64) -> impl Iterator<Item = &[u8]> {
        self.until(now).map(|(_, name)| name)
    }

    fn until(&self, end: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let leaves = self.0.iter().flat_map(|fields| fields.leaves_from(0).0);
        leaves.flatten().map(parts).take_while(move |(deadline, _)| *deadline <= end)
    }

    pub(super) fn sequence_mut(&mut self) -> &mut Option<Box<Sequence>> {
        &mut self.0
    }

    /// Memory in use.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |fields| size_of::<Sequence>() + fields.bytes())
    }

    /// See [`Large::free_some`](super::Large::free_some).
    pub(super) fn free_some(&mut self, parts: &mut usize) -> bool {
        self.0.as_mut().is_some_and(|fields| fields.free_some(parts))
    }

    #[cfg(test)]
    pub(super) fn check(&self) {
        if let Some(fields) = &self.0 {
            fields.check();
        }
    }
}
