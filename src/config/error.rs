//! Errors in settings, with their place and what was expected.

use std::fmt;
use std::path::PathBuf;

/// The place of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A file, with the line number starting at 1.
    File(PathBuf, usize),
    /// An environment variable.
    Environment(String),
    /// A `--set` argument.
    Argument(String),
}

/// Why the configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The file cannot be read.
    Read {
        /// Which file.
        path: PathBuf,
        /// The system's error.
        reason: String,
    },
    /// The text is not TOML, or not `key=value`.
    Syntax {
        /// Where.
        place: Place,
        /// What is wrong.
        reason: String,
    },
    /// The key does not exist.
    UnknownKey {
        /// Where.
        place: Place,
        /// The key as written.
        name: String,
        /// The most similar existing key, if there is one.
        nearest: Option<&'static str>,
    },
    /// The value is not allowed for this key.
    BadValue {
        /// Where.
        place: Place,
        /// The key.
        key: &'static str,
        /// The value as written, unless it is secret.
        value: String,
        /// The expected values.
        expected: String,
    },
    /// Settings that are valid alone contradict each other.
    Together {
        /// Which ones, and how to resolve it.
        reason: String,
    },
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::File(path, line) => write!(f, "{}:{line}", path.display()),
            Place::Environment(name) => write!(f, "environment variable {name}"),
            Place::Argument(text) => write!(f, "--set {text}"),
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::Read { path, reason } => {
                write!(f, "{}: cannot read the configuration: {reason}", path.display())
            }
            ConfigError::Syntax { place, reason } => write!(f, "{place}: {reason}"),
            ConfigError::UnknownKey { place, name, nearest: Some(nearest) } => {
                write!(f, "{place}: unknown setting {name}; did you mean {nearest}?")
            }
            ConfigError::UnknownKey { place, name, nearest: None } => {
                write!(
                    f,
                    "{place}: unknown setting {name}; config/crabcache.toml lists all settings"
                )
            }
            ConfigError::BadValue { place, key, value, expected } => {
                write!(f, "{place}: {key} is {value}, expected {expected}")
            }
            ConfigError::Together { reason } => f.write_str(reason),
        }
    }
}

impl std::error::Error for ConfigError {}
