//! Checks JSON and writes it in the normal form: without whitespace, with one spelling for each
//! string and number, and without repeated names.

use crate::document::value_end;
use crate::limits::{FEW_MEMBERS, SPARE_BYTES, TEXT_BYTES_MAX, WORK_BYTES};
use crate::sizes::Sizes;
use crate::{Budget, Error, Number};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::ops::Range;

/// The parser's buffer grows by doubling, and the old one exists beside the new one for a moment.
const GROWTH_FACTOR: usize = 3;

/// A JSON value in the normal form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    text: Vec<u8>,
    /// Levels of arrays and objects; 0 for a scalar.
    pub(crate) depth: usize,
}

impl Value {
    /// Normalises JSON. A repeated name keeps its first place and its last value.
    ///
    /// # Errors
    /// When the text is not JSON, or its normal form exceeds `bytes_max`.
    pub fn parse(text: &[u8], bytes_max: usize) -> Result<Value, Error> {
        Value::parse_within(text, bytes_max, &Budget::default())
    }

    /// Like [`Value::parse`], and reserves the memory for parsing and for the result.
    ///
    /// # Errors
    /// Also when there is not enough memory.
    pub fn parse_within(text: &[u8], bytes_max: usize, budget: &Budget) -> Result<Value, Error> {
        // One check of the whole text is faster than one for each string.
        let checked = std::str::from_utf8(text).map_err(|error| {
            Error::Syntax(format!("invalid UTF-8 at offset {}", error.valid_up_to()))
        })?;
        let (sizes, bytes_max) = (Sizes::of(text), bytes_max.min(TEXT_BYTES_MAX));
        let capacity = sizes.text_bytes.min(bytes_max) + SPARE_BYTES;
        let temporary =
            sizes.open_members * size_of::<Member>() + sizes.copied_bytes * GROWTH_FACTOR;
        budget.reserve(capacity + temporary)?;
        let mut writer = Writer {
            out: Vec::with_capacity(capacity),
            bytes_max,
            members: Vec::with_capacity(sizes.open_members),
            rewrite_bytes: WORK_BYTES + 4 * text.len(),
            level: 0,
            depth: 0,
            budget,
            failure: None,
        };
        let mut parser = serde_json::Deserializer::from_str(checked);
        let parsed = (&mut writer).deserialize(&mut parser).and_then(|()| parser.end());
        budget.release(temporary);
        match (writer.failure, parsed) {
            (Some(failure), _) => Err(failure),
            _ if writer.out.len() > bytes_max => Err(Error::TooLarge),
            (None, Ok(())) => Ok(Value { text: writer.out, depth: writer.depth }),
            (None, Err(error)) => Err(Error::Syntax(error.to_string())),
        }
    }

    /// The normalised text.
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// The normalised text, usually with a few unused bytes behind it.
    pub fn into_text(self) -> Vec<u8> {
        self.text
    }
}

/// Appends a JSON string in the normal form, with its quotes.
pub fn put_string(out: &mut Vec<u8>, string: &str) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    out.push(b'"');
    let mut rest = string.as_bytes();
    while let Some(at) = rest.iter().position(|byte| matches!(byte, ..0x20 | b'"' | b'\\')) {
        out.extend_from_slice(&rest[..at]);
        out.push(b'\\');
        match rest[at] {
            0x08 => out.push(b'b'),
            0x0c => out.push(b'f'),
            b'\n' => out.push(b'n'),
            b'\r' => out.push(b'r'),
            b'\t' => out.push(b't'),
            byte @ (b'"' | b'\\') => out.push(byte),
            byte => {
                let [high, low] = [byte >> 4, byte & 15].map(|digit| HEX[usize::from(digit)]);
                out.extend([b'u', b'0', b'0', high, low]);
            }
        }
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

/// The length of what [`put_string`] appends.
fn quoted_len(string: &str) -> usize {
    let len = |byte| match byte {
        0x08 | 0x0c | b'\n' | b'\r' | b'\t' | b'"' | b'\\' => 2,
        ..0x20 => 6,
        _ => 1,
    };
    string.bytes().map(len).sum::<usize>() + 2
}

/// Where the name of a member is in the output.
#[derive(Clone, Copy)]
struct Member {
    start: u32,
    colon: u32,
}

struct Writer<'a> {
    out: Vec<u8>,
    bytes_max: usize,
    /// The members of all objects that are open.
    members: Vec<Member>,
    /// How much more may be rewritten. Each object with a repeated name rewrites all within it.
    rewrite_bytes: usize,
    level: usize,
    depth: usize,
    budget: &'a Budget,
    /// Why the parser was stopped, unless the text has a mistake.
    failure: Option<Error>,
}

