//! Chooses elements at random, from the random number that a command carries.

use super::lookup::{NameHasher, table_bytes};
use std::collections::HashSet;

/// A sequence of random numbers.
#[derive(Clone, Debug)]
pub(super) struct Dice(u64);

impl Dice {
    pub(super) fn new(chance: u64) -> Dice {
        Dice(chance)
    }

    /// A number below `end`, which is at least 1 (splitmix64).
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((u128::from(z ^ (z >> 31)) * end as u128) >> 64) as usize
    }

    /// The memory that [`Dice::different`] takes.
    pub(super) fn different_bytes(count: usize, end: usize) -> usize {
        let table = if count < end { table_bytes(count, size_of::<usize>()) } else { 0 };
        count.min(end) * size_of::<usize>() + table
    }

    /// `count` different numbers below `end`, or all of them.
    pub(super) fn different(&mut self, count: usize, end: usize) -> Vec<usize> {
        if count >= end {
            return (0..end).collect();
        }
        if count == 1 {
            return vec![self.below(end)];
        }
        let mut seen = HashSet::with_capacity_and_hasher(count, NameHasher::new());
        let mut chosen = Vec::with_capacity(count);
        for top in end - count..end {
            let mut place = self.below(top + 1);
            if !seen.insert(place) {
                place = top;
                seen.insert(place);
            }
            chosen.push(place);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::Dice;
    use std::collections::HashSet;

    #[test]
    fn different_ones_are_different() {
        for (count, end) in [(0, 5), (3, 5), (5, 5), (9, 5), (1, 1)] {
            let chosen = Dice::new(7).different(count, end);
            let all: HashSet<_> = chosen.iter().collect();
            assert_eq!((chosen.len(), all.len()), (count.min(end), count.min(end)));
            assert!(chosen.iter().all(|place| *place < end));
        }
    }
}
