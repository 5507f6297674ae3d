//! Why a value or file cannot be read.

use std::fmt;
use std::io;

/// Why a value or file cannot be read.
#[derive(Debug)]
pub enum Error {
    /// The payload or file has a version of the format that is not read.
    Version(u16),
    /// The checksum does not match, or the payload is too short to have one.
    Checksum,
    /// The bytes are not what the format demands; the text says what is wrong.
    Data(&'static str),
    /// The value belongs to the module of this name.
    Module(String),
    /// The value's type has this number, which is not one that is read.
    Type(u8),
    /// The value would take more memory than allowed.
    TooLarge,
    /// The file could not be read.
    Io(io::Error),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Version(version) => write!(f, "version {version} of the format is not known"),
            Error::Checksum => f.write_str("the checksum does not match"),
            Error::Data(what) => f.write_str(what),
            Error::Module(name) => write!(f, "the value belongs to the module {name}"),
            Error::Type(number) => write!(f, "values of type {number} are not supported"),
            Error::TooLarge => f.write_str("the value is too large"),
            Error::Io(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for Error {}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::Data("the data ends too early"),
            _ => Error::Io(error),
        }
    }
}
