//! Draws the units of the model test from a seed.

use super::LIMIT;
use super::data::{Element, Key, Keyspace, Kind, Value};
use super::unit::{Form, Op, Unit};
use testkit::Rng;

const TAGS: f64 = 400.0;
/// Keys of each type under one tag that units choose from.
const KEYS_PER_KIND: u64 = 3;
const KINDS: [Kind; 7] =
    [Kind::String, Kind::Bitmap, Kind::List, Kind::Set, Kind::SortedSet, Kind::Hash, Kind::Stream];
/// The largest value, and the most that one unit writes.
const VALUE_BYTES_MAX: u64 = LIMIT / 3;
/// The most that a transaction writes. Its queue must fit into half of the client buffers.
const QUEUED_BYTES_MAX: u64 = LIMIT / 5;
/// The size of a queued command with many elements, which takes client buffers while it arrives.
const QUEUED_BATCH_BYTES_MAX: u64 = LIMIT / 32;
/// The most that a command in a script or transaction stores beyond its arguments. Those of one
/// unit together stay within the headroom.
const COPIED_BYTES_MAX: u64 = LIMIT / 8;
/// The largest element that a command names in order to remove it.
const REMOVED_BYTES_MAX: u64 = LIMIT / 128;
const SCRIPT_HEADERS: [&str; 3] = ["", "", "#!lua\n"];

pub(super) struct Workload {
    random: Rng,
    last_id: u64,
    /// Bytes that the current unit may still write.
    budget: u64,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Workload {
        Workload { random: Rng::with_seed(seed), last_id: 0, budget: 0 }
    }

    pub(super) fn next(&mut self, data: &Keyspace) -> Unit {
        let form = match self.random.u64(..20) {
            0 => return self.filler(),
            1..=5 => Form::Transaction,
            6..=10 if cfg!(feature = "scripts") => Form::Script(self.pick(&SCRIPT_HEADERS)),
            _ => Form::Command,
        };
        self.budget = if form == Form::Transaction { QUEUED_BYTES_MAX } else { VALUE_BYTES_MAX };
        let tag = (TAGS * self.random.f64().powi(3)) as u64;
        let count = if form == Form::Command { 1 } else { 2 + self.random.u64(..4) };
        let same_tag = data.range(first_key(tag)..first_key(tag + 1));
        let named = same_tag.filter(|(key, _)| key.index < KEYS_PER_KIND);
        let mut data: Keyspace = named.map(|(key, value)| (*key, value.clone())).collect();
        let mut ops = Vec::new();
        for _ in 0..count {
            let op = self.op(tag, form, &data);
            op.apply(&mut data);
            if let (Op::Add(key, _), true) = (&op, form != Form::Command && self.chance(70)) {
                ops.extend([op.clone(), Op::Expire(*key)]);
            } else {
                ops.push(op);
            }
        }
        Unit { form, ops }
    }

    /// Writes many new strings that no other unit uses.
    pub(super) fn filler(&mut self) -> Unit {
        let (tag, len) = (self.random.u64(..100_000), self.between(100, 8000));
        let pairs = (0..40).map(|_| {
            let element = self.element(len);
            (Key { tag, kind: Kind::String, index: KEYS_PER_KIND + element.id }, element)
        });
        let pairs = pairs.collect();
        Unit { form: Form::Command, ops: vec![Op::Set { pairs, has_ttl: self.chance(80) }] }
    }

    fn op(&mut self, tag: u64, form: Form, data: &Keyspace) -> Op {
        let (kind, index) = (self.pick(&KINDS), self.random.u64(..KEYS_PER_KIND));
        let key = Key { tag, kind, index };
        let to = Key { index: (index + 1) % KEYS_PER_KIND, ..key };
        let [stored, stored_to] =
            [key, to].map(|key| data.get(&key).map_or(0, Value::bytes) * kind.copies());
        let copied_max = if form == Form::Command { VALUE_BYTES_MAX } else { COPIED_BYTES_MAX };
        let may_copy = stored > 0 && stored + stored_to <= copied_max;
        match (self.random.u64(..100), kind) {
            (0..8, _) => Op::Delete(key),
            (8..14, _) => Op::Expire(key),
            (14..19, _) if may_copy => Op::Copy { from: key, to },
            // RENAME fails if its key was evicted, and would stop a script.
            (19..24, _) if form == Form::Command => Op::Rename { from: key, to },
            (24..40, Kind::List) if may_copy => Op::ListMove { from: key, to },
            (24..34, Kind::Set) if may_copy => Op::SetUnion { from: key, to },
            (24..75, Kind::String) => {
                let keys = [key, to].into_iter().take(1 + usize::from(self.chance(30)));
                let pairs = keys.map(|key| (key, self.elements(1, VALUE_BYTES_MAX)[0])).collect();
                Op::Set { pairs, has_ttl: self.chance(70) }
            }
            (_, Kind::Bitmap) => Op::Add(key, vec![self.element(1)]),
            (40..52, _) if stored > 0 && data[&key].elements[0].len <= REMOVED_BYTES_MAX => {
                Op::Remove(key, data[&key].elements[0])
            }
            _ if stored >= VALUE_BYTES_MAX => Op::Delete(key),
            (_, Kind::String | Kind::Stream) => {
                Op::Add(key, self.elements(1, VALUE_BYTES_MAX - stored))
            }
            _ => {
                let count = if self.chance(60) { 1 } else { self.between(2, 200) };
                let form_max = match form {
                    Form::Script(_) if kind.copies() > 1 => COPIED_BYTES_MAX,
                    Form::Transaction if count > 1 => QUEUED_BATCH_BYTES_MAX,
                    _ => VALUE_BYTES_MAX,
                };
                let bytes_max = (VALUE_BYTES_MAX - stored) / kind.copies();
                Op::Add(key, self.elements(count, bytes_max.min(form_max)))
            }
        }
    }

    /// New elements of one size, with about `bytes_max` or less in all.
    fn elements(&mut self, count: u64, bytes_max: u64) -> Vec<Element> {
        let bytes = match self.random.u64(..1000) {
            0..450 => self.between(1, 200),
            450..850 => self.between(200, 16 << 10),
            850..980 => self.between(16 << 10, 256 << 10),
            980..994 => self.between(256 << 10, 2 << 20),
            994..998 => self.between(2 << 20, VALUE_BYTES_MAX),
            _ => VALUE_BYTES_MAX,
        };
        let bytes = bytes.min(bytes_max).min(self.budget);
        self.budget -= bytes;
        (0..count).map(|_| self.element(bytes / count)).collect()
    }

    fn element(&mut self, len: u64) -> Element {
        self.last_id += 1;
        // The text begins with the ID and a colon.
        Element { id: self.last_id, len: len.max(u64::from(self.last_id.ilog10()) + 2) }
    }

    /// A number whose logarithm is uniformly distributed.
    fn between(&mut self, low: u64, high: u64) -> u64 {
        (low as f64 * (high as f64 / low as f64).powf(self.random.f64())) as u64
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.u64(..100) < percent
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.usize(..choices.len())]
    }
}

fn first_key(tag: u64) -> Key {
    Key { tag, kind: Kind::String, index: 0 }
}
