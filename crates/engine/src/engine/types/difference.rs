//! Finds the members of a set or sorted set that no other input has.

use std::collections::HashSet;
use values::{Kind, View, member};

/// The name of an element of a set or sorted set.
pub(super) fn name<'a>(view: View<'_>, element: &'a [u8]) -> &'a [u8] {
    if view.kind() == Kind::Set { element } else { member(element).name }
}

/// The elements of `first` whose names are in none of `others`, in order. Each other input costs
/// its own length or that of `first`, whichever is less.
pub(super) fn difference<'a>(first: View<'a>, others: &[View<'_>]) -> Vec<&'a [u8]> {
    let (larger, smaller): (Vec<View<'_>>, Vec<_>) =
        others.iter().partition(|other| other.len() >= first.len());
    let mut excluded = HashSet::new();
    for other in smaller {
        excluded.extend(other.iter().map(|element| name(other, element)));
    }
    let is_alone = |element: &&[u8]| {
        let name = name(first, element);
        !excluded.contains(name) && larger.iter().all(|other| other.find(name).is_none())
    };
    first.iter().filter(is_alone).collect()
}
