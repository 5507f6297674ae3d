//! Reads the RESP2 replies of translated commands.

use crate::command::Value;
use crate::command::memcached::{Details, Status, signed, unsigned};
use crate::resp::Output;
use bytes::Bytes;

const INVALID: &[u8] = b"ERR invalid reply from another node";
/// What precedes the details of an item.
const ITEM: &[u8] = b"*2\r\n$25\r\n";
const _: () = assert!(Details::BYTES == 25);

/// The reply of a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome<'a> {
    /// A status without details. OK is [`Status::Done`].
    Status(Status),
    /// Success, with the item and perhaps its value.
    Item(Details, Value<'a>),
    /// The reply of INFO.
    Text(&'a [u8]),
    /// An error, its code first.
    Error(&'a [u8]),
}

/// The cursor and the keys in a reply of SCAN.
type Page<'a> = (&'a [u8], Vec<&'a [u8]>);

/// Whole RESP2 replies, whose large values may be stored separately.
#[derive(Clone, Copy, Debug)]
pub struct Replies<'a> {
    /// The bytes that were not read yet.
    rest: &'a [u8],
    /// The original length of `rest`.
    len: usize,
    values: &'a [(usize, Bytes)],
}

impl<'a> Replies<'a> {
    /// `values` are missing from `bytes`, each at the given position.
    pub fn new(bytes: &'a [u8], values: &'a [(usize, Bytes)]) -> Replies<'a> {
        Replies { rest: bytes, len: bytes.len(), values }
    }

    /// Takes the first reply, or all of them if it is invalid.
    #[inline]
    pub(super) fn take(&mut self) -> Option<Outcome<'a>> {
        if self.rest.is_empty() {
            return None;
        }
        let (outcome, rest) = self.parse().unwrap_or((Outcome::Error(INVALID), &[]));
        self.rest = rest;
        Some(outcome)
    }

    /// Whether all replies were taken.
    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Takes a reply that is a number or null, or returns its error.
    pub(super) fn take_number(&mut self) -> Result<Option<i64>, &'a [u8]> {
        self.take_with(|_, bytes| match line(bytes)? {
            (b"$-1", rest) => Some((None, rest)),
            (text, rest) => Some((Some(signed(text.strip_prefix(b":")?)?), rest)),
        })
    }

    /// Takes a reply of SCAN, or returns its error.
    pub(super) fn take_page(&mut self) -> Result<Page<'a>, &'a [u8]> {
        self.take_with(|replies, bytes| {
            let (cursor, bytes) = replies.bulk(bytes.strip_prefix(b"*2\r\n")?)?;
            let (count, mut bytes) = line(bytes.strip_prefix(b"*")?)?;
            let mut keys = Vec::new();
            for _ in 0..unsigned(count)? {
                let (key, rest) = replies.bulk(bytes)?;
                keys.push(key.bytes());
                bytes = rest;
            }
            Some(((cursor.bytes(), keys), bytes))
        })
    }

    /// Takes the first reply with `parse`, which also returns the bytes after it.
    fn take_with<T>(
        &mut self,
        parse: impl FnOnce(&mut Self, &'a [u8]) -> Option<(T, &'a [u8])>,
    ) -> Result<T, &'a [u8]> {
        let bytes = self.rest;
        let (result, rest) = match bytes.strip_prefix(b"-") {
            Some(error) => line(error).map(|(text, rest)| (Err(text), rest)),
            None => parse(self, bytes).map(|(value, rest)| (Ok(value), rest)),
        }
        .unwrap_or((Err(INVALID), &[]));
        self.rest = rest;
        result
    }

    #[inline]
    fn parse(&mut self) -> Option<(Outcome<'a>, &'a [u8])> {
        let bytes = self.rest;
        if let Some(bytes) = bytes.strip_prefix(ITEM) {
            let (value, rest) = self.bulk(bytes.get(Details::BYTES + 2..)?)?;
            return Some((Outcome::Item(Details::decode(bytes)?, value), rest));
        }
        match bytes {
            [b':', digit, b'\r', b'\n', rest @ ..] => {
                Some((Outcome::Status(Status::from_number(digit.wrapping_sub(b'0'))?), rest))
            }
            [b'+', ..] => line(bytes).map(|(_, rest)| (Outcome::Status(Status::Done), rest)),
            [b'-', text @ ..] => line(text).map(|(text, rest)| (Outcome::Error(text), rest)),
            _ => self.bulk(bytes).map(|(text, rest)| (Outcome::Text(text.bytes()), rest)),
        }
    }

    #[inline]
    fn bulk(&mut self, bytes: &'a [u8]) -> Option<(Value<'a>, &'a [u8])> {
        let (len, bytes) = line(bytes.strip_prefix(b"$")?)?;
        if let [(at, value), later @ ..] = self.values
            && *at == self.len - bytes.len()
        {
            self.values = later;
            return Some((Value::Shared(value), bytes.get(2..)?));
        }
        let (text, rest) = bytes.split_at_checked(unsigned(len)?.try_into().ok()?)?;
        Some((Value::Slice(text), rest.get(2..)?))
    }
}

impl<'a> Outcome<'a> {
    /// Writes the item's value. A large one is sent by reference, as to a Redis client.
    #[inline]
    pub(super) fn write_value(self, out: &mut Output) {
        match self {
            Outcome::Item(_, Value::Slice(bytes)) => out.raw(bytes),
            Outcome::Item(_, Value::Shared(bytes)) => out.splice(bytes.clone()),
            Outcome::Status(_) | Outcome::Text(_) | Outcome::Error(_) => {}
        }
    }

    /// The status, the details and the value of anything but an error.
    pub(super) fn parts(self) -> (Status, Details, &'a [u8]) {
        match self {
            Outcome::Item(details, value) => (Status::Done, details, value.bytes()),
            Outcome::Text(text) => (Status::Done, Details::default(), text),
            Outcome::Status(status) => (status, Details::default(), &[]),
            Outcome::Error(_) => (Status::NotStored, Details::default(), &[]),
        }
    }
}

#[inline]
fn line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\r')?;
    Some((&bytes[..end], bytes.get(end + 2..)?))
}
