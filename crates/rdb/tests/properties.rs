//! Any value is read as it was written; cut or changed payloads and files end in an error or in
//! another sound value, never in a panic.

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::{Just, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest};
use proptest::sample::Index;
use rdb::{
    Consumer, Crc64, Entry, Error, Field, Group, Pending, Reader, Stream, StreamId, Value, Writer,
    dump, dump_for, load, load_within,
};

fn text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        4 => vec(any::<u8>(), 0..20),
        2 => any::<i64>().prop_map(|number| number.to_string().into_bytes()),
        2 => any::<i16>().prop_map(|number| number.to_string().into_bytes()),
        1 => vec(Just(b'x'), 0..5000),
    ]
}

fn id() -> impl Strategy<Value = StreamId> {
    (any::<u64>(), 0..5u64).prop_map(|(ms, seq)| StreamId { ms, seq })
}

fn entries() -> impl Strategy<Value = Vec<Entry>> {
    let names = vec(prop_oneof![Just(b"name".to_vec()), text()], 1..3);
    let fields = names.prop_flat_map(|names| {
        let count = names.len();
        vec(text(), count).prop_map(move |values| names.iter().cloned().zip(values).collect())
    });
    btree_map(id(), fields, 0..30)
        .prop_map(|all| all.into_iter().map(|(id, fields)| Entry { id, fields }).collect())
}

/// A group whose pending entries belong to its consumers by turns.
fn group(name: Vec<u8>) -> impl Strategy<Value = Group> {
    let times = (any::<i64>(), 1..9u64).prop_map(|(ms, n)| (ms.unsigned_abs() >> 1, n));
    let parts = (id(), any::<Option<u32>>(), btree_map(id(), times, 0..9), btree_set(text(), 1..4));
    parts.prop_map(move |(last_id, read, pending, names)| {
        let pending: Vec<_> = pending
            .into_iter()
            .map(|(id, (delivered_ms, deliveries))| Pending { id, delivered_ms, deliveries })
            .collect();
        let count = names.len();
        let consumer = |(turn, name): (usize, Vec<u8>)| Consumer {
            name,
            seen_ms: 1_700_000_000_000 + turn as u64,
            active_ms: (turn > 0).then_some(turn as u64),
            pending: pending.iter().skip(turn).step_by(count).map(|pending| pending.id).collect(),
        };
        let consumers = names.into_iter().enumerate().map(consumer).collect();
        let entries_read = read.map(u64::from);
        Group { name: name.clone(), last_id, entries_read, pending, consumers }
    })
}

fn stream() -> impl Strategy<Value = Stream> {
    let groups = btree_set(text(), 0..3)
        .prop_flat_map(|names| names.into_iter().map(group).collect::<Vec<_>>());
    (entries(), groups, id(), any::<u32>()).prop_map(|(entries, groups, max_deleted_id, more)| {
        let ids = |entry: Option<&Entry>| entry.map(|entry| entry.id).unwrap_or_default();
        Stream {
            last_id: ids(entries.last()),
            first_id: ids(entries.first()),
            max_deleted_id,
            entries_added: entries.len() as u64 + u64::from(more),
            entries,
            groups,
            ..Stream::default()
        }
    })
}

fn value() -> impl Strategy<Value = Value> {
    let score = any::<f64>().prop_filter("scores are numbers", |score| !score.is_nan());
    let deadline = proptest::option::of(0..1u64 << 48);
    let layer = (1..1_u64 << 40, 1e-9..1.0, text()).prop_map(|(capacity, error_rate, bits)| {
        rdb::BloomLayer { capacity, error_rate, hashes: 7, items: capacity / 2, bits }
    });
    prop_oneof![
        text().prop_map(Value::String),
        text().prop_map(Value::Json),
        (0..4_u64, vec(layer, 1..4))
            .prop_map(|(expansion, layers)| Value::Bloom(rdb::Bloom { expansion, layers })),
        vec(text(), 1..50).prop_map(Value::List),
        btree_set(text(), 1..50).prop_map(|all| Value::Set(all.into_iter().collect())),
        btree_map(text(), score, 1..50).prop_map(|all| Value::Sorted(all.into_iter().collect())),
        btree_map(text(), (text(), deadline), 1..50).prop_map(|all| {
            let field = |(name, (value, deadline_ms))| Field { name, value, deadline_ms };
            Value::Hash(all.into_iter().map(field).collect())
        }),
        stream().prop_map(Value::Stream),
    ]
}

/// Gives a changed payload the checksum that fits.
fn seal(payload: &mut [u8]) {
    if let Some(at) = payload.len().checked_sub(8) {
        let sum = Crc64::of(&payload[..at]);
        payload[at..].copy_from_slice(&sum.to_le_bytes());
    }
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

    #[test]
    fn a_value_is_read_as_it_was_written(value in value()) {
        prop_assert_eq!(&load(&dump(&value)).unwrap(), &value);
        for version in [9, 10, 11, 12, 13, 80] {
            let Some(payload) = dump_for(&value, version) else { continue };
            let read = load(&payload).unwrap();
            if version > 10 || !matches!(value, Value::Stream(_)) {
                prop_assert_eq!(&read, &value, "version {}", version);
            }
        }
    }

    #[test]
    fn damage_is_found_or_harmless(
        value in value(),
        changes in vec((any::<Index>(), any::<u8>()), 1..4),
        cut in proptest::option::of(any::<Index>()),
        version in 9..13u16,
    ) {
        let mut payload = dump_for(&value, version).unwrap_or_else(|| dump(&value));
        let flipped = changes[0].0.index(payload.len());
        payload[flipped] ^= 1;
        prop_assert!(matches!(load(&payload), Err(Error::Checksum | Error::Version(_))));
        for (place, byte) in changes {
            let at = place.index(payload.len());
            payload[at] = byte;
        }
        if let Some(cut) = cut {
            payload.truncate(cut.index(payload.len()));
        }
        seal(&mut payload);
        if let Ok(value) = load_within(&payload, 1 << 24) {
            prop_assert_eq!(load(&dump(&value)).unwrap(), value);
        }
    }

    #[test]
    fn a_file_is_read_as_it_was_written(
        items in vec((0..3u64, text(), proptest::option::of(0..1u64 << 60), value()), 0..8),
        change in (any::<Index>(), any::<u8>()),
        cut in any::<Index>(),
    ) {
        let mut file = Writer::new(Vec::new(), 12).unwrap();
        for (database, key, deadline_ms, value) in &items {
            assert!(file.item(*database, key, *deadline_ms, value).unwrap());
        }
        let mut file = file.finish().unwrap();
        let mut reader = Reader::new(file.as_slice(), 1 << 30).unwrap();
        for (database, key, deadline_ms, value) in items {
            let item = reader.next_item().unwrap().unwrap();
            prop_assert_eq!((item.database, item.key), (database, key));
            prop_assert_eq!((item.deadline_ms, item.value.unwrap()), (deadline_ms, value));
        }
        prop_assert!(reader.next_item().unwrap().is_none());

        let whole = file.len();
        let at = change.0.index(whole);
        let changed = file[at] != change.1;
        file[at] = change.1;
        // Versions up to 4 have no checksum, and one of zeros is none.
        let summed = at > 8 && !file.ends_with(&[0; 8]);
        prop_assert!(!changed || !summed || !is_sound(&file));
        file.truncate(cut.index(whole));
        prop_assert!(!is_sound(&file));
    }
}

fn is_sound(file: &[u8]) -> bool {
    let Ok(mut reader) = Reader::new(file, 1 << 24) else { return false };
    loop {
        match reader.next_item() {
            Ok(Some(_)) => {}
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}
