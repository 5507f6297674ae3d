//! Packed elements in one allocation. Knows the allocator's size classes, but no order.

use std::sync::Arc;

use crate::compaction::Compactor;
use crate::limits::{LEAF_BYTES_MAX, LONG_LEAF_BYTES_MAX};
use crate::run::splice;

/// Reference counts in front of the bytes of an `Arc`.
const COUNTS_BYTES: usize = 16;
/// The number of spare bytes, in front of the elements.
const HEAD_BYTES: usize = 2;

/// Packed elements that clones share. Spare bytes behind them leave room to grow.
#[derive(Clone, Debug)]
pub(super) struct Leaf(Arc<[u8]>);

impl Leaf {
    /// A leaf with these bytes behind each other.
    pub(super) fn new(parts: &[&[u8]]) -> Leaf {
        let used = HEAD_BYTES + parts.iter().map(|part| part.len()).sum::<usize>();
        let spare = match used <= LONG_LEAF_BYTES_MAX {
            true => largest_request(COUNTS_BYTES + used) - COUNTS_BYTES - used,
            false => 0,
        };
        let mut leaf: Arc<[u8]> = std::iter::repeat_n(0, used + spare).collect();
        let (bytes, mut at) = (Arc::make_mut(&mut leaf), HEAD_BYTES);
        bytes[..at].copy_from_slice(&(spare as u16).to_le_bytes());
        for part in parts {
            bytes[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        Leaf(leaf)
    }

    /// Bytes of elements that fill the largest size class of at most `memory`, which is over 128.
    pub(super) fn capacity_within(memory: usize) -> usize {
        let step = 1 << (memory.ilog2() - 2);
        let class = memory / step * step;
        class - padding(class) - COUNTS_BYTES - HEAD_BYTES
    }

    /// The packed elements.
    #[inline]
    pub(super) fn elements(&self) -> &[u8] {
        let spare = self.0.first_chunk().map_or(0, |head| u16::from_le_bytes(*head));
        &self.0[HEAD_BYTES..self.0.len() - usize::from(spare)]
    }

    /// The packed elements, with their cache lines requested together: a search would otherwise
    /// wait for one after the other.
    #[inline]
    pub(super) fn fetched_elements(&self) -> &[u8] {
        let lines = self.searched_bytes().iter().step_by(64);
        std::hint::black_box(lines.fold(0, |all, byte| all | byte));
        self.elements()
    }

    /// The bytes that are worth fetching before a search. Never empty, and found without a read.
    #[inline]
    pub(super) fn searched_bytes(&self) -> &[u8] {
        &self.0[..self.0.len().min(LEAF_BYTES_MAX)]
    }

    /// Memory that it takes.
    pub(super) fn size(&self) -> usize {
        block_bytes(COUNTS_BYTES + self.0.len())
    }

    pub(super) fn compact(&mut self, compactor: &mut Compactor) {
        compactor.visit_bytes(&mut self.0);
    }

    /// Replaces the bytes `from..to` of the elements.
    pub(super) fn splice(&mut self, from: usize, to: usize, new: [&[u8]; 2]) {
        let used = self.elements().len();
        let added = new[0].len() + new[1].len();
        let after = HEAD_BYTES + used - (to - from) + added;
        let room = self.0.len();
        let spare_max = (room / 4 + COUNTS_BYTES).min(usize::from(u16::MAX));
        let fits = after <= room && room - after <= spare_max;
        match Arc::get_mut(&mut self.0) {
            Some(bytes) if fits => {
                bytes[..HEAD_BYTES].copy_from_slice(&((room - after) as u16).to_le_bytes());
                splice(&mut bytes[HEAD_BYTES..], used, from..to, new);
            }
            _ => {
                let old = self.elements();
                *self = Leaf::new(&[&old[..from], new[0], new[1], &old[to..]]);
            }
        }
    }
}

/// What mimalloc adds to a request above 1 KiB in order to align it. Without room for that, a leaf
/// of 16 KiB would get a block of 20 KiB.
fn padding(bytes: usize) -> usize {
    if bytes > 1024 { align_of::<usize>() } else { 0 }
}

/// The largest request that takes no more memory than this one.
fn largest_request(bytes: usize) -> usize {
    block_bytes(bytes) - padding(bytes)
}

/// The size of the block that a request gets.
#[inline]
pub(crate) fn block_bytes(request: usize) -> usize {
    allocated(request + padding(request))
}

/// Bytes that mimalloc takes for a request: multiples of 16 up to 128, then four classes between
/// powers of two, and whole pages above 128 KiB.
pub(crate) fn allocated(bytes: usize) -> usize {
    const PAGE_BYTES: usize = 4096;
    let step = match bytes {
        0..=128 => 16,
        129..=131_072 => bytes.next_power_of_two() / 8,
        _ => PAGE_BYTES,
    };
    // The step is a power of two, which needs no division.
    (bytes + step - 1) & !(step - 1)
}

#[cfg(test)]
mod tests {
    use super::{COUNTS_BYTES, HEAD_BYTES, Leaf, largest_request};

    #[test]
    fn long_leaves_leave_room_for_alignment() {
        assert_eq!([1000, 1025, 16_376, 16_377].map(largest_request), [1024, 1272, 16_376, 20_472]);
        let full = Leaf::new(&[&vec![0; Leaf::capacity_within(17_000)]]);
        assert_eq!(COUNTS_BYTES + HEAD_BYTES + full.elements().len(), 16_376);
        assert_eq!(full.size(), 16_384);
    }
}
