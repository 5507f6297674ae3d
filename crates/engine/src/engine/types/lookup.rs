//! Temporary tables of names, for commands that combine collections or are given many names.

use super::selection::{self, Extent, ResultBytes, Sample};
use crate::engine::{Full, Working};
use crate::limits::{LOOKUP_ELEMENTS_PER_SEARCH, LOOKUP_TABLE_ELEMENTS};
use std::collections::{HashMap, HashSet};
use values::{Kind, View, member};

pub(super) type NameSet<'a> = HashSet<&'a [u8], NameHasher>;
pub(super) type NameMap<'a, T> = HashMap<&'a [u8], T, NameHasher>;

/// Several times faster than the standard hasher. Its seed differs in each process, so that clients
/// cannot choose names that collide. No result depends on the seed.
pub(super) type NameHasher = rapidhash::quality::GlobalState;

/// The memory of a hash table for `len` entries of `entry_bytes`.
pub(super) fn table_bytes(len: usize, entry_bytes: usize) -> usize {
    (len + len / 7 + 1).next_power_of_two() * (entry_bytes + 1)
}

/// Makes space for `more` names in a table whose memory `working` counts.
#[inline]
pub(super) fn reserve_names<T>(
    table: &mut NameMap<'_, T>,
    more: usize,
    working: &mut Working,
) -> Result<(), Full> {
    if table.capacity() - table.len() < more {
        working.add(table_bytes(table.len() + more, size_of::<(&[u8], T)>()))?;
        table.reserve(more);
    }
    Ok(())
}

/// What [`reserve_names`] takes for `len` names, if the table begins with space for `expected`.
fn grown_table_bytes<T>(expected: usize, len: usize) -> usize {
    let [first, last] = [expected, len].map(|len| table_bytes(len, size_of::<(&[u8], T)>()));
    2 * last.max(first) - first
}

/// An element of a list or set, or the member in one of a sorted set.
pub(super) fn name<'a>(view: View<'_>, element: &'a [u8]) -> &'a [u8] {
    if view.kind() == Kind::Sorted { member(element).name } else { element }
}

/// Finds many members of a set or sorted set. A search in the collection costs several times as
/// much as one in a hash table, so it builds a table once the searches have cost a part of that.
pub(super) struct Finder<'a> {
    view: View<'a>,
    /// The number of searches before the table is built.
    searches_left: usize,
    table: Option<NameMap<'a, &'a [u8]>>,
}

impl<'a> Finder<'a> {
    /// Finders for collections in each of which at most `searches` names are searched. Their tables
    /// have a limited size in total.
    pub(super) fn all(views: impl IntoIterator<Item = View<'a>>, searches: usize) -> Vec<Self> {
        let mut room = *LOOKUP_TABLE_ELEMENTS.end();
        let finder = |view: View<'a>| {
            let len = view.len();
            let is_worth_it = (*LOOKUP_TABLE_ELEMENTS.start()..=room).contains(&len)
                && len / LOOKUP_ELEMENTS_PER_SEARCH <= searches;
            room -= if is_worth_it { len } else { 0 };
            let searches_left =
                if is_worth_it { len / (8 * LOOKUP_ELEMENTS_PER_SEARCH) } else { usize::MAX };
            Finder { view, searches_left, table: None }
        };
        views.into_iter().map(finder).collect()
    }

    /// The element with this name.
    #[inline]
    pub(super) fn find(&mut self, wanted: &[u8]) -> Option<&'a [u8]> {
        let view = self.view;
        if let Some(left) = self.searches_left.checked_sub(1) {
            self.searches_left = left;
            return view.find(wanted);
        }
        let table = self.table.get_or_insert_with(|| {
            let mut table = NameMap::with_capacity_and_hasher(view.len(), NameHasher::new());
            table.extend(view.iter().map(|element| (name(view, element), element)));
            table
        });
        table.get(wanted).copied()
    }
}

/// The sum and the maximum of the lengths of some collections.
fn lengths(views: &[View<'_>]) -> (usize, usize) {
    let lengths = views.iter().map(|view| view.len());
    lengths.fold((0, 0), |(sum, longest), len| (sum + len, len.max(longest)))
}

/// An empty table for the names of a union, whose members go into a list of `M`.
pub(super) fn union_table<'a, T, M>(
    views: &[View<'a>],
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<NameMap<'a, T>, Full> {
    let (sum, longest) = lengths(views);
    // The union has at least half as many.
    let (expected, mut table) = (sum.min(2 * longest), NameMap::default());
    if selection::is_many(sum) {
        let bound = views.iter().copied().map(Extent::whole).sum();
        let measure = || {
            let mut sample = Sample::new(bound);
            views.iter().map(|view| sample.add(*view, |_| true)).sum()
        };
        let need = |all: Extent| {
            grown_table_bytes::<T>(expected, all.len) + all.list_bytes::<M>() + result(all)
        };
        selection::check(working, bound, &measure, &need)?;
    }
    reserve_names(&mut table, expected, working).map(|()| table)
}

/// The smallest of some collections, which bounds their intersection.
pub(super) fn smallest<'a>(views: &[View<'a>]) -> View<'a> {
    views.iter().copied().min_by_key(|view| view.len()).unwrap_or(View::empty(Kind::Set))
}

