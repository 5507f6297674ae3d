//! The functions of scripts that are written in Rust, and how they report a script's mistakes.

pub(crate) mod bits;
pub(crate) mod json;
pub(crate) mod math;
pub(crate) mod msgpack;
pub(crate) mod structs;
pub(crate) mod text;

use crate::environment::describe;

/// Why a function failed. Scripts get this text as an error, which they may handle.
pub(crate) struct Failure(pub(crate) Box<str>);

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Self {
        describe(&error).into()
    }
}

impl From<&str> for Failure {
    #[cold]
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<String> for Failure {
    #[cold]
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

pub(crate) type Answer<T> = Result<T, Failure>;
