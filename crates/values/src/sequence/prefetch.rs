//! Prefetches the paths to several elements level by level, so that their cache misses overlap.

use std::hint::black_box;
use std::ptr;

use super::read::{count_up_to, estimate_up_to};
use super::{Below, Entry, Order, Sequence};
use crate::limits::SEARCHES_TOGETHER_MAX;

/// A way to bring memory into the cache.
trait Fetch: Copy {
    fn line<T: Copy>(self, at: &T);
}

impl<F: Fn(*const u8) + Copy> Fetch for F {
    fn line<T: Copy>(self, at: &T) {
        self(ptr::from_ref(at).cast());
    }
}

/// Reads the memory. Reads that do not depend on each other overlap as prefetches do.
#[derive(Clone, Copy)]
struct Load;

impl Fetch for Load {
    fn line<T: Copy>(self, at: &T) {
        black_box(*at);
    }
}

impl Sequence {
    /// Passes to `fetch` the addresses that searches for these names will read.
    pub(crate) fn prefetch(&self, names: &[&[u8]], fetch: impl Fn(*const u8) + Copy) {
        let Order::Hash(order) = &self.order else { return };
        for names in names.chunks(SEARCHES_TOGETHER_MAX) {
            self.fetch_paths(names.iter().map(|name| order.hash(name)), fetch);
        }
    }

    /// Reads the memory that searches for the names of a few elements will need next.
    pub(crate) fn load_paths(&self, elements: &[&[u8]]) {
        // A small sequence is in the cache after the first few searches.
        if self.root.first().is_some_and(|entry| matches!(entry.below, Below::Chunk(_))) {
            self.fetch_paths(elements.iter().map(|element| self.order.mark(element)), Load);
        }
    }

    fn fetch_paths(&self, hashes: impl Iterator<Item = u64>, fetch: impl Fetch) {
        let mut searches = [(0, &self.root[..]); SEARCHES_TOGETHER_MAX];
        let len = searches.iter_mut().zip(hashes).map(|((slot, _), hash)| *slot = hash).count();
        while len > 0 && descend(&mut searches[..len], fetch) {}
    }
}

/// Moves each search, a hash and its current chunk, one level down. Returns false at the leaves.
fn descend(searches: &mut [(u64, &[Entry])], fetch: impl Fetch) -> bool {
    let mut leaves = [&[][..]; SEARCHES_TOGETHER_MAX];
    for ((hash, chunk), leaf) in searches.iter_mut().zip(&mut leaves) {
        let Some(others) = chunk.get(1..) else { return false };
        match &chunk[count_up_to(others, *hash)].below {
            Below::Leaf(below) => *leaf = below.searched_bytes(),
            Below::Chunk(below) => *chunk = below,
        }
    }
    // All leaves have the same depth.
    if leaves[0].is_empty() {
        for (hash, chunk) in searches {
            let likely = estimate_up_to(chunk.get(1..).unwrap_or_default(), *hash);
            let entries = [likely.saturating_sub(1), likely + 1].map(|index| chunk.get(index));
            entries.into_iter().flatten().for_each(|entry| fetch.line(&entry.mark));
        }
        return true;
    }
    // The first lines come first, because only they need a page walk.
    let first_lines = leaves.iter().filter_map(|leaf| leaf.first());
    let other_lines = leaves.iter().flat_map(|leaf| leaf.iter().step_by(64).skip(1));
    first_lines.chain(other_lines).for_each(|byte| fetch.line(byte));
    false
}

#[cfg(test)]
mod tests {
    use crate::Kind;
    use crate::sequence::{Names, Order, Sequence};
    use std::cell::RefCell;

    #[test]
    fn every_element_is_prefetched_at_any_height() {
        let names: Vec<String> = (0..500).map(|i| format!("member{i}")).collect();
        let names: Vec<&[u8]> = names.iter().map(String::as_bytes).collect();
        let mut set = Sequence::new(Order::Hash(Names::new(Kind::Set, 7)));
        set.prefetch(&names, |_| panic!("an empty set has nothing to fetch"));
        for count in 1..=names.len() {
            set.put_at(set.search(names[count - 1]).1, names[count - 1]);
            let (wanted, fetched) = (&names[..count.min(20)], RefCell::new(Vec::new()));
            set.prefetch(wanted, |address| fetched.borrow_mut().push(address.addr()));
            for name in wanted {
                let address = set.find(name).expect("a member").as_ptr().addr();
                assert!(fetched.borrow().iter().any(|line| (*line..line + 64).contains(&address)));
            }
        }
    }
}
