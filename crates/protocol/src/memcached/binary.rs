//! The binary protocol: a header of 24 bytes, then extras, key and value. Numbers are big-endian.

use super::outcome::Outcome;
use super::queue::{Form, Queue};
use super::{Allowed, BINARY_MAGIC, Position, Step, VERSION, stats};
use crate::command::error_codes::ErrorClass;
use crate::command::memcached::{Options, Status, Verb, unsigned};
use crate::limits::memcached::KEY_BYTES_MAX;
use crate::resp::Output;

const HEADER_BYTES: usize = 24;
const RESPONSE_MAGIC: u8 = 0x81;
/// The expiry time with which a counter is not created.
const NO_CREATION: u64 = 0xffff_ffff;

/// A status other than success, with its message.
type Failure = (u16, &'static [u8]);

const NOT_FOUND: Failure = (0x01, b"Not found");
const EXISTS: Failure = (0x02, b"Data exists for key.");
const TOO_LARGE: Failure = (0x03, b"Too large.");
const INVALID: Failure = (0x04, b"Invalid arguments");
const DELAYED: Failure = (0x04, b"Flush with a delay is not supported");
const NOT_STORED: Failure = (0x05, b"Not stored.");
const NOT_NUMERIC: Failure = (0x06, b"Non-numeric server-side value for incr or decr");
const AUTH_FAILED: Failure = (0x20, b"Auth failure.");
const UNKNOWN: Failure = (0x81, b"Unknown command");
const OUT_OF_MEMORY: u16 = 0x82;
const TEMPORARY_FAILURE: u16 = 0x86;

/// What an opcode requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Item(Verb),
    Quit,
    Flush,
    NoOp,
    Version,
    Stats,
    Verbosity,
    ListMechanisms,
    Authenticate,
    Unknown,
}

/// The fields of a request that shape its response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    opcode: u8,
    opaque: [u8; 4],
    has_cas: bool,
}

/// What follows the header of a request or response.
#[derive(Clone, Copy, Default)]
struct Body<'a> {
    extras: &'a [u8],
    key: &'a [u8],
    value: &'a [u8],
}

impl Header {
    /// For an error that answers no request.
    pub(super) const NONE: Header = Header { opcode: 0x0a, opaque: [0; 4], has_cas: false };

    fn action(self) -> Action {
        match self.opcode {
            0x00 | 0x09 | 0x0c | 0x0d => Action::Item(Verb::Get),
            0x01 | 0x11 => Action::Item(Verb::Set),
            0x02 | 0x12 => Action::Item(Verb::Add),
            0x03 | 0x13 => Action::Item(Verb::Replace),
            0x04 | 0x14 => Action::Item(Verb::Delete),
            0x05 | 0x15 => Action::Item(Verb::Increment),
            0x06 | 0x16 => Action::Item(Verb::Decrement),
            0x07 | 0x17 => Action::Quit,
            0x08 | 0x18 => Action::Flush,
            0x0a => Action::NoOp,
            0x0b => Action::Version,
            0x0e | 0x19 => Action::Item(Verb::Append),
            0x0f | 0x1a => Action::Item(Verb::Prepend),
            0x10 => Action::Stats,
            0x1b => Action::Verbosity,
            0x1c => Action::Item(Verb::Touch),
            0x1d | 0x1e | 0x23 | 0x24 => Action::Item(Verb::GetAndTouch),
            0x20 => Action::ListMechanisms,
            0x21 | 0x22 => Action::Authenticate,
            _ => Action::Unknown,
        }
    }

    /// Whether a miss of a read, or the success of anything else, has no response.
    fn is_quiet(self) -> bool {
        matches!(self.opcode, 0x09 | 0x0d | 0x11..=0x1a | 0x1e | 0x24)
    }

    fn returns_key(self) -> bool {
        matches!(self.opcode, 0x0c | 0x0d | 0x23 | 0x24)
    }

    /// Passes the parts of a response to `write`.
    #[inline]
    fn respond(self, status: u16, cas: u64, body: Body<'_>, mut write: impl FnMut(&[u8])) {
        self.begin_response(status, cas, body, &mut write);
        write(body.value);
    }

    /// Like [`Header::respond`], up to the value.
    #[inline]
    fn begin_response(self, status: u16, cas: u64, body: Body<'_>, mut write: impl FnMut(&[u8])) {
        let Body { extras, key, value } = body;
        let mut header = [0; HEADER_BYTES];
        (header[0], header[1], header[4]) = (RESPONSE_MAGIC, self.opcode, extras.len() as u8);
        header[2..4].copy_from_slice(&(key.len() as u16).to_be_bytes());
        header[6..8].copy_from_slice(&status.to_be_bytes());
        let len = (extras.len() + key.len() + value.len()) as u32;
        header[8..12].copy_from_slice(&len.to_be_bytes());
        header[12..16].copy_from_slice(&self.opaque);
        header[16..].copy_from_slice(&cas.to_be_bytes());
        write(&header);
        [extras, key].into_iter().filter(|part| !part.is_empty()).for_each(write);
    }

