//! Counts the work of single steps on large collections, with the limits of the product.

use std::collections::BTreeSet;

use values::{Collection, Edit, Edits, Field, Kind, Large, Packed, decode, score_bytes};

const MILLION: usize = 1_000_000;
const SEED: u64 = 1;

fn apply(large: &mut Large, edits: &Edits) {
    let mut bytes = edits.bytes();
    while let Some(edit) = decode(large.kind(), &mut bytes).expect("valid edits") {
        large.apply(&edit);
    }
}

fn empty(kind: Kind) -> Large {
    Large::new(Packed::new(kind), kind, SEED)
}

fn member(i: usize) -> Vec<u8> {
    [&score_bytes((i / 100) as f64)[..], format!("member:{i:08}").as_bytes()].concat()
}

/// Frees a collection, and returns the number of steps.
fn free(mut large: Large) -> usize {
    let (mut steps, mut before) = (0, large.bytes());
    loop {
        let has_more = large.free_some(64);
        let freed = before - large.bytes();
        assert!(freed < 200_000, "a step freed {freed} bytes");
        (steps, before) = (steps + 1, large.bytes());
        if !has_more {
            return steps;
        }
    }
}

#[test]
fn a_list_of_ten_millions_is_cut_and_freed_in_parts() {
    let mut list = empty(Kind::List);
    let values: Vec<&[u8]> = (0..100_000).map(|i| &b"0123456789"[i % 10..][..1]).collect();
    let mut edits = Edits::new();
    edits.splice(u64::MAX >> 1, 0, values.iter().copied());
    (0..100).for_each(|_| apply(&mut list, &edits));
    assert_eq!(list.view().len(), 10 * MILLION);
    assert!(list.bytes() < 22 * MILLION, "{} bytes", list.bytes());
    let whole = list.clone();
    edits.clear();
    edits.cut(5, 9_999_989);
    apply(&mut list, &edits);
    assert_eq!(list.view().iter().collect::<Vec<_>>().concat(), b"01234456789");
    assert!(list.bytes() < 10_000, "{} bytes", list.bytes());
    assert_eq!(whole.view().get(7_654_321), Some(&b"1"[..]));
    assert!(free(whole) > 100);
}

#[test]
fn places_of_a_million_members_are_found_with_few_comparisons() {
    let mut sorted = empty(Kind::Sorted);
    // Steps of a prime visit all members, in no order.
    (0..MILLION).for_each(|i| sorted.apply(&Edit::Put(&member(i * 7_919 % MILLION))));
    let view = sorted.view();
    for place in (0..MILLION).step_by(99_991) {
        let (wanted, mut comparisons) = (member(place), 0);
        let count = view.count_while(|element| {
            comparisons += 1;
            element < wanted.as_slice()
        });
        assert_eq!((count, view.count_below(&wanted)), (place, place));
        assert_eq!(view.place_of(&wanted[8..]), Some(place));
        assert!(comparisons < 100, "{comparisons} comparisons");
    }
    let (mut visited, mut cursor, mut calls) = (BTreeSet::new(), 0, 0);
    loop {
        let before = visited.len();
        cursor = view.scan(cursor, 1000, &mut |element| _ = visited.insert(element));
        calls += 1;
        assert!(visited.len() - before <= 1010);
        if cursor == 0 {
            break;
        }
    }
    assert_eq!((visited.len(), calls), (MILLION, 1000));
    assert!(free(sorted) > 500);
}

#[test]
fn a_set_of_a_million_is_exported_in_parts_and_rebuilt_without_gaps() {
    let mut set = empty(Kind::Set);
    (0..MILLION).for_each(|i| set.apply(&Edit::Put(&member(i)[8..])));
    let (mut copy, mut edits, mut cursor, mut parts) = (empty(Kind::Set), Edits::new(), Some(0), 0);
    while let Some(from) = cursor {
        edits.clear();
        cursor = set.export(from, 65_536, &mut edits);
        assert!(edits.bytes().len() < 66_000);
        apply(&mut copy, &edits);
        parts += 1;
    }
    assert!((200..400).contains(&parts), "{parts} parts");
    assert_eq!(copy.view().len(), MILLION);
    assert!(copy.bytes() < set.bytes(), "parts in order fill the leaves");
    assert!(copy.bytes() < 19 * MILLION, "{} bytes", copy.bytes());
}

