//! Finds the keys and groups that are used most, by looking at some of the commands: all the time
//! while somebody asks for them, otherwise now and then. Reads no clock.

pub(crate) mod recording;

use crate::dispatch::{Elsewhere, Plan};
use crate::limits::board::{
    HOT_EVERY, HOT_GLANCE_NANOS, HOT_HALF_NANOS, HOT_KEY_BYTES_MAX, HOT_KEYS_MAX, HOT_NANOS,
    HOT_PART_MAX, HOT_SAMPLES_MIN,
};
use cluster::slot::{GROUPS, Group};
use crabcache_protocol::command::Args;
use crabcache_protocol::resp::Scope;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most wanted keys and groups of a node.
#[derive(Debug, Default)]
pub struct HotKeys {
    /// Monotonic time until which commands are counted.
    until_nanos: AtomicU64,
    counts: Mutex<Counts>,
    /// Measures time and bytes by key, only while HOTKEYS requests it.
    pub(crate) recorder: recording::Recorder,
}

/// Counts of the latest samples. Older ones count half.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// All samples.
    pub total: u64,
    keys: Vec<Candidate>,
    /// Samples by group; empty before the first.
    pub groups: Vec<u32>,
    halved_nanos: u64,
}

/// A key in the Space-Saving table, where a new key replaces the rarest one and inherits its count.
#[derive(Clone, Debug)]
struct Candidate {
    key: Box<[u8]>,
    /// Samples of this key and of those that it replaced.
    count: u64,
    /// Samples that were certainly of this key.
    own: u64,
}

impl HotKeys {
    /// Whether commands are to be counted at this time.
    #[inline]
    pub(super) fn is_on(&self, now_nanos: u64) -> bool {
        self.until_nanos.load(Ordering::Relaxed) > now_nanos
    }

    /// Returns the counts, and lets commands be counted for a while.
    pub fn look(&self, now_nanos: u64) -> Counts {
        self.count_for(now_nanos, HOT_NANOS);
        let mut counts = self.counts.lock();
        counts.age(now_nanos);
        counts.clone()
    }

    /// Returns the counts without causing more sampling.
    pub fn peek(&self) -> Counts {
        self.counts.lock().clone()
    }

    /// Lets commands be counted for a moment. Call it every ten seconds, so that there is something
    /// to see when somebody looks.
    pub fn glance(&self, now_nanos: u64) {
        self.count_for(now_nanos, HOT_GLANCE_NANOS);
        self.counts.lock().age(now_nanos);
    }

    fn count_for(&self, now_nanos: u64, nanos: u64) {
        self.until_nanos.fetch_max(now_nanos + nanos, Ordering::Relaxed);
    }

    /// Counts every so many of the commands in a batch. `skip` is how many to pass over first, and
    /// the result how many of the next batch.
    #[cold]
    pub(super) fn count<'a>(
        &self,
        skip: usize,
        plans: &[Plan<'_>],
        args: impl Fn(usize) -> Args<'a>,
    ) -> usize {
        let mut at = skip;
        while let Some(plan) = plans.get(at) {
            match plan {
                Plan::Key { key, .. } => self.counts.lock().add(key.bytes, key.group()),
                // Counted where clients send them.
                Plan::Elsewhere {
                    spec,
                    elsewhere: Elsewhere::Forward(Scope::Group(group)),
                    ..
                } => {
                    let args = args(at);
                    let first = spec.key_specs.first().map(|keys| usize::from(keys.first));
                    if let Some(first) = first.filter(|first| *first < args.len()) {
                        self.counts.lock().add(args.get(first), *group);
                    }
                }
                Plan::Data { .. }
                | Plan::Elsewhere { .. }
                | Plan::Session { .. }
                | Plan::Refused(_) => {}
            }
            at += HOT_EVERY;
        }
        at - plans.len()
    }
}

impl Counts {
    /// The keys that stand out from sampling noise, each with a lower bound of its samples.
    pub fn hot_keys(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let least = HOT_SAMPLES_MIN.max(self.total / HOT_PART_MAX);
        self.keys.iter().filter(move |one| one.own >= least).map(|one| (&*one.key, one.own))
    }

    fn add(&mut self, key: &[u8], group: Group) {
        self.total += 1;
        self.groups.resize(usize::from(GROUPS), 0);
        // Pinned databases have no place on the map of slots.
        if let Some(count) = self.groups.get_mut(usize::from(group.number())) {
            *count += 1;
        }
        let key = &key[..key.len().min(HOT_KEY_BYTES_MAX)];
        if let Some(known) = self.keys.iter_mut().find(|one| *one.key == *key) {
            known.count += 1;
            known.own += 1;
        } else if self.keys.len() < HOT_KEYS_MAX {
            self.keys.push(Candidate { key: key.into(), count: 1, own: 1 });
        } else if let Some(rarest) = self.keys.iter_mut().min_by_key(|one| one.count) {
            *rarest = Candidate { key: key.into(), count: rarest.count + 1, own: 1 };
        }
    }

    /// Lets earlier samples count less.
    fn age(&mut self, now_nanos: u64) {
        if now_nanos.saturating_sub(self.halved_nanos) > HOT_HALF_NANOS {
            self.halve();
            self.halved_nanos = now_nanos;
        }
    }

    fn halve(&mut self) {
        self.total /= 2;
        self.groups.iter_mut().for_each(|count| *count /= 2);
        self.keys.iter_mut().for_each(|one| (one.count, one.own) = (one.count / 2, one.own / 2));
        self.keys.retain(|one| one.count > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::{Counts, HotKeys};
    use crate::limits::board::{HOT_GLANCE_NANOS, HOT_HALF_NANOS, HOT_KEYS_MAX, HOT_NANOS};
    use cluster::slot::Slot;

    fn add(counts: &mut Counts, key: &str) {
        counts.add(key.as_bytes(), Slot::of(key.as_bytes()).group());
    }

    #[test]
    fn a_hot_key_stands_out_among_many() {
        let mut counts = Counts::default();
        for i in 0..20_000 {
            add(&mut counts, &if i % 20 == 0 { "hot".into() } else { format!("key:{i}") });
        }
        assert_eq!((counts.total, counts.keys.len()), (20_000, HOT_KEYS_MAX));
        assert_eq!(counts.hot_keys().collect::<Vec<_>>(), [(&b"hot"[..], 1000)]);
        assert_eq!(counts.groups.iter().sum::<u32>(), 20_000);
    }

    #[test]
    fn keys_that_are_used_once_are_not_hot() {
        let mut counts = Counts::default();
        for i in 0..5000 {
            add(&mut counts, &format!("key:{i}"));
            assert_eq!(counts.hot_keys().count(), 0);
        }
    }

    #[test]
    fn commands_are_counted_for_a_while() {
        let hot = HotKeys::default();
        assert!(!hot.is_on(1));
        hot.glance(1);
        assert!(hot.is_on(2) && !hot.is_on(HOT_GLANCE_NANOS + 1));
        hot.look(1);
        hot.glance(2);
        assert!(hot.is_on(HOT_NANOS) && !hot.is_on(HOT_NANOS + 1));
        add(&mut hot.counts.lock(), "a");
        add(&mut hot.counts.lock(), "a");
        assert_eq!(hot.look(3).total, 2);
        assert_eq!(hot.look(HOT_HALF_NANOS + 3).total, 1, "older ones count half");
        assert_eq!(hot.look(3 * HOT_HALF_NANOS).total, 0);
    }
}
