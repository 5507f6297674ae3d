//! Streams against a simple model.

use super::{Counters, Delivery, Id, Keep, NewFields, Stream, group};
use crate::{Compactor, Edit, Edits, Kind, decode};
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::{collection, option, proptest};
use std::collections::BTreeMap;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// A stream as maps.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    entries: BTreeMap<Id, Pairs>,
    counters: Counters,
    groups: BTreeMap<Vec<u8>, ModelGroup>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct ModelGroup {
    last: Id,
    read: Option<u64>,
    consumers: BTreeMap<Vec<u8>, (u64, Option<u64>)>,
    /// Consumer, time, count.
    pending: BTreeMap<Id, (Vec<u8>, u64, u64)>,
}

#[derive(Clone, Debug)]
enum Op {
    Add { ms: u64, seq: u64, pairs: Pairs, apart: bool },
    Delete(Vec<usize>),
    Trim(u64),
    Counters { ahead: u64, deleted: usize, added: u64 },
    Group { name: u8, last: Id, read: Option<u64> },
    DropGroup(u8),
    Consumer { group: u8, name: u8, seen: u64, active: Option<u64> },
    DropConsumer { group: u8, name: u8 },
    Deliver { group: u8, consumer: u8, deliveries: Vec<(usize, u64, u64)> },
    Acknowledge { group: u8, ids: Vec<usize> },
    Clone,
}

fn pairs() -> impl Strategy<Value = Pairs> {
    let name = prop_oneof![3 => Just(b"name".to_vec()), 1 => collection::vec(0..4u8, 0..3)];
    collection::vec((name, collection::vec(any::<u8>(), 0..40)), 1..4)
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let place = || 0..40usize;
    let name = || 0..4u8;
    let op = prop_oneof![
        12 => (0..3u64, 0..3u64, pairs(), any::<u8>())
            .prop_map(|(ms, seq, pairs, n)| Op::Add { ms, seq, pairs, apart: n < 60 }),
        3 => collection::vec(place(), 0..4).prop_map(Op::Delete),
        1 => (0..9u64).prop_map(Op::Trim),
        1 => (0..3u64, place(), 0..99u64)
            .prop_map(|(ahead, deleted, added)| Op::Counters { ahead, deleted, added }),
        2 => (name(), 0..99u64, option::of(0..99u64))
            .prop_map(|(name, ms, read)| Op::Group { name, last: Id::new(ms, 0), read }),
        1 => name().prop_map(Op::DropGroup),
        3 => (name(), name(), any::<u64>(), option::of(0..99u64))
            .prop_map(|(group, name, seen, active)| Op::Consumer { group, name, seen, active }),
        1 => (name(), name()).prop_map(|(group, name)| Op::DropConsumer { group, name }),
        6 => (name(), name(), collection::vec((place(), any::<u64>(), 0..99u64), 0..9))
            .prop_map(|(group, consumer, deliveries)| Op::Deliver { group, consumer, deliveries }),
        2 => (name(), collection::vec(place(), 0..4))
            .prop_map(|(group, ids)| Op::Acknowledge { group, ids }),
        1 => Just(Op::Clone),
    ];
    collection::vec(op, 0..200)
}

/// IDs that the operations mean by places: of entries, and one that never was.
fn id_at(model: &Model, place: usize) -> Id {
    model.entries.keys().nth(place).copied().unwrap_or(Id::new(place as u64, 77))
}

impl Model {
    /// Applies an operation and encodes it.
    fn apply(&mut self, op: &Op, edits: &mut Edits) {
        match op {
            Op::Add { ms, seq, pairs, apart } => self.add((*ms, *seq), pairs, *apart, edits),
            Op::Delete(places) => {
                let ids: Vec<Id> = places.iter().map(|place| id_at(self, *place)).collect();
                edits.delete_entries(&ids);
                for id in ids.iter().filter(|id| self.entries.remove(id).is_some()) {
                    self.counters.deleted = self.counters.deleted.max(*id);
                }
            }
            Op::Trim(count) => {
                let keep = self.entries.len().saturating_sub(*count as usize);
                edits.trim(keep as u64);
                (0..*count).for_each(|_| _ = self.entries.pop_first());
            }
            Op::Counters { ahead, deleted, added } => {
                let Id { ms, seq } = self.counters.last;
                let last = Id::new(ms + ahead, seq);
                let deleted = id_at(self, *deleted);
                self.counters = Counters { last, deleted, added: *added };
                edits.counters(&self.counters);
            }
            _ => self.apply_to_group(op, edits),
        }
    }

