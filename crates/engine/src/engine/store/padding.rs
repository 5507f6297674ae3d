//! Spare bytes behind a small collection, with which it grows and shrinks within its item. They
//! exist in memory only. A padded value is a zero, the number of spare bytes in two bytes, the run,
//! and the spare bytes. No other value begins with a zero and goes on, because a run begins with
//! its length.

use std::ops::RangeInclusive;

const HEAD_BYTES: usize = 3;
/// A run that has outgrown its item gets up to one spare byte for so many of its own.
const GROWN_PART: usize = 8;
/// A run that shrinks keeps up to one spare byte for so many of its own.
const SHRUNK_PART: usize = 3;

/// The run in the value of an item.
#[inline]
pub(super) fn run_of(value: &[u8]) -> &[u8] {
    match value {
        [0, low, high, rest @ ..] => &rest[..rest.len() - spare_of([*low, *high])],
        run => run,
    }
}

/// Lets `edit` change the run within the value of an item, and returns whether it has. It receives
/// the space for the run with the run's size, and the sizes that the run may have afterwards. It
/// returns the new size.
#[inline]
pub(super) fn resize_run(
    value: &mut [u8],
    edit: impl FnOnce((&mut [u8], usize), RangeInclusive<usize>) -> Option<usize>,
) -> bool {
    let total = value.len();
    let [0, low, high, space @ ..] = value else {
        return edit((value, total), total..=total).is_some();
    };
    let (least, most) = (total - total / (SHRUNK_PART + 1), space.len());
    let used = edit((space, most - spare_of([*low, *high])), least..=most);
    used.map(|used| [*low, *high] = spare_bytes(most - used)).is_some()
}

fn spare_of(bytes: [u8; 2]) -> usize {
    u16::from_le_bytes(bytes).into()
}

fn spare_bytes(spare: usize) -> [u8; 2] {
    u16::try_from(spare).expect("a run has a few KiB at most").to_le_bytes()
}

/// Pads a run that replaces the value `old`: to the same length if it can, so that the item need
/// not move, or else with space to grow as much again.
pub(super) fn pad(run: &mut Vec<u8>, old: &[u8]) {
    let len = run.len();
    let padding = match old.len().checked_sub(len) {
        Some(left) if left <= len / SHRUNK_PART => left,
        Some(_) => 0,
        None => {
            let growth = len - run_of(old).len();
            len / GROWN_PART / growth * growth
        }
    };
    if padding >= HEAD_BYTES {
        run.resize(len + padding, 0);
        run.copy_within(..len, HEAD_BYTES);
        let [low, high] = spare_bytes(padding - HEAD_BYTES);
        run[..HEAD_BYTES].copy_from_slice(&[0, low, high]);
    }
}

#[cfg(test)]
mod tests {
    use super::{SHRUNK_PART, pad, run_of};

    /// How often an item moves while its run has these lengths.
    fn moves(lengths: impl Iterator<Item = usize>) -> usize {
        let mut old = vec![0];
        let is_moved = |len: &usize| {
            let run: Vec<u8> = (1..=*len).map(|i| i as u8).collect();
            let mut value = run.clone();
            pad(&mut value, &old);
            assert!(run_of(&value) == run && value.len() <= len + len / SHRUNK_PART, "{len}");
            value.len() != std::mem::replace(&mut old, value).len()
        };
        lengths.filter(is_moved).count()
    }

    #[test]
    fn most_changes_stay_in_place() {
        assert_eq!(run_of(&[0]), [0]);
        for step in 1..40 {
            let lengths = (200..2048).step_by(step);
            assert!(moves(lengths.clone()) < 50 && moves(lengths.rev()) < 2048 / step, "{step}");
        }
        for lengths in [[171, 188], [171, 172], [4400, 4401], [4402, 4400], [7000, 7600]] {
            assert!(moves(lengths.into_iter().cycle().take(100)) <= 3, "{lengths:?}");
        }
    }
}
