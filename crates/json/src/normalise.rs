//! Checks JSON and writes it in the normal form: without whitespace, with one spelling for each
//! string and number, and without repeated names.

use crate::limits::{FEW_MEMBERS, WORK_BYTES};
use crate::{Error, Number};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::ops::Range;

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
        let out = Vec::with_capacity(text.len().min(bytes_max));
        let (members, rewrite_bytes) = (Vec::new(), WORK_BYTES + 4 * text.len());
        let mut writer = Writer { out, bytes_max, members, rewrite_bytes, level: 0, depth: 0 };
        // One check of the whole text is faster than one for each string.
        let text = std::str::from_utf8(text).map_err(|error| {
            Error::Syntax(format!("invalid UTF-8 at offset {}", error.valid_up_to()))
        })?;
        let mut parser = serde_json::Deserializer::from_str(text);
        match (&mut writer).deserialize(&mut parser).and_then(|()| parser.end()) {
            _ if writer.out.len() > bytes_max => Err(Error::TooLarge),
            Ok(()) => Ok(Value { text: writer.out, depth: writer.depth }),
            Err(error) => Err(Error::Syntax(error.to_string())),
        }
    }

    /// The normalised text.
    pub fn text(&self) -> &[u8] {
        &self.text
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

/// Where a member is in the output.
struct Member {
    name: Range<usize>,
    end: usize,
}

struct Writer {
    out: Vec<u8>,
    bytes_max: usize,
    /// The members of all objects that are open.
    members: Vec<Member>,
    /// How much more may be rewritten. Each object with a repeated name rewrites all within it.
    rewrite_bytes: usize,
    level: usize,
    depth: usize,
}

impl Writer {
    fn put<E>(&mut self, text: &[u8]) -> Result<(), E> {
        self.out.extend_from_slice(text);
        Ok(())
    }

    fn open(&mut self, bracket: u8) {
        self.out.push(bracket);
        self.level += 1;
        self.depth = self.depth.max(self.level);
    }

    /// Ends an element or member.
    fn separate<E: de::Error>(&mut self) -> Result<(), E> {
        self.out.push(b',');
        if self.out.len() > self.bytes_max { Err(E::custom(Error::TooLarge)) } else { Ok(()) }
    }

    fn close<E>(&mut self, bracket: u8) -> Result<(), E> {
        self.out.pop_if(|last| *last == b',');
        self.level -= 1;
        self.put(&[bracket])
    }

    /// Rewrites the members from `first` on if any of them have the same name.
    fn remove_repeated(&mut self, first: usize) {
        let members = &self.members[first..];
        let name = |index: &usize| &self.out[members[*index].name.clone()];
        let is_new = |index| (0..index).all(|earlier| name(&earlier) != name(&index));
        if members.len() <= FEW_MEMBERS && (1..members.len()).all(is_new) {
            return;
        }
        let mut order: Vec<usize> = (0..members.len()).collect();
        order.sort_by_key(name);
        let same = order.chunk_by(|a, b| name(a) == name(b));
        let mut kept: Vec<_> = same.map(|same| (same[0], same[same.len() - 1])).collect();
        if kept.len() == members.len() {
            return;
        }
        kept.sort_unstable();
        let text =
            |(_, last): &(usize, usize)| &self.out[members[*last].name.start..members[*last].end];
        let rewritten = kept.iter().map(text).collect::<Vec<_>>().concat();
        self.out.truncate(members[0].name.start);
        self.rewrite_bytes = self.rewrite_bytes.saturating_sub(rewritten.len());
        self.out.extend(rewritten);
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.put(b"null")
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.put(if value { b"true" } else { b"false" })
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.put(itoa::Buffer::new().format(value).as_bytes())
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.put(itoa::Buffer::new().format(value).as_bytes())
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        Number::Float(value).write(&mut self.out);
        Ok(())
    }

    /// The parser lends only strings without escapes, and those need none.
    fn visit_borrowed_str<E>(self, string: &'de str) -> Result<(), E> {
        self.out.push(b'"');
        self.out.extend_from_slice(string.as_bytes());
        self.put(b"\"")
    }

    fn visit_str<E>(self, string: &str) -> Result<(), E> {
        put_string(&mut self.out, string);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.open(b'[');
        while elements.next_element_seed(&mut *self)?.is_some() {
            self.separate::<A::Error>()?;
        }
        self.close(b']')
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.open(b'{');
        let (first, mut start) = (self.members.len(), self.out.len());
        while members.next_key_seed(&mut *self)?.is_some() {
            let name = start..self.out.len();
            self.out.push(b':');
            members.next_value_seed(&mut *self)?;
            self.separate::<A::Error>()?;
            start = self.out.len();
            self.members.push(Member { name, end: start });
        }
        self.remove_repeated(first);
        if self.rewrite_bytes == 0 {
            return Err(de::Error::custom("too many nested objects repeat a name"));
        }
        self.members.truncate(first);
        self.close(b'}')
    }
}
