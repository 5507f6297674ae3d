//! Adds up the time and bytes of each key between HOTKEYS START and HOTKEYS STOP. Reads no clock.

use crate::limits::commands::{HOTKEYS_KEY_BYTES_MAX, HOTKEYS_PARTS, HOTKEYS_TABLE_KEYS_MAX};
use cluster::slot::Slot;
use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, Ordering};

/// The recording that all workers of a node add to.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    is_on: AtomicBool,
    /// Workers use different parts, so that they rarely wait for each other.
    parts: [Mutex<Recording>; HOTKEYS_PARTS],
}

/// What is measured, and the results so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recording {
    /// One in this many commands counts for its keys.
    pub(crate) sample_ratio: u64,
    /// The selected slots; empty for all of them.
    pub(crate) slots: BTreeSet<u16>,
    /// Nanoseconds by key, if they were requested.
    pub(crate) by_time: Option<Ranking>,
    /// Bytes by key, if they were requested.
    pub(crate) by_bytes: Option<Ranking>,
    /// All commands that have keys.
    pub(crate) all: Cost,
    /// The commands in the selected slots.
    pub(crate) selected: Cost,
    /// The sampled commands in the selected slots.
    pub(crate) sampled: Cost,
    /// The number of commands in the selected slots.
    pub(crate) commands: u64,
}

/// The execution time of commands, and the size of their requests and replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) nanos: u64,
    pub(crate) bytes: u64,
}

/// The keys with the largest sums. This is Space-Saving, except that a full table drops half of its
/// keys at once, because it sees every command and cannot search for the minimum each time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ranking {
    sums: HashMap<Box<[u8]>, Bounds>,
    /// The most that a dropped key can have had.
    dropped_max: u64,
}

/// The range in which the true sum of a key lies.
#[derive(Clone, Debug, Default)]
struct Bounds {
    lower: u64,
    upper: u64,
}

impl Recorder {
    /// Whether commands are being measured.
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub(crate) fn set_on(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    /// Discards the results, and takes the options from an empty recording.
    pub(crate) fn reset(&self, empty: &Recording) {
        self.parts.iter().for_each(|part| *part.lock() = empty.clone());
    }

    /// The part that a worker adds to.
    pub(crate) fn part_of(&self, worker: usize) -> MutexGuard<'_, Recording> {
        self.parts[worker % HOTKEYS_PARTS].lock()
    }

    /// The results of all workers.
    pub(crate) fn sum(&self) -> Recording {
        self.parts
            .iter()
            .map(|part| part.lock().clone())
            .reduce(Recording::merge)
            .unwrap_or_default()
    }
}

impl Recording {
    fn merge(mut self, other: Recording) -> Recording {
        self.all.add(other.all);
        self.selected.add(other.selected);
        self.sampled.add(other.sampled);
        for pair in [(&mut self.by_time, other.by_time), (&mut self.by_bytes, other.by_bytes)] {
            let (Some(own), Some(other)) = pair else { continue };
            for (key, sum) in other.sums {
                own.sums.entry(key).or_default().lower += sum.lower;
            }
        }
        self
    }

    /// Adds a command. Its keys share its cost equally, and the first one determines its slot.
    pub(crate) fn add<'k, K: Iterator<Item = &'k [u8]>>(
        &mut self,
        keys: impl Fn() -> K,
        cost: Cost,
    ) {
        let Some(first) = keys().next() else { return };
        self.all.add(cost);
        if !self.slots.is_empty() && !self.slots.contains(&Slot::of(first).number()) {
            return;
        }
        self.selected.add(cost);
        self.commands += 1;
        // A fixed interval would always miss some keys of a client that repeats a sequence.
        let draw = || BuildHasherDefault::<DefaultHasher>::default().hash_one(self.commands);
        if self.sample_ratio > 1 && !draw().is_multiple_of(self.sample_ratio) {
            return;
        }
        self.sampled.add(cost);
        let count = keys().count() as u64;
        for (ranking, amount) in [(&mut self.by_time, cost.nanos), (&mut self.by_bytes, cost.bytes)]
        {
            if let Some(ranking) = ranking {
                keys()
                    .take(HOTKEYS_TABLE_KEYS_MAX)
                    .for_each(|key| ranking.add(key, amount / count));
            }
        }
    }
}

impl Cost {
    fn add(&mut self, other: Cost) {
        self.nanos += other.nanos;
        self.bytes += other.bytes;
    }
}

impl Ranking {
    /// The keys with the lower bounds of their sums, largest first.
    pub(crate) fn sorted(&self) -> Vec<(&[u8], u64)> {
        let mut keys: Vec<_> = self.sums.iter().map(|(key, sum)| (&**key, sum.lower)).collect();
        keys.sort_unstable_by_key(|&(key, sum)| (Reverse(sum), key));
        keys
    }

    fn add(&mut self, key: &[u8], amount: u64) {
        let key = &key[..key.len().min(HOTKEYS_KEY_BYTES_MAX)];
        if let Some(sum) = self.sums.get_mut(key) {
            sum.lower += amount;
            sum.upper += amount;
            return;
        }
        if self.sums.len() == HOTKEYS_TABLE_KEYS_MAX {
            let mut uppers: Vec<u64> = self.sums.values().map(|sum| sum.upper).collect();
            self.dropped_max = *uppers.select_nth_unstable(HOTKEYS_TABLE_KEYS_MAX / 2).1;
            self.sums.retain(|_, sum| sum.upper > self.dropped_max);
        }
        self.sums.insert(key.into(), Bounds { lower: amount, upper: self.dropped_max + amount });
    }
}

#[cfg(test)]
mod tests {
    use super::{Cost, HOTKEYS_TABLE_KEYS_MAX, Ranking, Recorder, Recording};

    #[test]
    fn a_late_hot_key_stands_out_in_a_bounded_table() {
        let mut ranking = Ranking::default();
        for i in 0..40_000 {
            let key = if i >= 20_000 && i % 20 == 0 { "hot".into() } else { format!("key:{i}") };
            ranking.add(key.as_bytes(), 10);
            assert!(ranking.sums.len() <= HOTKEYS_TABLE_KEYS_MAX);
        }
        let (key, sum) = ranking.sorted()[0];
        assert!(key == b"hot" && (9900..=10_000).contains(&sum), "{sum}");
    }

    #[test]
    fn sampling_sees_both_of_two_alternating_keys() {
        let by_bytes = Some(Ranking::default());
        let recorder = Recorder::default();
        recorder.reset(&Recording { sample_ratio: 2, by_bytes, ..Recording::default() });
        for (i, key) in ["a", "b"].repeat(1000).into_iter().enumerate() {
            let mut recording = recorder.part_of(i / 1000);
            recording.add(|| std::iter::once(key.as_bytes()), Cost { nanos: 0, bytes: 1 });
        }
        let recording = recorder.sum();
        let sums = recording.by_bytes.as_ref().unwrap().sorted();
        assert_eq!((recording.all.bytes, sums.len()), (2000, 2));
        assert!(sums.iter().all(|(_, sum)| (400..600).contains(sum)), "{sums:?}");
    }
}
