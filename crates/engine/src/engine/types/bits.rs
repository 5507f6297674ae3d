//! Commands on the bits of strings. Bit 0 is the highest of the first byte.

use super::vector::vectorised;
use super::{Done, Refusal, bitwise};
use crate::engine::execute::{Held, Target};
use crate::engine::keys::Locked;
use crate::engine::unpacked::Unpacked;
use crate::engine::{Full, Item, ItemValue, Working};
use crate::limits::WORKING_STEP_BYTES;
use crate::limits::commands::{BIT_FIELD_CHANGE_BYTES, BIT_FIELD_RESULT_BYTES};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::{
    BitRange, BitsOp, BitwiseOp, FieldAt, FieldOp, Overflow, field_op,
};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

/// Executes `op` and writes its reply.
pub(super) fn execute(at: &mut Target<'_>, op: &BitsOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    match *op {
        BitsOp::Set(offset, bit) => out.integer(set(at, offset, bit)?.into()),
        BitsOp::Get(offset) => {
            let byte = string(at.get())?.get((offset / 8) as usize).copied().unwrap_or(0);
            out.integer((byte & 0x80 >> (offset % 8) != 0).into());
        }
        BitsOp::Count(range) => {
            let value = string(at.get())?;
            // Unlike BITPOS, BITCOUNT compares negative bounds before it clamps them.
            let is_reversed =
                range.start.zip(range.end).is_some_and(|(start, end)| end < start && start < 0);
            let bits = if is_reversed { 0..0 } else { bits_of(&range, value.len()) };
            out.integer(count(&value, bits) as i64);
        }
        BitsOp::Find(bit, range) => {
            let item = at.get();
            let is_missing = item.is_none();
            let value = string(item)?;
            out.integer(if is_missing { -i64::from(bit) } else { find(&value, bit, &range) });
        }
        BitsOp::Fields(words) => fields(at, words, out)?,
    }
    Ok(())
}

/// A string with the bytes that a command has changed so far.
struct Changed<'a> {
    old: Cow<'a, [u8]>,
    new: BTreeMap<usize, u8>,
}

impl Changed<'_> {
    fn byte(&self, at: usize) -> u8 {
        self.new.get(&at).or(self.old.get(at)).copied().unwrap_or(0)
    }

    /// The bytes of a field, their bits as a number, and how many of these follow the field.
    fn around(&self, field: FieldAt) -> (Range<usize>, u128, u64) {
        let end = field.offset + u64::from(field.bits);
        let bytes = (field.offset / 8) as usize..end.div_ceil(8) as usize;
        let bits = bytes.clone().fold(0, |bits, at| bits << 8 | u128::from(self.byte(at)));
        (bytes, bits, end.next_multiple_of(8) - end)
    }

    fn get(&self, field: FieldAt) -> i64 {
        let (_, bits, behind) = self.around(field);
        let unused = 64 - field.bits;
        let high = ((bits >> behind) as u64) << unused;
        if field.is_signed { high as i64 >> unused } else { (high >> unused) as i64 }
    }

    fn put(&mut self, field: FieldAt, value: i64) {
        let (bytes, bits, behind) = self.around(field);
        let mask = ((1 << field.bits) - 1) << behind;
        let bits = bits & !mask | (value as u128) << behind & mask;
        for (at, byte) in bytes.rev().zip(bits.to_le_bytes()) {
            if byte != self.byte(at) {
                self.new.insert(at, byte);
            }
        }
    }
}

