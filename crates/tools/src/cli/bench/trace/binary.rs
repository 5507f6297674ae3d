//! Recognises how a binary trace is written by its first bytes. Such files have no header, so only
//! what cannot be otherwise counts. Pure.

use super::Format;
use std::collections::{HashMap, HashSet};

/// Bytes of a record of libCacheSim's `oracleGeneral`.
pub(super) const ORACLE_RECORD_BYTES: usize = 24;
/// Fewer different ids than this may look like anything.
const RECORDS_MIN: usize = 8;
/// A share of at least `1 / PART` counts as significant.
const PART: usize = 8;
/// This many repeated ids, at different distances, are not a coincidence.
const REPEATS_MIN: usize = 16;
const DISTANCES_MIN: usize = 3;

/// The format of a trace that begins so, if that is certain; `is_whole`: nothing follows.
pub(super) fn recognise(start: &[u8], is_whole: bool) -> Option<Format> {
    if is_oracle(start, is_whole) {
        return Some(Format::OracleGeneral);
    }
    if is_whole && !start.len().is_multiple_of(8) {
        return Some(Format::U32be);
    }
    let words: Vec<u32> =
        start.as_chunks::<4>().0.iter().map(|bytes| u32::from_be_bytes(*bytes)).collect();
    let side = |first: usize| words.iter().skip(first).step_by(2).copied().collect::<HashSet<_>>();
    let (high, low) = (side(0), side(1));
    let (few, many) = (high.len().min(low.len()), high.len().max(low.len()));
    // The halves of 64-bit ids have unrelated values; 32-bit ids appear in both positions.
    let shared = high.intersection(&low).filter(|word| **word != 0).count();
    if shared * PART >= many && shared > 0 {
        return Some(Format::U32be);
    }
    let zero = HashSet::from([0]);
    match (high == zero, low == zero) {
        (true, _) => return (many >= RECORDS_MIN).then_some(Format::U64be),
        (_, true) => return (many >= RECORDS_MIN).then_some(Format::U64le),
        // One pool of ids beside another, or the same few bytes before each id.
        _ if few * PART <= many => return None,
        _ => {}
    }
    // Ids of 64 bits that do not begin with the same few bytes are hashes, with any first bit.
    let negative = words.iter().filter(|word| **word >> 31 == 1).count();
    if negative == 0 || negative == words.len() {
        return Some(Format::U32be);
    }
    returns_in_pairs(&words).then_some(Format::U64be)
}

/// Records of time, id, size and next access, as the last two and an order in time show.
fn is_oracle(start: &[u8], is_whole: bool) -> bool {
    let (records, rest) = start.as_chunks::<ORACLE_RECORD_BYTES>();
    let word = |record: &[u8; ORACLE_RECORD_BYTES], at: usize| {
        u32::from_le_bytes([record[at], record[at + 1], record[at + 2], record[at + 3]])
    };
    // The high half of the next access: a number of requests, or -1 or the largest for none.
    let has_next = |record| matches!(word(record, 20), 0..=0xff | 0x7fff_ffff | 0xffff_ffff);
    records.len() > 1
        && (rest.is_empty() || !is_whole)
        && records.is_sorted_by_key(|record| word(record, 0))
        && records.iter().all(has_next)
        && records.iter().any(|record| word(record, 12) != 0)
}

/// Whether each first half comes with the same second half whenever it returns, at several
/// distances: a loop over 32-bit ids returns at one.
fn returns_in_pairs(words: &[u32]) -> bool {
    let mut known = HashMap::new();
    let mut distances = Vec::new();
    for (at, [first, second]) in words.as_chunks::<2>().0.iter().enumerate() {
        match known.insert(first, (second, at)) {
            Some((before, _)) if before != second => return false,
            Some((_, last)) => distances.push(at - last),
            None => {}
        }
    }
    let different = distances.iter().collect::<HashSet<_>>().len();
    distances.len() >= REPEATS_MIN && different >= DISTANCES_MIN
}

#[cfg(test)]
mod tests {
    use super::{Format, recognise};

    /// Ids of which some return, spread over all numbers or not.
    fn ids(spread: bool) -> Vec<u64> {
        let id = |i: u64| (i * i / 7 + i % 11) % 100 + 1;
        let hash = |id: u64| id.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29) ^ (id << 40);
        (0..1000).map(|i| if spread { hash(id(i)) } else { id(i) }).collect()
    }

    fn bytes<const N: usize>(ids: &[u64], of: fn(u64) -> [u8; N]) -> Vec<u8> {
        ids.iter().flat_map(|id| of(*id)).collect()
    }

    #[test]
    fn the_width_of_ids_shows() {
        for (spread, format, written) in [
            (false, Format::U32be, bytes(&ids(false), |id| (id as u32).to_be_bytes())),
            (true, Format::U32be, bytes(&ids(true), |id| (id as u32).to_be_bytes())),
            (false, Format::U64be, bytes(&ids(false), u64::to_be_bytes)),
            (false, Format::U64le, bytes(&ids(false), u64::to_le_bytes)),
            (true, Format::U64be, bytes(&ids(true), u64::to_be_bytes)),
        ] {
            for is_whole in [false, true] {
                assert_eq!(recognise(&written, is_whole), Some(format), "{spread} {format}");
            }
        }
        // A scan of small numbers.
        let scan: Vec<u64> = (1..1000).collect();
        let written = bytes(&scan, |id| (id as u32).to_be_bytes());
        assert_eq!(recognise(&written, false), Some(Format::U32be));
    }

    #[test]
    fn what_may_be_either_is_not_guessed() {
        let hashes: Vec<u64> = (1..500u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15)).collect();
        assert_eq!(recognise(&bytes(&hashes, u64::to_be_bytes), false), None);
        assert_eq!(recognise(&bytes(&[1, 2, 3], u64::to_be_bytes), true), None);
        // Ids of 32 bits, in turn from a large pool and from a small one.
        let pools: Vec<u64> =
            (0..2000).map(|i| if i % 2 == 0 { 1000 + i } else { i % 7 }).collect();
        assert_eq!(recognise(&bytes(&pools, |id| (id as u32).to_be_bytes()), false), None);
        // Hashes of 32 bits, forth and back.
        let way: Vec<u64> = (0..100).chain((0..99).rev()).cycle().take(2000).collect();
        let hash = |id: u64| (id as u32).wrapping_mul(0x9e37_79b9).to_be_bytes();
        assert_ne!(recognise(&bytes(&way, hash), false), Some(Format::U64be));
    }

    #[test]
    fn records_of_oracle_general_are_recognised() {
        let record = |(i, id): (usize, &u64)| {
            let next = if i % 3 == 0 { -1 } else { i as i64 + 5 };
            let (time, size) = ((i as u32 / 4).to_le_bytes(), 100u32.to_le_bytes());
            [&time[..], &id.to_le_bytes(), &size, &next.to_le_bytes()].concat()
        };
        for spread in [false, true] {
            let all: Vec<u8> = ids(spread).iter().enumerate().flat_map(record).collect();
            assert_eq!(recognise(&all, true), Some(Format::OracleGeneral));
            assert_eq!(recognise(&all[..4096], false), Some(Format::OracleGeneral));
        }
        // Ids of 64 bits in order are none.
        let scan: Vec<u64> = (1..1000).collect();
        assert_eq!(recognise(&bytes(&scan, u64::to_le_bytes), false), Some(Format::U64le));
    }
}