/// The elements of the smallest of some sets or sorted sets that all others have too, at most
/// `limit`.
pub(super) fn common<'a>(views: &[View<'a>], limit: usize) -> impl Iterator<Item = &'a [u8]> {
    // A smaller set is more likely to lack a member.
    let mut views = views.to_vec();
    views.sort_by_key(|view| view.len());
    let smallest = views.first().copied().unwrap_or(View::empty(Kind::Set));
    let mut larger = Finder::all(views.into_iter().skip(1), smallest.len().min(limit));
    let is_common = move |element: &&[u8]| {
        larger.iter_mut().all(|other| other.find(name(smallest, element)).is_some())
    };
    smallest.iter().filter(is_common).take(limit)
}

/// The elements of `first` whose names are in none of `others`, in order. Each other input costs
/// about its own length or that of `first`, whichever is less.
pub(super) fn difference<'a>(
    first: View<'a>,
    others: &[View<'a>],
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Vec<&'a [u8]>, Full> {
    let (larger, smaller): (Vec<View<'_>>, Vec<_>) =
        others.iter().partition(|other| other.len() >= first.len());
    let (sum, longest) = lengths(&smaller);
    if selection::is_many(sum) {
        check_difference(first, (&smaller, &larger), result, working)?;
    }
    let mut excluded = NameMap::default();
    reserve_names(&mut excluded, longest, working)?;
    for other in smaller {
        for element in other.iter() {
            reserve_names(&mut excluded, 1, working)?;
            excluded.insert(name(other, element), ());
        }
    }
    let alone = || {
        let (excluded, mut larger) = (&excluded, Finder::all(larger.iter().copied(), first.len()));
        first.iter().filter(move |element| {
            let name = name(first, element);
            !excluded.contains_key(name) && larger.iter_mut().all(|it| it.find(name).is_none())
        })
    };
    let size = (|| Extent::whole(first), |element: &&[u8]| name(first, element).len());
    selection::collect(alone, size, result, working)
}

/// Checks the memory for a difference, including the table of the names in the `smaller` inputs.
#[cold]
fn check_difference<'a>(
    first: View<'a>,
    (smaller, larger): (&[View<'a>], &[View<'a>]),
    result: ResultBytes<'_>,
    working: &Working,
) -> Result<(), Full> {
    let need = |excluded: Extent, alone: Extent| {
        grown_table_bytes::<()>(lengths(smaller).1, excluded.len)
            + alone.list_bytes::<&[u8]>()
            + result(alone)
    };
    let (excluded, alone) =
        (smaller.iter().copied().map(Extent::whole).sum(), Extent::whole(first));
    if working.could_add(need(excluded, alone)) {
        return Ok(());
    }
    let mut sample = Sample::new(excluded + alone);
    let excluded = smaller.iter().map(|view| sample.add(*view, |_| true)).sum();
    let alone = sample.add(first, |name| larger.iter().all(|other| other.find(name).is_none()));
    working.check(need(excluded, alone))
}

#[cfg(test)]
mod tests {
    use super::{Working, common, difference, name};
    use values::{Collection, Kind, score_bytes};

    /// The multiples of `step` below `end`.
    fn multiples(kind: Kind, step: usize, end: usize) -> Collection {
        let score = if kind == Kind::Sorted { &score_bytes(1.0)[..] } else { &[] };
        let element = |number: usize| [score, number.to_string().as_bytes()].concat();
        let elements: Vec<Vec<u8>> = (0..end).step_by(step).map(element).collect();
        Collection::from_elements(kind, &elements.iter().map(Vec::as_slice).collect::<Vec<_>>(), 1)
    }

    #[test]
    fn results_are_the_same_with_and_without_tables() {
        for (end, step) in [(30, 2), (600, 2), (9000, 2), (9000, 50), (150_000, 2)] {
            let (set, sorted) = (multiples(Kind::Set, step, end), multiples(Kind::Sorted, 3, end));
            let (set, sorted) = (set.view(), sorted.view());
            let both = end.div_ceil(3 * step);
            assert_eq!(common(&[set, sorted], usize::MAX).count(), both);
            assert_eq!(common(&[sorted, set, sorted], 4).count(), 4);
            for (first, other) in [(set, sorted), (sorted, set)] {
                let alone = difference(first, &[other], &|_| 0, &mut Working::unlimited());
                let alone = alone.expect("memory");
                assert_eq!(alone.len(), first.len() - both);
                assert!(alone.iter().all(|element| other.find(name(first, element)).is_none()));
            }
        }
    }
}
