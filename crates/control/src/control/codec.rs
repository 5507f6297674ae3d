//! Encodes what the Raft group stores and sends: a format version, then bincode. The only file that
//! knows bincode; it does not know the encoded types.

use crate::limits::CONTROL_MESSAGE_BYTES_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The format version of the Raft store, including snapshots that are sent to other nodes. It is
/// the first byte of every stored value. Increase it whenever the form of a stored type changes,
/// because bincode does not describe types.
pub(super) const STORE_FORMAT: u8 = 11;
/// The first byte of every message. The cluster's message version decides which messages exist.
const MESSAGE_FORMAT: u8 = 3;
/// The oldest format version that is read. Since then, only the layout of snapshots has changed.
const FORMAT_MIN: u8 = 3;

/// Why bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CodecError {
    /// There are no bytes.
    #[error("empty input")]
    Empty,
    /// They have this format, which another version wrote.
    #[error("unsupported format {0}: this version reads up to {STORE_FORMAT}")]
    Format(u8),
    /// They exceed the limit.
    #[error("{0} bytes exceed the limit of {CONTROL_MESSAGE_BYTES_MAX}")]
    TooLong(usize),
    /// Their content is invalid.
    #[error("{0}")]
    Bad(String),
}

/// Encodes a message to another node.
///
/// # Errors
/// When the result would be longer than [`CONTROL_MESSAGE_BYTES_MAX`].
pub(super) fn encode<T: Serialize>(thing: &T) -> Result<Vec<u8>, CodecError> {
    encode_as(MESSAGE_FORMAT, thing)
}

/// Encodes a value for the Raft store.
///
/// # Errors
/// As [`encode`].
pub(super) fn encode_stored<T: Serialize>(thing: &T) -> Result<Vec<u8>, CodecError> {
    encode_as(STORE_FORMAT, thing)
}

fn encode_as<T: Serialize>(format: u8, thing: &T) -> Result<Vec<u8>, CodecError> {
    let mut out = vec![format];
    let written =
        bincode::serde::encode_into_std_write(thing, &mut out, bincode::config::standard());
    written.map_err(|e| CodecError::Bad(e.to_string()))?;
    if out.len() > CONTROL_MESSAGE_BYTES_MAX {
        Err(CodecError::TooLong(out.len()))
    } else {
        Ok(out)
    }
}

/// Decodes a value that consists of all `bytes`.
///
/// # Errors
/// When they are of another format, too many, not such a thing, or more than one.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (&format, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if !(FORMAT_MIN..=STORE_FORMAT).contains(&format) {
        return Err(CodecError::Format(format));
    }
    if bytes.len() > CONTROL_MESSAGE_BYTES_MAX {
        return Err(CodecError::TooLong(bytes.len()));
    }
    // The limit bounds the memory that a length in the bytes can reserve.
    let config = bincode::config::standard().with_limit::<CONTROL_MESSAGE_BYTES_MAX>();
    let (thing, used) = bincode::serde::decode_from_slice(body, config)
        .map_err(|e| CodecError::Bad(e.to_string()))?;
    if used == body.len() {
        Ok(thing)
    } else {
        Err(CodecError::Bad(format!("{} unexpected trailing bytes", body.len() - used)))
    }
}

#[cfg(test)]
mod tests {
    use super::{CodecError, decode, encode};
    use crate::limits::CONTROL_MESSAGE_BYTES_MAX;

    #[test]
    fn what_is_encoded_comes_back() {
        let thing = (7_u64, Some("seven".to_owned()), vec![1_u8, 2, 3]);
        let bytes = encode(&thing).unwrap();
        assert_eq!(bytes, b"\x03\x07\x01\x05seven\x03\x01\x02\x03");
        assert_eq!(decode(&bytes), Ok(thing));
    }

    #[test]
    fn what_is_wrong_is_said() {
        assert_eq!(decode::<u64>(&[]), Err(CodecError::Empty));
        assert_eq!(decode::<u64>(&[1, 7]), Err(CodecError::Format(1)));
        assert!(matches!(decode::<u64>(&[3]), Err(CodecError::Bad(_))));
        assert!(matches!(decode::<u64>(&[3, 7, 7]), Err(CodecError::Bad(_))));
        let long = vec![3; CONTROL_MESSAGE_BYTES_MAX + 1];
        assert_eq!(decode::<Vec<u8>>(&long), Err(CodecError::TooLong(long.len())));
        assert!(encode(&long).is_err());
    }

    #[test]
    fn a_length_reserves_nothing_that_is_not_there() {
        // A vector of 2^60 strings.
        let mut bytes = vec![3, 253];
        bytes.extend_from_slice(&(1_u64 << 60).to_le_bytes());
        assert!(decode::<Vec<String>>(&bytes).is_err());
    }
}
