//! Reads the snapshots of earlier format versions. Nothing writes them.

use super::Layout;
use crate::control::codec::{self, CodecError};

/// Decodes a snapshot whose first byte is `format`. Each version appended one part, and the parts
/// that a version lacks keep their defaults.
///
/// # Errors
/// When the bytes are invalid, or `format` is not an earlier version.
pub(super) fn decode(format: u8, bytes: &[u8]) -> Result<Layout, CodecError> {
    let mut layout = Layout::default();
    let Layout { state, functions, pinned, users, extension, history, shared, pairing, .. } =
        &mut layout;
    match format {
        3 => *state = codec::decode(bytes)?,
        4 => (*state, *functions) = codec::decode(bytes)?,
        5 => {
            // The last part is not optional in this version, nor in version 8.
            let last;
            (*state, *functions, last) = codec::decode(bytes)?;
            *pinned = Some(last);
        }
        6 => (*state, *functions, *pinned, *users) = codec::decode(bytes)?,
        7 => (*state, *functions, *pinned, *users, *extension) = codec::decode(bytes)?,
        8 => {
            let last;
            (*state, *functions, *pinned, *users, *extension, last) = codec::decode(bytes)?;
            *history = Some(last);
        }
        9 => {
            (*state, *functions, *pinned, *users, *extension, *history, *shared) =
                codec::decode(bytes)?;
        }
        10 => {
            (*state, *functions, *pinned, *users, *extension, *history, *shared, *pairing) =
                codec::decode(bytes)?;
        }
        _ => return Err(CodecError::Format(format)),
    }
    Ok(layout)
}
