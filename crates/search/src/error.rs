//! The errors of search commands.

use crate::limits::QUOTED_BYTES_MAX;

/// Why a definition or a request is refused. It is displayed as the whole error reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The arguments have this mistake.
    #[error("ERR {0}")]
    Invalid(String),
    /// A mistake whose reply in Redis has no code. Applications compare the whole text.
    #[error("{0}")]
    Exactly(&'static str),
    /// The arguments ask for this feature.
    #[error("ERR {0} is not supported")]
    Unsupported(String),
    /// The named quantity exceeds this limit.
    #[error("ERR {0} exceeds the limit of {1}")]
    Limit(&'static str, usize),
    /// A JSON path is invalid or takes too much work.
    #[error("ERR {0}")]
    Path(#[from] json::Error),
    /// The results need more memory than the caller allows.
    #[error(
        "OOM the results of the query do not fit in memory: request less at once, or raise \
         memory.max_memory"
    )]
    OutOfMemory,
    /// A stored definition or another node's result cannot be decoded.
    #[error("ERR invalid encoding of an index definition or a search result")]
    Damaged,
}

impl Error {
    pub(crate) fn invalid(message: impl Into<String>) -> Error {
        Error::Invalid(message.into())
    }

    pub(crate) fn unsupported(feature: impl Into<String>) -> Error {
        Error::Unsupported(feature.into())
    }
}

/// Fails if the named quantity exceeds its limit.
pub(crate) fn check_limit(name: &'static str, amount: usize, limit: usize) -> Result<(), Error> {
    if amount > limit { Err(Error::Limit(name, limit)) } else { Ok(()) }
}

/// The beginning of a client's text, made safe for the single line of an error reply.
pub(crate) fn excerpt(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(&text[..text.len().min(QUOTED_BYTES_MAX)]);
    text.replace(char::is_control, " ")
}
