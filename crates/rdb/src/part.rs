//! The parts in which a value is read, and how they are collected into a [`Value`].

use crate::input::ELEMENT_BYTES;
use crate::value::{Entry, Field, Stream, StreamId, Value};
use crate::{Bloom, Error};
use std::collections::HashSet;

/// One part of a value. All parts of a value are of the same type. Members and field names are not
/// checked for duplicates.
#[derive(Debug)]
pub enum Part<'a> {
    /// A whole string.
    String(Vec<u8>),
    /// The next element of a list.
    Element(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set with its score, which is not NaN.
    Scored(&'a [u8], f64),
    /// A field of a hash.
    Field {
        /// Its name.
        name: &'a [u8],
        /// Its value.
        value: &'a [u8],
        /// See [`Field::deadline_ms`].
        deadline_ms: Option<u64>,
    },
    /// The next entry of a stream, with its field names and values.
    Entry(StreamId, &'a [(&'a [u8], &'a [u8])]),
    /// The last part of a stream: its counters and groups, without the entries.
    StreamEnd(Stream),
    /// The whole text of a JSON document.
    Json(Vec<u8>),
    /// A whole Bloom filter.
    Bloom(Bloom),
}

/// Receives the parts of a value. An error ends the reading.
pub type Sink<'s> = dyn FnMut(Part<'_>) -> Result<(), Error> + 's;

/// Collects parts into a [`Value`], within a memory limit.
pub(crate) struct Collector {
    value: Option<Value>,
    memory_left: u64,
}

impl Collector {
    pub(crate) fn new(memory_max: u64) -> Collector {
        Collector { value: None, memory_left: memory_max }
    }

    pub(crate) fn add(&mut self, part: Part<'_>) -> Result<(), Error> {
        let Collector { value, memory_left } = self;
        let mut copy = |bytes: &[u8]| {
            let left = memory_left.checked_sub(bytes.len() as u64 + ELEMENT_BYTES);
            *memory_left = left.ok_or(Error::TooLarge)?;
            Ok::<_, Error>(bytes.to_vec())
        };
        let collected = value.get_or_insert_with(|| match part {
            Part::String(_) => Value::String(Vec::new()),
            Part::Json(_) => Value::Json(Vec::new()),
            Part::Bloom(_) => Value::Bloom(Bloom::default()),
            Part::Element(_) => Value::List(Vec::new()),
            Part::Member(_) => Value::Set(Vec::new()),
            Part::Scored(..) => Value::Sorted(Vec::new()),
            Part::Field { .. } => Value::Hash(Vec::new()),
            Part::Entry(..) | Part::StreamEnd(_) => Value::Stream(Stream::default()),
        });
        match (collected, part) {
            (Value::String(whole), Part::String(text)) | (Value::Json(whole), Part::Json(text)) => {
                *whole = text;
            }
            (Value::Bloom(whole), Part::Bloom(filter)) => *whole = filter,
            (Value::List(all), Part::Element(one)) | (Value::Set(all), Part::Member(one)) => {
                all.push(copy(one)?);
            }
            (Value::Sorted(all), Part::Scored(member, score)) => all.push((copy(member)?, score)),
            (Value::Hash(all), Part::Field { name, value, deadline_ms }) => {
                all.push(Field { name: copy(name)?, value: copy(value)?, deadline_ms });
            }
            (Value::Stream(stream), Part::Entry(id, fields)) => {
                let fields = fields.iter().map(|(name, value)| Ok((copy(name)?, copy(value)?)));
                stream.entries.push(Entry { id, fields: fields.collect::<Result<_, Error>>()? });
            }
            (Value::Stream(stream), Part::StreamEnd(end)) => {
                *stream = Stream { entries: std::mem::take(&mut stream.entries), ..end };
            }
            _ => unreachable!("all parts of a value are of one type"),
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Value, Error> {
        let value = self.value.ok_or(crate::load::EMPTY)?;
        let repeats = match &value {
            Value::String(_)
            | Value::List(_)
            | Value::Stream(_)
            | Value::Json(_)
            | Value::Bloom(_) => false,
            Value::Set(members) => has_duplicates(members.iter()),
            Value::Sorted(members) => has_duplicates(members.iter().map(|(member, _)| member)),
            Value::Hash(fields) => has_duplicates(fields.iter().map(|field| &field.name)),
        };
        if repeats { Err(Error::Data("the collection has a duplicate element")) } else { Ok(value) }
    }
}

pub(crate) fn has_duplicates<'a>(mut names: impl Iterator<Item = &'a Vec<u8>>) -> bool {
    let mut seen = HashSet::new();
    !names.all(|name| seen.insert(name))
}
