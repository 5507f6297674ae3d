//! Errors. Their messages never contain a key, a value or a password.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

/// Any error of a loader, a writer or a codec.
pub type BoxError = Box<dyn Error + Send + Sync>;

pub(crate) type Result<T, E = CacheError> = std::result::Result<T, E>;

/// Why the cache could not do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CacheError {
    /// The request had no effect.
    #[error("{node} is unavailable: {reason}")]
    Unavailable {
        /// The node's address.
        node: String,
        /// When it began to fail.
        since: SystemTime,
        /// What failed.
        reason: String,
    },
    /// The server refused the request.
    #[error("the server replied {code} {message}")]
    Server {
        /// The first word of the reply, such as `NOPERM` or `OOM`.
        code: String,
        /// The rest.
        message: String,
    },
    /// The write may or may not have happened.
    #[error("{node} did not confirm a write, which may have happened: read the key to find out")]
    Uncertain {
        /// The node's address.
        node: String,
    },
    /// A key, a value or a list of tags exceeds its limit.
    #[error("{what} is {size}, but the limit is {limit}")]
    TooLarge {
        /// What was measured.
        what: &'static str,
        /// Its size.
        size: usize,
        /// The largest size allowed.
        limit: usize,
    },
    /// The stored value has another type, version or format.
    #[error("cannot decode a value of cache {cache}: {reason}")]
    Decode {
        /// The cache's name.
        cache: String,
        /// What does not fit.
        reason: &'static str,
    },
    /// A URL, a setting or a call is wrong.
    #[error("{0}")]
    Config(String),
}

impl CacheError {
    /// Whether the same call may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            CacheError::Unavailable { .. } | CacheError::Uncertain { .. } => true,
            CacheError::Server { message, .. } if message.starts_with("max number of clients") => {
                true
            }
            _ => ["TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "LOADING", "BUSY", "THROTTLED"]
                .iter()
                .chain(&["NOREPLICAS"])
                .any(|code| self.has_code(code)),
        }
    }

    /// Whether the client tries again. READONLY lasts only until it has found the primary.
    pub(crate) fn is_retryable(&self) -> bool {
        self.is_transient() || self.has_code("READONLY")
    }

    pub(crate) fn has_code(&self, wanted: &str) -> bool {
        matches!(self, CacheError::Server { code, .. } if code == wanted)
    }

    /// Converts an error reply, without the arguments that it repeats.
    pub(crate) fn of_reply(text: &str) -> CacheError {
        let (code, mut message) = text.split_once(' ').unwrap_or((text, ""));
        for start in [", with args", " the '"] {
            let is_command = message.ends_with("' command") && code == "NOPERM";
            message = message.split(start).next().filter(|_| !is_command).unwrap_or(message);
        }
        CacheError::Server { code: code.into(), message: message.into() }
    }

    pub(crate) fn unexpected_reply() -> CacheError {
        CacheError::of_reply("ERR with a value of an unexpected type")
    }

    pub(crate) fn check_size(what: &'static str, size: usize, limit: usize) -> Result<()> {
        if size > limit { Err(CacheError::TooLarge { what, size, limit }) } else { Ok(()) }
    }
}

/// Why a value could not be loaded. A failure of the cache itself is never the cause.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum LoadError {
    /// The loader's error, shared by all callers that waited for it. It supplies the message and
    /// the source.
    Loader(Arc<dyn Error + Send + Sync>),
    /// The loader exceeded [`hard_timeout`](crate::CacheBuilder::hard_timeout).
    Timeout,
    /// During an outage, no load could start within
    /// [`soft_timeout`](crate::CacheBuilder::soft_timeout).
    Overloaded,
}

impl LoadError {
    /// The loader's error, if it has this type.
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        if let LoadError::Loader(error) = self { error.downcast_ref() } else { None }
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoadError::Loader(error) => fmt::Display::fmt(error, f),
            LoadError::Timeout => f.write_str("the loader exceeded hard_timeout"),
            LoadError::Overloaded => f.write_str(
                "too many loads during a cache outage: raise outage_loads or soft_timeout",
            ),
        }
    }
}

impl Error for LoadError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        if let LoadError::Loader(error) = self { error.source() } else { None }
    }
}
