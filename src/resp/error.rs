//! Protocol errors, in Redis's words. Each of them closes the connection.

use std::fmt;

/// Why bytes are not a command. `Display` returns the text that follows `-ERR ` in the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// The text after `*` is not a number, or the number is too large.
    MultibulkLength,
    /// The number after `*` has too many digits.
    MultibulkLengthDigits,
    /// More arguments than a client may send before AUTH.
    MultibulkLengthUnauthenticated,
    /// An argument does not begin with `$` but with this.
    ExpectedDollar(u8),
    /// The number behind `$` is none.
    BulkLength,
    /// The number behind `$` is larger than this, the length of the longest value.
    BulkTooLong(usize),
    /// The number behind `$` has too many digits.
    BulkLengthDigits,
    /// A longer argument than a client may send before AUTH.
    BulkLengthUnauthenticated,
    /// An argument is not followed by CR LF.
    ExpectedEnd,
    /// An inline command that is too long or has too many arguments.
    InlineLength,
    /// A quotation mark is not closed, or is closed in the middle of a word.
    UnbalancedQuotes,
    /// More unfinished bytes than a decoder can address.
    TooLong,
    /// The first byte of the binary protocol, which this version does not speak.
    Binary,
    /// A browser or another HTTP client, perhaps redirected here by an attacker. It gets no reply.
    Http,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Protocol error: ")?;
        f.write_str(match self {
            ProtocolError::MultibulkLength => "invalid multibulk length",
            ProtocolError::MultibulkLengthDigits => "too big mbulk count string",
            ProtocolError::MultibulkLengthUnauthenticated => "unauthenticated multibulk length",
            ProtocolError::ExpectedDollar(got) => {
                return write!(f, "expected '$', got '{}'", got.escape_ascii());
            }
            ProtocolError::BulkLength => "invalid bulk length",
            ProtocolError::BulkTooLong(most) => {
                return write!(
                    f,
                    "invalid bulk length: the limit is {most} bytes (server.validation)"
                );
            }
            ProtocolError::BulkLengthDigits => "too big bulk count string",
            ProtocolError::BulkLengthUnauthenticated => "unauthenticated bulk length",
            ProtocolError::ExpectedEnd => "expected CRLF after a bulk string",
            ProtocolError::InlineLength => "too big inline request",
            ProtocolError::UnbalancedQuotes => "unbalanced quotes in request",
            ProtocolError::TooLong => "too big request",
            ProtocolError::Binary => "the binary protocol is not supported",
            ProtocolError::Http => "HTTP request on the RESP port",
        })
    }
}

impl std::error::Error for ProtocolError {}
