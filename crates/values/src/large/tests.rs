//! Compares large collections with simple ones. Leaves have 64 bytes here, and chunks 4 entries.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{Form, Large};
use crate::element::put_field;
use crate::run::take_bytes;
use crate::{
    Collection, Compactor, Edit, Edits, Field, Hint, Kind, Packed, View, decode, edit_run, field,
    member, score_bytes,
};

const SEED: u64 = 7;

fn empty(kind: Kind) -> Large {
    Large::new(Packed::new(kind), kind, SEED)
}

fn apply(large: &mut Large, edits: &Edits) {
    let mut bytes = edits.bytes();
    while let Some(edit) = decode(large.kind(), &mut bytes).expect("valid edits") {
        // About half of the edits get a hint.
        let mut searched = Edits::new();
        match edit {
            _ if large.view().len().is_multiple_of(2) => None,
            Edit::Put(element) => searched.find(large.view(), &name(large.kind(), element)),
            Edit::Drop(name) => searched.find(large.view(), name),
            Edit::Splice { .. } | Edit::Stream(_) | Edit::Text(_) => None,
        };
        large.apply_with(&edit, *searched.hint());
    }
}

fn elements(view: View<'_>) -> Vec<Vec<u8>> {
    view.iter().map(<[u8]>::to_vec).collect()
}

fn name(kind: Kind, element: &[u8]) -> Vec<u8> {
    match kind {
        Kind::Sorted => member(element).name.to_vec(),
        Kind::Hash => field(element).name.to_vec(),
        Kind::List | Kind::Set | Kind::Stream | Kind::Json | Kind::Bloom => element.to_vec(),
    }
}

/// A change in terms that fit each type.
#[derive(Clone, Debug)]
enum Step {
    Put { name: u16, value: u8, long: bool },
    Drop { name: u16 },
    Splice { at: u16, remove: u16, add: u8 },
}

fn steps(splices: u32) -> impl Strategy<Value = Vec<Step>> {
    let splice = (any::<u16>(), 0..40u16, 0..40u8).prop_map(|(at, remove, add)| Step::Splice {
        at,
        remove: remove.pow(2) / 8,
        add,
    });
    let put = (0..400u16, any::<u8>(), prop::bool::weighted(0.03))
        .prop_map(|(name, value, long)| Step::Put { name, value, long });
    let one = prop_oneof![
        10 => put,
        7 => (0..400u16).prop_map(|name| Step::Drop { name }),
        splices => splice,
    ];
    prop::collection::vec(one, 1..600)
}

/// Names of different lengths; some are longer than a leaf.
fn text(name: u16, long: bool) -> Vec<u8> {
    let mut text = format!("{name}").into_bytes();
    text.resize(text.len() + usize::from(name % 7) + if long { 90 } else { 0 }, b'.');
    text
}

fn element(kind: Kind, id: u16, value: u8, long: bool) -> Vec<u8> {
    match kind {
        Kind::Sorted => {
            [&score_bytes(f64::from(value % 8) - 2.5)[..], &text(id, id.is_multiple_of(40))]
                .concat()
        }
        Kind::Hash => {
            let mut element = Vec::new();
            let deadline = (value.is_multiple_of(3)).then_some(u64::from(value));
            let (name, value) = (text(id, false), text(value.into(), long));
            put_field(&mut element, &Field { name: &name, value: &value, deadline });
            take_bytes(&mut &element[..]).expect("an element").to_vec()
        }
        Kind::List | Kind::Set | Kind::Stream | Kind::Json | Kind::Bloom => {
            text(id, id.is_multiple_of(40))
        }
    }
}

