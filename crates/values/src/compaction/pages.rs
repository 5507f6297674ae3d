//! A census of the allocator's pages: how much of each one the visited allocations need.

use crate::sequence::allocated;
use std::collections::BTreeMap;

/// The kinds of mimalloc's pages: the largest block, and the binary logarithm of the page's size,
/// to which it is also aligned. A larger block has pages of its own, which are freed with it.
const KINDS: [(usize, u32); 3] = [(10 * 1024, 16), (80 * 1024, 19), (512 * 1024, 22)];
/// Bytes of a page that hold no blocks.
const HEADER_BYTES: u32 = 256;
/// Neighbouring pages that are stored together.
const RUN_PAGES: usize = 256;
/// Pages are compared by how many of this many parts are in use.
const LEVELS: usize = 32;
/// The allocator fills only pages that are at most seven eighths full, so fuller ones stay.
const SPARSE_LEVELS: usize = LEVELS / 8 * 7;

/// The size of the block that a request gets. Only the smallest blocks are not multiples of 16.
pub(super) fn block_bytes(request: usize) -> usize {
    if request <= size_of::<usize>() { size_of::<usize>() } else { allocated(request) }
}

/// A block of the allocator.
#[derive(Clone, Copy, Debug)]
pub(super) struct Block {
    pub(super) address: usize,
    pub(super) bytes: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Page {
    used_bytes: u32,
    /// Bytes of all its blocks; 0 if none of them was counted.
    usable_bytes: u32,
    /// The size of each of them.
    block_bytes: u32,
}

impl Page {
    fn free_bytes(self) -> u64 {
        self.usable_bytes.saturating_sub(self.used_bytes).into()
    }

    /// How full it is, if it is worth emptying.
    fn sparse_level(self) -> Option<usize> {
        let level = (self.used_bytes as usize * LEVELS).checked_div(self.usable_bytes as usize)?;
        (level < SPARSE_LEVELS).then_some(level)
    }
}

/// Pages by their kind and address.
#[derive(Debug, Default)]
pub(super) struct Pages(BTreeMap<(usize, usize), Box<[Page; RUN_PAGES]>>);

/// The run of a block's page, and the page's index in it.
fn locate(block: Block) -> Option<((usize, usize), usize)> {
    let kind = KINDS.iter().position(|(bytes_max, _)| block.bytes <= *bytes_max)?;
    let number = block.address >> KINDS[kind].1;
    Some(((kind, number / RUN_PAGES), number % RUN_PAGES))
}

impl Pages {
    /// Counts a block that is in use, and whose copy would take `needed_bytes`.
    pub(super) fn add(&mut self, block: Block, needed_bytes: usize) {
        let Some((run, index)) = locate(block) else { return };
        let pages = self.0.entry(run).or_insert_with(|| Box::new([Page::default(); RUN_PAGES]));
        let (page, bytes) = (&mut pages[index], block.bytes as u32);
        if page.usable_bytes == 0 {
            page.usable_bytes = ((1 << KINDS[run.0].1) - HEADER_BYTES) / bytes * bytes;
            page.block_bytes = bytes;
        }
        page.used_bytes = page.used_bytes.saturating_add(needed_bytes as u32);
    }

    /// Whether the page of a block is among these.
    pub(super) fn contains(&self, block: Block) -> bool {
        let page = locate(block).and_then(|(run, index)| Some(self.0.get(&run)?[index]));
        page.is_some_and(|page| page.usable_bytes > 0)
    }

    /// Removes the page of a block.
    pub(super) fn remove(&mut self, block: Block) {
        if let Some((run, index)) = locate(block)
            && let Some(pages) = self.0.get_mut(&run)
        {
            pages[index] = Page::default();
        }
    }

