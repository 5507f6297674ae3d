//! Reads any reply of RESP2 or RESP3, to show it to a user. Never reserves memory for data that
//! has not arrived.

use super::reply::{read_bulk, read_line};
use crate::limits::{SHELL_LINE_BYTES_MAX, SHELL_REPLY_DEPTH_MAX};
use std::io::{self, BufRead};

/// A reply or a pushed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Frame {
    Status(Vec<u8>),
    Error(String),
    /// The name of the number's type, and its digits.
    Number(&'static str, String),
    Boolean(bool),
    Bulk(Vec<u8>),
    /// Text for people, without the prefix that names its format.
    Verbatim(Vec<u8>),
    Null,
    List(ListKind, Vec<Frame>),
}

/// The type of a reply with elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum ListKind {
    Array,
    Set,
    /// Keys and values alternate.
    Map,
    Push,
}

impl Frame {
    /// The text of this error, or of the first one that it contains as the reply to EXEC can.
    pub(in crate::cli) fn first_error(&self) -> Option<&str> {
        match self {
            Frame::Error(text) => Some(text),
            Frame::List(_, elements) => elements.iter().find_map(Frame::first_error),
            _ => None,
        }
    }
}

/// Reads one frame. Fails with [`io::ErrorKind::InvalidData`] if the bytes are not RESP.
pub(in crate::cli) fn read(from: &mut impl BufRead) -> io::Result<Frame> {
    read_nested(from, SHELL_REPLY_DEPTH_MAX)
}

fn read_nested(from: &mut impl BufRead, depth_left: u32) -> io::Result<Frame> {
    let invalid = || io::Error::from(io::ErrorKind::InvalidData);
    let line = read_line(from, SHELL_LINE_BYTES_MAX)?;
    let (&kind, rest) = line.split_first().ok_or_else(invalid)?;
    let text = || String::from_utf8_lossy(rest).into_owned();
    let length = || text().parse::<u64>().map_err(|_| invalid());
    let mut list = |kind, count: u64| -> io::Result<Frame> {
        let depth_left = depth_left.checked_sub(1).ok_or_else(invalid)?;
        let elements = (0..count).map(|_| read_nested(from, depth_left));
        Ok(Frame::List(kind, elements.collect::<io::Result<_>>()?))
    };
    Ok(match (kind, rest) {
        (b'+', _) => Frame::Status(rest.to_vec()),
        (b'-', _) => Frame::Error(text()),
        (b':', _) => Frame::Number("integer", text()),
        (b',', _) => Frame::Number("double", text()),
        (b'(', _) => Frame::Number("big number", text()),
        (b'#', _) => Frame::Boolean(rest == b"t"),
        (b'_', _) | (b'$' | b'*', b"-1") => Frame::Null,
        (b'$', _) => Frame::Bulk(read_bulk(from, length()?)?),
        (b'!', _) => Frame::Error(String::from_utf8_lossy(&read_bulk(from, length()?)?).into()),
        (b'=', _) => {
            Frame::Verbatim(read_bulk(from, length()?)?.get(4..).ok_or_else(invalid)?.to_vec())
        }
        (b'*', _) => list(ListKind::Array, length()?)?,
        (b'~', _) => list(ListKind::Set, length()?)?,
        (b'>', _) => list(ListKind::Push, length()?)?,
        (b'%', _) => list(ListKind::Map, length()?.saturating_mul(2))?,
        (b'|', _) => {
            // Attributes annotate the reply that follows them.
            list(ListKind::Map, length()?.saturating_mul(2))?;
            read_nested(from, depth_left - 1)?
        }
        _ => return Err(invalid()),
    })
}