/// What a collection holds, in the simplest form.
#[derive(Clone, Debug, Default)]
struct Model {
    list: Vec<Vec<u8>>,
    named: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Model {
    fn elements(&self, kind: Kind) -> Vec<Vec<u8>> {
        match kind {
            Kind::List => self.list.clone(),
            _ => self.named.values().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
        }
    }

    /// Changes the model, and returns the edits that do the same.
    fn step(&mut self, kind: Kind, step: &Step) -> Edits {
        let mut edits = Edits::new();
        match *step {
            Step::Put { name: id, value, long } => {
                let element = element(kind, id, value, long);
                edits.add(&element);
                self.named.insert(name(kind, &element), element.clone());
                self.list.push(element);
            }
            Step::Drop { name: id } if kind != Kind::List => {
                let name = name(kind, &element(kind, id, 0, false));
                edits.remove(&name);
                self.named.remove(&name);
            }
            Step::Drop { name } => {
                let at = usize::from(name) % (self.list.len() + 1);
                edits.cut(at as u64, 1);
                self.list.drain(at..(at + 1).min(self.list.len()));
            }
            Step::Splice { at, remove, add } => {
                let all = self.elements(kind);
                let at = usize::from(at) % (all.len() + 1);
                let end = (at + usize::from(remove)).min(all.len());
                if kind == Kind::Sorted {
                    edits.cut(at as u64, remove.into());
                    all[at..end].iter().for_each(|one| {
                        self.named.remove(&name(kind, one));
                    });
                } else {
                    let new: Vec<_> = (0..add).map(|i| text(i.into(), i == 9)).collect();
                    edits.splice(at as u64, remove.into(), new.iter().map(Vec::as_slice));
                    self.list.splice(at..end, new);
                }
            }
        }
        edits
    }
}

fn check_structure(large: &Large) {
    large.deadlines.check();
    match &large.form {
        Form::Plain(elements) => elements.check(),
        Form::Sorted { ordered, named } => {
            ordered.check();
            named.check();
            assert_eq!(ordered.len(), named.len());
        }
        Form::Stream(_) | Form::Buffer(_) => {}
    }
}

/// Compares all that a view can say with the model.
fn check(large: &Large, model: &Model, place: usize) {
    check_structure(large);
    let (kind, view) = (large.kind(), large.view());
    let expected = model.elements(kind);
    let found = elements(view);
    assert_eq!((view.len(), large.is_empty()), (expected.len(), expected.is_empty()));
    match kind {
        Kind::Set | Kind::Hash => assert_eq!(sorted(found.clone()), expected),
        _ => assert_eq!(found, expected),
    }
    let place = place % (found.len() + 2);
    let tail = found.get(place..).unwrap_or_default();
    assert!(view.iter_from(place).eq(tail.iter().map(Vec::as_slice)));
    let head = &found[..place.min(found.len())];
    assert!(view.iter_back_from(place).eq(head.iter().rev().map(Vec::as_slice)));
    assert_eq!(view.get(place), found.get(place).map(Vec::as_slice));
    if kind == Kind::Hash {
        check_deadlines(view, &found, place as u64);
    }
    if kind == Kind::List {
        return;
    }
    for (place, element) in found.iter().enumerate() {
        assert_eq!(view.find(&name(kind, element)), Some(element.as_slice()));
        assert_eq!(view.place_of(&name(kind, element)), Some(place));
        if kind == Kind::Sorted {
            assert_eq!(view.count_while(|other| other < element.as_slice()), place);
            assert_eq!(view.count_below(element), place);
            let score = score_bytes(member(element).score);
            let below = found.iter().filter(|other| other[..8] < score[..]).count();
            assert_eq!(view.count_below(&score), below);
        }
    }
    assert_eq!((view.find(b"?"), view.place_of(b"?")), (None, None));
}

fn check_deadlines(view: View<'_>, found: &[Vec<u8>], now: u64) {
    let fields = || found.iter().map(|element| field(element));
    assert_eq!(view.first_deadline(), fields().filter_map(|field| field.deadline).min());
    let expired: BTreeSet<&[u8]> =
        fields().filter(|field| field.is_expired(now)).map(|field| field.name).collect();
    assert_eq!(view.expired_len(now), expired.len());
    assert_eq!(view.expired(now, usize::MAX).into_iter().collect::<BTreeSet<_>>(), expired);
    assert_eq!(view.expired(now, 2).len(), expired.len().min(2));
}

fn sorted(mut elements: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    elements.sort();
    elements
}

/// Applies steps to a collection, and keeps a clone that is exported between them.
fn run(kind: Kind, steps: &[Step]) {
    let (mut large, mut model) = (empty(kind), Model::default());
    let (mut clone, mut kept) = (large.clone(), Vec::new());
    let (mut copy, mut cursor) = (empty(kind), None);
    for (i, step) in steps.iter().enumerate() {
        apply(&mut large, &model.step(kind, step));
        if i.is_multiple_of(32) {
            Compactor::move_all(|from, compactor| large.compact(from, compactor));
            check(&large, &model, i * 7);
        }
        if let Some(from) = cursor {
            let mut edits = Edits::new();
            cursor = clone.export(from, 100, &mut edits);
            assert!(edits.bytes().len() < 300, "parts are bounded");
            copy.apply_all(edits.bytes(), Hint::default());
        } else {
            check_structure(&copy);
            if kind == Kind::Hash {
                check_deadlines(copy.view(), &elements(copy.view()), 100);
            }
            assert_eq!(elements(clone.view()), kept, "a clone stays as it was");
            assert_eq!(sorted(elements(copy.view())), sorted(kept), "all was exported");
            (clone, kept) = (large.clone(), elements(large.view()));
            (copy, cursor) = (empty(kind), Some(0));
        }
    }
    check(&large, &model, 3);
    while large.free_some(3) {
        check_freed(&large);
    }
    assert!(large.bytes() < 1000 && elements(clone.view()) == kept);
}

fn check_freed(large: &Large) {
    match &large.form {
        Form::Plain(elements) => elements.check(),
        Form::Sorted { ordered, named } => [ordered, named].into_iter().for_each(|one| one.check()),
        Form::Stream(_) | Form::Buffer(_) => {}
    }
}

fn any_kind() -> impl Strategy<Value = Kind> {
    prop::sample::select(vec![Kind::List, Kind::Set, Kind::Hash, Kind::Sorted])
}

/// Batches of additions, each with a flag for being in the order of the collection.
fn batches() -> impl Strategy<Value = Vec<(Vec<(u16, u8)>, bool)>> {
    let puts = prop::collection::vec((0..2000u16, any::<u8>()), 0..400);
    prop::collection::vec((puts, any::<bool>()), 1..5)
}

/// Adds batches to a collection in bulk, and to another one element by element.
fn put_in_bulk(kind: Kind, batches: Vec<(Vec<(u16, u8)>, bool)>) {
    let (mut bulk, mut model) = (Collection::new(kind, SEED), Model::default());
    let mut single = bulk.clone();
    for (number, (puts, is_ordered)) in batches.into_iter().enumerate() {
        let mut all: Vec<_> = puts.iter().map(|it| element(kind, it.0, it.1, it.1 == 9)).collect();
        if is_ordered && kind == Kind::Sorted {
            let score = score_bytes(10.0 + number as f64);
            all.iter_mut().for_each(|element| element[..8].copy_from_slice(&score));
            all = BTreeSet::from_iter(all).into_iter().collect();
        }
        let mut edits = Edits::new();
        for element in all {
            edits.add(&element);
            single.apply(&Edit::Put(&element), SEED);
            model.named.insert(name(kind, &element), element.clone());
            model.list.push(element);
        }
        bulk.apply_all(edits.bytes(), Hint::default(), SEED);
        match (&bulk, &single) {
            (Collection::Large(large), Collection::Large(_)) => check(large, &model, 5),
            (Collection::Small(_), Collection::Small(_)) => {
                assert_eq!(elements(bulk.view()), elements(single.view()));
            }
            _ => panic!("the forms differ"),
        }
    }
}

/// Changes a run in place where it can, and compares it with the model.
fn edit_in_place(kind: Kind, steps: &[Step]) {
    let (mut run, mut model, mut in_place) = (vec![0], Model::default(), 0);
    for step in steps {
        let edits = model.step(kind, step);
        let edit = decode(kind, &mut edits.bytes()).expect("valid edits").expect("an edit");
        let (mut searched, used) = (Edits::new(), run.len());
        if let (Edit::Put(element), 0) = (edit, used % 2) {
            searched.find(View::packed(kind, &run), &name(kind, element));
        }
        let mut packed = Packed::from_run(kind, &run);
        run.resize(used + 20, 0xff);
        match edit_run(kind, (&mut run, used), (&edit, *searched.hint()), used / 2..=used + 20) {
            Some(used) => {
                run.truncate(used);
                in_place += 1;
            }
            None => {
                assert_eq!(elements(View::packed(kind, &run[..used])), elements(packed.view()));
                packed.apply(&edit);
                run.clear();
                packed.write(&mut run);
            }
        }
        assert!(Packed::is_valid(kind, &run));
        let found = elements(View::packed(kind, &run));
        let found = if matches!(kind, Kind::Set | Kind::Hash) { sorted(found) } else { found };
        assert_eq!(found, model.elements(kind));
    }
    assert!(in_place > 0 || steps.len() < 100);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::scaled(100)))]

    #[test]
    fn adding_in_bulk_equals_adding_one_by_one(kind in any_kind(), batches in batches()) {
        put_in_bulk(kind, batches);
    }

    #[test]
    fn runs_change_in_place(kind in any_kind(), mut steps in steps(1)) {
        if matches!(kind, Kind::Set | Kind::Hash) {
            steps.retain(|step| !matches!(step, Step::Splice { .. }));
        }
        edit_in_place(kind, &steps);
    }

    #[test]
    fn lists_are_vectors(steps in steps(4)) {
        run(Kind::List, &steps);
    }

    #[test]
    fn sets_are_sets(steps in steps(0)) {
        run(Kind::Set, &steps);
    }

    #[test]
    fn hashes_are_maps(steps in steps(0)) {
        run(Kind::Hash, &steps);
    }

    #[test]
    fn sorted_sets_are_ordered_maps(steps in steps(1)) {
        run(Kind::Sorted, &steps);
    }

    #[test]
    fn scans_visit_what_stays(
        steps in steps(0),
        kind in prop::sample::select(vec![Kind::Set, Kind::Hash, Kind::Sorted]),
        count in 1..9usize,
    ) {
        let (mut large, mut model) = (empty(kind), Model::default());
        let (mut cursor, mut seen) = (0, BTreeSet::new());
        let mut stayed = BTreeSet::new();
        for step in &steps {
            apply(&mut large, &model.step(kind, step));
            stayed.retain(|name| model.named.contains_key(name));
            let packed = large.shrunk().filter(|_| model.named.len().is_multiple_of(5));
            let view = packed.as_ref().map_or(large.view(), Packed::view);
            cursor = view.scan(cursor, count, &mut |element| {
                seen.insert(name(kind, element));
            });
            prop_assert!(cursor < 1 << 52);
            if cursor == 0 {
                prop_assert!(stayed.is_subset(&seen));
                (seen, stayed) = (BTreeSet::new(), model.named.keys().cloned().collect());
            }
        }
    }
}

