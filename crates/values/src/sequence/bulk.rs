//! Adds many elements to a sequence at once, filling whole leaves.

use super::{Order, Sequence};
use crate::limits::BULK_PIECE_BYTES;
use crate::run::put_bytes;

impl Sequence {
    /// Appends elements that are in the order of the sequence, and belong behind all that it has.
    pub(crate) fn append<'e>(&mut self, elements: impl IntoIterator<Item = &'e [u8]>) {
        let (mut piece, mut count) = (Vec::new(), 0);
        for element in elements {
            put_bytes(&mut piece, element);
            count += 1;
            if piece.len() >= BULK_PIECE_BYTES {
                self.push_packed(&piece, std::mem::take(&mut count));
                piece.clear();
            }
        }
        if count > 0 {
            self.push_packed(&piece, count);
        }
    }

    /// Whether [`Sequence::append`] can take these elements. Only for the order of bytes.
    pub(crate) fn can_append(&self, elements: &[&[u8]]) -> bool {
        let all = self.last_leaf().last().into_iter().chain(elements.iter().copied());
        all.is_sorted_by(|a, b| crate::element::is_below(a, b))
    }

    /// Adds elements that are not there. Only for the order of bytes.
    pub(crate) fn insert_all_sorted(&mut self, elements: &mut [&[u8]]) {
        elements.sort_unstable_by(|a, b| crate::element::compare(a, b));
        match self.can_append(elements) {
            true => self.append(elements.iter().copied()),
            false => elements.iter().for_each(|element| self.insert_sorted(element)),
        }
    }

    /// Appends elements to a sequence that is ordered by hash, if all their hashes are above those
    /// that it has. Of elements with the same name, only the last one is added. Returns the indexes
    /// of the others, in ascending order, or `None` if it has added nothing.
    pub(crate) fn append_named(&mut self, elements: &[&[u8]]) -> Option<Vec<usize>> {
        let Order::Hash(names) = &self.order else { return None };
        let highest = self.last_leaf().map(|element| self.order.mark(element)).max();
        let mut hashed = Vec::with_capacity(elements.len());
        for (index, element) in elements.iter().enumerate() {
            let hash = self.order.mark(element);
            if Some(hash) <= highest {
                return None;
            }
            hashed.push((hash, index));
        }
        let mut hashed = sorted_by_hash(hashed);
        let (mut replaced, name) = (Vec::new(), |index: usize| names.name(elements[index]));
        for same in hashed.chunk_by_mut(|a, b| a.0 == b.0).filter(|same| same.len() > 1) {
            same.sort_unstable_by_key(|&(_, index)| (name(index), index));
            for i in 1..same.len() {
                if name(same[i - 1].1) == name(same[i].1) {
                    replaced.push(std::mem::replace(&mut same[i - 1].1, usize::MAX));
                }
            }
        }
        self.append(hashed.iter().filter_map(|(_, index)| elements.get(*index).copied()));
        replaced.sort_unstable();
        Some(replaced)
    }

    fn last_leaf(&self) -> impl Iterator<Item = &[u8]> {
        self.leaves_from(self.len().saturating_sub(1)).0.flatten()
    }
}

/// Sorts pairs of a hash and an index. Hashes are spread evenly over their range, so distributing
/// them among as many buckets leaves little to compare.
fn sorted_by_hash(pairs: Vec<(u64, usize)>) -> Vec<(u64, usize)> {
    let hashes = || pairs.iter().map(|(hash, _)| *hash);
    let (Some(lowest), Some(highest), false) = (hashes().min(), hashes().max(), pairs.is_sorted())
    else {
        return pairs;
    };
    let range_bits = u64::BITS - (highest - lowest).leading_zeros();
    let bucket_bits = pairs.len().ilog2().min(range_bits);
    let bucket = |hash: u64| ((hash - lowest) >> (range_bits - bucket_bits)) as usize;
    let mut next = vec![0usize; 1 << bucket_bits];
    hashes().for_each(|hash| next[bucket(hash)] += 1);
    next.iter_mut().fold(0, |start, count| start + std::mem::replace(count, start));
    let mut sorted = vec![(0, 0); pairs.len()];
    for pair in &pairs {
        let at = &mut next[bucket(pair.0)];
        sorted[*at] = *pair;
        *at += 1;
    }
    let mut start = 0;
    for end in next {
        sorted[start..end].sort_unstable_by_key(|(hash, _)| *hash);
        start = end;
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::sorted_by_hash;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn hashes_of_any_spread_are_sorted(
            hashes in prop::collection::vec((0..1u64 << 52, 0..52u32), 0..300),
            shift in 0..53u32,
        ) {
            let hashes = hashes.iter().map(|(hash, skew)| hash >> shift.max(*skew));
            let pairs: Vec<(u64, usize)> = hashes.zip(0..).collect();
            let (mut sorted, mut expected) = (sorted_by_hash(pairs.clone()), pairs);
            prop_assert!(sorted.is_sorted_by_key(|(hash, _)| *hash));
            sorted.sort_unstable();
            expected.sort_unstable();
            prop_assert_eq!(sorted, expected);
        }
    }
}
