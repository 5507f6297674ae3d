//! The contents of the short effects: differences between two strings, and names of fields.

use super::{EffectError, put_bytes, put_len, take_bytes, take_len};

/// Two strings agree again where this many bytes are equal.
const ANCHOR_BYTES: usize = 6;
/// Most removed and inserted bytes for which the end of a difference is searched.
const SEARCHED_BYTES_MAX: usize = 48;

/// Replacements in a string, from its start to its end. Each is the number of bytes that are kept,
/// the number that are removed after them, and the bytes that are inserted there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Splices<'a>(pub(super) &'a [u8]);

impl<'a> Splices<'a> {
    /// Encodes what turns `old` into `new` into an empty buffer, in linear time. The result is
    /// small if the strings differ in a few short ranges.
    pub fn between(mut old: &[u8], mut new: &[u8], buffer: &'a mut Vec<u8>) -> Splices<'a> {
        loop {
            let kept = common_prefix(old, new);
            (old, new) = (&old[kept..], &new[kept..]);
            if old.is_empty() && new.is_empty() {
                return Splices(buffer);
            }
            let (removed, inserted) = next_agreement(old, new).unwrap_or((old.len(), new.len()));
            put_len(buffer, kept);
            put_len(buffer, removed);
            put_bytes(buffer, &new[..inserted]);
            (old, new) = (&old[removed..], &new[inserted..]);
        }
    }

    /// The string that they make of `old`; `None` if that is too short.
    pub fn apply(mut self, mut old: &[u8]) -> Option<Vec<u8>> {
        let mut new = Vec::with_capacity(old.len() + self.0.len());
        while let Ok((kept, removed, inserted)) = take_splice(&mut self.0) {
            new.extend_from_slice(old.split_off(..kept)?);
            old.split_off(..removed)?;
            new.extend_from_slice(inserted);
        }
        new.extend_from_slice(old);
        Some(new)
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<Splices<'a>, EffectError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            take_splice(&mut rest)?;
        }
        Ok(Splices(bytes))
    }
}

fn take_splice<'a>(bytes: &mut &'a [u8]) -> Result<(usize, usize, &'a [u8]), EffectError> {
    Ok((take_len(bytes)?, take_len(bytes)?, take_bytes(bytes)?))
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.as_chunks::<16>().0.iter().zip(b.as_chunks::<16>().0);
    let at = 16 * blocks.take_while(|(a, b)| a == b).count();
    at + a[at..].iter().zip(&b[at..]).take_while(|(a, b)| a == b).count()
}

/// The fewest bytes to skip in two strings that begin differently, so that they agree again.
fn next_agreement(old: &[u8], new: &[u8]) -> Option<(usize, usize)> {
    let anchor = |bytes: &[u8], at: usize| bytes.get(at..)?.first_chunk::<ANCHOR_BYTES>().copied();
    let mut skips = (1..=SEARCHED_BYTES_MAX).flat_map(|sum| (0..=sum).map(move |i| (i, sum - i)));
    skips.find(|&(i, j)| anchor(old, i).is_some_and(|bytes| Some(bytes) == anchor(new, j)))
}

/// Names of a hash's fields, each behind its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldNames<'a>(pub(super) &'a [u8]);

impl<'a> FieldNames<'a> {
    /// Encodes names into an empty buffer.
    pub fn new<'b>(
        names: impl IntoIterator<Item = &'b [u8]>,
        buffer: &'a mut Vec<u8>,
    ) -> FieldNames<'a> {
        names.into_iter().for_each(|name| put_bytes(buffer, name));
        FieldNames(buffer)
    }

    /// The names in order.
    pub fn iter(mut self) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || take_bytes(&mut self.0).ok())
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<FieldNames<'a>, EffectError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            take_bytes(&mut rest)?;
        }
        Ok(FieldNames(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::Splices;

    #[test]
    fn splices_turn_the_old_string_into_the_new_one() {
        let old: Vec<u8> = (0..120u32).map(|i| (i * i % 251) as u8).collect();
        for (at, removed) in (0..=120).flat_map(|at| [0, 1, 7, 60].map(|removed| (at, removed))) {
            for inserted in [&b""[..], b"x", &old[10..20], &[0; 70]] {
                let mut new = old.clone();
                new.splice(at..120.min(at + removed), inserted.iter().copied());
                new.insert(new.len() / 3, 255);
                let mut buffer = Vec::new();
                let splices = Splices::between(&old, &new, &mut buffer);
                assert_eq!(Splices::decode(splices.0), Ok(splices));
                assert_eq!(splices.apply(&old), Some(new));
                assert!(removed > 7 || inserted.len() > 1 || splices.0.len() < 20, "{splices:?}");
            }
        }
    }

    #[test]
    fn splices_beyond_the_end_give_no_string() {
        assert_eq!(Splices(&[3, 1, 1, b'x']).apply(b"abcd"), Some(b"abcx".to_vec()));
        assert_eq!(Splices(&[3, 2, 0]).apply(b"abcd"), None);
        assert_eq!(Splices(&[5, 0, 0]).apply(b"abcd"), None);
    }
}
