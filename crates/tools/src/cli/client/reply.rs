//! Reads RESP2 replies. Never reserves memory for data that has not arrived.

use super::ClientError;
use crate::limits::operators::{CLIENT_LINE_BYTES_MAX, CLIENT_REPLY_DEPTH_MAX};
use std::io::{self, BufRead, Read};

/// A server's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Reply>),
}

impl Reply {
    /// Turns an error reply into [`ClientError::Refused`].
    pub(super) fn into_result(self) -> Result<Reply, ClientError> {
        match self {
            Reply::Error(text) => Err(ClientError::Refused(text)),
            reply => Ok(reply),
        }
    }

    /// The bytes of a bulk string.
    pub(in crate::cli) fn into_bulk(self) -> Result<Vec<u8>, ClientError> {
        match self.into_result()? {
            Reply::Bulk(bytes) => Ok(bytes),
            _ => Err(ClientError::Protocol),
        }
    }

    /// The elements of an array.
    pub(in crate::cli) fn into_array(self) -> Result<Vec<Reply>, ClientError> {
        match self.into_result()? {
            Reply::Array(elements) => Ok(elements),
            _ => Err(ClientError::Protocol),
        }
    }

    /// The first `N` elements of an array.
    pub(in crate::cli) fn into_tuple<const N: usize>(self) -> Result<[Reply; N], ClientError> {
        let mut elements = self.into_array()?;
        elements.truncate(N);
        elements.try_into().or(Err(ClientError::Protocol))
    }

    /// The bytes of an array of bulk strings.
    pub(in crate::cli) fn into_bulks(self) -> Result<Vec<Vec<u8>>, ClientError> {
        self.into_array()?.into_iter().map(Reply::into_bulk).collect()
    }

    /// The value of an integer.
    pub(in crate::cli) fn into_integer(self) -> Result<i64, ClientError> {
        match self.into_result()? {
            Reply::Integer(number) => Ok(number),
            _ => Err(ClientError::Protocol),
        }
    }

    /// The value of an integer that is not negative.
    pub(in crate::cli) fn into_unsigned(self) -> Option<u64> {
        u64::try_from(self.into_integer().ok()?).ok()
    }

    /// The value for `name` in an array of names and values.
    pub(in crate::cli) fn field(&self, name: &str) -> Option<Reply> {
        let Reply::Array(elements) = self else { return None };
        let is_name = |reply: &Reply| match reply {
            Reply::Bulk(bytes) => bytes == name.as_bytes(),
            Reply::Status(text) => text == name,
            _ => false,
        };
        elements
            .as_chunks::<2>()
            .0
            .iter()
            .find(|pair| is_name(&pair[0]))
            .map(|pair| pair[1].clone())
    }

    /// The reply as text; the elements of an array are joined by line breaks.
    pub(in crate::cli) fn into_text(self) -> Result<String, ClientError> {
        match self {
            Reply::Status(text) => Ok(text),
            Reply::Error(text) => Err(ClientError::Refused(text)),
            Reply::Integer(number) => Ok(number.to_string()),
            Reply::Bulk(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Reply::Null => Err(ClientError::Protocol),
            Reply::Array(elements) => {
                let lines = elements.into_iter().map(Reply::into_text);
                Ok(lines.collect::<Result<Vec<_>, _>>()?.join("\n"))
            }
        }
    }
}

/// Reads one reply of at most `bytes_max` bytes. Fails with [`io::ErrorKind::InvalidData`] if it is
/// longer, or is not RESP2.
pub(in crate::cli) fn read(from: &mut impl BufRead, bytes_max: u64) -> io::Result<Reply> {
    let mut limited = from.take(bytes_max);
    match read_nested(&mut limited, CLIENT_REPLY_DEPTH_MAX) {
        Err(_) if limited.limit() == 0 => Err(io::ErrorKind::InvalidData.into()),
        result => result,
    }
}

fn read_nested(from: &mut impl BufRead, depth_left: u32) -> io::Result<Reply> {
    let invalid = || io::Error::from(io::ErrorKind::InvalidData);
    let line = read_line(from, CLIENT_LINE_BYTES_MAX)?;
    let text = String::from_utf8_lossy(&line);
    let (kind, rest) = text.split_at_checked(1).ok_or_else(invalid)?;
    match (kind, rest.parse::<i64>()) {
        ("+", _) => Ok(Reply::Status(rest.to_owned())),
        ("-", _) => Ok(Reply::Error(rest.to_owned())),
        (":", Ok(number)) => Ok(Reply::Integer(number)),
        ("$" | "*", Ok(-1)) => Ok(Reply::Null),
        ("$", Ok(length @ 0..)) => read_bulk(from, length.unsigned_abs()).map(Reply::Bulk),
        ("*", Ok(length @ 0..)) if depth_left > 0 => {
            let elements = (0..length).map(|_| read_nested(from, depth_left - 1));
            elements.collect::<io::Result<_>>().map(Reply::Array)
        }
        _ => Err(invalid()),
    }
}

/// Reads a line, and returns it without its CR LF.
pub(super) fn read_line(from: &mut impl BufRead, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    from.by_ref().take(bytes_max as u64).read_until(b'\n', &mut line)?;
    if !line.ends_with(b"\n") && line.len() < bytes_max {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let length = line.strip_suffix(b"\r\n").ok_or(io::ErrorKind::InvalidData)?.len();
    line.truncate(length);
    Ok(line)
}

/// Reads the bytes of a bulk string and the CR LF after them.
pub(super) fn read_bulk(from: &mut impl BufRead, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.by_ref().take(length).read_to_end(&mut bytes)?;
    let mut end = [0; 2];
    from.read_exact(&mut end)?;
    if &end == b"\r\n" { Ok(bytes) } else { Err(io::ErrorKind::InvalidData.into()) }
}

#[cfg(test)]
mod tests {
    use super::{Reply, read};
    use std::io::ErrorKind;

    fn parse(text: &str) -> Result<Reply, ErrorKind> {
        read(&mut text.as_bytes(), 100).map_err(|error| error.kind())
    }

    #[test]
    fn all_reply_types_are_read() {
        assert_eq!(parse("+OK\r\n"), Ok(Reply::Status("OK".into())));
        assert_eq!(parse("$3\r\na\nb\r\n"), Ok(Reply::Bulk("a\nb".into())));
        let elements = vec![Reply::Error("ERR no".into()), Reply::Integer(-2), Reply::Null];
        assert_eq!(parse("*3\r\n-ERR no\r\n:-2\r\n$-1\r\n"), Ok(Reply::Array(elements)));
        assert_eq!(parse("*-1\r\n"), Ok(Reply::Null));
    }

    #[test]
    fn invalid_oversized_and_truncated_replies_are_errors() {
        let (deep, long) = ("*1\r\n".repeat(20), format!("$200\r\n{}\r\n", "x".repeat(200)));
        for text in ["$-2\r\n", "?\r\n", "\r\n", "*-2\r\n", "$1\r\nabc", ":x\r\n", &deep, &long] {
            assert_eq!(parse(text), Err(ErrorKind::InvalidData), "{text:?}");
        }
        for text in ["", "+OK", "$3\r\nab", "*2\r\n$1\r\na\r\n", "$99999999999\r\nab"] {
            assert_eq!(parse(text), Err(ErrorKind::UnexpectedEof), "{text:?}");
        }
    }
}
