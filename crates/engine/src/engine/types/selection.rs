//! Refuses a command whose selection of elements is too large, before the node evicts for it.
//!
//! Such a command reserves in steps: for its lists and tables as they grow, and then for its reply
//! or result. Its inputs bound the total. Only if the node could not reserve that bound is the
//! selection measured, in a pass that keeps nothing.

use super::lookup::{NameHasher, NameSet, name};
use crate::engine::{Full, Working};
use crate::limits::commands::{
    REPLY_VALUE_BYTES, SAMPLED_NAME_BYTES, SAMPLED_NAMES, SELECTION_UNCHECKED_ELEMENTS,
};
use std::hash::BuildHasher;
use std::iter::Sum;
use std::ops::Add;
use values::{Large, View};

/// A number of elements, and their length in all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) len: usize,
    pub(super) bytes: usize,
}

/// The memory that a command takes for its reply or result, given the elements in it.
pub(super) type ResultBytes<'f> = &'f dyn Fn(Extent) -> usize;

impl Extent {
    /// One element of this length.
    pub(super) fn one(bytes: usize) -> Extent {
        Extent { len: 1, bytes }
    }

    /// These elements.
    pub(super) fn of<'v>(elements: impl Iterator<Item = &'v [u8]>) -> Extent {
        elements.map(|element| Extent::one(element.len())).sum()
    }

    /// At least all elements of a collection. This does not visit those of a large one.
    pub(super) fn whole(view: View<'_>) -> Extent {
        let large = |large: &Large| Extent { len: view.len(), bytes: large.element_bytes() };
        view.as_large().map_or_else(|| Extent::of(view.iter()), large)
    }

    /// `len` elements of the average length of these.
    pub(super) fn scaled_to(self, len: usize) -> Extent {
        let bytes = self.bytes as u128 * len as u128 / self.len.max(1) as u128;
        Extent { len, bytes: bytes.try_into().unwrap_or(usize::MAX) }
    }

    /// What they take in a reply, each with `more` bytes of numbers beside it.
    pub(super) fn reply_bytes(self, more: usize) -> usize {
        self.bytes + self.len * (REPLY_VALUE_BYTES + more)
    }

    /// What [`Working::push`] reserves for a list with an item for each.
    pub(super) fn list_bytes<T>(self) -> usize {
        self.len.next_power_of_two() * size_of::<T>()
    }
}

impl Add for Extent {
    type Output = Extent;

    fn add(self, other: Extent) -> Extent {
        Extent { len: self.len + other.len, bytes: self.bytes + other.bytes }
    }
}

impl Sum for Extent {
    fn sum<I: Iterator<Item = Extent>>(extents: I) -> Extent {
        extents.fold(Extent::default(), Add::add)
    }
}

/// Whether the lists and tables for so many elements can exceed the allowance of requests. If they
/// cannot, only the reservation of the result evicts, which is refused as a whole.
#[inline]
pub(super) fn is_many(len: usize) -> bool {
    len >= SELECTION_UNCHECKED_ELEMENTS
}

/// Checks that a command could reserve its `need` for a selection of at most `bound`.
#[cold]
pub(super) fn check(
    working: &Working,
    bound: Extent,
    measure: &dyn Fn() -> Extent,
    need: ResultBytes<'_>,
) -> Result<(), Full> {
    if working.could_add(need(bound)) { Ok(()) } else { working.check(need(measure())) }
}

/// Collects `items` into a list that `working` counts. If they are many, it checks that there is
/// memory for all of them and for the `result`, for which it may iterate over them again.
pub(super) fn collect<T, I: Iterator<Item = T>>(
    items: impl Fn() -> I,
    (bound, bytes_of): (impl Fn() -> Extent, impl Fn(&T) -> usize),
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Vec<T>, Full> {
    let mut list = Vec::new();
    for item in items() {
        if list.len() == SELECTION_UNCHECKED_ELEMENTS {
            let listed = size_of_val(&list[..]);
            let need = |all: Extent| all.list_bytes::<T>().saturating_sub(listed) + result(all);
            let measure = || items().map(|item| Extent::one(bytes_of(&item))).sum();
            check(working, bound(), &measure, &need)?;
        }
        working.push(&mut list, item)?;
    }
    Ok(list)
}

/// Estimates the extent of the different names in some collections, to within a few percent. The
/// hash of a name decides whether it is sampled, so that its repetitions are recognised.
pub(super) struct Sample<'a> {
    /// One of this many short names is sampled. Long names are sampled more often.
    interval: usize,
    names: NameSet<'a>,
}

impl<'a> Sample<'a> {
    /// An empty sample for names of at most this extent.
    pub(super) fn new(all: Extent) -> Sample<'a> {
        let interval = (all.len + all.bytes / SAMPLED_NAME_BYTES) / SAMPLED_NAMES;
        Sample { interval, names: NameSet::default() }
    }

    /// Estimates the names of a collection that are new to the sample, and that `is_wanted`.
    pub(super) fn add(
        &mut self,
        view: View<'a>,
        mut is_wanted: impl FnMut(&[u8]) -> bool,
    ) -> Extent {
        let (hasher, mut all) = (NameHasher::new(), Extent::default());
        for name in view.iter().map(|element| name(view, element)) {
            let weight = (self.interval / (1 + name.len() / SAMPLED_NAME_BYTES)).max(1);
            // The table uses the low and the highest bits of the same hash.
            let is_sampled = ((hasher.hash_one(name) >> 24) as u32 as usize).is_multiple_of(weight);
            if is_sampled && self.names.insert(name) && is_wanted(name) {
                all = all + Extent::one(name.len()).scaled_to(weight);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::{Extent, Sample};
    use values::{Collection, Kind};

    fn set(numbers: std::ops::Range<usize>, huge: usize) -> Collection {
        let mut members: Vec<_> = numbers.map(|number| format!("{number:08}")).collect();
        members.push("x".repeat(huge));
        let members: Vec<_> = members.iter().map(String::as_bytes).collect();
        Collection::from_elements(Kind::Set, &members, 1)
    }

    #[test]
    fn a_sample_counts_common_names_once_and_misses_no_huge_name() {
        let sets = [set(0..200_000, 3_000_000), set(100_000..300_000, 3_000_000)];
        let views = [0, 1, 0].map(|i| sets[i].view());
        let mut sample = Sample::new(views.into_iter().map(Extent::whole).sum());
        let union: Extent = views.into_iter().map(|view| sample.add(view, |_| true)).sum();
        assert!(union.len.abs_diff(300_000) < 20_000, "{union:?}");
        assert_eq!(union.bytes - 8 * (union.len - 1), 3_000_000);
        assert!(sample.names.len() < 20_000, "{}", sample.names.len());
    }
}
