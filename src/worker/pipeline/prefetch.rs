//! Prefetches the memory that commands will need: for a whole batch at once, and for the first
//! command of a connection as soon as it is read, while another connection has its turn. These are
//! guesses; a wrong one costs a cache line.

use crate::command::KeyOp;
use crate::dispatch::Plan;
use crate::engine::{self, Engine, Key, ShardPeek};
use crate::limits;
use std::ops::Range;

/// Smallest batch for which prefetching is worthwhile.
const BATCH_MIN: usize = 3;
/// Number of groups into which the plans of a batch are sorted by shard.
const HEAPS: usize = u32::BITS as usize;
/// Approximate size of a log record without key and value.
const RECORD_BYTES: usize = 16;
/// Only this much of a long record is prefetched, since the rest is written sequentially.
const LOG_BYTES_MAX: usize = 256;
const _: () = assert!(limits::BATCH_COMMANDS_MAX <= u64::BITS as usize, "a bit for each plan");

/// Prefetches the cache lines for all plans of a batch, so that it waits for memory about once
/// instead of twice per command. There are two rounds, because the index contains the location of
/// each item. Plans are grouped by shard, because taking a lock waits for earlier reads.
#[inline(always)]
pub(crate) fn batch(engine: &Engine, plans: &[Plan<'_>]) {
    keys(engine, plans, |plan| match plan {
        Plan::Key { shard, key, op, .. } => Some((*shard, key, op)),
        _ => None,
    });
}

/// A shard, a key in it, and the operation on the key.
type Target<'a> = Option<(usize, &'a Key<'a>, &'a KeyOp<'a>)>;

#[inline]
fn keys<'a, T>(engine: &Engine, plans: &'a [T], target: impl Fn(&'a T) -> Target<'a> + Copy) {
    if plans.len() < BATCH_MIN {
        return;
    }
    let (mut heaps, mut used) = ([0u64; HEAPS], 0u32);
    for (i, plan) in plans.iter().enumerate().take(limits::BATCH_COMMANDS_MAX) {
        if let Some((shard, ..)) = target(plan) {
            heaps[shard % HEAPS] |= 1 << i;
            used |= 1 << (shard % HEAPS);
        }
    }
    round(
        engine,
        |i| target(&plans[i]),
        &heaps,
        used,
        |shard, key, _| {
            shard.prefetch_slot(key);
            0
        },
    );
    round(
        engine,
        |i| target(&plans[i]),
        &heaps,
        used,
        |shard, key, op| {
            shard.prefetch_item(key);
            log_bytes(key, op)
        },
    );
}

/// Prefetches the first key of each script among the plans, in the same two rounds.
pub(crate) fn scripts<'a>(engine: &Engine, plans: &[Plan<'a>]) {
    if plans.len() < BATCH_MIN {
        return;
    }
    let first_key = |plan: &Plan<'a>| match plan {
        Plan::Session { args, .. } if plan.is_script() && args.len() > 3 => {
            let key = engine.key(args.get(3));
            Some((engine.shard_of(&key), key))
        }
        _ => None,
    };
    let mut reads = Vec::with_capacity(plans.len());
    reads.extend(plans.iter().filter_map(first_key));
    keys(engine, &reads, |(shard, key)| Some((*shard, key, &KeyOp::Get)));
}

/// Approximate number of bytes that a command will add to the log, which is an upper bound.
#[inline]
fn log_bytes(key: &Key<'_>, op: &KeyOp<'_>) -> usize {
    match op {
        KeyOp::Set(set) => {
            (key.bytes.len() + set.value.bytes().len() + RECORD_BYTES).min(LOG_BYTES_MAX)
        }
        _ => 0,
    }
}

