//! The node-wide arena: equal blocks of memory for segments and index, and tables of zeroes. Knows
//! nothing of what is put into them.
//!
//! The first touch of a huge page clears 2 MiB, and in a virtual machine it may wait for the host
//! besides: 4 to 15 ms were measured. So memory is made resident ahead of those who take it, by
//! whoever calls [`Arena::prepare`], where no lock is held. It alone makes huge pages: who was
//! faster and got memory that nobody has touched pays for one small page after the other. Pages go
//! back to the system without a lock too, and where somebody prepares memory, on that thread: a
//! huge page has to be split for it, which takes 0.1 to 1 ms.

mod zeroed;

pub(super) use zeroed::Zeroed;

use crate::limits::{ARENA_AHEAD_BYTES_MAX, ARENA_TRIM_BLOCKS_MAX};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::ptr::NonNull;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Size and alignment of mapped regions, so that huge pages fit.
const REGION_BYTES: usize = 32 * 1024 * 1024;
const HUGE_PAGE_BYTES: usize = 2 * 1024 * 1024;
/// Smallest page size assumed.
const PAGE_BYTES_MIN: usize = 4096;
/// Free blocks that stay resident; the pages of others are returned to the system.
const FREE_RESIDENT_MAX: usize = 8;

/// A block of an arena with `block_bytes` bytes, owned by its holder.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Block(NonNull<u8>);

// SAFETY: a block is plain memory owned by its holder; nothing in it is tied to a thread.
unsafe impl Send for Block {}

impl Block {
    /// Address of the first byte.
    #[inline]
    pub(crate) fn ptr(&self) -> NonNull<u8> {
        self.0
    }
}

/// Callback that requests preparation of memory.
type Nudge = Box<dyn Fn() + Send + Sync>;

/// Allocates and frees blocks.
pub(crate) struct Arena {
    block_bytes: usize,
    /// Bytes that should be prepared beyond the block that is handed out next.
    ahead_bytes: AtomicUsize,
    /// Free blocks that are resident for no use, and that nobody was told of.
    surplus: AtomicUsize,
    nudge: OnceLock<Nudge>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Free blocks whose pages are resident, the last one freed at the back.
    resident: VecDeque<Block>,
    /// Blocks that were made resident ahead, the next one last.
    prepared: Vec<Block>,
    /// Free blocks whose pages were given back.
    released: Vec<Block>,
    /// Rest of the newest region, which is not divided into blocks yet.
    fresh: Option<(Block, usize)>,
    regions: Vec<(Block, usize)>,
    /// Whether preparation was already requested.
    nudged: bool,
}

impl Arena {
    /// Creates an arena with blocks of `block_bytes`, a power of two from 64 KiB to 2 MiB.
    pub(crate) fn new(block_bytes: usize) -> Arena {
        assert!(block_bytes.is_power_of_two());
        assert!((64 * 1024..=HUGE_PAGE_BYTES).contains(&block_bytes));
        Arena {
            block_bytes,
            ahead_bytes: AtomicUsize::new(ARENA_AHEAD_BYTES_MAX),
            surplus: AtomicUsize::new(0),
            nudge: OnceLock::new(),
            inner: Mutex::default(),
        }
    }

    /// Size of a block.
    pub(crate) fn block_bytes(&self) -> usize {
        self.block_bytes
    }

    /// Limits the bytes prepared beyond the current huge page.
    pub(crate) fn set_ahead_bytes(&self, bytes: usize) {
        self.ahead_bytes.store(bytes.min(ARENA_AHEAD_BYTES_MAX), Ordering::Relaxed);
    }

    /// Sets a callback for when [`Arena::prepare`] has work to do. It runs while a shard is locked,
    /// so it must be fast. Only the first callback counts.
    pub(crate) fn on_need(&self, nudge: Nudge) {
        // A second callback is ignored, which affects only speed.
        let _ = self.nudge.set(nudge);
    }

    /// Number of allocated blocks.
    #[cfg(test)]
    pub(super) fn blocks_used(&self) -> usize {
        let inner = self.inner.lock();
        let mapped: usize = inner.regions.iter().map(|(_, bytes)| bytes).sum();
        let uncut = inner.fresh.as_ref().map_or(0, |(_, bytes)| *bytes);
        let free = inner.resident.len() + inner.prepared.len() + inner.released.len();
        (mapped - uncut) / self.block_bytes - free
    }

