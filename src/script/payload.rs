//! FUNCTION DUMP and FUNCTION RESTORE.

use super::libraries::{Shelf, learn, put};
use crate::limits::{FUNCTION_LOAD_MS_MAX, LIBRARIES_BYTES_MAX};

/// What RESTORE does with the libraries that are there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// They go.
    Flush,
    /// They stay, and none may have the name of a new one.
    Append,
    /// They stay, except those with the name of a new one.
    Replace,
}

impl Policy {
    pub(super) fn read(word: &[u8]) -> Option<Policy> {
        match word.to_ascii_uppercase().as_slice() {
            b"FLUSH" => Some(Policy::Flush),
            b"APPEND" => Some(Policy::Append),
            b"REPLACE" => Some(Policy::Replace),
            _ => None,
        }
    }
}

/// The sources of all libraries.
pub(super) fn dump(libraries: &Shelf) -> Vec<u8> {
    rdb::dump_functions(libraries.values().map(|library| &*library.source))
}

/// The sources in a dump. The error is the text of a reply.
pub(super) fn sources(payload: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    rdb::load_functions(payload, LIBRARIES_BYTES_MAX as u64).map_err(|error| match error {
        rdb::Error::Checksum | rdb::Error::Version(_) => {
            "ERR DUMP payload version or checksum are wrong".to_owned()
        }
        _ => "ERR failed loading functions".to_owned(),
    })
}

/// The libraries that there are after a restore. The error is the text of a reply.
pub(super) fn restore(payload: &[u8], before: &Shelf, policy: Policy) -> Result<Shelf, String> {
    let mut libraries = if policy == Policy::Flush { Shelf::new() } else { before.clone() };
    for source in sources(payload)? {
        let library = learn(&source, FUNCTION_LOAD_MS_MAX)?;
        if policy != Policy::Replace && libraries.contains_key(&library.name) {
            return Err(format!("ERR Library {} already exists", library.name));
        }
        put(&mut libraries, library)?;
    }
    Ok(libraries)
}