#[test]
fn up_to_128_elements_and_8_kib_stay_packed() {
    let is_packed = |kind, len: usize, size: usize| {
        let elements: Vec<Vec<u8>> = (0..len).map(|i| format!("{i:size$}").into_bytes()).collect();
        let elements: Vec<&[u8]> = elements.iter().map(Vec::as_slice).collect();
        matches!(Collection::from_elements(kind, &elements, SEED), Collection::Small(_))
    };
    for kind in [Kind::Set, Kind::Sorted] {
        assert!(is_packed(kind, 128, 63) && is_packed(kind, 20, 400) && is_packed(kind, 129, 14));
        assert!(!is_packed(kind, 128, 64) && !is_packed(kind, 129, 15));
    }
    assert!(is_packed(Kind::List, 128, 15) && !is_packed(Kind::List, 128, 16));
}

#[test]
fn a_result_that_is_built_in_bulk_has_full_leaves() {
    let members: Vec<Vec<u8>> = (0..100_000).map(|i| member(i * 7_919 % 100_000)).collect();
    let members: Vec<&[u8]> = members.iter().map(Vec::as_slice).collect();
    for (kind, trees) in [(Kind::Set, 1), (Kind::Sorted, 2)] {
        let Collection::Large(large) = Collection::from_elements(kind, &members, SEED) else {
            panic!("{kind:?} is packed")
        };
        assert_eq!(large.view().len(), members.len());
        assert!(large.bytes() < trees * 28 * members.len(), "{kind:?}: {} bytes", large.bytes());
    }
}

#[test]
fn the_index_of_deadlines_does_not_repeat_names() {
    let bytes = |deadline: Option<u64>| {
        let (mut hash, mut edits) = (empty(Kind::Hash), Edits::new());
        for i in 0..10_000 {
            edits.field(&Field { name: format!("{i:60}").as_bytes(), value: b"", deadline });
        }
        apply(&mut hash, &edits);
        hash.bytes() / 10_000
    };
    assert!(bytes(Some(1 << 41)) < bytes(None) + 35);
}

/// Memory beyond the bytes of the elements, in percent of them.
fn overhead(large: &Large) -> usize {
    large.bytes() * 100 / large.view().iter().map(<[u8]>::len).sum::<usize>() - 100
}

/// Sizes at and just above the allocator's size classes, and some between them.
const LONG_SIZES: [usize; 10] = [200, 256, 340, 512, 700, 1024, 1500, 2048, 3000, 4096];

#[test]
fn lists_of_long_elements_waste_little_memory() {
    let bytes = [7; 8192];
    for size in LONG_SIZES {
        for (at, batch, spread) in [(u64::MAX, 1, 1), (0, 1, 1), (u64::MAX, 100, 1), (0, 1, size)] {
            let (mut list, mut edits) = (empty(Kind::List), Edits::new());
            for i in 0..1000 / batch {
                let element = &bytes[..size + i * 7_919 % spread];
                edits.splice(at >> 1, 0, std::iter::repeat_n(element, batch));
            }
            apply(&mut list, &edits);
            let overhead = overhead(&list);
            assert!(overhead < 10, "{overhead} % for {size}+{spread} bytes, {batch} at {at}");
        }
    }
}

#[test]
fn sets_of_long_members_share_leaves() {
    for size in LONG_SIZES.into_iter().filter(|size| *size <= 1500) {
        let mut set = empty(Kind::Set);
        (0..2000).for_each(|i| set.apply(&Edit::Put(format!("{i:size$}").as_bytes())));
        assert!(overhead(&set) < 22, "{} % for {size} bytes", overhead(&set));
    }
}

#[test]
fn a_huge_element_is_replaced_by_a_slightly_shorter_one() {
    let (old, new) = (vec![1; MILLION], vec![2; 900_000]);
    let (mut list, mut edits) = (empty(Kind::List), Edits::new());
    edits.add(&old);
    edits.splice(0, 1, [new.as_slice()].into_iter());
    edits.add(b"last");
    apply(&mut list, &edits);
    assert!(list.view().iter().eq([new.as_slice(), b"last"]));
}
