//! Values by number, in pages that are freed when they become empty, and that compaction shrinks.

use super::heap;
use super::limits::PAGE_LEN;
use super::postings::Postings;
use super::walk::{Flow, Walk};

/// The values of `PAGE_LEN` consecutive numbers.
#[derive(Default)]
pub(crate) struct Page<T> {
    /// A bit for each number that has a value.
    pub used: u64,
    /// A bit for each number that has an entry, which includes the used ones. Usually all have one,
    /// except in an index of a few documents and after compaction.
    pub present: u64,
    pub entries: Box<[T]>,
}

impl<T> Page<T> {
    /// Where the entry for a bit is, provided that it has one.
    #[inline]
    pub(crate) fn position(&self, bit: usize) -> usize {
        if self.is_direct() {
            bit
        } else {
            (self.present & !(u64::MAX << bit)).count_ones() as usize
        }
    }

    /// Whether the position of each entry is its bit.
    #[inline]
    pub(crate) fn is_direct(&self) -> bool {
        self.present & self.present.wrapping_add(1) == 0
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        numbers(0, self.used).map(|bit| &self.entries[self.position(bit as usize)])
    }

    fn bytes(&self) -> usize {
        heap::allocation(size_of_val(&*self.entries))
    }
}

impl<T: Default> Page<T> {
    /// Moves the values into a new allocation with entries for these bits.
    fn reallocate(&mut self, present: u64) {
        let entries = numbers(0, present).map(|bit| match self.used >> bit & 1 {
            0 => T::default(),
            _ => std::mem::take(&mut self.entries[self.position(bit as usize)]),
        });
        (self.entries, self.present) = (entries.collect(), present);
    }

    /// Visits the allocation. A copy has entries only for the values.
    fn compact(&mut self, walk: &mut Walk<'_>) {
        let Some(compactor) = walk.compactor() else { return };
        let bytes = (size_of_val(&*self.entries), self.used.count_ones() as usize * size_of::<T>());
        let copy = |page: &mut Self| {
            page.reallocate(page.used);
            true
        };
        compactor.visit(self, bytes, |page| page.entries.as_ptr().addr(), copy);
    }
}

/// A map from small numbers to values.
#[derive(Default)]
pub(crate) struct Column<T> {
    pages: Vec<Page<T>>,
    entry_bytes: usize,
}

#[inline]
fn split(number: u32) -> (usize, usize) {
    (number as usize / PAGE_LEN, number as usize % PAGE_LEN)
}

/// The numbers that the set bits of a page stand for, in ascending order.
pub(crate) fn numbers(page: usize, mut bits: u64) -> impl Iterator<Item = u32> {
    (0..bits.count_ones()).map(move |_| {
        let bit = bits.trailing_zeros();
        bits &= bits - 1;
        (page * PAGE_LEN) as u32 + bit
    })
}

impl<T: Default> Column<T> {
    pub(crate) fn bytes(&self) -> usize {
        heap::buffer(&self.pages) + self.entry_bytes
    }

    pub(crate) fn page_count(&self) -> usize {
        self.pages.len()
    }

    pub(crate) fn page(&self, page: usize) -> Option<&Page<T>> {
        self.pages.get(page)
    }

    /// The bits of the numbers in a page that have a value.
    pub(crate) fn used(&self, page: usize) -> u64 {
        self.page(page).map_or(0, |page| page.used)
    }

    #[inline]
    pub(crate) fn get(&self, number: u32) -> Option<&T> {
        let (page, bit) = split(number);
        let page = self.page(page).filter(|page| page.used >> bit & 1 == 1)?;
        page.entries.get(page.position(bit))
    }

    pub(crate) fn set(&mut self, number: u32, value: T) {
        let (at, bit) = split(number);
        if at >= self.pages.len() {
            self.pages.resize_with(at + 1, Page::default);
        }
        let page = &mut self.pages[at];
        if page.present >> bit & 1 == 0 {
            let len = if at == 0 { (bit + 1).next_power_of_two() } else { PAGE_LEN };
            self.entry_bytes -= page.bytes();
            page.reallocate(page.present | u64::MAX >> (PAGE_LEN - len));
            self.entry_bytes += page.bytes();
        }
        page.used |= 1 << bit;
        page.entries[page.position(bit)] = value;
    }

