//! Interprets each reply during a migration. Pure.

use crate::cli::client::{ClientError, Reply};
use crate::limits::operators::{MIGRATE_PIPELINE_BYTES, MIGRATE_PIPELINE_KEYS_MAX};

/// The result of migrating one key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The target has it now.
    Copied,
    /// The target had it before and keeps what it has.
    Existed,
    /// The source no longer has it.
    Gone,
    /// The key cannot be copied, for this reason.
    Refused(String),
    /// A server cannot serve for now, for this reason.
    Again(String),
    /// The target has no room, at least not for this value.
    Full(String),
    /// A server refuses all keys, for this reason.
    Stop(String),
}

/// A value to copy.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// What DUMP returned.
    pub(super) payload: Vec<u8>,
    /// How long the key still lives; 0: for ever.
    pub(super) ttl_ms: u64,
}

/// What error replies mean, by their first words. Any other error is about one key.
const AGAIN: &[&str] = &["TRYAGAIN", "UNCERTAIN", "LOADING", "CLUSTERDOWN", "MASTERDOWN", "BUSY"];
const STOP: &[&str] = &[
    "NOAUTH",
    "NOPERM",
    "MISCONF",
    "READONLY",
    "NOREPLICAS",
    "ERR unknown command",
    "ERR DUMP is not",
];

impl Outcome {
    /// Classifies an error reply.
    pub(super) fn of_error(text: &str) -> Outcome {
        let begins = |all: &[&str]| {
            all.iter().any(|words| {
                let rest = text.strip_prefix(words);
                rest.is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_alphanumeric()))
            })
        };
        if begins(&["BUSYKEY"]) {
            Outcome::Existed
        } else if begins(AGAIN) {
            Outcome::Again(text.to_owned())
        } else if begins(&["OOM"]) {
            Outcome::Full(text.to_owned())
        } else if begins(STOP) {
            Outcome::Stop(text.to_owned())
        } else if begins(&["MOVED", "ASK"]) {
            Outcome::Refused("its slot moved to another node meanwhile".to_owned())
        } else {
            Outcome::Refused(text.to_owned())
        }
    }

    /// Interprets the target's reply to RESTORE. Fails on a connection error.
    pub(super) fn of_restore(reply: Result<Reply, ClientError>) -> Result<Outcome, ClientError> {
        match reply {
            Ok(Reply::Status(_)) => Ok(Outcome::Copied),
            Ok(_) => Err(ClientError::Protocol),
            Err(ClientError::Refused(text)) => Ok(Outcome::of_error(&text)),
            Err(error) => Err(error),
        }
    }
}

/// Interprets the source's replies to PTTL and DUMP. Fails on a connection error.
pub(super) fn found(
    ttl: Result<Reply, ClientError>,
    payload: Result<Reply, ClientError>,
) -> Result<Result<Found, Outcome>, ClientError> {
    let ttl_ms = match ttl {
        Ok(Reply::Integer(ttl)) => ttl,
        Ok(_) => return Err(ClientError::Protocol),
        Err(ClientError::Refused(text)) => return Ok(Err(Outcome::of_error(&text))),
        Err(error) => return Err(error),
    };
    let payload = match payload {
        Ok(Reply::Bulk(payload)) => payload,
        Ok(Reply::Null) => return Ok(Err(Outcome::Gone)),
        Ok(_) => return Err(ClientError::Protocol),
        Err(ClientError::Refused(text)) => return Ok(Err(Outcome::of_error(&text))),
        Err(error) => return Err(error),
    };
    Ok(match ttl_ms {
        -1 => Ok(Found { payload, ttl_ms: 0 }),
        // It was not there yet, or expires right now.
        ..=0 => Err(Outcome::Gone),
        _ => Ok(Found { payload, ttl_ms: ttl_ms.unsigned_abs() }),
    })
}

/// How many values to read in one pipeline, by the largest seen recently. The source holds all
/// replies of a pipeline in its memory.
#[derive(Debug, Default)]
pub(super) struct Window {
    largest_bytes: u64,
}

impl Window {
    /// Takes note of the largest value of a pipeline.
    pub(super) fn saw(&mut self, bytes: u64) {
        // One large value is remembered for some dozens of pipelines.
        self.largest_bytes = bytes.max(self.largest_bytes - self.largest_bytes / 16);
    }

    /// Values to read next.
    pub(super) fn keys(&self) -> usize {
        let fit = MIGRATE_PIPELINE_BYTES / self.largest_bytes.max(1);
        fit.clamp(1, MIGRATE_PIPELINE_KEYS_MAX) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::{Found, Outcome, Window, found};
    use crate::cli::client::{ClientError, Reply};

    fn refused(text: &str) -> Result<Reply, ClientError> {
        Err(ClientError::Refused(text.to_owned()))
    }

    #[test]
    fn errors_are_about_a_key_a_moment_or_everything() {
        let of = Outcome::of_error;
        assert_eq!(of("BUSYKEY Target key name already exists."), Outcome::Existed);
        for text in ["TRYAGAIN later", "LOADING Redis is loading", "CLUSTERDOWN The cluster"] {
            assert_eq!(of(text), Outcome::Again(text.into()));
        }
        assert_eq!(of("OOM command not allowed"), Outcome::Full("OOM command not allowed".into()));
        for text in ["ERR unknown command 'RESTORE'", "NOPERM no"] {
            assert_eq!(of(text), Outcome::Stop(text.into()));
        }
        for text in ["ERR Bad data format", "ERR unknown", "OOMPH"] {
            assert_eq!(of(text), Outcome::Refused(text.into()));
        }
        let Outcome::Refused(moved) = of("MOVED 7 127.0.0.1:7001") else { panic!("refused") };
        assert!(moved.contains("another node"));
    }

    #[test]
    fn a_key_is_found_with_its_time() {
        let line = |text: &str| Ok(text.parse().map_or(Reply::Null, Reply::Integer));
        let bulk = || Ok(Reply::Bulk(b"x".to_vec()));
        let value = |ttl_ms| Ok(Found { payload: b"x".to_vec(), ttl_ms });
        assert_eq!(found(line("-1"), bulk()).unwrap(), value(0));
        assert_eq!(found(line("5000"), bulk()).unwrap(), value(5000));
        for ttl in ["-2", "0"] {
            assert_eq!(found(line(ttl), bulk()).unwrap(), Err(Outcome::Gone));
        }
        assert_eq!(found(line("-1"), Ok(Reply::Null)).unwrap(), Err(Outcome::Gone));
        let busy = found(line("-1"), refused("LOADING soon")).unwrap();
        assert_eq!(busy, Err(Outcome::Again("LOADING soon".into())));
        assert!(found(bulk(), bulk()).is_err() && found(line("x"), bulk()).is_err());
        assert!(found(line("-1"), Err(ClientError::Protocol)).is_err());
    }

    #[test]
    fn pipelines_are_short_while_values_are_large() {
        let mut window = Window::default();
        assert_eq!(window.keys(), 256);
        window.saw(100);
        assert_eq!(window.keys(), 256);
        window.saw(4 << 20);
        assert_eq!(window.keys(), 2);
        window.saw(1 << 30);
        assert_eq!(window.keys(), 1);
        let pipelines = (0..1000).take_while(|_| {
            window.saw(100);
            window.keys() < 256
        });
        assert!((50..300).contains(&pipelines.count()));
    }
}
