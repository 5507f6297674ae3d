//! Remembers the counts of HyperLogLogs. Redis stores them in the value, which would make PFCOUNT a
//! write. Here the item only has a mark, which it loses when it is changed or moved.

use super::{Item, ItemValue, Key, Store, item};
use crate::limits::{SKETCH_COUNTS_KEPT, STATE_STRING_BYTES_MAX};
use crabcache_protocol::command::Time;

impl Store {
    /// What `count` returns for the item of a key. It is not called if the item is a small string
    /// whose count is remembered.
    pub(in crate::engine) fn count_once<E>(
        &mut self,
        key: &Key<'_>,
        now: Time,
        count: impl FnOnce(Item<'_>) -> Result<u64, E>,
    ) -> Result<Option<u64>, E> {
        let Some(at) = self.find(key) else { return Ok(None) };
        let offset = self.index.get(&at).offset();
        let raw = self.segments.item(offset);
        if raw.deadline.is_some_and(|deadline| deadline <= now) {
            return Ok(None);
        }
        if raw.is_counted()
            && let Some(known) = self.counts.get(&offset)
        {
            return Ok(Some(*known));
        }
        let item = self.view(offset);
        let counted = count(item)?;
        if matches!(item.value, ItemValue::Inline(bytes) if bytes.len() > STATE_STRING_BYTES_MAX) {
            if self.counts.len() >= SKETCH_COUNTS_KEPT {
                // Entries of items that no longer exist would otherwise stay forever.
                self.counts.clear();
            }
            self.counts.insert(offset, counted);
            item::mark_counted(self.segments.bytes_mut(offset));
        }
        Ok(Some(counted))
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::{Engine, EngineOptions, Item, Store};
    use crabcache_protocol::command::effect::Patches;
    use crabcache_protocol::command::{Time, Value};

    #[test]
    fn a_count_is_remembered_until_the_string_changes() {
        let engine = Engine::new(&EngineOptions { shards: 1, ..Default::default() });
        let (key, mut shard, now) = (engine.key(b"k"), engine.lock(0), Time(1));
        let check = |store: &mut Store, expected: u64| {
            let sum = |item: Item<'_>| Ok(item.value.bytes().iter().map(|b| u64::from(*b)).sum());
            assert_eq!(store.count_once::<()>(&key, now, sum), Ok(Some(expected)));
            assert_eq!(store.count_once(&key, now, |_| Err(())), Ok(Some(expected)));
            assert_eq!(store.peek(&key, now).map(sum), Some(Ok(expected)));
        };
        let store = shard.store();
        for byte in [1, 2] {
            store.set(&key, Value::Slice(&[byte; 100]), None, now).expect("memory");
            check(store, 100 * u64::from(byte));
        }
        // In place, moved with spare bytes, within those, and in place again.
        for (at, expected) in [(0, 201), (100, 204), (101, 207), (1, 208)] {
            let mut buffer = Vec::new();
            store.patch(&key, Patches::new([(at, &[3][..])], &mut buffer), now).expect("memory");
            check(store, expected);
        }
        store.set_deadline(&key, Some(Time(9)), now).expect("memory");
        check(store, 208);
        assert_eq!(store.count_once(&key, Time(9), |_| Err(())), Ok(None));
    }
}