    /// A block, its contents arbitrary; `None` when the system has no memory left. Whoever is
    /// faster than those who prepare gets one that is not resident yet.
    pub(crate) fn take(&self) -> Option<Block> {
        let mut inner = self.inner.lock();
        let block = match inner.resident.pop_back() {
            Some(block) => {
                self.note_surplus(&inner);
                Some(block)
            }
            None => inner
                .prepared
                .pop()
                .or_else(|| inner.released.pop())
                .or_else(|| inner.cut(self.block_bytes)),
        };
        let nudge = !inner.nudged && self.is_short(&inner);
        inner.nudged |= nudge;
        drop(inner);
        if let Some(tell) = self.nudge.get().filter(|_| nudge) {
            tell();
        }
        block
    }

    /// Takes a block back. Its pages stay until [`Arena::trim`].
    pub(crate) fn give(&self, block: Block) {
        let mut inner = self.inner.lock();
        inner.resident.push_back(block);
        self.note_surplus(&inner);
    }

    /// Sees to it that pages of free blocks go back to the system, if more than a few are resident:
    /// to be called where no lock is held, after blocks were given.
    #[inline]
    pub(crate) fn trim(&self) {
        if self.surplus.load(Ordering::Relaxed) > 0 {
            self.trim_some();
        }
    }

    #[cold]
    fn trim_some(&self) {
        if let Some(tell) = self.nudge.get() {
            if self.surplus.swap(0, Ordering::Relaxed) > 0 {
                tell();
            }
            return;
        }
        for _ in 0..ARENA_TRIM_BLOCKS_MAX {
            if !self.release_one() {
                return;
            }
        }
    }

    /// Returns the pages of all but a few free blocks to the system now.
    pub(crate) fn release_surplus(&self) {
        while self.release_one() {}
    }

    /// Gives the pages of one free block back to the system; false when few enough are resident.
    fn release_one(&self) -> bool {
        let mut inner = self.inner.lock();
        if inner.resident.len() <= FREE_RESIDENT_MAX {
            return false;
        }
        let Some(block) = inner.resident.pop_front() else { return false };
        if self.nudge.get().is_none() {
            self.note_surplus(&inner);
        }
        drop(inner);
        // Nobody else has this block meanwhile.
        release(&block, self.block_bytes);
        self.inner.lock().released.push(block);
        true
    }

    /// One bounded step, without a lock while it lasts, for a thread that serves nobody: makes a
    /// piece of memory resident for those who take blocks later, a huge page at most, or else gives
    /// a free block's pages back. Whether there may be more to do.
    pub(crate) fn prepare(&self) -> bool {
        self.prepare_one() || self.release_one()
    }

    fn prepare_one(&self) -> bool {
        let mut inner = self.inner.lock();
        let chunk = if self.is_short(&inner) { inner.chunk(self.block_bytes) } else { None };
        let Some((chunk, bytes)) = chunk else {
            inner.nudged = false;
            return false;
        };
        drop(inner);
        if bytes == HUGE_PAGE_BYTES {
            touch_huge(&chunk);
        } else {
            touch(&chunk, bytes);
        }
        let blocks = (0..bytes / self.block_bytes).rev().map(|i| {
            // SAFETY: the chunk is ours and has `bytes` bytes.
            Block(unsafe { chunk.0.add(i * self.block_bytes) })
        });
        self.inner.lock().prepared.splice(0..0, blocks);
        true
    }

    fn is_short(&self, inner: &Inner) -> bool {
        let ready = inner.resident.len() + inner.prepared.len();
        ready * self.block_bytes <= self.ahead_bytes.load(Ordering::Relaxed)
    }

    fn note_surplus(&self, inner: &Inner) {
        let surplus = inner.resident.len().saturating_sub(FREE_RESIDENT_MAX);
        self.surplus.store(surplus, Ordering::Relaxed);
    }
}

impl fmt::Debug for Arena {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Arena").field("block_bytes", &self.block_bytes).finish_non_exhaustive()
    }
}

impl Inner {
    /// Cuts a piece of at most `bytes` from the start of the newest region.
    fn cut(&mut self, bytes: usize) -> Option<Block> {
        if self.fresh.is_none() {
            let region = map(REGION_BYTES)?;
            self.regions.push((Block(region), REGION_BYTES));
            self.fresh = Some((Block(region), REGION_BYTES));
        }
        let (front, left) = self.fresh.take()?;
        if left > bytes {
            // SAFETY: `left` bytes follow `front`, so `bytes` on is inside the region.
            let rest = unsafe { front.0.add(bytes) };
            self.fresh = Some((Block(rest), left - bytes));
        }
        Some(front)
    }

