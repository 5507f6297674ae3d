//! Reads the RESP2 replies of translated commands.

use crate::command::memcached::{Details, Status, unsigned};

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
    Item(Details, &'a [u8]),
    /// The reply of INFO.
    Text(&'a [u8]),
    /// An error, its code first.
    Error(&'a [u8]),
}

impl<'a> Outcome<'a> {
    /// Takes the first of `replies`, or all of them if it is invalid.
    #[inline]
    pub(super) fn take(replies: &mut &'a [u8]) -> Outcome<'a> {
        let (outcome, rest) = Outcome::parse(replies).unwrap_or((Outcome::Error(INVALID), &[]));
        *replies = rest;
        outcome
    }

    #[inline]
    fn parse(bytes: &'a [u8]) -> Option<(Outcome<'a>, &'a [u8])> {
        if let Some(bytes) = bytes.strip_prefix(ITEM) {
            let (value, rest) = bulk(bytes.get(Details::BYTES + 2..)?)?;
            return Some((Outcome::Item(Details::decode(bytes)?, value), rest));
        }
        match bytes {
            [b':', digit, b'\r', b'\n', rest @ ..] => {
                Some((Outcome::Status(Status::from_number(digit.wrapping_sub(b'0'))?), rest))
            }
            [b'+', ..] => line(bytes).map(|(_, rest)| (Outcome::Status(Status::Done), rest)),
            [b'-', text @ ..] => line(text).map(|(text, rest)| (Outcome::Error(text), rest)),
            _ => bulk(bytes).map(|(text, rest)| (Outcome::Text(text), rest)),
        }
    }

    /// The status, the details and the value of anything but an error.
    pub(super) fn parts(self) -> (Status, Details, &'a [u8]) {
        match self {
            Outcome::Item(details, value) => (Status::Done, details, value),
            Outcome::Text(text) => (Status::Done, Details::default(), text),
            Outcome::Status(status) => (status, Details::default(), &[]),
            Outcome::Error(_) => (Status::NotStored, Details::default(), &[]),
        }
    }
}

/// The code with which an error begins.
pub(super) fn code_of(error: &[u8]) -> &[u8] {
    error.split(|byte| *byte == b' ').next().unwrap_or_default()
}

#[inline]
fn line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\r')?;
    Some((&bytes[..end], bytes.get(end + 2..)?))
}

#[inline]
fn bulk(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, bytes) = line(bytes.strip_prefix(b"$")?)?;
    let (text, rest) = bytes.split_at_checked(unsigned(len)?.try_into().ok()?)?;
    Some((text, rest.get(2..)?))
}