    fn add(&mut self, (ms, seq): (u64, u64), pairs: &Pairs, apart: bool, edits: &mut Edits) {
        let last = self.counters.last;
        let id = Id::new(last.ms + ms, if ms == 0 { last.seq + seq } else { seq });
        let mut fields = NewFields::default();
        pairs.iter().for_each(|(name, value)| fields.push(name, value));
        edits.entry(id, &fields.as_fields(), apart);
        if id > last {
            self.entries.insert(id, pairs.clone());
            self.counters.last = id;
            self.counters.added += 1;
        }
    }

    fn apply_to_group(&mut self, op: &Op, edits: &mut Edits) {
        let model = self.clone();
        let group = |name: u8| vec![b'g', name];
        match op {
            Op::Group { name, last, read } => {
                edits.group(&group(*name), *last, *read);
                let group = self.groups.entry(group(*name)).or_default();
                (group.last, group.read) = (*last, *read);
            }
            Op::DropGroup(name) => {
                edits.drop_group(&group(*name));
                self.groups.remove(&group(*name));
            }
            Op::Consumer { group: name, name: consumer, seen, active } => {
                edits.consumer(&group(*name), &[*consumer], *seen, *active);
                if let Some(group) = self.groups.get_mut(&group(*name)) {
                    group.consumers.insert(vec![*consumer], (*seen, *active));
                }
            }
            Op::DropConsumer { group: name, name: consumer } => {
                edits.drop_consumer(&group(*name), &[*consumer]);
                if let Some(group) = self.groups.get_mut(&group(*name)) {
                    group.consumers.remove(&vec![*consumer]);
                    group.pending.retain(|_, (owner, ..)| *owner != [*consumer]);
                }
            }
            Op::Deliver { group: name, consumer, deliveries } => {
                let list = deliveries.iter().map(|(place, time, count)| Delivery {
                    id: id_at(&model, *place),
                    time: *time,
                    count: *count,
                });
                edits.deliver(&group(*name), &[*consumer], list.clone());
                if let Some(group) = self.groups.get_mut(&group(*name))
                    && group.consumers.contains_key(&vec![*consumer])
                {
                    let list = list.map(|one| (one.id, (vec![*consumer], one.time, one.count)));
                    group.pending.extend(list);
                }
            }
            Op::Acknowledge { group: name, ids } => {
                let ids: Vec<Id> = ids.iter().map(|place| id_at(&model, *place)).collect();
                edits.acknowledge(&group(*name), &ids);
                if let Some(group) = self.groups.get_mut(&group(*name)) {
                    group.pending.retain(|id, _| !ids.contains(id));
                }
            }
            _ => {}
        }
    }
}

fn apply(stream: &mut Stream, edits: &Edits) {
    let mut rest = edits.bytes();
    while let Some(edit) = decode(Kind::Stream, &mut rest).expect("our own edits") {
        let Edit::Stream(change) = edit else { panic!("a change of a stream") };
        stream.apply(change);
    }
}

fn contents(stream: &Stream) -> Model {
    let pairs = |(name, value): (&[u8], &[u8])| (name.to_vec(), value.to_vec());
    let entries = stream.range(Id::MIN, Id::MAX);
    let groups = stream.groups().map(|(name, group)| {
        let consumers = group.consumers();
        let pending = group.pending_from(Id::MIN);
        let contents = ModelGroup {
            last: group.last(),
            read: group.read(),
            consumers: consumers.map(|one| (one.name().to_vec(), (one.seen, one.active))).collect(),
            pending: pending
                .map(|(one, owner)| (one.id, (owner.name().to_vec(), one.time, one.count)))
                .collect(),
        };
        (name.to_vec(), contents)
    });
    Model {
        entries: entries.map(|one| (one.id, one.fields.iter().map(pairs).collect())).collect(),
        counters: *stream.counters(),
        groups: groups.collect(),
    }
}

/// What must hold for every stream, whatever it was made of.
fn check(stream: &Stream) {
    let blocks: usize = stream.blocks.iter().map(|(_, block)| block.bytes()).sum();
    let groups = stream.groups.iter().map(|(name, group)| group.bytes() + group::name_bytes(name));
    assert_eq!(stream.bytes, blocks + groups.sum::<usize>());
    let entries = stream.range(Id::MIN, Id::MAX);
    assert_eq!(stream.len(), entries.count() as u64);
    assert!(stream.last_id().is_none_or(|id| id <= stream.counters().last));
    for (_, group) in stream.groups() {
        let consumers = group.consumers().map(|consumer| {
            let pending = group.pending_of(consumer.name(), Id::MIN).count() as u64;
            assert_eq!(consumer.pending, pending);
            pending
        });
        assert_eq!(consumers.sum::<u64>(), group.pending_len() as u64);
    }
}