    /// The next memory to prepare and its size: a block whose pages were returned, or the rest of
    /// the next huge page.
    fn chunk(&mut self, block_bytes: usize) -> Option<(Block, usize)> {
        if let Some(block) = self.released.pop() {
            return Some((block, block_bytes));
        }
        let front = self.fresh.as_ref().map_or(0, |(front, _)| front.0.addr().get());
        let bytes = HUGE_PAGE_BYTES - front % HUGE_PAGE_BYTES;
        Some((self.cut(bytes)?, bytes))
    }
}

impl Drop for Arena {
    fn drop(&mut self) {
        let inner = self.inner.get_mut();
        for (region, bytes) in inner.regions.drain(..) {
            // SAFETY: mapped by `map` with this length; no block is used after its arena.
            unsafe { libc::munmap(region.0.as_ptr().cast(), bytes) };
        }
    }
}

/// Maps `bytes` of zeroed memory, aligned to a huge page.
fn map(bytes: usize) -> Option<NonNull<u8>> {
    let padded = bytes + HUGE_PAGE_BYTES;
    // SAFETY: an anonymous private mapping at an address of the system's choice.
    let raw = unsafe {
        libc::mmap(
            std::ptr::null_mut(),
            padded,
            libc::PROT_READ | libc::PROT_WRITE,
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
            -1,
            0,
        )
    };
    if raw == libc::MAP_FAILED {
        return None;
    }
    let raw = raw.cast::<u8>();
    let skip = raw.align_offset(HUGE_PAGE_BYTES);
    // SAFETY: both ends lie in the mapping just made and are not used by anybody; `skip` is less
    // than a huge page.
    unsafe {
        if skip > 0 {
            libc::munmap(raw.cast(), skip);
        }
        let start = raw.add(skip);
        let tail = padded - skip - bytes;
        if tail > 0 {
            libc::munmap(start.add(bytes).cast(), tail);
        }
        libc::madvise(start.cast(), bytes, libc::MADV_NOHUGEPAGE);
        NonNull::new(start)
    }
}

/// Makes the memory of a huge page resident, in one piece where the system has one. It may not make
/// another there later: its `khugepaged` would fill up what was given back in part, some MiB a
/// second, until all of it is resident again.
fn touch_huge(start: &Block) {
    let allow = |advice| {
        // SAFETY: memory of a region of ours. A system without huge pages refuses, which is fine.
        unsafe { libc::madvise(start.0.as_ptr().cast(), HUGE_PAGE_BYTES, advice) };
    };
    allow(libc::MADV_HUGEPAGE);
    touch(start, HUGE_PAGE_BYTES);
    allow(libc::MADV_NOHUGEPAGE);
}

/// Gives the pages of a free block back; they read as zero when taken again.
fn release(block: &Block, bytes: usize) {
    let start = block.0.as_ptr().cast();
    // `MADV_DONTNEED` alone takes a part of a huge page out of the process, but the system keeps
    // the page whole, and charges the control group for it, until memory is short. `MADV_FREE`
    // splits it.
    for advice in [libc::MADV_FREE, libc::MADV_DONTNEED] {
        // SAFETY: the block is free: nobody reads or writes it until it is taken again.
        unsafe { libc::madvise(start, bytes, advice) };
    }
}

/// Makes the pages of memory resident that nobody else has.
fn touch(start: &Block, bytes: usize) {
    for at in (0..bytes).step_by(PAGE_BYTES_MIN) {
        // SAFETY: the memory is mapped, has `bytes` bytes, and is free, so its contents are
        // arbitrary.
        unsafe { start.0.add(at).write_volatile(0) };
    }
}

#[cfg(test)]
mod tests {
    use super::{Arena, Block, FREE_RESIDENT_MAX, HUGE_PAGE_BYTES, REGION_BYTES};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Resident pages of a block.
    fn resident_pages(arena: &Arena, block: &Block) -> usize {
        let mut pages = vec![0u8; arena.block_bytes() / super::PAGE_BYTES_MIN];
        let start = block.ptr().as_ptr().cast();
        // SAFETY: a block of the arena, and a byte for each of its pages.
        let result = unsafe { libc::mincore(start, arena.block_bytes(), pages.as_mut_ptr()) };
        assert_eq!(result, 0, "mincore");
        pages.iter().filter(|&page| page & 1 == 1).count()
    }

