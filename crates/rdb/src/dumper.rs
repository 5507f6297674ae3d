//! Writes the payload of DUMP element by element, so that the value need not be copied first.

use crate::dump::seal;
use crate::write::{VERSION_DEADLINES, VERSION_OLDEST, put_field, put_number, put_string};

/// What a payload takes beside its elements.
const FRAME_BYTES: usize = 32;

/// A payload that is being written. It equals what [`dump`](crate::dump) returns for the value.
#[derive(Debug)]
pub struct Dumper {
    out: Vec<u8>,
    /// The earliest deadline of the fields of a hash.
    earliest: Option<u64>,
}

/// The type of a value, with its number of elements.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// One string.
    String,
    /// So many strings.
    List(usize),
    /// The same.
    Set(usize),
    /// So many members with scores.
    Sorted(usize),
    /// So many fields, and the earliest of their deadlines.
    Hash(usize, Option<u64>),
}

impl Dumper {
    /// The most bytes that a string takes in a payload.
    pub fn string_bytes(string: &[u8]) -> usize {
        string.len() + if string.len() < 64 { 1 } else { 5 }
    }

    /// Begins a payload whose elements take about `bytes`. The caller adds all of them.
    pub fn new(shape: Shape, bytes: usize) -> Dumper {
        let (number, len, earliest) = match shape {
            Shape::String => (0, None, None),
            Shape::List(len) => (1, Some(len), None),
            Shape::Set(len) => (2, Some(len), None),
            Shape::Sorted(len) => (5, Some(len), None),
            Shape::Hash(len, earliest) => (earliest.map_or(4, |_| 24), Some(len), earliest),
        };
        let mut out = Vec::with_capacity(bytes + FRAME_BYTES);
        out.push(number);
        out.extend(earliest.into_iter().flat_map(u64::to_le_bytes));
        len.into_iter().for_each(|len| put_number(&mut out, len as u64));
        Dumper { out, earliest }
    }

    /// Adds a string, or an element of a list or set.
    pub fn string(&mut self, string: &[u8]) {
        put_string(&mut self.out, string);
    }

    /// Adds a member of a sorted set.
    pub fn scored(&mut self, member: &[u8], score: f64) {
        self.string(member);
        self.out.extend_from_slice(&score.to_le_bytes());
    }

    /// Adds a field of a hash.
    pub fn field(&mut self, name: &[u8], value: &[u8], deadline_ms: Option<u64>) {
        let (number, earliest) = (self.out[0], self.earliest.unwrap_or(0));
        put_field(&mut self.out, (name, value, deadline_ms), number, earliest);
    }

    /// The payload.
    pub fn finish(self) -> Vec<u8> {
        seal(self.out, self.earliest.map_or(VERSION_OLDEST, |_| VERSION_DEADLINES))
    }
}

#[cfg(test)]
mod tests {
    use super::{Dumper, Shape};
    use crate::{Field, Value, dump};

    fn dumped(shape: Shape, add: impl FnOnce(&mut Dumper)) -> Vec<u8> {
        let mut dumper = Dumper::new(shape, 0);
        add(&mut dumper);
        dumper.finish()
    }

    #[test]
    fn payloads_equal_those_of_whole_values() {
        let (one, add) = (|| b"12".to_vec(), |dumper: &mut Dumper| dumper.string(b"12"));
        assert_eq!(dumped(Shape::String, add), dump(&Value::String(one())));
        assert_eq!(dumped(Shape::List(1), add), dump(&Value::List(vec![one()])));
        assert_eq!(dumped(Shape::Set(1), add), dump(&Value::Set(vec![one()])));
        let sorted = dumped(Shape::Sorted(1), |dumper| dumper.scored(b"12", 0.5));
        assert_eq!(sorted, dump(&Value::Sorted(vec![(one(), 0.5)])));
        for deadline_ms in [None, Some(99)] {
            let hash =
                dumped(Shape::Hash(1, deadline_ms), |it| it.field(b"12", b"12", deadline_ms));
            assert_eq!(
                hash,
                dump(&Value::Hash(vec![Field { name: one(), value: one(), deadline_ms }]))
            );
        }
    }
}