    fn iter(&self) -> impl Iterator<Item = Page> {
        self.0.values().flat_map(|pages| pages.iter().copied())
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut Page> {
        self.0.values_mut().flat_map(|pages| pages.iter_mut())
    }

    /// The unused bytes of the sparse pages.
    pub(super) fn sparse_free_bytes(&self) -> u64 {
        self.iter().filter(|page| page.sparse_level().is_some()).map(Page::free_bytes).sum()
    }

    /// Keeps only the pages that are worth emptying, and returns the bytes that this would free.
    ///
    /// Blocks of different sizes cannot share a page, so only whole pages of each size count.
    pub(super) fn keep_sparse(&mut self) -> u64 {
        let mut gaps = BTreeMap::<(u32, u32), u64>::new();
        for page in self.iter().filter(|page| page.sparse_level().is_some()) {
            *gaps.entry((page.block_bytes, page.usable_bytes)).or_default() += page.free_bytes();
        }
        gaps.retain(|(_, usable_bytes), bytes| {
            *bytes -= *bytes % u64::from(*usable_bytes);
            *bytes > 0
        });
        for page in self.iter_mut() {
            let has_gaps = gaps.contains_key(&(page.block_bytes, page.usable_bytes));
            if !has_gaps || page.sparse_level().is_none() {
                *page = Page::default();
            }
        }
        gaps.values().sum()
    }

    /// Keeps only the emptiest pages, which hold about `budget` bytes together.
    pub(super) fn keep_emptiest(&mut self, budget: u64) {
        let mut budgets = [0_u64; SPARSE_LEVELS];
        for page in self.iter() {
            if let Some(level) = page.sparse_level() {
                budgets[level] += u64::from(page.used_bytes);
            }
        }
        let mut left = budget;
        for bytes in &mut budgets {
            *bytes = left.min(*bytes);
            left -= *bytes;
        }
        for page in self.iter_mut() {
            match page.sparse_level().map(|level| &mut budgets[level]) {
                Some(bytes) if *bytes > 0 => *bytes = bytes.saturating_sub(page.used_bytes.into()),
                Some(_) | None => *page = Page::default(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Block, Pages};

    /// The first block of a page of 64 KiB that has 63 blocks.
    fn block(page: usize) -> Block {
        Block { address: (page << 16) + 256, bytes: 1024 }
    }

    #[test]
    fn emptiest_pages_are_kept_within_the_budget() {
        let mut pages = Pages::default();
        for (page, blocks) in [(1, 63), (2, 40), (3, 4), (900, 10), (901, 60)] {
            (0..blocks).for_each(|_| pages.add(block(page), 1024));
        }
        assert_eq!(pages.sparse_free_bytes(), (23 + 59 + 53) * 1024);
        assert_eq!(pages.keep_sparse(), 2 * 63 * 1024);
        pages.keep_emptiest(12 * 1024);
        let kept = [1, 2, 3, 4, 900, 901].map(|page| pages.contains(block(page)));
        assert_eq!(kept, [false, false, true, false, true, false]);
        pages.remove(block(3));
        assert!(!pages.contains(block(3)));
    }

    #[test]
    fn capacity_that_is_not_needed_counts_like_a_gap() {
        let mut pages = Pages::default();
        for (page, needed_bytes) in [(1, 1024), (2, 256), (3, 256)] {
            (0..63).for_each(|_| pages.add(block(page), needed_bytes));
        }
        assert_eq!(pages.keep_sparse(), 63 * 1024);
        assert_eq!([1, 2, 3].map(|page| pages.contains(block(page))), [false, true, true]);
    }

    #[test]
    fn larger_blocks_have_larger_pages() {
        let mut pages = Pages::default();
        pages.add(Block { address: 1 << 19, bytes: 64 * 1024 }, 64 * 1024);
        pages.add(Block { address: (1 << 19) + (1 << 16), bytes: 64 * 1024 }, 64 * 1024);
        pages.add(Block { address: 2 << 19, bytes: 64 * 1024 }, 64 * 1024);
        pages.add(Block { address: 1 << 30, bytes: 1 << 20 }, 1 << 20);
        assert_eq!(pages.keep_sparse(), 7 * 64 * 1024);
    }

    #[test]
    fn the_only_page_of_a_size_is_not_worth_emptying() {
        let mut pages = Pages::default();
        let blocks =
            [1, 16, 96, 128, 512].map(|kib| Block { address: kib << 22, bytes: kib << 10 });
        blocks.iter().for_each(|block| pages.add(*block, block.bytes));
        assert_eq!(pages.keep_sparse(), 0);
        assert!(!blocks.iter().any(|block| pages.contains(*block)));
    }
}