fn check_ranges(stream: &Stream, model: &Model, from: Id, to: Id) {
    let expected: Vec<Id> =
        model.entries.keys().filter(|id| (from..=to).contains(id)).copied().collect();
    assert!(stream.range(from, to).map(|entry| entry.id).eq(expected.iter().copied()));
    assert!(stream.range_back(from, to).map(|entry| entry.id).eq(expected.into_iter().rev()));
    let count = stream.range(from, to).count() as u64;
    assert_eq!((stream.count(from, to, 5), stream.count(from, to, 999)), (count.min(5), count));
    assert_eq!(stream.get(from).is_some(), model.entries.contains_key(&from));
    assert_eq!(stream.first_id(), model.entries.keys().next().copied());
    assert_eq!(stream.last_id(), model.entries.keys().next_back().copied());
    let before = model.entries.keys().filter(|id| **id < from).count() as u64;
    assert_eq!(stream.excess(Keep::From(from), None), before);
    assert!(stream.excess(Keep::From(from), Some(0)) <= before);
    let newest = stream.len().saturating_sub(to.seq);
    assert_eq!(stream.excess(Keep::Newest(to.seq), None), newest);
    assert!(stream.excess(Keep::Newest(to.seq), Some(3)) <= newest.min(3));
}

/// A stream that is made of the exported parts of another.
fn copy(stream: &Stream, bytes: usize) -> Stream {
    let (mut copy, mut cursor) = (Stream::new(), Some(0));
    while let Some(at) = cursor {
        let mut edits = Edits::new();
        cursor = stream.export(at, bytes, &mut edits);
        assert!(cursor.is_none_or(|next| next > at));
        apply(&mut copy, &edits);
    }
    copy
}

fn description(stream: &Stream) -> Vec<Vec<u8>> {
    let mut parts = Vec::new();
    stream.describe(&mut |part| parts.push(part.to_vec()));
    parts
}

fn free(mut stream: Stream) {
    let parts =
        stream.blocks.len() + stream.groups().map(|(_, group)| group.parts()).sum::<usize>();
    let steps = (0..=parts * 4 + 2).take_while(|_| stream.free_some(1)).count();
    assert!(steps <= parts * 4 + 1 && stream.is_empty() && stream.bytes == 0);
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

    #[test]
    fn equals_a_model(
        ops in ops(),
        ids in collection::vec((0..99u64, 0..9u64), 2),
        part in 0..999usize,
    ) {
        let (mut stream, mut model) = (Stream::new(), Model::default());
        let mut clones = Vec::new();
        for op in &ops {
            let mut edits = Edits::new();
            model.apply(op, &mut edits);
            apply(&mut stream, &edits);
            if let Op::Clone = op {
                clones.push((stream.clone(), model.clone()));
            } else if model.entries.len() % 8 == 0 {
                Compactor::move_all(|from, compactor| stream.compact(from, compactor));
            }
        }
        clones.push((stream, model));
        let (from, to) = (Id::new(ids[0].0, ids[0].1), Id::new(ids[1].0, ids[1].1));
        for (stream, model) in &clones {
            check(stream);
            assert_eq!(&contents(stream), model);
            check_ranges(stream, model, from, to);
        }
        let (stream, model) = clones.last().unwrap();
        let copy = copy(stream, part);
        check(&copy);
        assert_eq!(&contents(&copy), model);
        assert_eq!(copy.blocks_len(), stream.blocks_len());
        assert_eq!(description(&copy), description(stream));
        free(copy);
        clones.into_iter().for_each(|(stream, _)| free(stream));
    }

    #[test]
    fn takes_any_bytes(
        ops in ops(),
        changes in collection::vec((any::<usize>(), any::<u8>()), 1..9),
    ) {
        let (mut model, mut edits) = (Model::default(), Edits::new());
        ops.iter().for_each(|op| model.apply(op, &mut edits));
        let mut bytes = edits.bytes().to_vec();
        for (at, byte) in changes {
            let at = at % bytes.len().max(1);
            bytes.get_mut(at).into_iter().for_each(|b| *b = byte);
        }
        let (mut stream, mut rest) = (Stream::new(), bytes.as_slice());
        while let Ok(Some(edit)) = decode(Kind::Stream, &mut rest) {
            if let Edit::Stream(change) = edit {
                stream.apply(change);
            }
        }
        check(&stream);
        check(&copy(&stream, 100));
    }
}

