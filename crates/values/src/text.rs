//! Replaced ranges of a document or filter. Each is encoded as its distance from the previous
//! one, the number of removed bytes, and the new bytes behind their length.

use crate::run::{Number, take_bytes, take_number};
use std::ops::Range;

/// Ranges of a text with their new bytes, in order and without overlaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replacements<'a>(&'a [u8]);

impl<'a> Replacements<'a> {
    pub(crate) fn encode<'b>(
        all: impl Iterator<Item = (Range<usize>, &'b [u8])>,
        mut put: impl FnMut(&[u8]),
    ) {
        let mut at = 0;
        for (old, new) in all {
            for number in [old.start - at, old.len(), new.len()] {
                if number < 0x80 { put(&[number as u8]) } else { put(&Number::new(number as u64)) }
            }
            put(new);
            at = old.end;
        }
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

    /// The new length of a text of `len` bytes, and its greatest length while the ranges are
    /// replaced in order. Returns `None` if a range is beyond its end.
    pub(crate) fn lengths(self, len: usize) -> Option<(usize, usize)> {
        self.iter().try_fold((len, len), |(before, peak), (old, new)| {
            let after = (old.end <= len).then(|| before - old.len() + new.len())?;
            Some((after, peak.max(after)))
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
    use crate::{Collection, Edits, Hint, Kind, Large, decode};
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    fn address(large: &Large) -> Option<*const u8> {
        large.run().map(<[u8]>::as_ptr)
    }

    proptest! {
        #[test]
        fn edits_replace_ranges_in_small_and_large_documents(
            len in 1..20_000_usize,
            rounds in vec(vec((0..9000_usize, 0..6000_usize, 0..6000_usize), 1..4), 1..6),
            (divisor, is_shared, trims) in (1..60_usize, any::<bool>(), any::<bool>()),
        ) {
            let mut text: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let mut document = Collection::document(text.clone());
            for round in rounds {
                let (before, old_text) = (is_shared.then(|| document.clone()), text.clone());
                let (mut at, mut ranges, mut edits) = (0, Vec::new(), Edits::new());
                for (gap, removed, added) in round {
                    let (removed, added) = (removed / divisor, added / divisor);
                    ranges.push((at + gap..at + gap + removed, vec![gap as u8; added]));
                    at += gap + removed;
                }
                let borrowed = ranges.iter().map(|(old, new)| (old.clone(), &new[..]));
                edits.replace_text(borrowed, |_| Ok::<_, ()>(())).unwrap();
                let large = document.view().as_large();
                let forecast = large.map(|it| (it.copy_bytes(edits.bytes()), address(it)));
                document.apply_all(edits.bytes(), Hint::default(), 1);
                if let Collection::Large(large) = &mut document {
                    if let Some((copy_bytes, old_address)) = forecast {
                        assert_eq!(copy_bytes == 0, address(large) == old_address);
                        assert!(copy_bytes == 0 || large.bytes() < copy_bytes * 5 / 4 + 1024);
                    }
                    if trims {
                        large.trim();
                    }
                }
                // An edit beyond the end of the text is ignored.
                for (old, new) in ranges.into_iter().rev().filter(|_| at <= old_text.len()) {
                    text.splice(old, new);
                }
                assert_eq!(document.view().iter().collect::<Vec<_>>(), [&text]);
                assert!(before.is_none_or(|it| it.view().get(0) == Some(&old_text[..])));
                if let Some(large) = document.view().as_large().filter(|_| trims) {
                    assert!((text.len()..2 * text.len() + 1024).contains(&large.bytes()));
                }
            }
        }

        #[test]
        fn any_bytes_are_refused_or_applied(ranges in vec(any::<u8>(), 0..12)) {
            let edits = [&[5, ranges.len() as u8], &ranges[..]].concat();
            let mut document = Collection::document(vec![b'1'; 200]);
            if let Ok(Some(edit)) = decode(Kind::Json, &mut &edits[..]) {
                document.apply(&edit, 1);
            }
            assert_eq!(document.view().len(), 1);
        }
    }
}
