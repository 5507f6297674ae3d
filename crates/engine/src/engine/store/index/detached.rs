//! Tables of flushed groups. No lookup finds their items, which are handed back a leaf at a time.

use super::leaf::ITEMS_MAX;
use super::{Index, Table, Word};

impl Index {
    /// Empties a group in constant time. Its items stay in memory until [`Index::pop_detached`] has
    /// returned them.
    pub(in crate::engine::store) fn detach(&mut self, group: usize) {
        let table = std::mem::take(&mut self.tables[group]);
        if !table.directory.is_empty() {
            self.detached_items += u64::from(table.count);
            self.detached.push(table);
        }
    }

    /// Whether any detached table is left.
    #[inline]
    pub(in crate::engine::store) fn has_detached(&self) -> bool {
        !self.detached.is_empty()
    }

    /// Number of items in detached tables.
    #[inline]
    pub(in crate::engine::store) fn detached_items(&self) -> u64 {
        self.detached_items
    }

    /// Frees a leaf of the table that was detached last, and appends its items to `out`. Returns
    /// whether there was one.
    pub(in crate::engine::store) fn pop_detached(&mut self, out: &mut Vec<Word>) -> bool {
        let Some(Table { directory, depth, .. }) = self.detached.last_mut() else { return false };
        let Some(&id) = directory.last() else { unreachable!("a detached table has a leaf") };
        let leaf = &mut self.leaves[id as usize];
        // The entries that lead to one leaf are adjacent.
        directory.truncate(directory.len() - (1 << (*depth - leaf.depth)));
        let mut words = [Word::default(); ITEMS_MAX];
        let count = leaf.collect(&self.chunks, &mut words);
        out.extend_from_slice(&words[..count]);
        leaf.free(&mut self.chunks);
        self.free_leaves.push(id);
        self.detached_items -= count as u64;
        if directory.is_empty() {
            self.directory_bytes -= ((1 << *depth) - 1) * size_of::<u32>();
            self.detached.pop();
        }
        true
    }
}
