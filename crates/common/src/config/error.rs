//! Errors in settings, with their place and what was expected.

use std::fmt;
use std::path::PathBuf;

/// The place of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A file, with the line number starting at 1, or 0 for the file as a whole.
    File(PathBuf, usize),
    /// An environment variable.
    Environment(String),
    /// A `--set` argument, or a flag with its hyphens.
    Argument(String),
}

/// Why the configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: cannot read the configuration: {reason}", .path.display())]
    Read {
        /// Which file.
        path: PathBuf,
        /// The system's error.
        reason: String,
    },
    /// The text is not TOML, or not `key=value`.
    #[error("{place}: {reason}")]
    Syntax {
        /// Where.
        place: Place,
        /// What is wrong.
        reason: String,
    },
    /// The key does not exist.
    #[error("{place}: unknown setting {name}; {}", suggestion(*.nearest))]
    UnknownKey {
        /// Where.
        place: Place,
        /// The key as written.
        name: String,
        /// The most similar existing key, if there is one.
        nearest: Option<&'static str>,
    },
    /// The value is not allowed for this key.
    #[error("{place}: {key} is {value}, expected {expected}")]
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
    #[error("{reason}")]
    Together {
        /// Which ones, and how to resolve it.
        reason: String,
    },
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::File(path, 0) => write!(f, "{}", path.display()),
            Place::File(path, line) => write!(f, "{}:{line}", path.display()),
            Place::Environment(name) => write!(f, "environment variable {name}"),
            Place::Argument(flag) if flag.starts_with("--") => f.write_str(flag),
            Place::Argument(text) => write!(f, "--set {text}"),
        }
    }
}

/// What to try instead of an unknown setting.
fn suggestion(nearest: Option<&str>) -> String {
    match nearest {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => "`crabcache config defaults` lists all settings".to_owned(),
    }
}