    pub(crate) fn take(&mut self, number: u32) -> Option<T> {
        let (page, bit) = split(number);
        let page = self.pages.get_mut(page).filter(|page| page.used >> bit & 1 == 1)?;
        let value = std::mem::take(&mut page.entries[page.position(bit)]);
        page.used &= !(1 << bit);
        if page.used == 0 {
            self.entry_bytes -= std::mem::take(page).bytes();
            while self.pages.pop_if(|page| page.used == 0).is_some() {}
            heap::trim(&mut self.pages);
        }
        Some(value)
    }

    /// Visits the pages, and passes each to `visit` for what its values own.
    fn compact_with<'w>(
        &mut self,
        walk: &mut Walk<'w>,
        mut visit: impl FnMut(&mut Walk<'w>, &mut [T]) -> Flow,
    ) -> Flow {
        walk.table(&mut self.pages, |walk, page| {
            self.entry_bytes -= page.bytes();
            page.compact(walk);
            self.entry_bytes += page.bytes();
            visit(walk, &mut page.entries)
        })
    }

    /// Visits a column whose values own no memory.
    pub(crate) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow
    where
        T: Copy,
    {
        self.compact_with(walk, |_, _| Flow::Continue(()))
    }
}

/// A column that chooses the numbers. It reuses the lowest free one, so that high pages drain.
#[derive(Default)]
pub(crate) struct Slab<T> {
    column: Column<T>,
    /// The pages of the column that have a free entry.
    open_pages: Postings,
}

impl<T: Default> Slab<T> {
    pub(crate) fn column(&self) -> &Column<T> {
        &self.column
    }

    pub(super) fn bytes(&self) -> usize {
        self.column.bytes() + self.open_pages.bytes()
    }

    pub(super) fn add(&mut self, value: T) -> u32 {
        let page = self.open_pages.tail(0).next().unwrap_or_else(|| {
            let page = self.column.page_count() as u32;
            self.open_pages.insert(page);
            page
        });
        let used = self.column.used(page as usize);
        if used.count_zeros() == 1 {
            self.open_pages.remove(page);
        }
        let number = page * PAGE_LEN as u32 + used.trailing_ones();
        self.column.set(number, value);
        number
    }

    pub(super) fn remove(&mut self, number: u32) {
        let (page, _) = split(number);
        if self.column.used(page) == u64::MAX {
            self.open_pages.insert(page as u32);
        }
        let old_count = self.column.page_count();
        self.column.take(number);
        for dropped in (self.column.page_count()..old_count).rev() {
            self.open_pages.remove(dropped as u32);
        }
    }

    /// Visits the tables, and passes each entry to `visit` for what it owns.
    pub(super) fn compact<'w>(
        &mut self,
        walk: &mut Walk<'w>,
        mut visit: impl FnMut(&mut Walk<'w>, &mut T) -> Flow,
    ) -> Flow {
        walk.parts(2, |walk, part| match part {
            0 => self.open_pages.compact(walk),
            _ => self.column.compact_with(walk, |walk, entries| {
                walk.parts(entries.len(), |walk, at| visit(walk, &mut entries[at]))
            }),
        })
    }
}

impl<T> std::ops::Index<u32> for Slab<T> {
    type Output = T;

    #[inline]
    fn index(&self, number: u32) -> &T {
        let (page, bit) = split(number);
        let page = &self.column.pages[page];
        &page.entries[page.position(bit)]
    }
}

impl<T> std::ops::IndexMut<u32> for Slab<T> {
    #[inline]
    fn index_mut(&mut self, number: u32) -> &mut T {
        let (page, bit) = split(number);
        let page = &mut self.column.pages[page];
        &mut page.entries[page.position(bit)]
    }
}
