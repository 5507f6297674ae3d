//! What became of a key, and what a server's error replies mean for it.

use super::MigrateError;
use super::server::Side;
use crate::cli::client::{ClientError, Reply};
use crabcache_protocol::command::error_codes::{ErrorClass, code_of};

/// The result of migrating one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Outcome {
    /// The target has it now.
    Copied,
    /// The target already had it, and its value is not known to differ.
    Existed,
    /// The source no longer has it.
    Gone,
    /// The key cannot be copied, for this reason.
    Failed(String),
    /// A server is unavailable for now, for this reason.
    Retry(String),
    /// The target has no memory left, at least not for this value.
    Full(String),
    /// A server refuses all keys, for this reason.
    Stop(Side, String),
}

/// Why the copy of a key ended early.
#[derive(Debug)]
pub(super) enum KeyError {
    /// The key has this outcome.
    Decided(Outcome),
    /// The pieces copied so far do not add up, for this reason.
    Inconsistent(&'static str),
    /// The migration cannot continue.
    Migrate(MigrateError),
}

impl KeyError {
    /// The outcome of a key that is not tried again.
    pub(super) fn into_outcome(self) -> Result<Outcome, MigrateError> {
        match self {
            KeyError::Decided(outcome) => Ok(outcome),
            KeyError::Inconsistent(reason) => Ok(Outcome::Failed(reason.to_owned())),
            KeyError::Migrate(error) => Err(error),
        }
    }
}

impl From<Outcome> for KeyError {
    fn from(outcome: Outcome) -> KeyError {
        KeyError::Decided(outcome)
    }
}

impl From<MigrateError> for KeyError {
    fn from(error: MigrateError) -> KeyError {
        KeyError::Migrate(error)
    }
}

impl From<ClientError> for Outcome {
    fn from(error: ClientError) -> Outcome {
        Outcome::Failed(error.to_string())
    }
}

impl From<ClientError> for KeyError {
    fn from(error: ClientError) -> KeyError {
        KeyError::Decided(error.into())
    }
}

/// How the replies begin with which a server reports that it lacks a command.
const UNSUPPORTED: [&str; 2] = ["ERR unknown command", "ERR DUMP is not"];

impl Outcome {
    /// Whether the target has the key now.
    pub(super) fn is_on_target(&self) -> bool {
        matches!(self, Outcome::Copied | Outcome::Existed)
    }

    /// Classifies an error reply.
    pub(super) fn of_error(side: Side, text: &str) -> Outcome {
        match ErrorClass::of_any_server(text) {
            // Copying a key twice does no harm.
            class if class.is_retryable() || class == ErrorClass::Uncertain => {
                Outcome::Retry(format!("{side} is unavailable: {text}"))
            }
            ErrorClass::OutOfMemory if side == Side::Target => Outcome::Full(text.to_owned()),
            ErrorClass::Forbidden if text.contains(" to access ") => {
                Outcome::Failed(format!("the user may not access this key on {side}"))
            }
            ErrorClass::Unauthenticated | ErrorClass::Forbidden | ErrorClass::WritesDisabled => {
                Outcome::Stop(side, text.to_owned())
            }
            ErrorClass::Redirect => {
                Outcome::Failed(format!("its slot is served by another node of {side}"))
            }
            _ if code_of(text.as_bytes()) == b"BUSYKEY" => Outcome::Existed,
            _ if UNSUPPORTED.iter().any(|start| text.starts_with(start)) => {
                Outcome::Stop(side, text.to_owned())
            }
            _ if side == Side::Source => Outcome::Failed(format!("the source replied: {text}")),
            _ => Outcome::Failed(text.to_owned()),
        }
    }

    /// Passes a reply through unless it is an error.
    pub(super) fn check(side: Side, reply: Reply) -> Result<Reply, Outcome> {
        match reply {
            Reply::Error(text) => Err(Outcome::of_error(side, &text)),
            reply => Ok(reply),
        }
    }
}

/// Interprets the source's reply to PTTL: the remaining milliseconds, or `None` without a TTL.
pub(super) fn remaining_ttl(reply: Reply) -> Result<Option<u64>, Outcome> {
    match Outcome::check(Side::Source, reply)?.into_integer()? {
        -1 => Ok(None),
        ..=0 => Err(Outcome::Gone),
        ttl_ms => Ok(Some(ttl_ms.unsigned_abs())),
    }
}

#[cfg(test)]
mod tests {
    use super::{Outcome, Reply, Side, remaining_ttl};

    #[test]
    fn errors_concern_a_key_a_moment_or_everything() {
        let of = |text| Outcome::of_error(Side::Target, text);
        assert_eq!(of("BUSYKEY Target key name already exists."), Outcome::Existed);
        for text in ["TRYAGAIN later", "LOADING Redis is loading", "CLUSTERDOWN The cluster"] {
            assert!(matches!(of(text), Outcome::Retry(_)), "{text}");
        }
        assert_eq!(of("OOM command not allowed"), Outcome::Full("OOM command not allowed".into()));
        for text in ["ERR unknown command 'RESTORE'", "NOPERM no permissions to run 'dump'"] {
            assert_eq!(of(text), Outcome::Stop(Side::Target, text.into()));
        }
        for text in ["ERR unknown", "OOMPH", "MOVED 7 a:1", "NOPERM No permissions to access a key"]
        {
            assert!(matches!(of(text), Outcome::Failed(_)), "{text}");
        }
    }

    #[test]
    fn key_without_time_left_is_gone() {
        let of = |ttl_ms| remaining_ttl(Reply::Integer(ttl_ms));
        assert_eq!([of(-1), of(5000)], [Ok(None), Ok(Some(5000))]);
        assert_eq!([of(-2), of(0)], [Err(Outcome::Gone), Err(Outcome::Gone)]);
    }
}
