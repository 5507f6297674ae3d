//! Serializers, for [`Client::cache_with`](crate::Client::cache_with).

use crate::error::BoxError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Converts values to bytes and back. Its errors are not passed on, since they may quote a value.
pub trait Codec<V>: Send + Sync + 'static {
    /// Stored with each value, so that one of another codec is a miss. Below 16 is reserved.
    fn id(&self) -> u8;

    /// Serializes a value.
    fn encode(&self, value: &V) -> Result<Vec<u8>, BoxError>;

    /// Deserializes a value. It must not panic, whatever the bytes are.
    fn decode(&self, bytes: &[u8]) -> Result<V, BoxError>;

    /// Whether a value stands for something that does not exist, and so gets `negative_ttl`.
    fn is_negative(&self, _value: &V) -> bool {
        false
    }
}

macro_rules! serde_codec {
    (#[$doc:meta] $name:ident, $id:literal, $encode:path, $decode:path) => {
        #[$doc]
        #[derive(Clone, Copy, Debug, Default)]
        pub struct $name;

        impl<V: Serialize + DeserializeOwned> Codec<V> for $name {
            fn id(&self) -> u8 {
                $id
            }

            fn encode(&self, value: &V) -> Result<Vec<u8>, BoxError> {
                Ok($encode(value)?)
            }

            fn decode(&self, bytes: &[u8]) -> Result<V, BoxError> {
                Ok($decode(bytes)?)
            }

            fn is_negative(&self, value: &V) -> bool {
                is_none(value)
            }
        }
    };
}

serde_codec! {
    /// MessagePack with field names: the default.
    MessagePack, 1, rmp_serde::to_vec_named, from_message_pack
}
#[cfg(feature = "json")]
serde_codec! {
    /// JSON, which other languages can read with [`Format::Plain`](crate::Format::Plain).
    Json, 2, serde_json::to_vec, serde_json::from_slice
}
#[cfg(feature = "postcard")]
serde_codec! {
    /// Postcard. It stores no field names, so change the cache's `version` with the type.
    Postcard, 3, postcard::to_vec, postcard::from_bytes
}

/// The bytes of the value itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw;

impl<V: AsRef<[u8]> + TryFrom<Vec<u8>>> Codec<V> for Raw {
    fn id(&self) -> u8 {
        0
    }

    fn encode(&self, value: &V) -> Result<Vec<u8>, BoxError> {
        Ok(value.as_ref().to_vec())
    }

    fn decode(&self, bytes: &[u8]) -> Result<V, BoxError> {
        V::try_from(bytes.to_vec()).map_err(|_| "the bytes do not fit the type".into())
    }
}

fn from_message_pack<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, rmp_serde::decode::Error> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    // The default depth can overflow the stack of a task.
    deserializer.set_max_depth(128);
    V::deserialize(&mut deserializer)
}

/// Whether a value serializes as `None`. Any longer value fails at its second byte.
fn is_none(value: &impl Serialize) -> bool {
    const NIL: u8 = 0xc0;
    let mut first = [0];
    rmp_serde::encode::write(&mut &mut first[..], value).is_ok() && first == [NIL]
}