/// BITFIELD.
fn fields(at: &mut Target<'_>, words: Args<'_>, out: &mut dyn ReplyWriter) -> Done {
    let mut working = at.working(0)?;
    let mut value = Changed { old: string(at.peek())?, new: BTreeMap::new() };
    if let Some(end) = written_end(words).filter(|end| *end > value.old.len()) {
        if end > at.store.value_bytes_max() {
            return Err(Refusal::Other(errors::TOO_LONG));
        }
        // The string grows even if nothing is stored there in the end.
        value.new.insert(end - 1, 0);
    }
    let (mut overflow, mut replies, mut i) = (Overflow::Wrap, Vec::new(), 0);
    while let Ok((op, used)) = field_op(words.from(i)) {
        i += used;
        let changed = value.new.len();
        match op {
            FieldOp::Overflow(how) => overflow = how,
            FieldOp::Get(field) => replies.push(Some(value.get(field))),
            FieldOp::Set(field, new) => {
                let old = value.get(field);
                // For an unsigned field, a negative value is a large one.
                let new = if field.is_signed { new.into() } else { (new as u64).into() };
                let new = fitting(field, new, overflow);
                replies.push(new.inspect(|new| value.put(field, *new)).map(|_| old));
            }
            FieldOp::IncrBy(field, by) => {
                let sum = i128::from(value.get(field)) + i128::from(by);
                replies.push(fitting(field, sum, overflow).inspect(|new| value.put(field, *new)));
            }
        }
        working
            .add(BIT_FIELD_RESULT_BYTES + (value.new.len() - changed) * BIT_FIELD_CHANGE_BYTES)?;
    }
    let (new, len) = (value.new, value.old.len());
    if let Some((last, _)) = new.last_key_value() {
        let _copy = reserve_copy(at, len, last + 1)?;
        at.patch(new.iter().map(|(at, byte)| (*at, std::slice::from_ref(byte))))?;
    }
    out.array(replies.len());
    for reply in replies {
        match reply {
            Some(value) => out.integer(value),
            None => out.null(),
        }
    }
    Ok(())
}

/// Sets a bit, and returns what it was.
fn set(at: &mut Target<'_>, offset: u64, bit: bool) -> Result<bool, Refusal> {
    let (byte, mask) = ((offset / 8) as usize, 0x80 >> (offset % 8));
    let value = string(at.peek())?;
    let (old, len) = (value.get(byte).copied(), value.len());
    if old.is_some_and(|old| (old & mask != 0) == bit) {
        return Ok(bit);
    }
    if byte >= at.store.value_bytes_max() {
        return Err(Refusal::Other(errors::TOO_LONG));
    }
    let old = old.unwrap_or(0);
    let _copy = reserve_copy(at, len, byte + 1)?;
    at.patch([(byte, &[if bit { old | mask } else { old & !mask }][..])])?;
    Ok(old & mask != 0)
}

/// Reserves memory for the copy that patching a string of `len` bytes up to `end` may need.
fn reserve_copy(at: &mut Target<'_>, len: usize, end: usize) -> Result<Option<Working>, Full> {
    let needs_copy = len > WORKING_STEP_BYTES && !at.store.can_patch_in_place(at.key, len.max(end));
    at.reserve(if needs_copy { len } else { 0 })
}

/// The length that a string needs for the subcommands that write.
fn written_end(words: Args<'_>) -> Option<usize> {
    let (mut end, mut i) = (None, 0);
    while let Ok((op, used)) = field_op(words.from(i)) {
        i += used;
        if let FieldOp::Set(field, _) | FieldOp::IncrBy(field, _) = op {
            let needed = (field.offset + u64::from(field.bits)).div_ceil(8) as usize;
            end = end.max(Some(needed));
        }
    }
    end
}

