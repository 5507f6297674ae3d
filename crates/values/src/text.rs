//! Replaced ranges of a document or filter. Each is encoded as its distance from the previous
//! one, the number of removed bytes, and the new bytes behind their length.

use crate::run::{put_bytes, put_number, take_bytes, take_number};
use std::ops::Range;

/// Ranges of a text with their new bytes, in order and without overlaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replacements<'a>(&'a [u8]);

impl<'a> Replacements<'a> {
    pub(crate) fn encode<'b>(all: impl Iterator<Item = (Range<usize>, &'b [u8])>) -> Vec<u8> {
        let (mut out, mut at) = (Vec::new(), 0);
        for (old, new) in all {
            put_number(&mut out, (old.start - at) as u64);
            put_number(&mut out, old.len() as u64);
            put_bytes(&mut out, new);
            at = old.end;
        }
        out
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Replacements<'a>> {
        let (mut rest, mut at) = (bytes, 0);
        while !rest.is_empty() {
            take(&mut rest, &mut at)?;
        }
        Some(Replacements(bytes))
    }

    pub(crate) fn iter(mut self) -> impl Iterator<Item = (Range<usize>, &'a [u8])> {
        let mut at = 0;
        std::iter::from_fn(move || take(&mut self.0, &mut at))
    }

    /// The new length of a text of `len` bytes, or `None` if a range is beyond its end.
    pub(crate) fn len_after(self, len: usize) -> Option<usize> {
        self.iter().try_fold(len, |after, (old, new)| {
            (old.end <= len).then(|| after - old.len() + new.len())
        })
    }

    /// By how many bytes the text grows, if it does.
    pub fn growth(self) -> usize {
        let sum = |(removed, added), (old, new): (Range<usize>, &[u8])| {
            (removed + old.len(), added + new.len())
        };
        let (removed, added) = self.iter().fold((0_usize, 0_usize), sum);
        added.saturating_sub(removed)
    }
}

/// Reads the replacement after offset `at`, and moves that to its end.
fn take<'a>(bytes: &mut &'a [u8], at: &mut usize) -> Option<(Range<usize>, &'a [u8])> {
    let mut after = |offset: usize| offset.checked_add(take_number(bytes)?.try_into().ok()?);
    let start = after(*at)?;
    *at = after(start)?;
    Some((start..*at, take_bytes(bytes)?))
}

#[cfg(test)]
mod tests {
    use crate::{Collection, Edits, Hint, Kind, decode};
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    proptest! {
        #[test]
        fn edits_replace_ranges_in_small_and_large_documents(
            len in 1..20_000_usize,
            rounds in vec(vec((0..9000_usize, 0..6000_usize, 0..6000_usize), 1..4), 1..6),
        ) {
            let mut text: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let mut document = Collection::document(&text, 1);
            for round in rounds {
                let (before, old_text) = (document.clone(), text.clone());
                let (mut at, mut ranges, mut edits) = (0, Vec::new(), Edits::new());
                for (gap, removed, added) in round {
                    ranges.push((at + gap..at + gap + removed, vec![gap as u8; added]));
                    at += gap + removed;
                }
                edits.replace_text(ranges.iter().map(|(old, new)| (old.clone(), &new[..])));
                document.apply_all(edits.bytes(), Hint::default(), 1);
                // An edit beyond the end of the text is ignored.
                for (old, new) in ranges.into_iter().rev().filter(|_| at <= old_text.len()) {
                    text.splice(old, new);
                }
                assert_eq!(document.view().iter().collect::<Vec<_>>(), [&text]);
                assert_eq!(before.view().get(0), Some(&old_text[..]));
                if let Some(large) = document.view().as_large() {
                    assert!((text.len()..2 * text.len() + 1024).contains(&large.bytes()));
                }
            }
        }

        #[test]
        fn any_bytes_are_refused_or_applied(ranges in vec(any::<u8>(), 0..12)) {
            let edits = [&[5, ranges.len() as u8], &ranges[..]].concat();
            let mut document = Collection::document(&[b'1'; 200], 1);
            if let Ok(Some(edit)) = decode(Kind::Json, &mut &edits[..]) {
                document.apply(&edit, 1);
            }
            assert_eq!(document.view().len(), 1);
        }
    }
}