fn stream_of(ids: impl Iterator<Item = u64>) -> Stream {
    let (mut stream, mut edits) = (Stream::new(), Edits::new());
    let mut fields = NewFields::default();
    fields.push(b"a long name of a field that all entries have", b"value");
    ids.for_each(|ms| edits.entry(Id::new(ms, 0), &fields.as_fields(), false));
    apply(&mut stream, &edits);
    stream
}

#[test]
fn entries_share_their_names() {
    let stream = stream_of(1..=10_000);
    assert_eq!((stream.len(), stream.blocks_len()), (10_000, 100));
    let per_entry = stream.bytes() as f64 / 10_000.0;
    assert!(per_entry < 14.0, "{per_entry} bytes an entry");
}

#[test]
fn approximate_trimming_removes_whole_blocks() {
    let stream = stream_of(1..=1000);
    assert_eq!(stream.excess(Keep::Newest(555), Some(0)), 400);
    assert_eq!(stream.excess(Keep::Newest(555), Some(250)), 200);
    assert_eq!(stream.excess(Keep::Newest(555), Some(99)), 0);
    assert_eq!(stream.excess(Keep::From(Id::new(301, 0)), Some(0)), 300);
    assert_eq!(stream.excess(Keep::From(Id::new(300, 0)), Some(0)), 200);
    assert_eq!(stream.excess(Keep::Newest(2000), None), 0);
}

#[test]
fn lag_is_known_unless_entries_are_missing() {
    let mut stream = stream_of(1..=5);
    let mut edits = Edits::new();
    edits.group(b"start", Id::MIN, None);
    edits.group(b"middle", Id::new(3, 0), None);
    edits.group(b"counted", Id::new(3, 0), Some(3));
    edits.group(b"end", Id::new(5, 0), None);
    apply(&mut stream, &edits);
    let lag = |stream: &Stream, name: &str| stream.lag(stream.group(name.as_bytes()).unwrap());
    let lags = |stream: &Stream| ["start", "middle", "counted", "end"].map(|one| lag(stream, one));
    assert_eq!(lags(&stream), [Some(5), None, Some(2), Some(0)]);
    let mut edits = Edits::new();
    edits.delete_entries(&[Id::new(2, 0)]);
    apply(&mut stream, &edits);
    assert_eq!(lags(&stream), [None, None, Some(2), Some(0)]);
    assert_eq!(stream.read_after((Id::new(3, 0), Some(3)), Id::new(4, 0)), Some(4));
    assert_eq!(stream.read_after((Id::MIN, Some(0)), Id::new(1, 0)), None);
    let mut edits = Edits::new();
    edits.delete_entries(&[Id::new(4, 0)]);
    apply(&mut stream, &edits);
    assert_eq!(lags(&stream), [None, None, None, Some(0)]);
}

#[test]
fn ids_end_with_the_largest() {
    let mut stream = stream_of(1..=5);
    assert_eq!(stream.next_id(9), Some(Id::new(9, 0)));
    assert_eq!(stream.next_id(4), Some(Id::new(5, 1)));
    let (mut edits, mut fields) = (Edits::new(), NewFields::default());
    fields.push(b"a", b"1");
    edits.entry(Id::MAX, &fields.as_fields(), false);
    edits.entry(Id::MAX, &fields.as_fields(), false);
    apply(&mut stream, &edits);
    assert_eq!((stream.len(), stream.next_id(9)), (6, None));
    assert_eq!(stream.range_back(Id::MIN, Id::MAX).next().map(|entry| entry.id), Some(Id::MAX));
    assert_eq!((Id::MAX.next(), Id::MIN.previous()), (None, None));
    assert_eq!(Id::new(1, 0).previous(), Some(Id::new(0, u64::MAX)));
}

#[test]
fn compaction_reaches_entries_and_groups() {
    let (mut stream, mut edits) = (stream_of(1..3000), Edits::new());
    for name in (0..9_u8).map(|i| [i]) {
        edits.group(&name, Id::MIN, None);
        edits.consumer(&name, b"consumer", 0, None);
        let pending = (1..200).map(|ms| Delivery { id: Id::new(ms, 0), time: 0, count: 1 });
        edits.deliver(&name, b"consumer", pending);
    }
    apply(&mut stream, &edits);
    let (bytes, before) = (stream.bytes(), description(&stream));
    let moved = Compactor::move_all(|from, compactor| stream.compact(from, compactor));
    assert!((bytes * 9 / 10..bytes * 5 / 4).contains(&moved), "{moved} of {bytes} bytes");
    assert_eq!((stream.bytes(), description(&stream)), (bytes, before));
}
