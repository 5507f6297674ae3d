//! Errors that end a benchmark early. Error replies of the server are counted, not raised.

use super::trace::TraceError;
use crate::cli::client::OptionNames;
use std::io;

/// Why a benchmark could not start or could not finish.
#[derive(Debug, thiserror::Error)]
pub(super) enum BenchError {
    /// Options that are out of range or conflict with each other.
    #[error("{0}")]
    Usage(String),
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: io::Error },
    /// A setup command, such as AUTH, got an error reply.
    #[error("the server refused {command}: {}", OptionNames::USUAL.explain(.reply))]
    Refused { command: &'static str, reply: String },
    #[error("the server closed the connection")]
    Closed,
    #[error("invalid reply from the server: {0}")]
    Protocol(String),
    #[error("the server has not replied for {seconds} s, with {waiting} requests pending")]
    Stalled { seconds: u64, waiting: usize },
    /// A system call failed. `action` completes the phrase "cannot …".
    #[error("cannot {action}: {source}")]
    Io { action: &'static str, source: io::Error },
    #[error(transparent)]
    Trace(#[from] TraceError),
}

impl BenchError {
    /// For `map_err`: wraps an I/O error with the action that failed.
    pub(super) fn io(action: &'static str) -> impl Fn(io::Error) -> BenchError {
        move |source| BenchError::Io { action, source }
    }
}
