//! Compares the memory that an index reports with a counting allocator.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use fastrand::Rng;
use search::{Content, Error, Index, IndexCursor};
use values::Compactor;

use crate::documents::Schema;
use crate::node::{GROUPS, Hash, Node, Stored, define};

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
    static PEAK: Cell<usize> = const { Cell::new(0) };
    static FREED: Cell<usize> = const { Cell::new(0) };
}

/// Counts the memory of each thread, in the units of 16 bytes that allocators hand out.
struct Counting;

// SAFETY: it passes every call on to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get().wrapping_add(layout.size().next_multiple_of(16)));
        if ALLOCATED.get().wrapping_sub(PEAK.get()).cast_signed() > 0 {
            PEAK.set(ALLOCATED.get());
        }
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.set(ALLOCATED.get().wrapping_sub(layout.size().next_multiple_of(16)));
        FREED.set(FREED.get() + layout.size().next_multiple_of(16));
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The most memory that some work has taken at once.
fn peak_bytes(work: impl FnOnce()) -> usize {
    let before = ALLOCATED.get();
    PEAK.set(before);
    work();
    PEAK.get().wrapping_sub(before)
}

#[test]
fn bytes_equal_the_allocations_and_fall_with_removals() {
    for seed in [4, 7] {
        let (mut rng, schema) = (Rng::with_seed(seed as u64), Schema::new(seed));
        let definition = define(&schema.options());
        let mut keys: Vec<u16> = (0..3000).collect();
        let before = ALLOCATED.get();
        let check = |it: &Index| assert_eq!(it.bytes(), ALLOCATED.get().wrapping_sub(before));
        let mut index = Index::new(definition);
        for (version, key) in keys.iter().chain(&keys[..1000]).enumerate() {
            check(&index);
            let value = schema.encode(&schema.document(&mut rng, version));
            index.put(&key.to_be_bytes(), key % GROUPS, None, value.content());
        }
        let full = index.bytes();
        rng.shuffle(&mut keys);
        for key in &keys[..2400] {
            index.remove(&key.to_be_bytes());
            check(&index);
        }
        assert!(index.bytes() < full * 6 / 10, "{} of {full} are left", index.bytes());
        (0..GROUPS).for_each(|group| index.clear_group(group));
        assert!(index.sweep(), "one step removes only a part");
        while index.sweep() {
            check(&index);
        }
        check(&index);
        assert_eq!(index.bytes(), 0);
    }
}

#[test]
fn compaction_moves_every_allocation_and_leaves_about_the_size_of_a_new_index() {
    for (seed, kept_percent) in [(4, 5), (7, 50)] {
        let (mut rng, schema) = (Rng::with_seed(seed as u64), Schema::new(seed));
        let [mut index, mut fresh] = [(); 2].map(|()| Index::new(define(&schema.options())));
        let mut removed = Vec::new();
        for key in 0..8000_u16 {
            let value = schema.encode(&schema.document(&mut rng, 0));
            index.put(&key.to_be_bytes(), 0, None, value.content());
            match rng.u8(..100) < kept_percent {
                true => _ = fresh.put(&key.to_be_bytes(), 0, None, value.content()),
                false => removed.push(key),
            }
        }
        removed.iter().for_each(|key| index.remove(&key.to_be_bytes()));
        let (before, other) = (index.bytes(), ALLOCATED.get().wrapping_sub(index.bytes()));
        let (mut cursor, mut freed, mut steps) = (IndexCursor::default(), 0, 0);
        loop {
            let (mut compactor, freed_before) = (Compactor::moving_everything(), FREED.get());
            let flow = index.compact(&mut cursor, &mut compactor);
            (freed, steps) = (freed + FREED.get() - freed_before, steps + 1);
            drop(compactor);
            assert_eq!(index.bytes(), ALLOCATED.get().wrapping_sub(other));
            if flow.is_continue() {
                break;
            }
        }
        assert!(freed == before && steps > 1, "{freed} of {before} bytes in {steps} steps");
        let (after, fresh) = (index.bytes(), fresh.bytes());
        assert!(after < fresh * 115 / 100, "{before}, then {after} instead of {fresh} bytes");
    }
}

