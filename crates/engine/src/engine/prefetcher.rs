//! Prefetches the memory of many keys at once, so that their cache and TLB misses overlap.
//!
//! A lookup follows three pointers: index leaf, bucket and item. Each stage first computes the
//! addresses for all keys, and then prefetches them back to back. A prefetch does not retire until
//! its page walk ends, so with other work in between only about two of them would overlap.
//!
//! That covers the first cache line of each item. The other lines follow while earlier commands
//! execute, because a CPU drops prefetches when too many are outstanding.

use super::layout::ALL_SHARDS_MAX;
use super::{Engine, Key, Store, prefetch};
use cluster::bits::set_bits;
use cluster::slot::Group;
use crabcache_protocol::limits::BATCH_COMMANDS_MAX;
use smallvec::SmallVec;
use std::ptr;

const KEYS_MAX: usize = u64::BITS as usize;
const _: () = assert!(BATCH_COMMANDS_MAX <= KEYS_MAX, "a whole batch is prefetched");
/// Approximate size of a log record without key and value.
const RECORD_BYTES: usize = 16;
/// Only this much of a long record is prefetched, since the rest is written sequentially.
const LOG_BYTES_MAX: usize = 256;
const LINE_BYTES: usize = 64;
/// Cache lines that are prefetched for an item, whose size is not known yet.
const ITEM_LINES: usize = 4;
/// Number of commands by which prefetching these lines runs ahead of execution.
const DISTANCE: usize = 3;

/// Keys that will be used soon. They are only hints, and shards that are locked are skipped.
pub struct Prefetcher<'e> {
    engine: &'e Engine,
    hints: SmallVec<Hint, KEYS_MAX>,
    /// The first hint whose item is not fully prefetched.
    next: usize,
}

/// A shard, and a bit for each of its hints. Each stage locks it once for all of them.
type Bin = (u32, u64);

struct Hint {
    hash: u64,
    /// What the current stage prefetches; null if nothing.
    address: *const u8,
    shard: u32,
    group: Group,
    log_bytes: u16,
}

impl<'e> Prefetcher<'e> {
    #[inline(always)]
    /// Returns a prefetcher without keys.
    pub fn new(engine: &'e Engine) -> Prefetcher<'e> {
        Prefetcher { engine, hints: SmallVec::new(), next: 0 }
    }

    /// Adds a key to which `written` bytes will be written. A repeat of the last key is ignored, as
    /// are keys beyond the 64th.
    #[inline]
    pub fn add(&mut self, key: &Key<'_>, written: usize) {
        self.add_hash(key.group(), key.hash, written);
    }

    /// Like [`Prefetcher::add`], without computing the slot of a key whose group is known.
    pub fn add_in_group(&mut self, group: Group, name: &[u8], written: usize) {
        self.add_hash(group, super::key::hash(name, &self.engine.seed), written);
    }

    #[inline]
    fn add_hash(&mut self, group: Group, hash: u64, written: usize) {
        if self.hints.len() == KEYS_MAX || self.hints.last().is_some_and(|last| last.hash == hash) {
            return;
        }
        let shard = self.engine.shard_of_group(group);
        let log_bytes = if written == 0 { 0 } else { (written + RECORD_BYTES).min(LOG_BYTES_MAX) };
        let (shard, log_bytes) = (shard as u32, log_bytes as u16);
        self.hints.push(Hint { hash, address: ptr::null(), shard, group, log_bytes });
    }

    /// Locates all items. A single key has nothing to overlap with, and is skipped.
    pub fn start(&mut self) {
        if self.hints.len() < 2 {
            return;
        }
        let (mut bins, mut bin_of) = (SmallVec::<Bin, KEYS_MAX>::new(), [u8::MAX; ALL_SHARDS_MAX]);
        for (index, hint) in self.hints.iter().enumerate() {
            let bin = &mut bin_of[hint.shard as usize];
            match bins.get_mut(usize::from(*bin)) {
                Some((_, hints)) => *hints |= 1 << index,
                None => {
                    *bin = bins.len() as u8;
                    bins.push((hint.shard, 1 << index));
                }
            }
        }
        self.stage(&bins, |store, hint| {
            hint.address = store.leaf_address(hint.group, hint.hash);
            if hint.log_bytes > 0 {
                store.prefetch_log_position(hint.group);
            }
            0
        });
        self.stage(&bins, |store, hint| {
            hint.address = store.bucket_address(hint.group, hint.hash);
            hint.log_bytes
        });
        self.stage(&bins, |store, hint| {
            hint.address = store.item_address(hint.group, hint.hash);
            0
        });
        (0..DISTANCE).for_each(|_| self.advance());
    }

    /// Prefetches the next item. Call it before each key is used.
    #[inline]
    pub fn advance(&mut self) {
        let Some(&Hint { address, .. }) = self.hints.get(self.next) else { return };
        self.next += 1;
        if !address.is_null() {
            (0..ITEM_LINES).for_each(|line| prefetch(address.wrapping_add(line * LINE_BYTES)));
        }
    }

    /// Prefetches all remaining items, for callers that cannot [`Prefetcher::advance`].
    #[inline]
    pub fn finish(&mut self) {
        (self.next..self.hints.len()).for_each(|_| self.advance());
    }

    /// Prefetches the address that `locate` sets for each hint, and as many bytes of its shard's
    /// log as it returns.
    #[inline(always)]
    fn stage(&mut self, bins: &[Bin], locate: impl Fn(&Store, &mut Hint) -> u16) {
        let hints = &mut self.hints[..];
        for &(shard, own) in bins {
            let Some(peek) = self.engine.peek(shard as usize) else { continue };
            let mut log_bytes = 0;
            for index in set_bits(own) {
                log_bytes += usize::from(locate(&peek.0.store, &mut hints[index]));
            }
            if log_bytes > 0 {
                peek.prefetch_log(log_bytes);
            }
        }
        self.addresses().for_each(prefetch);
    }

    #[inline]
    fn addresses(&self) -> impl Iterator<Item = *const u8> {
        self.hints.iter().map(|hint| hint.address).filter(|address| !address.is_null())
    }
}

#[cfg(test)]
mod tests {
    use super::{KEYS_MAX, Prefetcher};
    use crate::engine::{Engine, EngineOptions};
    use crabcache_protocol::command::reply::ReplyBuilder;
    use crabcache_protocol::command::{Command, KeyOp, Time, Value};

    #[test]
    fn finds_the_items_and_skips_locked_shards() {
        for shards in [1, 8, 128] {
            let engine = Engine::new(&EngineOptions { shards, ..Default::default() });
            let names: Vec<String> = (0..100).map(|i| format!("key{i}")).collect();
            let located = || {
                let mut prefetcher = Prefetcher::new(&engine);
                names.iter().for_each(|name| prefetcher.add(&engine.key(name.as_bytes()), 1 << 20));
                prefetcher.start();
                prefetcher.addresses().count()
            };
            assert_eq!(located(), 0);
            for name in &names {
                let set = Command::Key(name.as_bytes(), KeyOp::GetSet(Value::Slice(b"value")));
                engine.execute(&set, Time(1), &mut ReplyBuilder::default());
            }
            assert_eq!(located(), KEYS_MAX);
            let _locked = engine.lock(engine.shard_of(&engine.key(b"key0")));
            assert!(located() < KEYS_MAX);
        }
    }
}
