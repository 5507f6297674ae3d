//! Finds the patterns that match a channel without trying all of them. A pattern is listed under
//! its literal prefix, so `user:42:*` is tried only for channels that begin with `user:42:`.

use crate::limits::PATTERN_PREFIX_BYTES_MAX;
use bytes::Bytes;
use crabcache_engine::engine::{glob_match, literal_prefix};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

/// A set of patterns.
#[derive(Debug, Default)]
pub(super) struct Patterns {
    /// Each pattern after the length and the hash of its prefix.
    by_prefix: BTreeSet<(usize, u64, Bytes)>,
    /// The number of patterns for each length of a prefix.
    lengths: BTreeMap<usize, usize>,
    hasher: RandomState,
}

impl Patterns {
    fn entry(&self, pattern: &Bytes) -> (usize, u64, Bytes) {
        let len = literal_prefix(pattern).len().min(PATTERN_PREFIX_BYTES_MAX);
        (len, self.hasher.hash_one(&pattern[..len]), pattern.clone())
    }

    pub(super) fn insert(&mut self, pattern: &Bytes) {
        let entry = self.entry(pattern);
        let count = self.lengths.entry(entry.0).or_default();
        *count += usize::from(self.by_prefix.insert(entry));
    }

    pub(super) fn remove(&mut self, pattern: &Bytes) {
        let entry = self.entry(pattern);
        if self.by_prefix.remove(&entry) {
            self.lengths.entry(entry.0).and_modify(|count| *count -= 1);
            self.lengths.retain(|_, count| *count > 0);
        }
    }

    /// The patterns that match a channel.
    pub(super) fn matching<'a>(&'a self, channel: &'a [u8]) -> impl Iterator<Item = &'a Bytes> {
        let candidates = self.lengths.range(..=channel.len()).flat_map(move |(&len, _)| {
            let hash = self.hasher.hash_one(&channel[..len]);
            let from_first = self.by_prefix.range((len, hash, Bytes::new())..);
            from_first.take_while(move |entry| (entry.0, entry.1) == (len, hash))
        });
        candidates.map(|(_, _, pattern)| pattern).filter(|pattern| glob_match(pattern, channel))
    }
}

#[cfg(test)]
mod tests {
    use super::{PATTERN_PREFIX_BYTES_MAX, Patterns, glob_match};
    use bytes::Bytes;
    use std::collections::BTreeSet;

    /// All words of up to three of these parts.
    fn words(parts: &[&str]) -> BTreeSet<Bytes> {
        let pairs = parts.iter().flat_map(|a| parts.iter().map(move |b| format!("{a}{b}")));
        pairs.flat_map(|ab| parts.iter().map(move |c| format!("{ab}{c}").into())).collect()
    }

    #[test]
    fn finds_the_same_patterns_as_trying_all() {
        let long = "a".repeat(PATTERN_PREFIX_BYTES_MAX - 1);
        let mut all = words(&["", "a", "b", "*", "?", "[ab]", "[", "\\", &long]);
        let mut patterns = Patterns::default();
        all.iter().chain(&all).for_each(|pattern| patterns.insert(pattern));
        while !all.is_empty() {
            for channel in words(&["", "a", "b", "*", "\\", &long]) {
                let mut found: Vec<_> = patterns.matching(&channel).collect();
                found.sort();
                let expected: Vec<_> = all.iter().filter(|it| glob_match(it, &channel)).collect();
                assert_eq!(found, expected, "{channel:?}");
            }
            for pattern in all.clone().iter().step_by(2) {
                all.remove(pattern);
                (0..2).for_each(|_| patterns.remove(pattern));
            }
        }
        assert!(patterns.lengths.is_empty());
    }
}
