//! Changes many elements of a large collection at once: adds them, or removes a range.

use super::{Form, Large};
use crate::Kind;
use crate::edits::{Hint, each_edit, many_puts};
use crate::element::{self, field, is_below, member};
use crate::limits::{BULK_ELEMENTS_MIN, FILTERED_PER_SEARCH, SEARCHES_TOGETHER_MAX};
use crate::sequence::Sequence;

impl Large {
    /// Applies encoded edits, which were checked. The hint is for the first one.
    #[inline]
    pub fn apply_all(&mut self, edits: &[u8], mut hint: Hint) {
        match many_puts(self.kind, edits) {
            Some(elements) => self.put_all(&elements),
            None => each_edit(self.kind, edits, |edit| {
                self.apply_with(edit, std::mem::take(&mut hint));
            }),
        }
    }

    /// Has the effect of an [`Edit::Put`](crate::Edit::Put) of each element.
    pub(crate) fn put_all(&mut self, elements: &[&[u8]]) {
        let kind = self.kind;
        match &mut self.form {
            Form::Stream(_) | Form::Buffer(_) => return,
            Form::Plain(list) if kind == Kind::List => {
                return list.append(elements.iter().copied());
            }
            Form::Plain(named) => {
                if let Some(replaced) = named.append_named(elements) {
                    if kind == Kind::Hash {
                        self.deadlines.add_all(named, without(elements, &replaced).map(field));
                    }
                    return;
                }
            }
            Form::Sorted { ordered, named } => {
                if let Some(replaced) = named.append_named(elements) {
                    let mut added: Vec<&[u8]> = without(elements, &replaced).collect();
                    return ordered.insert_all_sorted(&mut added);
                }
                if ordered.can_append(elements) {
                    return append_sorted(ordered, named, elements);
                }
            }
        }
        for elements in elements.chunks(SEARCHES_TOGETHER_MAX) {
            if let Some(named) = self.named() {
                named.load_paths(elements);
            }
            for element in elements {
                self.replace(element::name(kind, element), Some(element), Hint::default());
            }
        }
    }
}

/// The elements except those with these indexes, which ascend.
fn without<'e>(elements: &[&'e [u8]], indexes: &[usize]) -> impl Iterator<Item = &'e [u8]> {
    let mut indexes = indexes.iter().peekable();
    let kept = elements.iter().zip(0..).filter(move |(_, i)| indexes.next_if_eq(&i).is_none());
    kept.map(|(element, _)| *element)
}

/// Adds elements that come behind all others of a sorted set, as those of a snapshot do.
fn append_sorted(ordered: &mut Sequence, named: &mut Sequence, elements: &[&[u8]]) {
    ordered.append(elements.iter().copied());
    for elements in elements.chunks(SEARCHES_TOGETHER_MAX) {
        named.load_paths(elements);
        for element in elements {
            let (old, at) = named.search(member(element).name);
            old.into_iter().for_each(|old| ordered.remove_sorted(old));
            named.put_at(at, element);
        }
    }
}

/// Removes `count` members of a sorted set from place `at` on.
pub(super) fn cut_sorted(ordered: &mut Sequence, named: &mut Sequence, at: usize, count: usize) {
    let count = count.min(ordered.len().saturating_sub(at));
    let element_at = |place| {
        let (leaves, skipped) = ordered.leaves_from(place);
        leaves.flatten().nth(skipped).unwrap_or_default()
    };
    if count == ordered.len() {
        named.clear();
    } else if count >= BULK_ELEMENTS_MIN.max(ordered.len() / FILTERED_PER_SEARCH) {
        let (first, last) = (element_at(at), element_at(at + count - 1));
        named.retain(|element| is_below(element, first) || is_below(last, element));
    } else {
        remove_names(ordered, named, at, count);
    }
    ordered.cut(at, count);
}

/// Searches `named` for each of `count` members from place `at` on, and removes it there.
fn remove_names(ordered: &Sequence, named: &mut Sequence, at: usize, count: usize) {
    let (leaves, skipped) = ordered.leaves_from(at);
    let mut removed = leaves.flatten().skip(skipped).take(count);
    let mut batch = [&[][..]; SEARCHES_TOGETHER_MAX];
    for _ in 0..count.div_ceil(batch.len()) {
        let len = batch.iter_mut().zip(&mut removed).map(|(slot, next)| *slot = next).count();
        if len > 1 {
            named.load_paths(&batch[..len]);
        }
        batch[..len].iter().for_each(|one| named.remove_at(named.search(member(one).name).1));
    }
}
