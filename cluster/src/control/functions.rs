//! Libraries of functions that all nodes of a cluster have. To the cluster a library is a name and
//! a source; what it means is known to nodes only.

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Most bytes of all libraries of a cluster, names and sources together.
pub const FUNCTIONS_BYTES_MAX: usize = 1024 * 1024;
/// Most bytes of the libraries in one command. A follower whose link is slow receives a command in
/// one message, and must not miss its leader meanwhile.
pub const FUNCTIONS_CHANGE_BYTES_MAX: usize = 256 * 1024;

/// The libraries of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Functions {
    /// Incremented by each change; 0 if there has never been a library.
    pub version: u64,
    /// Their sources by name.
    pub libraries: BTreeMap<String, Source>,
}

/// The source of a library. Clones share it.
#[derive(Clone, PartialEq, Eq)]
pub struct Source(pub Arc<[u8]>);

/// Libraries that change, by name: another source, or `None` for one that is removed.
pub type FunctionsChange = BTreeMap<String, Option<Source>>;

impl Functions {
    /// The libraries after a change; `None` if they or the change would be too large.
    pub fn with(&self, change: &FunctionsChange) -> Option<Functions> {
        let mut next = Functions { version: self.version + 1, ..self.clone() };
        for (name, source) in change {
            match source {
                Some(source) => next.libraries.insert(name.clone(), source.clone()),
                None => next.libraries.remove(name),
            };
        }
        let bytes: usize = next.libraries.iter().map(|(name, source)| bytes(name, source)).sum();
        let fits =
            bytes <= FUNCTIONS_BYTES_MAX && change_bytes(change) <= FUNCTIONS_CHANGE_BYTES_MAX;
        fits.then_some(next)
    }

    /// Whether a change would leave everything as it is.
    pub fn has(&self, change: &FunctionsChange) -> bool {
        change.iter().all(|(name, source)| self.libraries.get(name) == source.as_ref())
    }
}

/// Bytes of the libraries in a change.
pub fn change_bytes(change: &FunctionsChange) -> usize {
    change.iter().map(|(name, source)| source.as_ref().map_or(name.len(), |s| bytes(name, s))).sum()
}

fn bytes(name: &str, source: &Source) -> usize {
    name.len() + source.0.len()
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for Source {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Source {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Source, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Source;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Source, E> {
                Ok(Source(bytes.into()))
            }
            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Source, E> {
                Ok(Source(bytes.into()))
            }
        }
        from.deserialize_byte_buf(Bytes)
    }
}
