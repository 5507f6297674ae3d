//! Protocol errors, in Redis's words. Each of them closes the connection.

/// Why bytes are not a command. `Display` returns the text that follows `-ERR ` in the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The text after `*` is not a number, or the number is too large.
    #[error("Protocol error: invalid multibulk length")]
    MultibulkLength,
    /// The number after `*` has too many digits.
    #[error("Protocol error: too big mbulk count string")]
    MultibulkLengthDigits,
    /// More arguments than a client may send before AUTH.
    #[error("Protocol error: unauthenticated multibulk length")]
    MultibulkLengthUnauthenticated,
    /// An argument does not begin with `$` but with this.
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    ExpectedDollar(u8),
    /// The number behind `$` is none.
    #[error("Protocol error: invalid bulk length")]
    BulkLength,
    /// The number behind `$` is larger than this, the length of the longest value.
    #[error("Protocol error: invalid bulk length: the limit is {0} bytes (server.validation)")]
    BulkTooLong(usize),
    /// The number behind `$` has too many digits.
    #[error("Protocol error: too big bulk count string")]
    BulkLengthDigits,
    /// A longer argument than a client may send before AUTH.
    #[error("Protocol error: unauthenticated bulk length")]
    BulkLengthUnauthenticated,
    /// An argument is not followed by CR LF.
    #[error("Protocol error: expected CRLF after a bulk string")]
    ExpectedEnd,
    /// An inline command that is too long or has too many arguments.
    #[error("Protocol error: too big inline request")]
    InlineLength,
    /// A quotation mark is not closed, or is closed in the middle of a word.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// More unfinished bytes than a decoder can address.
    #[error("Protocol error: too big request")]
    TooLong,
    /// The first byte of memcached's binary protocol, or a TLS handshake on a plain port.
    #[error("Protocol error: binary data in place of a command")]
    Binary,
    /// A browser or another HTTP client, perhaps redirected here by an attacker. It gets no reply.
    #[error("Protocol error: HTTP request on the RESP port")]
    Http,
}
