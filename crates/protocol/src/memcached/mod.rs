//! Memcached's text, meta and binary protocols, as a translation: requests become
//! [commands](crate::command::memcached) in RESP, and their RESP replies become memcached's. A pure
//! codec that knows neither sockets nor the engine.

mod binary;
mod listing;
mod meta;
mod outcome;
mod queue;
mod stats;
mod text;

#[cfg(test)]
mod tests;

pub use outcome::Replies;
pub use queue::Queue;

use crate::limits::memcached::VALUE_BYTES_MAX;
use crate::resp::{DecodeLimits, Output};
use listing::Listing;
use outcome::Outcome;
use queue::Form;

/// The first byte of a request in the binary protocol.
pub const BINARY_MAGIC: u8 = 0x80;
/// The version that clients are told. Some choose their protocol by it.
const VERSION: &str = "1.6.18";

/// The protocol of a connection, which its first byte decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Protocol {
    #[default]
    Unknown,
    /// Text and meta commands.
    Text,
    Binary,
}

/// What the next bytes of a connection are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// The start of a request.
    #[default]
    Request,
    /// More keys of a text `get`.
    Keys(text::Retrieval),
    /// The line feed of a request whose keys are being listed.
    Listing(listing::Request),
    /// So many bytes of a refused request.
    Refused(u64),
    /// The rest of a refused line.
    RefusedLine,
    /// Whatever follows the last request.
    End,
}

/// The result of examining the next bytes: how many were used and what follows them, or `None` if
/// more are needed.
type Step = Option<(usize, Position)>;

/// What a client may send now.
#[derive(Clone, Copy, Debug)]
struct Allowed {
    is_authenticated: bool,
    value_bytes_max: usize,
}

/// Translates the requests and replies of one connection.
#[derive(Debug, Default)]
pub struct Translator {
    protocol: Protocol,
    position: Position,
    /// Whether a key of a text `get` has failed. Its error has ended the reply.
    has_failed: bool,
    listing: Option<Box<Listing>>,
}

impl Translator {
    /// Adds requests from the start of `input` to `queue` until that is full, and returns the
    /// number of bytes used. The others must be passed again. Before authentication it stops after
    /// each request, since that may change the `limits`.
    pub fn requests(&mut self, input: &[u8], limits: DecodeLimits, queue: &mut Queue) -> usize {
        let allowed = Allowed {
            is_authenticated: limits.authenticated,
            value_bytes_max: limits.bulk_bytes_max.min(VALUE_BYTES_MAX),
        };
        let mut at = 0;
        while at < input.len() && !queue.is_full() && (limits.authenticated || queue.is_empty()) {
            let Some((used, next)) = self.step(&input[at..], allowed, queue) else { break };
            at += used;
            self.position = next;
        }
        at
    }

    #[inline]
    fn step(&mut self, input: &[u8], allowed: Allowed, queue: &mut Queue) -> Step {
        if self.protocol == Protocol::Unknown {
            let is_binary = input[0] == BINARY_MAGIC;
            self.protocol = if is_binary { Protocol::Binary } else { Protocol::Text };
        }
        match self.position {
            Position::Request if self.protocol == Protocol::Binary => {
                binary::request(input, allowed, queue)
            }
            Position::Request => text::request(input, allowed, queue),
            Position::Keys(retrieval) => text::key(input, retrieval, queue),
            Position::Listing(request) => self.list(request, queue),
            Position::Refused(left) => Some(match left.checked_sub(input.len() as u64) {
                Some(left @ 1..) => (input.len(), Position::Refused(left)),
                _ => (left as usize, Position::Request),
            }),
            Position::RefusedLine => Some(match memchr::memchr(b'\n', input) {
                Some(end) => (end + 1, Position::Request),
                None => (input.len(), Position::RefusedLine),
            }),
            Position::End => Some((input.len(), Position::End)),
        }
    }

    #[cold]
    fn list(&mut self, request: listing::Request, queue: &mut Queue) -> Step {
        let listing = self.listing.get_or_insert_with(|| Box::new(Listing::new(request)));
        listing.step(queue).inspect(|_| self.listing = None)
    }

    /// Translates whole RESP2 `replies` to the first commands of `queue`, and answers the requests
    /// around them that need no command. An error beyond these says why the connection closes.
    pub fn replies(&mut self, mut replies: Replies<'_>, queue: &mut Queue, out: &mut Output) {
        while let Some((expected, echo)) = queue.first() {
            let form = expected.form;
            match form {
                Form::Fixed => out.raw(echo),
                Form::End if std::mem::take(&mut self.has_failed) => {}
                Form::End => out.raw(echo),
                Form::ItemCount | Form::Listing(_) if replies.is_empty() => return,
                Form::ItemCount => text::write_item_count(replies.take_number(), out),
                Form::Listing(part) => {
                    let listing = self.listing.as_mut().expect("it ends after its replies");
                    listing.reply(part, echo, &mut replies, out);
                }
                _ => match replies.take() {
                    Some(outcome) => self.reply(form, echo, outcome, out),
                    None => return,
                },
            }
            queue.remove_first();
        }
        if let Some(Outcome::Error(error)) = replies.take() {
            match self.protocol {
                Protocol::Binary => binary::write_error(binary::Header::NONE, error, out),
                Protocol::Text | Protocol::Unknown => text::write_error(error, out),
            }
        }
    }

    #[inline]
    fn reply(&mut self, form: Form, echo: &[u8], outcome: Outcome<'_>, out: &mut Output) {
        match (form, outcome) {
            (Form::Fixed | Form::End | Form::Silent | Form::ItemCount | Form::Listing(_), _) => {}
            (Form::Value { .. }, _) if self.has_failed => {}
            (Form::Binary(header), _) => binary::reply(header, echo, outcome, out),
            (_, Outcome::Error(error)) => {
                self.has_failed = matches!(form, Form::Value { .. });
                text::write_error(error, out);
            }
            (Form::Value { with_cas }, _) => text::write_value(echo, with_cas, outcome, out),
            (Form::Text(kind), _) => text::reply(kind, outcome, out),
            (Form::Meta(kind), _) => meta::reply(kind, echo, outcome, out),
        }
    }
}

#[inline]
fn write_number(number: impl itoa::Integer, out: &mut Output) {
    out.raw(itoa::Buffer::new().format(number).as_bytes());
}