impl Writer<'_> {
    fn fail<E: de::Error>(&mut self, error: Error) -> E {
        E::custom(self.failure.insert(error))
    }

    #[inline]
    fn make_space<E: de::Error>(&mut self, bytes: usize) -> Result<(), E> {
        if self.out.capacity() - self.out.len() >= bytes {
            return Ok(());
        }
        self.grow(self.out.len() + bytes).map_err(|error| self.fail(error))
    }

    #[cold]
    fn grow(&mut self, len: usize) -> Result<(), Error> {
        if len > self.bytes_max {
            return Err(Error::TooLarge);
        }
        let old = self.out.capacity();
        let capacity = (old + old / 2).clamp(len, self.bytes_max) + SPARE_BYTES;
        self.budget.reserve(capacity)?;
        self.out.reserve_exact(capacity - self.out.len());
        self.budget.release(old);
        Ok(())
    }

    #[inline]
    fn put<E: de::Error>(&mut self, text: &[u8]) -> Result<(), E> {
        self.make_space(text.len()).map(|()| self.out.extend_from_slice(text))
    }

    #[inline]
    fn push<E: de::Error>(&mut self, byte: u8) -> Result<(), E> {
        self.make_space(1).map(|()| self.out.push(byte))
    }

    fn open<E: de::Error>(&mut self, bracket: u8) -> Result<(), E> {
        self.level += 1;
        self.depth = self.depth.max(self.level);
        self.push(bracket)
    }

    fn close<E: de::Error>(&mut self, bracket: u8) -> Result<(), E> {
        self.out.pop_if(|last| *last == b',');
        self.level -= 1;
        self.push(bracket)
    }

    /// Rewrites the members from `first` on if any of them have the same name.
    fn remove_repeated(&mut self, first: usize) -> Result<(), Error> {
        let (out, members) = (&self.out, &mut self.members[first..]);
        let name = |member: &Member| &out[member.start as usize..member.colon as usize];
        let is_new = |index| members[..index].iter().all(|it| name(it) != name(&members[index]));
        if members.len() <= FEW_MEMBERS && (1..members.len()).all(is_new) {
            return Ok(());
        }
        let object_start = members[0].start as usize;
        members.sort_unstable_by(|a, b| name(a).cmp(name(b)).then(a.start.cmp(&b.start)));
        let by_name = || members.chunk_by(|a, b| name(a) == name(b));
        let names = by_name().count();
        if names == members.len() {
            return Ok(());
        }
        // The first place of each name, and its last member with the comma behind that.
        let table_bytes = names * size_of::<(u32, Range<u32>)>();
        self.budget.reserve(table_bytes)?;
        let mut kept = Vec::with_capacity(names);
        kept.extend(by_name().map(|same| {
            let Member { start, colon } = same[same.len() - 1];
            (same[0].start, start..value_end(out, colon as usize + 1) as u32 + 1)
        }));
        kept.sort_unstable_by_key(|(place, _)| *place);
        let len = kept.iter().map(|(_, member)| member.len()).sum();
        self.budget.reserve(len)?;
        let mut rewritten = Vec::with_capacity(len);
        for (_, member) in kept {
            rewritten.extend_from_slice(&out[member.start as usize..member.end as usize]);
        }
        self.out.truncate(object_start);
        self.out.extend(rewritten);
        self.rewrite_bytes = self.rewrite_bytes.saturating_sub(len);
        self.budget.release(table_bytes + len);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.put(b"null")
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.put(if value { b"true" } else { b"false" })
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.put(itoa::Buffer::new().format(value).as_bytes())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.put(itoa::Buffer::new().format(value).as_bytes())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        Number::Float(value).with_text(|text| self.put(text))
    }

    /// The parser lends only strings without escapes, and those need none.
    fn visit_borrowed_str<E: de::Error>(self, string: &'de str) -> Result<(), E> {
        self.make_space::<E>(string.len() + 2)?;
        self.out.push(b'"');
        self.out.extend_from_slice(string.as_bytes());
        self.out.push(b'"');
        Ok(())
    }

    fn visit_str<E: de::Error>(self, string: &str) -> Result<(), E> {
        self.make_space(quoted_len(string)).map(|()| put_string(&mut self.out, string))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.open::<A::Error>(b'[')?;
        while elements.next_element_seed(&mut *self)?.is_some() {
            self.push::<A::Error>(b',')?;
        }
        self.close(b']')
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.open::<A::Error>(b'{')?;
        let (first, mut start) = (self.members.len(), self.out.len() as u32);
        while members.next_key_seed(&mut *self)?.is_some() {
            let colon = self.out.len() as u32;
            self.push::<A::Error>(b':')?;
            members.next_value_seed(&mut *self)?;
            self.push::<A::Error>(b',')?;
            self.members.push(Member { start, colon });
            start = self.out.len() as u32;
        }
        self.remove_repeated(first).map_err(|error| self.fail::<A::Error>(error))?;
        if self.rewrite_bytes == 0 {
            return Err(de::Error::custom("too many nested objects repeat a name"));
        }
        self.members.truncate(first);
        self.close(b'}')
    }
}
