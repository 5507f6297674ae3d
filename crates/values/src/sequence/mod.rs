//! Many elements in order: a tree of packed leaves with the sums of each subtree beside its
//! pointer. Clones share all memory; a change copies what is shared on the path to its leaf. Knows
//! no commands and no types but the names of their elements.

mod bulk;
mod change;
#[cfg(test)]
mod check;
mod compact;
mod leaf;
mod order;
mod pack;
mod prefetch;
mod read;
mod retain;

use std::sync::Arc;

use leaf::Leaf;

use crate::limits::{CHUNK_ENTRIES_MAX, HEIGHT_MAX};
use crate::run::take_bytes;

pub(crate) use leaf::{allocated, block_bytes};
pub(crate) use order::{HASH_BITS, Names, Order};
pub(crate) use read::{LeafElements, Leaves, Position};

/// Elements in order.
#[derive(Clone, Debug)]
pub(crate) struct Sequence {
    order: Order,
    root: Arc<Chunk>,
    len: u64,
    bytes: usize,
}

/// Neighbouring leaves, or neighbouring chunks of the level below.
type Chunk = Vec<Entry>;

/// A subtree.
///
/// Marks separate neighbours: no element before this subtree has a greater mark than `mark`, and
/// none in it or behind it has a smaller one. With equal marks, the subtree's first element
/// decides. The mark of a chunk's first entry is not used: the one of the chunk itself is.
#[derive(Clone, Debug)]
struct Entry {
    mark: u64,
    /// Number of elements, more than 0.
    len: u64,
    below: Below,
}

#[derive(Clone, Debug)]
enum Below {
    Leaf(Leaf),
    Chunk(Arc<Chunk>),
}

/// The steps from the root to a leaf: an index in each chunk. They are the digits of one number,
/// which stays in registers: copying an array whose bytes were just written stalls the CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Path {
    steps: u128,
    bits: u32,
}

const STEP_BITS: u32 = CHUNK_ENTRIES_MAX.ilog2();
const _: () = assert!(HEIGHT_MAX as u32 * STEP_BITS <= u128::BITS);

impl Path {
    #[inline]
    fn push(&mut self, step: usize) {
        assert!(self.bits < HEIGHT_MAX as u32 * STEP_BITS, "the tree is too high");
        self.steps |= (step as u128) << self.bits;
        self.bits += STEP_BITS;
    }

    /// Removes the step that is nearest to the root.
    #[inline]
    fn take_step(&mut self) -> Option<usize> {
        self.bits = self.bits.checked_sub(STEP_BITS)?;
        let step = self.steps as usize % CHUNK_ENTRIES_MAX;
        self.steps >>= STEP_BITS;
        Some(step)
    }
}

impl Entry {
    /// The first element of the subtree.
    fn first(&self) -> &[u8] {
        let mut entry = self;
        loop {
            match &entry.below {
                Below::Leaf(leaf) => {
                    let mut elements = leaf.elements();
                    return take_bytes(&mut elements).unwrap_or_default();
                }
                Below::Chunk(chunk) => match chunk.first() {
                    Some(first) => entry = first,
                    None => return &[],
                },
            }
        }
    }
}

impl Below {
    /// Memory of the subtree.
    fn size(&self) -> usize {
        match self {
            Below::Leaf(leaf) => leaf.size(),
            Below::Chunk(chunk) => {
                chunk_size(chunk) + chunk.iter().map(|entry| entry.below.size()).sum::<usize>()
            }
        }
    }
}

/// Memory of a chunk itself.
fn chunk_size(chunk: &Chunk) -> usize {
    const OWNER_BYTES: usize = 16 + size_of::<Chunk>();
    allocated(OWNER_BYTES) + allocated(chunk.capacity() * size_of::<Entry>())
}

impl Sequence {
    /// An empty sequence.
    pub(crate) fn new(order: Order) -> Sequence {
        let root = Arc::new(Chunk::new());
        let bytes = chunk_size(&root);
        Sequence { order, root, len: 0, bytes }
    }

    /// Removes all elements.
    pub(crate) fn clear(&mut self) {
        *self = Sequence::new(self.order.clone());
    }

    /// Number of elements.
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// Memory that it uses beside its own fields.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}
