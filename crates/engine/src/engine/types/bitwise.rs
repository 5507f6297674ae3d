//! Combines strings bit by bit, for BITOP. Pure.

use super::vector::vectorised;
use crabcache_protocol::command::types::BitwiseOp;

/// The result is built in blocks that stay in the processor's first cache.
const BLOCK_BYTES: usize = 4096;

/// Overwrites `result` with the combination of these strings, which count as followed by zeros.
pub(super) fn combine(sources: &[&[u8]], op: BitwiseOp, result: &mut [u8]) {
    vectorised(
        #[inline(always)]
        || combine_blocks(sources, op, result),
    );
}

#[inline(always)]
fn combine_blocks(sources: &[&[u8]], op: BitwiseOp, result: &mut [u8]) {
    for (i, block) in result.chunks_mut(BLOCK_BYTES).enumerate() {
        let (from, to) = (i * BLOCK_BYTES, i * BLOCK_BYTES + block.len());
        let mut parts = sources.iter().map(|it| &it[from.min(it.len())..to.min(it.len())]);
        let first = parts.next().unwrap_or_default();
        let (head, rest) = block.split_at_mut(first.len());
        head.copy_from_slice(first);
        rest.fill(0);
        combine_block(block, parts, op);
    }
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
                let (mut result, mut plain) = (vec![0x5a; len], vec![0xa5; len]);
                combine(&sources, op, &mut result);
                combine_blocks(&sources, op, &mut plain);
                assert!(result == plain, "{op:?}");
                for at in 0..len * 8 {
                    let is_set = |it: &[u8]| it.get(at / 8).is_some_and(|b| b >> (at % 8) & 1 == 1);
                    let set = sources[1..].iter().filter(|it| is_set(it)).count();
                    assert_eq!(is_set(&result), bit(op, is_set(sources[0]), set, count - 1));
                }
            }
        }
    }
}
