//! Combines strings bit by bit, for BITOP. Pure.

use super::vector::vectorised;
use crate::command::types::BitwiseOp;

/// The result is built in blocks that stay in the processor's first cache.
const BLOCK_BYTES: usize = 4096;

/// The combination of these strings, of which the shorter ones count as followed by zeros.
pub(super) fn combine(sources: &[&[u8]], op: BitwiseOp) -> Vec<u8> {
    vectorised(
        #[inline(always)]
        || combine_blocks(sources, op),
    )
}

#[inline(always)]
fn combine_blocks(sources: &[&[u8]], op: BitwiseOp) -> Vec<u8> {
    let len = sources.iter().map(|source| source.len()).max().unwrap_or(0);
    let mut result = Vec::with_capacity(len);
    while result.len() < len {
        let (from, to) = (result.len(), len.min(result.len() + BLOCK_BYTES));
        let mut parts = sources.iter().map(|it| &it[from.min(it.len())..to.min(it.len())]);
        result.extend_from_slice(parts.next().unwrap_or_default());
        result.resize(to, 0);
        combine_block(&mut result[from..], parts, op);
    }
    result
}

/// Combines a block of the first string with the same part of the others.
#[inline(always)]
fn combine_block<'a>(block: &mut [u8], others: impl Iterator<Item = &'a [u8]>, op: BitwiseOp) {
    match op {
        BitwiseOp::Not => block.iter_mut().for_each(|byte| *byte = !*byte),
        BitwiseOp::And => fold(block, others, |a, b| a & b),
        BitwiseOp::Or => fold(block, others, |a, b| a | b),
        BitwiseOp::Xor => fold(block, others, |a, b| a ^ b),
        BitwiseOp::Diff => fold(block, others, |a, b| a & !b),
        BitwiseOp::Diff1 | BitwiseOp::AndOr => {
            let any = &mut [0; BLOCK_BYTES][..block.len()];
            fold(any, others, |a, b| a | b);
            let flip = if op == BitwiseOp::Diff1 { u8::MAX } else { 0 };
            apply(block, any, |first, any| (first ^ flip) & any);
        }
        BitwiseOp::One => {
            let many = &mut [0; BLOCK_BYTES][..block.len()];
            for other in others {
                for ((one, many), byte) in block.iter_mut().zip(&mut *many).zip(other) {
                    *many |= *one & byte;
                    *one = (*one ^ byte) & !*many;
                }
            }
        }
    }
}

#[inline(always)]
fn fold<'a>(block: &mut [u8], others: impl Iterator<Item = &'a [u8]>, with: impl Fn(u8, u8) -> u8) {
    for other in others {
        apply(block, other, &with);
    }
}

#[inline(always)]
fn apply(block: &mut [u8], other: &[u8], with: impl Fn(u8, u8) -> u8) {
    let (common, rest) = block.split_at_mut(other.len());
    for (byte, other) in common.iter_mut().zip(other) {
        *byte = with(*byte, *other);
    }
    for byte in rest {
        *byte = with(*byte, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::BitwiseOp::{self, And, AndOr, Diff, Diff1, Not, One, Or, Xor};
    use super::{BLOCK_BYTES, combine, combine_blocks};

    /// The definition of an operation, by the first bit and by how many of the others are set.
    fn bit(op: BitwiseOp, first: bool, set: usize, others: usize) -> bool {
        match op {
            And => first && set == others,
            Or => first || set > 0,
            Xor => first != (set % 2 == 1),
            Not => !first,
            Diff => first && set == 0,
            Diff1 => !first && set > 0,
            AndOr => first && set > 0,
            One => usize::from(first) + set == 1,
        }
    }

    #[test]
    fn blocks_give_the_results_of_single_bits() {
        let string = |len: usize| Vec::from_iter((0..len).map(|i| ((i * len + i * i) >> 3) as u8));
        let strings = [33, 2 * BLOCK_BYTES + 7, BLOCK_BYTES, 0, BLOCK_BYTES + 65].map(string);
        for (from, count) in (0..5).flat_map(|from| (1..=4).map(move |count| (from, count))) {
            let sources = Vec::from_iter((from..from + count).map(|i| &strings[i % 5][..]));
            let len = sources.iter().map(|it| it.len()).max().unwrap();
            for op in [And, Or, Xor, Not, Diff, Diff1, AndOr, One] {
                let result = combine(&sources, op);
                assert!(result.len() == len && result == combine_blocks(&sources, op), "{op:?}");
                for at in 0..len * 8 {
                    let is_set = |it: &[u8]| it.get(at / 8).is_some_and(|b| b >> (at % 8) & 1 == 1);
                    let set = sources[1..].iter().filter(|it| is_set(it)).count();
                    assert_eq!(is_set(&result), bit(op, is_set(sources[0]), set, count - 1));
                }
            }
        }
    }
}
