//! What a sequence is ordered by.

use rapidhash::v3::{RapidSecrets, rapidhash_v3_seeded};

use super::leaf::Leaf;
use crate::limits::{
    LEAF_BYTES_MAX, LONG_ELEMENT_BYTES, LONG_LEAF_BYTES_MAX, LONG_LEAF_ELEMENTS_MAX,
    SEARCHED_LEAF_BYTES_MAX, SEARCHED_LONG_LEAF_BYTES_MAX,
};
use crate::{Kind, element};

/// What a sequence is ordered by.
#[derive(Clone, Debug)]
pub(crate) enum Order {
    /// By place, as lists are.
    Place,
    /// By the bytes of the elements, which in sorted sets begin with the score.
    Bytes,
    /// By the hash of the name. Elements with the same hash are in the same leaf.
    Hash(Names),
}

/// Hashes the names of elements.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    pub(super) kind: Kind,
    secrets: RapidSecrets,
}

/// Hashes are cut to 52 bits: clients get them as cursors of scans, and some keep numbers as
/// doubles.
pub(crate) const HASH_BITS: u32 = 52;

impl Names {
    /// Hashes the names of elements of this type.
    pub(crate) fn new(kind: Kind, seed: u64) -> Names {
        Names { kind, secrets: RapidSecrets::seed(seed) }
    }

    pub(super) fn hash(&self, name: &[u8]) -> u64 {
        rapidhash_v3_seeded(name, &self.secrets) >> (u64::BITS - HASH_BITS)
    }

    #[inline]
    pub(super) fn name<'a>(&self, element: &'a [u8]) -> &'a [u8] {
        element::name(self.kind, element)
    }
}

impl Order {
    /// A number that sorts as the element does. Equal numbers decide nothing.
    pub(super) fn mark(&self, element: &[u8]) -> u64 {
        match self {
            Order::Place => 0,
            Order::Bytes => element.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)),
            Order::Hash(names) => names.hash(names.name(element)),
        }
    }

    /// Most bytes of short elements in one leaf.
    pub(super) fn leaf_bytes_max(&self) -> usize {
        match self {
            Order::Place => LEAF_BYTES_MAX,
            Order::Bytes | Order::Hash(_) => SEARCHED_LEAF_BYTES_MAX,
        }
    }

    /// Most bytes in one leaf for elements like these, of which `count` take `bytes`.
    pub(super) fn leaf_bytes_for(&self, bytes: usize, count: usize) -> usize {
        if bytes < count.max(1) * LONG_ELEMENT_BYTES {
            return self.leaf_bytes_max();
        }
        let memory_max = match self {
            Order::Place => LONG_LEAF_BYTES_MAX,
            Order::Bytes | Order::Hash(_) => SEARCHED_LONG_LEAF_BYTES_MAX,
        };
        Leaf::capacity_within((bytes / count.max(1) * LONG_LEAF_ELEMENTS_MAX).min(memory_max))
    }

    /// Whether `count` elements that take `bytes` may be in one leaf.
    #[inline]
    pub(super) fn fits_leaf(&self, bytes: usize, count: usize) -> bool {
        bytes <= self.leaf_bytes_max() || count <= 1 || bytes <= self.leaf_bytes_for(bytes, count)
    }

    /// Whether elements with the same mark must be in the same leaf.
    pub(super) fn is_hash(&self) -> bool {
        matches!(self, Order::Hash(_))
    }
}
