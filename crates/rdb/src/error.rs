//! Why a value or file cannot be read.

use std::io;

/// Why a value or file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The payload or file has an unsupported version of the format.
    #[error("RDB version {0} is not supported")]
    Version(u16),
    /// The checksum does not match, or the payload is too short to have one.
    #[error("the checksum does not match")]
    Checksum,
    /// The bytes are invalid; the text says how.
    #[error("{0}")]
    Data(&'static str),
    /// The value belongs to the module of this name.
    #[error("values of the module {0} are not supported")]
    Module(String),
    /// The value has the unsupported type of this number.
    #[error("values of type {} are not supported", crate::dump::type_name(*.0))]
    Type(u8),
    /// The value would take more memory than allowed.
    #[error("the value is too large")]
    TooLarge,
    /// The file could not be read.
    #[error("{0}")]
    Io(io::Error),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::Data("the data is truncated"),
            _ => Error::Io(error),
        }
    }
}