fn string(item: Option<Item<'_>>) -> Result<Cow<'_, [u8]>, Refusal> {
    item.map_or(ItemValue::EMPTY, |item| item.value).string().ok_or(Refusal::WrongType)
}

/// A range as bits, empty if the bounds are.
fn bits_of(range: &BitRange, len: usize) -> Range<u64> {
    let unit = if range.is_bits { 1 } else { 8 };
    let len = len as i64 * 8 / unit;
    let place = |i: i64| if i < 0 { i.saturating_add(len).max(0) } else { i };
    let (start, end) = (range.start.unwrap_or(0), range.end.unwrap_or(-1));
    let (start, end) = (place(start), place(end).min(len - 1));
    if start > end { 0..0 } else { (start * unit) as u64..((end + 1) * unit) as u64 }
}

/// The bytes of a range, with the bits outside of it as `outside`.
fn bytes_in(value: &[u8], bits: Range<u64>, outside: bool) -> impl Iterator<Item = (u64, u8)> {
    let (first, last) = (bits.start / 8, bits.end.div_ceil(8));
    let whole = value.get(first as usize..last as usize).unwrap_or_default();
    whole.iter().enumerate().map(move |(i, byte)| {
        let at = (first + i as u64) * 8;
        let before = bits.start.saturating_sub(at).min(8) as u32;
        let behind = (at + 8).saturating_sub(bits.end).min(8) as u32;
        let inside = (0xFFu16 >> before) as u8 & (0xFFu16 << behind) as u8;
        (at, if outside { byte | !inside } else { byte & inside })
    })
}

/// Divides a range into the bits before whole words, these words, and the bits behind them.
fn words_in(value: &[u8], bits: Range<u64>) -> (Range<u64>, &[[u8; 8]], Range<u64>) {
    let from = bits.start.next_multiple_of(64).min(bits.end);
    let to = (bits.end / 64 * 64).max(from);
    let words = value[(from / 8) as usize..(to / 8) as usize].as_chunks().0;
    (bits.start..from, words, to..bits.end)
}

fn count(value: &[u8], bits: Range<u64>) -> u64 {
    let (head, words, tail) = words_in(value, bits);
    let ends = bytes_in(value, head, false).chain(bytes_in(value, tail, false));
    let in_words = vectorised(
        #[inline(always)]
        || count_words(words),
    );
    in_words + ends.map(|(_, byte)| u64::from(byte.count_ones())).sum::<u64>()
}

/// Adds rows of words bit by bit, as a circuit would, so that only the carries of every eighth row
/// must be counted (W. Muła and others, Faster population counts using AVX2 instructions, 2018).
#[inline(always)]
fn count_words(words: &[[u8; 8]]) -> u64 {
    const LANES: usize = 16;
    #[inline(always)]
    fn add(sum: &mut u64, a: u64, b: u64) -> u64 {
        let (odd, both) = (a ^ b, a & b);
        let carry = both | *sum & odd;
        *sum ^= odd;
        carry
    }
    let ones_in = |word: u64| u64::from(word.count_ones());
    let (blocks, rest) = words.as_chunks::<{ 8 * LANES }>();
    let [mut ones, mut twos, mut fours, mut eights] = [[0; LANES]; 4];
    for block in blocks {
        for i in 0..LANES {
            let row = |row: usize| u64::from_ne_bytes(block[row * LANES + i]);
            let (a, b) = (add(&mut ones[i], row(0), row(1)), add(&mut ones[i], row(2), row(3)));
            let (c, d) = (add(&mut ones[i], row(4), row(5)), add(&mut ones[i], row(6), row(7)));
            let (ab, cd) = (add(&mut twos[i], a, b), add(&mut twos[i], c, d));
            eights[i] += ones_in(add(&mut fours[i], ab, cd));
        }
    }
    let mut count = 0;
    for i in 0..if blocks.is_empty() { 0 } else { LANES } {
        count += 8 * eights[i] + 4 * ones_in(fours[i]) + 2 * ones_in(twos[i]) + ones_in(ones[i]);
    }
    for word in rest {
        count += ones_in(u64::from_ne_bytes(*word));
    }
    count
}

/// The first such bit; without an end, the string counts as followed by zeros.
fn find(value: &[u8], bit: bool, range: &BitRange) -> i64 {
    let bits = bits_of(range, value.len());
    let end = bits.end;
    let is_empty = bits.is_empty();
    let (head, words, _) = words_in(value, bits);
    // Whole blocks are compared at once.
    let without = [[if bit { 0 } else { u8::MAX }; 8]; 64];
    let skipped = 64 * words.as_chunks().0.iter().take_while(|block| **block == without).count();
    let skipped = skipped + words[skipped..].iter().take_while(|it| **it == without[0]).count();
    let next = head.end + 64 * skipped as u64;
    let mut bytes = bytes_in(value, head, !bit).chain(bytes_in(value, next..end, !bit));
    let found = bytes.find_map(|(at, byte)| {
        let zeros = if bit { byte.leading_zeros() } else { byte.leading_ones() };
        (zeros < 8).then_some((at + u64::from(zeros)) as i64)
    });
    match found {
        Some(at) => at,
        None if !bit && range.end.is_none() && !is_empty => end as i64,
        None => -1,
    }
}

/// A number as a field can hold it; `None` if it may not be stored.
fn fitting(field: FieldAt, wanted: i128, overflow: Overflow) -> Option<i64> {
    let span = 1i128 << field.bits;
    let (min, max) = if field.is_signed { (-span / 2, span / 2 - 1) } else { (0, span - 1) };
    if (min..=max).contains(&wanted) {
        return Some(wanted as i64);
    }
    match overflow {
        Overflow::Wrap => Some(((wanted - min).rem_euclid(span) + min) as i64),
        Overflow::Saturate => Some(wanted.clamp(min, max) as i64),
        Overflow::Fail => None,
    }
}

/// BITOP: the first key receives the combination of the others.
pub(super) fn execute_several(
    locked: &mut Locked<'_, '_>,
    op: BitwiseOp,
    out: &mut dyn ReplyWriter,
) -> Done {
    let (unpacked, mut for_sources) = (Unpacked::default(), locked.working(0)?);
    let mut sources = Vec::with_capacity(locked.len());
    for i in 1..locked.len() {
        let value = locked.string(i).ok_or(Refusal::WrongType)?;
        sources.push(unpacked.bytes(value, &mut for_sources)?);
    }
    let len = sources.iter().map(|source| source.len()).max().unwrap_or(0);
    // Once it is filled, the result counts by itself.
    let working = locked.reserve(len)?;
    let result = Held::filled(locked.engine, len, |bytes| bitwise::combine(&sources, op, bytes))?;
    drop((working, unpacked, for_sources));
    let mut to = locked.at(0);
    match len {
        0 => drop(to.remove()),
        _ => to.put(result.value(), None)?,
    }
    out.integer(len as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{BitRange, bits_of, count, count_words, find};

    #[test]
    fn blocks_of_words_are_counted_on_both_paths() {
        let value = Vec::from_iter((0..5000_usize).map(|i| (i * i * 31 / 7) as u8));
        for len in (0..=5000).step_by(8) {
            let ones: u64 = value[..len].iter().map(|byte| u64::from(byte.count_ones())).sum();
            let plain = count_words(value[..len].as_chunks().0);
            assert_eq!([count(&value, 0..8 * len as u64), plain], [ones; 2], "{len}");
        }
    }

    #[test]
    fn words_give_the_results_of_single_bits() {
        let value = [&[0x21][..], &[0; 17], &[0x10], &[0xff; 20], &[0xf7]].concat();
        let is_set = |at: &i64| value[*at as usize / 8] & 0x80 >> (at % 8) != 0;
        let len = value.len() as i64 * 8;
        for (start, end) in (0..len).flat_map(|start| (start..len).map(move |end| (start, end))) {
            let range = BitRange { start: Some(start), end: Some(end), is_bits: true };
            let ones = (start..=end).filter(is_set).count() as u64;
            assert_eq!(count(&value, bits_of(&range, value.len())), ones, "{range:?}");
            for bit in [false, true] {
                let first = (start..=end).find(|at| is_set(at) == bit).unwrap_or(-1);
                assert_eq!(find(&value, bit, &range), first, "{range:?}");
            }
        }
    }

    #[test]
    fn long_strings_give_the_results_of_single_bits() {
        for at in (0..1600 * 8).step_by(61) {
            let mut value = vec![0_u8; 1600];
            value[at / 8] = 0x80 >> (at % 8);
            let inverse = Vec::from_iter(value.iter().map(|byte| !byte));
            let all = BitRange::default();
            assert_eq!([find(&value, true, &all), find(&inverse, false, &all)], [at as i64; 2]);
            assert_eq!([&value, &inverse].map(|it| count(it, 0..1600 * 8)), [1, 1600 * 8 - 1]);
        }
    }

    #[test]
    fn ranges_of_bits_and_bytes() {
        let value = [0xff, 0x00, 0x0f];
        let range = |start, end, is_bits| BitRange { start: Some(start), end, is_bits };
        let counted = |range: BitRange| count(&value, bits_of(&range, value.len()));
        assert_eq!(counted(BitRange::default()), 12);
        assert_eq!(
            (counted(range(5, Some(20), true)), counted(range(-1, Some(-1), false))),
            (4, 4)
        );
        assert_eq!(counted(range(2, Some(1), false)), 0);
        assert_eq!(find(&value, false, &BitRange::default()), 8);
        assert_eq!(find(&[0xff], false, &BitRange::default()), 8);
        assert_eq!(find(&[0xff], false, &range(0, Some(-1), false)), -1);
        assert_eq!(find(&value, true, &range(1, None, false)), 20);
    }
}