#[test]
fn a_scan_of_what_does_not_change_visits_each_element_once() {
    let mut large = empty(Kind::Set);
    (0..1000).for_each(|i| large.apply(&Edit::Put(&text(i, false))));
    let (mut cursor, mut seen, mut calls) = (0, Vec::new(), 0);
    loop {
        let before = seen.len();
        cursor = large.view().scan(cursor, 10, &mut |element| seen.push(element.to_vec()));
        calls += 1;
        if cursor == 0 {
            break;
        }
        assert_eq!(seen.len() - before, 10);
    }
    assert_eq!((calls, seen.len()), (100, 1000));
    assert_eq!(sorted(seen), sorted(elements(large.view())));
}

#[test]
fn packed_and_large_hold_the_same() {
    for kind in [Kind::List, Kind::Set, Kind::Sorted, Kind::Hash] {
        let mut packed = Packed::new(kind);
        (0..30).for_each(|id| packed.apply(&Edit::Put(&element(kind, id, id as u8, false))));
        let large = Large::new(packed.clone(), kind, SEED);
        assert_eq!(sorted(elements(large.view())), sorted(elements(packed.view())));
        if kind == Kind::Hash {
            check_deadlines(packed.view(), &elements(packed.view()), 12);
        }
        let shrunk = large.shrunk().map(|packed| sorted(elements(packed.view())));
        assert_eq!(shrunk, Some(sorted(elements(packed.view()))));
    }
}

#[test]
fn compaction_reaches_every_part_that_no_clone_shares() {
    for kind in [Kind::List, Kind::Set, Kind::Sorted, Kind::Hash] {
        let (mut large, mut model) = (empty(kind), Model::default());
        for name in 0..400 {
            apply(
                &mut large,
                &model.step(kind, &Step::Put { name, value: name as u8, long: false }),
            );
        }
        let (bytes, clone) = (large.bytes() - size_of::<Large>(), large.clone());
        assert!(Compactor::move_all(|from, it| large.compact(from, it)) < 100, "{kind:?}");
        drop(clone);
        let moved = Compactor::move_all(|from, it| large.compact(from, it));
        assert!((bytes..bytes + bytes / 4).contains(&moved), "{kind:?}: {moved} of {bytes} bytes");
    }
}
