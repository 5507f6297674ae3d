//! Parts of encoded changes of a stream: fields, IDs, pending entries.

use super::Id;
use crate::run::{put_bytes, put_number, take_bytes};

/// Reads a number of up to 64 bits; `None` if it is incomplete, too large, or has more bytes than
/// it needs.
pub(super) fn take_wide(bytes: &mut &[u8]) -> Option<u64> {
    let mut n = 0u64;
    for shift in (0..64).step_by(7) {
        let (&b, rest) = bytes.split_first()?;
        *bytes = rest;
        n |= u64::from(b & 0x7f) << shift;
        if b < 0x80 {
            let fits = shift < 63 || b == 1;
            return (fits && (b != 0 || shift == 0)).then_some(n);
        }
    }
    None
}

/// Field names and values of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fields<'a> {
    pub(super) len: usize,
    /// Each behind its length.
    pub(super) names: &'a [u8],
    /// Each behind its length.
    pub(super) values: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Number of fields.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Names and values in order.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let Fields { len, mut names, mut values } = *self;
        (0..len).map_while(move |_| take_bytes(&mut names).zip(take_bytes(&mut values)))
    }

    /// Appends names and values.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_number(out, self.len as u64);
        put_bytes(out, self.names);
        out.extend_from_slice(self.values);
    }

    /// Reads fields up to the end of the bytes.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Fields<'a>> {
        let len = usize::try_from(take_wide(bytes)?).ok()?;
        let fields = Fields { len, names: take_bytes(bytes)?, values: std::mem::take(bytes) };
        let (mut names, mut values) = (fields.names, fields.values);
        for _ in 0..len {
            take_bytes(&mut names)?;
            take_bytes(&mut values)?;
        }
        (names.is_empty() && values.is_empty()).then_some(fields)
    }
}

/// Fields of an entry that is to be added.
#[derive(Clone, Debug, Default)]
pub struct NewFields {
    len: usize,
    names: Vec<u8>,
    values: Vec<u8>,
}

impl NewFields {
    /// Adds a field.
    pub fn push(&mut self, name: &[u8], value: &[u8]) {
        self.len += 1;
        put_bytes(&mut self.names, name);
        put_bytes(&mut self.values, value);
    }

    /// The fields.
    pub fn as_fields(&self) -> Fields<'_> {
        Fields { len: self.len, names: &self.names, values: &self.values }
    }
}

/// A number that is encoded as its distance from the one before.
#[derive(Clone, Copy, Debug, Default)]
struct Near(u64);

impl Near {
    fn put(&mut self, out: &mut Vec<u8>, n: u64) {
        let distance = n.wrapping_sub(self.0) as i64;
        put_number(out, (distance << 1 ^ distance >> 63) as u64);
        self.0 = n;
    }

    fn take(&mut self, bytes: &mut &[u8]) -> Option<u64> {
        let n = take_wide(bytes)?;
        let distance = (n >> 1) as i64 ^ -((n & 1) as i64);
        self.0 = self.0.wrapping_add(distance as u64);
        Some(self.0)
    }
}

/// An entry that a consumer has not acknowledged yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// ID of the entry.
    pub id: Id,
    /// When it was last delivered: milliseconds since the Unix epoch.
    pub time: u64,
    /// How often it was delivered.
    pub count: u64,
}

/// Encodes deliveries.
pub(super) fn put_deliveries(out: &mut Vec<u8>, deliveries: impl Iterator<Item = Delivery>) {
    let (mut ms, mut time) = (Near::default(), Near::default());
    for delivery in deliveries {
        ms.put(out, delivery.id.ms);
        put_number(out, delivery.id.seq);
        time.put(out, delivery.time);
        put_number(out, delivery.count);
    }
}

/// Encoded deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deliveries<'a>(&'a [u8]);

impl<'a> Deliveries<'a> {
    /// Reads deliveries up to the end of the bytes.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Deliveries<'a>> {
        let deliveries = Deliveries(std::mem::take(bytes));
        deliveries.decode().all(|one| one.is_some()).then_some(deliveries)
    }

    /// The deliveries in order.
    pub(super) fn iter(self) -> impl Iterator<Item = Delivery> + use<'a> {
        self.decode().map_while(|one| one)
    }

    /// `None` where the bytes are no delivery.
    fn decode(self) -> impl Iterator<Item = Option<Delivery>> + use<'a> {
        let (mut rest, mut ms, mut time) = (self.0, Near::default(), Near::default());
        std::iter::from_fn(move || {
            let mut take = |rest: &mut &[u8]| {
                let id = Id { ms: ms.take(rest)?, seq: take_wide(rest)? };
                Some(Delivery { id, time: time.take(rest)?, count: take_wide(rest)? })
            };
            (!rest.is_empty()).then(|| take(&mut rest))
        })
    }
}

/// Encodes IDs.
pub(super) fn put_ids(out: &mut Vec<u8>, ids: &[Id]) {
    let mut ms = Near::default();
    for id in ids {
        ms.put(out, id.ms);
        put_number(out, id.seq);
    }
}

/// Encoded IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ids<'a>(&'a [u8]);

impl<'a> Ids<'a> {
    /// Reads IDs up to the end of the bytes.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Ids<'a>> {
        let ids = Ids(std::mem::take(bytes));
        ids.decode().all(|one| one.is_some()).then_some(ids)
    }

    /// The IDs in order.
    pub(super) fn iter(self) -> impl Iterator<Item = Id> + use<'a> {
        self.decode().map_while(|one| one)
    }

    /// `None` where the bytes are no ID.
    fn decode(self) -> impl Iterator<Item = Option<Id>> + use<'a> {
        let (mut rest, mut ms) = (self.0, Near::default());
        std::iter::from_fn(move || {
            let mut take =
                |rest: &mut &[u8]| Some(Id { ms: ms.take(rest)?, seq: take_wide(rest)? });
            (!rest.is_empty()).then(|| take(&mut rest))
        })
    }
}
