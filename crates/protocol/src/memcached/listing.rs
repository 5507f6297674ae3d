//! Lists the keys for `lru_crawler metadump` and `stats cachedump`, one page of SCAN at a time.
//!
//! All items are in slab class 1. They are described by commands that do not count as an access, so
//! a listing changes neither the hit ratio nor what is evicted.

use super::outcome::Replies;
use super::queue::{Form, Queue};
use super::text::{self, MALFORMED, Words};
use super::{Position, Step, write_number};
use crate::command::memcached::unsigned;
use crate::limits::memcached::{KEY_BYTES_MAX, LISTING_PAGE_KEYS};
use crate::resp::Output;

/// The cursor with which a scan begins and ends.
const START: &[u8] = b"0";

/// How a key is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// `key=NAME exp=…`, with a percent-encoded name.
    Metadump,
    /// `ITEM NAME [SIZE b; EXPIRY s]`.
    Cachedump,
}

/// A request for a list of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    format: Format,
    /// Maximum number of keys.
    limit: u64,
}

impl Request {
    /// Parses the words after `lru_crawler metadump`. `None`: the classes have no items.
    pub(super) fn metadump(mut words: Words<'_>) -> Result<Option<Request>, &'static str> {
        let (Some(classes), None) = (words.next(), words.next()) else { return Err(text::UNKNOWN) };
        let mut has_items = matches!(classes, b"all" | b"hash");
        if !has_items {
            for class in classes.split(|byte| *byte == b',') {
                has_items |= unsigned(class).ok_or("BADCLASS invalid class id\r\n")? == 1;
            }
        }
        Ok(has_items.then_some(Request { format: Format::Metadump, limit: u64::MAX }))
    }

    /// Parses the words after `stats cachedump`. `None`: the class has no items.
    pub(super) fn cachedump(mut words: Words<'_>) -> Result<Option<Request>, &'static str> {
        let (Some(class), Some(limit)) = (words.next(), words.next()) else {
            return Err("CLIENT_ERROR bad command line\r\n");
        };
        let (class, limit) = unsigned(class).zip(unsigned(limit)).ok_or(MALFORMED)?;
        let limit = if limit == 0 { u64::MAX } else { limit };
        Ok((class == 1).then_some(Request { format: Format::Cachedump, limit }))
    }
}

/// Which command of a listing a reply belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    /// SCAN.
    Page,
    /// EXPIRETIME of a key.
    Expiry,
    /// MEMORY USAGE of the same key, which is the echo.
    Size,
}

/// A listing in progress.
#[derive(Debug)]
pub(super) struct Listing {
    format: Format,
    /// Number of keys that may still be written.
    left: u64,
    /// The cursor of the next page; `None` after the last one.
    cursor: Option<Vec<u8>>,
    /// The keys of the current page whose commands are not queued yet.
    keys: Vec<Vec<u8>>,
    /// The reply of the last EXPIRETIME.
    expiry: i64,
    /// Whether an error was written in place of `END`.
    has_failed: bool,
}

impl Listing {
    pub(super) fn new(Request { format, limit }: Request) -> Listing {
        let cursor = Some(START.to_vec());
        Listing { format, left: limit, cursor, keys: Vec::new(), expiry: -1, has_failed: false }
    }

    /// Queues the next commands, once the earlier ones are answered. The line feed of the request
    /// is consumed last: until then the connection has input, and so gets further turns.
    pub(super) fn step(&mut self, queue: &mut Queue) -> Step {
        if !queue.is_empty() {
            return None;
        }
        if self.has_failed || self.left == 0 || self.keys.is_empty() && self.cursor.is_none() {
            queue.expect(Form::Fixed, if self.has_failed { b"" } else { b"END\r\n" });
            return Some((1, Position::Request));
        }
        while !queue.is_full()
            && let Some(key) = self.keys.pop()
        {
            queue.command(&[b"EXPIRETIME", &key]);
            queue.expect(Form::Listing(Part::Expiry), b"");
            queue.command(&[b"MEMORY", b"USAGE", &key]);
            queue.expect(Form::Listing(Part::Size), &key);
        }
        if let Some(cursor) = self.cursor.as_ref().filter(|_| self.keys.is_empty()) {
            let mut count = itoa::Buffer::new();
            let count = count.format(LISTING_PAGE_KEYS).as_bytes();
            queue.command(&[b"SCAN", cursor, b"COUNT", count, b"TYPE", b"string"]);
            queue.expect(Form::Listing(Part::Page), b"");
        }
        None
    }

    /// Takes the next of the `replies`, and writes the line of a key once that is complete.
    pub(super) fn reply(
        &mut self,
        part: Part,
        key: &[u8],
        replies: &mut Replies<'_>,
        out: &mut Output,
    ) {
        let done = match part {
            Part::Page => replies.take_page().map(|(cursor, keys)| {
                self.cursor = (cursor != START).then(|| cursor.to_vec());
                self.keys = keys.into_iter().filter(|key| is_text(key)).map(Vec::from).collect();
            }),
            Part::Expiry => replies.take_number().map(|time| self.expiry = time.unwrap_or(-2)),
            Part::Size => replies.take_number().map(|size| {
                // The key may have been removed since the scan.
                if let Some(size) = size.filter(|_| self.expiry >= -1 && self.left > 0) {
                    self.write(key, size, out);
                    self.left -= 1;
                }
            }),
        };
        if let Err(error) = done
            && self.left > 0
        {
            text::write_error(error, out);
            (self.has_failed, self.left) = (true, 0);
        }
    }

    fn write(&self, key: &[u8], size: i64, out: &mut Output) {
        match self.format {
            Format::Metadump => {
                out.raw(b"key=");
                for byte in key {
                    match byte.is_ascii_alphanumeric() || b"-._~".contains(byte) {
                        true => out.raw(&[*byte]),
                        false => out.raw(format!("%{byte:02X}").as_bytes()),
                    }
                }
                out.raw(b" exp=");
                write_number(self.expiry, out);
                out.raw(b" la=0 cas=0 fetch=no cls=1 size=");
                write_number(size, out);
                out.raw(b"\n");
            }
            Format::Cachedump => {
                out.raw(b"ITEM ");
                out.raw(key);
                out.raw(format!(" [{size} b; {} s]\r\n", self.expiry.max(0)).as_bytes());
            }
        }
    }
}

/// Whether a text request can name the key. Tools put the listed keys into `get` requests, where a
/// line break in a Redis client's key would start another command.
fn is_text(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len()) && !key.iter().any(|byte| b" \r\n".contains(byte))
}