#[test]
fn the_signs_of_vectors_are_counted_moved_and_freed() {
    let definition = define("ON JSON SCHEMA $.v VECTOR HNSW 6 TYPE INT8 DIM 70 DISTANCE_METRIC L2");
    let before = ALLOCATED.get();
    let check = |it: &Index| assert_eq!(it.bytes(), ALLOCATED.get().wrapping_sub(before));
    let mut index = Index::new(definition.clone());
    for key in 0..1500_u16 {
        let text = format!(r#"{{"v":{:?}}}"#, [key % 100; 70]).replace(' ', "");
        assert!(index.put(&key.to_be_bytes(), 0, None, Content::Json(text.as_bytes())).is_none());
    }
    check(&index);
    let (bytes, freed_before, mut cursor) = (index.bytes(), FREED.get(), IndexCursor::default());
    while index.compact(&mut cursor, &mut Compactor::moving_everything()).is_break() {}
    assert!(FREED.get() - freed_before >= bytes);
    for key in 0..1500_u16 {
        index.remove(&key.to_be_bytes());
        check(&index);
    }
    assert_eq!(index.bytes(), 0);
}

#[test]
fn typical_record_is_small_and_near_the_estimate() {
    const COUNT: usize = 6000;
    let fields = "$.id TAG $.city TAG $.kind TAG $.age NUMERIC $.time NUMERIC $.text TEXT";
    let mut index = Index::new(define(&format!("ON JSON SCHEMA {fields}")));
    let (mut rng, mut estimate) = (Rng::with_seed(1), 0);
    for id in 0..COUNT {
        let text = [(); 12].map(|()| format!("word{}", rng.u16(..1000))).join(" ");
        let (key, city) = (format!("user:{id}"), id % 50);
        let value = format!(
            r#"{{"id":"u{id}","city":"c{city}","kind":"a","age":7,"time":{id},"text":"{text}"}}"#
        );
        estimate += index.estimate(key.len(), value.len());
        index.put(key.as_bytes(), 0, None, Content::Json(value.as_bytes()));
    }
    println!("{} bytes per document", index.bytes() / COUNT);
    assert!(index.bytes() < 450 * COUNT);
    assert!((index.bytes()..2 * index.bytes()).contains(&estimate), "{}", estimate / COUNT);
}

#[test]
fn indexing_a_large_document_stays_within_the_estimates() {
    const MIB: usize = 1 << 20;
    let ids = Vec::from_iter((0..90_000).map(|id| format!("{id:07}"))).join(" ");
    let vector = "$.v VECTOR FLAT 6 TYPE INT8 DIM 500 DISTANCE_METRIC L2";
    let vectors = format!("[{}]", vec![format!("{:?}", [1; 500]); 1000].join(",")).replace(' ', "");
    let cases = [
        ("$.v TEXT NOSTEM", format!("\"{ids}\"")),
        ("$.v TEXT", format!("\"{}\"", "Word".repeat(MIB))),
        ("$.v AS a TEXT $.v AS b TAG", format!("\"{}\"", "Wörd".repeat(MIB))),
        (vector, vectors),
    ];
    for (fields, value) in cases {
        let mut index = Index::new(define(&format!("ON JSON SCHEMA {fields}")));
        let text = format!(r#"{{"v":{value}}}"#);
        let reserved = index.estimate(1, text.len()) + index.excess_estimate(text.len());
        let peak = peak_bytes(|| _ = index.put(b"k", 0, None, Content::Json(text.as_bytes())));
        assert!(index.valid_bytes() > 0, "{fields}");
        assert!(peak < reserved + MIB / 4, "{fields}: {peak} instead of {reserved} bytes");
        let copies = peak as f64 / (text.len() * fields.matches('$').count()) as f64;
        assert!(fields.contains("NOSTEM") || copies < 1.1, "{fields}: {copies} copies per field");
    }
}

#[test]
fn the_values_of_a_huge_array_are_not_collected() {
    let mut index = Index::new(define("ON JSON SCHEMA $.v NUMERIC"));
    let text = format!(r#"{{"v":[{}1]}}"#, "1,".repeat(1_000_000));
    let peak = peak_bytes(|| _ = index.put(b"k", 0, None, Content::Json(text.as_bytes())));
    assert!(index.valid_bytes() == 0 && peak < 5 << 20, "{peak} bytes");
}

#[test]
fn a_document_that_does_not_fit_into_the_results_is_not_copied() {
    let large = "x".repeat(2 << 20);
    let hash = Stored::Hash(Hash(vec![("v", large.clone().into_bytes())]));
    let json = Stored::Json(format!(r#"{{"v":"{large}"}}"#));
    for (schema, value) in [("SCHEMA v TEXT", hash), ("ON JSON SCHEMA $.v AS v TEXT", json)] {
        let mut node = Node::new(schema);
        node.put("key", 0, None, value);
        node.bytes_max = 1 << 20;
        for options in ["", "RETURN 1 v", "NOCONTENT SORTBY v"] {
            let search =
                || assert_eq!(node.search("*", options, b"", |_| {}), Err(Error::OutOfMemory));
            let peak = peak_bytes(search);
            assert!(peak < 1 << 20, "{schema}, {options}: {peak} bytes");
        }
        assert_eq!(node.search("*", "NOCONTENT", b"", |_| {}).expect("keys"), ["1", "key"]);
    }
}
