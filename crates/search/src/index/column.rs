//! Values by number, in pages that are freed when they become empty.

use super::heap;
use super::limits::PAGE_LEN;
use super::postings::Postings;

#[derive(Default)]
struct Page<T> {
    /// A bit for each entry that has a value.
    used: u64,
    /// Grows up to `PAGE_LEN`, so that an index of a few documents stays small.
    entries: Vec<T>,
}

/// A map from small numbers to values.
#[derive(Default)]
pub(crate) struct Column<T> {
    pages: Vec<Page<T>>,
    entry_bytes: usize,
}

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

    /// The bits of a page's used entries, and its entries up to at least the last used one.
    pub(crate) fn page(&self, page: usize) -> (u64, &[T]) {
        self.pages.get(page).map_or((0, &[]), |page| (page.used, &page.entries))
    }

    pub(crate) fn get(&self, number: u32) -> Option<&T> {
        let (page, at) = split(number);
        self.pages.get(page).filter(|page| page.used >> at & 1 == 1)?.entries.get(at)
    }

    pub(crate) fn set(&mut self, number: u32, value: T) {
        let (page, at) = split(number);
        if page >= self.pages.len() {
            self.pages.resize_with(page + 1, Page::default);
        }
        let Page { used, entries } = &mut self.pages[page];
        if at >= entries.len() {
            let len = if page == 0 { (at + 1).next_power_of_two() } else { PAGE_LEN };
            self.entry_bytes -= heap::buffer(entries);
            entries.reserve_exact(len - entries.len());
            entries.resize_with(len, T::default);
            self.entry_bytes += heap::buffer(entries);
        }
        *used |= 1 << at;
        entries[at] = value;
    }

    pub(crate) fn take(&mut self, number: u32) -> Option<T> {
        let (page, at) = split(number);
        let page = self.pages.get_mut(page).filter(|page| page.used >> at & 1 == 1)?;
        let value = std::mem::take(&mut page.entries[at]);
        page.used &= !(1 << at);
        if page.used == 0 {
            self.entry_bytes -= heap::buffer(&std::mem::take(&mut page.entries));
            while self.pages.pop_if(|page| page.used == 0).is_some() {}
            heap::trim(&mut self.pages);
        }
        Some(value)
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
        let (used, _) = self.column.page(page as usize);
        if used.count_zeros() == 1 {
            self.open_pages.remove(page);
        }
        let number = page * PAGE_LEN as u32 + used.trailing_ones();
        self.column.set(number, value);
        number
    }

    pub(super) fn remove(&mut self, number: u32) {
        let (page, _) = split(number);
        if self.column.page(page).0 == u64::MAX {
            self.open_pages.insert(page as u32);
        }
        let old_count = self.column.page_count();
        self.column.take(number);
        for dropped in (self.column.page_count()..old_count).rev() {
            self.open_pages.remove(dropped as u32);
        }
    }
}

impl<T> std::ops::Index<u32> for Slab<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        let (page, at) = split(number);
        &self.column.pages[page].entries[at]
    }
}

impl<T> std::ops::IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, number: u32) -> &mut T {
        let (page, at) = split(number);
        &mut self.column.pages[page].entries[at]
    }
}