    /// Whether all pages of a block are resident.
    fn is_resident(arena: &Arena, block: &Block) -> bool {
        resident_pages(arena, block) == arena.block_bytes() / super::PAGE_BYTES_MIN
    }

    #[test]
    fn a_taker_touches_no_huge_page() {
        let arena = Arena::new(256 * 1024);
        let block = arena.take().expect("memory");
        super::touch(&block, 1);
        assert_eq!(resident_pages(&arena, &block), 1);
        // What is prepared beside it, and one that begins there, is none of its business.
        while arena.prepare() {}
        assert_eq!(resident_pages(&arena, &block), 1);
        let prepared = arena.take().expect("memory");
        assert!(is_resident(&arena, &prepared));
    }

    #[test]
    fn blocks_are_apart_and_come_back() {
        let arena = Arena::new(64 * 1024);
        let count = REGION_BYTES / arena.block_bytes() + 3;
        let mut blocks: Vec<_> = (0..count).map(|_| arena.take().expect("memory")).collect();
        let mut starts: Vec<usize> = blocks.iter().map(|b| b.ptr().as_ptr() as usize).collect();
        starts.sort_unstable();
        assert!(starts.windows(2).all(|w| w[1] - w[0] >= arena.block_bytes()));
        assert_eq!(arena.blocks_used(), count);
        blocks.drain(..).for_each(|b| arena.give(b));
        assert_eq!(arena.blocks_used(), 0);
        while arena.surplus.load(Ordering::Relaxed) > 0 {
            arena.trim();
        }
        assert_eq!(arena.inner.lock().resident.len(), FREE_RESIDENT_MAX);
        assert_eq!(arena.blocks_used(), 0);
        let again = arena.take().expect("memory");
        assert!(starts.contains(&(again.ptr().as_ptr() as usize)));
    }

    #[test]
    fn what_is_prepared_is_resident_and_little() {
        let arena = Arena::new(256 * 1024);
        let nudges = Arc::new(AtomicUsize::new(0));
        let count = nudges.clone();
        arena.on_need(Box::new(move || {
            count.fetch_add(1, Ordering::Relaxed);
        }));
        let first = arena.take().expect("memory");
        assert_eq!(nudges.load(Ordering::Relaxed), 1);
        let mut held = vec![first];
        for _ in 0..3 * REGION_BYTES / arena.block_bytes() {
            while arena.prepare() {}
            let ready = arena.inner.lock().prepared.len() * arena.block_bytes();
            assert!(ready > arena.block_bytes() && ready <= 2 * HUGE_PAGE_BYTES, "{ready}");
            let block = arena.take().expect("memory");
            assert!(is_resident(&arena, &block));
            held.push(block);
        }
        let mut starts: Vec<usize> = held.iter().map(|b| b.ptr().as_ptr() as usize).collect();
        starts.sort_unstable();
        assert!(starts.windows(2).all(|w| w[1] - w[0] >= arena.block_bytes()));
        // Told once for each time that it had enough.
        assert!(nudges.load(Ordering::Relaxed) < held.len() / 4);
        // What was given back is prepared before anything new.
        let regions = arena.inner.lock().regions.len();
        held.drain(..).for_each(|block| arena.give(block));
        while arena.surplus.load(Ordering::Relaxed) > 0 {
            arena.trim();
        }
        for _ in 0..3 * REGION_BYTES / arena.block_bytes() {
            let block = arena.take().expect("memory");
            while arena.prepare() {}
            assert!(is_resident(&arena, &block));
            held.push(block);
        }
        assert_eq!(arena.inner.lock().regions.len(), regions);
    }

    #[test]
    fn with_a_small_bound_nothing_is_prepared_before_it_is_needed() {
        let arena = Arena::new(64 * 1024);
        arena.set_ahead_bytes(0);
        assert!(arena.prepare() && !arena.prepare());
        for _ in 0..HUGE_PAGE_BYTES / arena.block_bytes() {
            assert!(!arena.prepare());
            assert!(arena.take().is_some());
        }
        assert!(arena.prepare());
    }
}