    /// Adds a response that needs no command.
    fn answer(self, (status, value): (u16, &[u8]), queue: &mut Queue) {
        let body = Body { value, ..Body::default() };
        self.respond(status, 0, body, |part| queue.echo.extend_from_slice(part));
        queue.expect(Form::Fixed, b"");
    }
}

impl Action {
    /// Whether it takes extras, a key and a value of these lengths.
    fn takes(self, extras: usize, key: usize, value: usize) -> bool {
        match self {
            Action::Item(verb) => {
                let wanted = match verb {
                    Verb::Set | Verb::Add | Verb::Replace => 8,
                    Verb::Increment | Verb::Decrement => 20,
                    Verb::Touch | Verb::GetAndTouch | Verb::GetOrCreate => 4,
                    Verb::Get | Verb::Delete | Verb::Append | Verb::Prepend => 0,
                };
                extras == wanted && key > 0 && (value == 0 || verb.takes_value())
            }
            Action::Quit | Action::NoOp | Action::Version | Action::ListMechanisms => {
                extras + key + value == 0
            }
            Action::Flush | Action::Verbosity => matches!(extras, 0 | 4) && key + value == 0,
            Action::Stats => extras + value == 0,
            Action::Authenticate => extras == 0 && key > 0,
            Action::Unknown => true,
        }
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Translates the request at the start of `input`.
pub(super) fn request(input: &[u8], allowed: Allowed, queue: &mut Queue) -> Step {
    if input[0] != BINARY_MAGIC {
        queue.abort();
        return Some((0, Position::End));
    }
    let (head, rest) = input.split_first_chunk::<HEADER_BYTES>()?;
    let (cas, opaque) = (number(&head[16..]), [head[12], head[13], head[14], head[15]]);
    let header = Header { opcode: head[1], opaque, has_cas: cas != 0 };
    let (extras_len, key_len) = (usize::from(head[4]), number(&head[2..4]) as usize);
    let (action, len) = (header.action(), number(&head[8..12]) as usize);
    let Some(value_len) = len.checked_sub(extras_len + key_len).filter(|value_len| {
        key_len <= KEY_BYTES_MAX && action.takes(extras_len, key_len, *value_len)
    }) else {
        header.answer(INVALID, queue);
        queue.abort();
        return Some((0, Position::End));
    };
    let (extras, key) = rest.get(..extras_len + key_len)?.split_at(extras_len);
    let is_public = matches!(
        action,
        Action::Version | Action::ListMechanisms | Action::Authenticate | Action::Quit
    );
    let refusal = match action {
        _ if !allowed.is_authenticated && !is_public => AUTH_FAILED,
        Action::Unknown => UNKNOWN,
        _ if value_len > allowed.value_bytes_max => {
            if let (Action::Item(verb), false) = (action, header.has_cas) {
                queue.drop_outdated(verb, &Options::default(), key);
            }
            TOO_LARGE
        }
        _ => {
            let value = rest.get(extras_len + key_len..len)?;
            translate(header, cas, Body { extras, key, value }, queue);
            let next = if action == Action::Quit { Position::End } else { Position::Request };
            return Some((HEADER_BYTES + len, next));
        }
    };
    header.answer(refusal, queue);
    Some((HEADER_BYTES, if len == 0 { Position::Request } else { Position::Refused(len as u64) }))
}

fn translate(header: Header, cas: u64, body: Body<'_>, queue: &mut Queue) {
    match header.action() {
        Action::Item(verb) => {
            let verb = if verb == Verb::Add && header.has_cas { Verb::Set } else { verb };
            queue.on_item(verb, &options(verb, cas, body.extras), body.key, body.value);
        }
        Action::Quit => queue.command(&[b"QUIT"]),
        Action::Flush if number(body.extras) != 0 => return header.answer(DELAYED, queue),
        Action::Flush => queue.command(&[b"FLUSHDB"]),
        Action::Stats if body.key.is_empty() => queue.command(stats::COMMAND),
        Action::Stats | Action::NoOp | Action::Verbosity => return header.answer((0, b""), queue),
        Action::Version => return header.answer((0, VERSION.as_bytes()), queue),
        Action::ListMechanisms => return header.answer((0, b"PLAIN"), queue),
        Action::Authenticate => {
            match (body.key, &body.value.splitn(3, |byte| *byte == 0).collect::<Vec<_>>()[..]) {
                (b"PLAIN", [_, b"", password]) => queue.command(&[b"AUTH", b"default", password]),
                (b"PLAIN", [_, user, password]) => queue.command(&[b"AUTH", user, password]),
                _ => return header.answer(AUTH_FAILED, queue),
            }
        }
        Action::Unknown => return header.answer(UNKNOWN, queue),
    }
    queue.expect(Form::Binary(header), if header.returns_key() { body.key } else { b"" });
}

/// The options of a request whose extras have the right length.
fn options(verb: Verb, cas: u64, extras: &[u8]) -> Options {
    let mut options = Options { wants_cas: verb != Verb::Delete, ..Options::default() };
    let expiry = number(extras.last_chunk::<4>().map_or(&[], |bytes| bytes));
    match verb {
        Verb::Get | Verb::GetAndTouch | Verb::GetOrCreate | Verb::Touch => {
            options.wants_value = verb != Verb::Touch;
            options.expiry = (verb != Verb::Get).then_some(expiry as i64);
            return options;
        }
        Verb::Set | Verb::Add | Verb::Replace => {
            options.flags = number(&extras[..4]) as u32;
            options.expiry = (expiry != 0).then_some(expiry as i64);
        }
        Verb::Increment | Verb::Decrement => {
            (options.delta, options.initial) = (number(&extras[..8]), number(&extras[8..16]));
            options.create = (expiry != NO_CREATION).then_some(expiry as i64);
        }
        Verb::Append | Verb::Prepend | Verb::Delete => {}
    }
    Options { compare: (cas != 0).then_some(cas), ..options }
}

/// Writes the response to a request. `key` is empty unless the response has it.
pub(super) fn reply(header: Header, key: &[u8], outcome: Outcome<'_>, out: &mut Output) {
    if let Outcome::Error(error) = outcome {
        return write_error(header, error, out);
    }
    let (status, details, value) = outcome.parts();
    let mut respond = |status, cas, body: Body<'_>| {
        header.respond(status, cas, body, |part| out.raw(part));
    };
    let action = header.action();
    let is_read = matches!(action, Action::Item(Verb::Get | Verb::GetAndTouch));
    let (code, message) = match (status, action) {
        (Status::Done, _) if is_read || action == Action::Item(Verb::Touch) => {
            let extras = &details.flags.to_be_bytes();
            header
                .begin_response(0, details.cas, Body { extras, key, value }, |part| out.raw(part));
            return outcome.write_value(out);
        }
        (Status::Done, _) if header.is_quiet() => return,
        (Status::Done, Action::Item(Verb::Increment | Verb::Decrement)) => {
            let counter = unsigned(value).unwrap_or(0).to_be_bytes();
            return respond(0, details.cas, Body { value: &counter, ..Body::default() });
        }
        (Status::Done, Action::Stats) => {
            stats::each(value, |name, text| {
                respond(0, 0, Body { extras: &[], key: name.as_bytes(), value: text.as_bytes() });
            });
            (0, &b""[..])
        }
        (Status::Done, Action::Authenticate) => (0, &b"Authenticated"[..]),
        (Status::Done, _) => return respond(0, details.cas, Body::default()),
        (Status::NotFound, _) if is_read && header.is_quiet() => return,
        (Status::NotFound, _) if header.returns_key() => {
            return respond(NOT_FOUND.0, 0, Body { key, ..Body::default() });
        }
        (Status::NotFound, _) | (Status::NotStored, Action::Item(Verb::Replace)) => NOT_FOUND,
        (Status::Exists, _) | (Status::NotStored, Action::Item(Verb::Add)) => EXISTS,
        (Status::NotStored, _) => NOT_STORED,
        (Status::NotNumeric, _) => NOT_NUMERIC,
    };
    respond(code, 0, Body { value: message, ..Body::default() });
}

/// Writes a Redis error as the message of a response.
#[cold]
pub(super) fn write_error(header: Header, error: &[u8], out: &mut Output) {
    let status = match ErrorClass::of(error) {
        ErrorClass::OutOfMemory => OUT_OF_MEMORY,
        ErrorClass::Unauthenticated | ErrorClass::Forbidden => AUTH_FAILED.0,
        _ if header.action() == Action::Authenticate => AUTH_FAILED.0,
        _ => TEMPORARY_FAILURE,
    };
    header.respond(status, 0, Body { value: error, ..Body::default() }, |part| out.raw(part));
}