/// Calls `ask` for the plans of each heap that has a bit in `used`.
#[inline]
fn round<'a>(
    engine: &Engine,
    target: impl Fn(usize) -> Target<'a>,
    heaps: &[u64; HEAPS],
    mut used: u32,
    ask: impl Fn(&ShardPeek<'_>, &Key<'_>, &KeyOp<'_>) -> usize,
) {
    while let Some(&heap) = heaps.get(used.trailing_zeros() as usize) {
        used &= used - 1;
        let mut left = heap;
        let mut log_bytes = 0;
        let mut held: Option<(usize, ShardPeek<'_>)> = None;
        while left != 0 {
            let i = left.trailing_zeros() as usize;
            left &= left - 1;
            let Some((shard, key, op)) = target(i) else { continue };
            if held.as_ref().is_none_or(|(holding, _)| *holding != shard) {
                // Release the lock before taking the next one: never hold two locks at once.
                drop(held.take());
                held = engine.peek(shard).map(|peek| (shard, peek));
            }
            if let Some((_, peek)) = &held {
                log_bytes += ask(peek, key, op);
            }
        }
        if let Some((_, peek)) = held.filter(|_| log_bytes > 0) {
            peek.prefetch_log(log_bytes);
        }
    }
}

/// The key that the first command in a buffer probably uses.
#[derive(Clone, Debug)]
pub(crate) struct Guess {
    at: Range<usize>,
    hash: u64,
    slot: cluster::slot::Slot,
}

impl Guess {
    /// Examines what was read, and prefetches the index leaf.
    #[inline]
    pub(crate) fn new(engine: &Engine, buffer: &[u8]) -> Option<Guess> {
        let at = second_word(buffer)?;
        let key = engine.key(&buffer[at.clone()]);
        engine.peek(engine.shard_of(&key))?.prefetch_leaf(&key);
        Some(Guess { at, hash: key.hash, slot: key.slot })
    }

    /// Some time later, prefetches the cache line in the index.
    #[inline]
    pub(crate) fn slot(&self, engine: &Engine, buffer: &[u8]) {
        self.ask(engine, buffer, |shard, key| shard.prefetch_slot(key));
    }

    /// Again some time later, prefetches the item.
    #[inline]
    pub(crate) fn item(&self, engine: &Engine, buffer: &[u8]) {
        self.ask(engine, buffer, |shard, key| shard.prefetch_item(key));
    }

    #[inline]
    fn ask(&self, engine: &Engine, buffer: &[u8], of: impl FnOnce(&ShardPeek<'_>, &Key<'_>)) {
        let Some(bytes) = buffer.get(self.at.clone()) else { return };
        let key = Key { bytes, hash: self.hash, slot: self.slot };
        if let Some(shard) = engine.peek(engine.shard_of(&key)) {
            of(&shard, &key);
        }
    }
}

/// Prefetches the cache lines of a value that will be used soon.
#[inline]
pub(crate) fn value<T>(value: &T) {
    let at = (&raw const *value).cast::<u8>();
    for offset in (0..size_of::<T>()).step_by(64) {
        engine::prefetch(at.wrapping_add(offset));
    }
}

/// Whether the first command in a buffer is EVAL, FCALL, FUNCTION or one of their kin.
#[inline]
pub(crate) fn begins_with_script(buffer: &[u8]) -> bool {
    let name = number(buffer, 1).and_then(|(_, at)| buffer.get(word(buffer, at)?));
    let letters =
        name.and_then(<[u8]>::first_chunk).map(|letters| letters.map(|letter| letter | 0x20));
    matches!(letters.as_ref(), Some(b"eval" | b"fcal" | b"func"))
}

/// Position of the second argument of a command, if it is complete.
#[inline]
fn second_word(buffer: &[u8]) -> Option<Range<usize>> {
    if *buffer.first()? != b'*' {
        return text_key(buffer);
    }
    let (_, at) = number(buffer, 1)?;
    let command = word(buffer, at)?;
    let key = word(buffer, command.end + 2)?;
    (key.end <= buffer.len()).then_some(key)
}

/// Position of the first key of memcached's `get` or `set`.
#[inline(never)]
fn text_key(buffer: &[u8]) -> Option<Range<usize>> {
    let [b'g' | b's', b'e', b't', b' ', rest @ ..] = buffer else { return None };
    Some(4..4 + memchr::memchr2(b' ', b'\r', rest)?)
}

/// Position of the argument whose length is at `at`.
#[inline]
fn word(buffer: &[u8], at: usize) -> Option<Range<usize>> {
    if *buffer.get(at)? != b'$' {
        return None;
    }
    let (len, start) = number(buffer, at + 1)?;
    Some(start..start + len)
}

/// Parses a number of at most four digits at `at`, and returns where the next line begins.
#[inline]
fn number(buffer: &[u8], at: usize) -> Option<(usize, usize)> {
    let mut n = 0;
    for (i, &byte) in buffer.get(at..)?.iter().take(5).enumerate() {
        if byte == b'\r' {
            return Some((n, at + i + 2));
        }
        n = n * 10 + usize::from(byte.wrapping_sub(b'0'));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::second_word;

    #[test]
    fn the_second_word_is_found_or_nothing_is() {
        let get = b"*2\r\n$3\r\nGET\r\n$5\r\nhello\r\n";
        assert_eq!(second_word(get).map(|at| &get[at]), Some(&b"hello"[..]));
        for end in 0..get.len() - 2 {
            assert_eq!(second_word(&get[..end]), None, "{end}");
        }
        assert_eq!(second_word(b"*1\r\n$4\r\nPING\r\n"), None);
        assert_eq!(second_word(b"GET hello\r\n"), None);
        assert_eq!(second_word(b"*2\r\n$99999999999999999999\r\nx"), None);
    }
}
