//! A set of document numbers, in the smallest form for its size.

use super::heap;
use super::limits::CHUNK_ITEMS_MAX;
use super::sorted::{Sorted, Tail};
use super::walk::{Flow, Walk};

#[derive(Default)]
pub(crate) enum Postings {
    #[default]
    Empty,
    One(u32),
    Few(Vec<u32>),
    Many(Box<Sorted<u32>>),
}

impl Postings {
    pub(crate) fn len(&self) -> usize {
        match self {
            Postings::Empty => 0,
            Postings::One(_) => 1,
            Postings::Few(list) => list.len(),
            Postings::Many(set) => set.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Postings::Empty)
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Postings::Empty | Postings::One(_) => 0,
            Postings::Few(list) => heap::buffer(list),
            Postings::Many(set) => heap::allocation(size_of::<Sorted<u32>>()) + set.bytes(),
        }
    }

    /// The numbers that are at least `start`, in ascending order.
    pub(crate) fn tail(&self, start: u32) -> Tail<'_, u32> {
        let list = match self {
            Postings::Empty => &[],
            Postings::One(only) => std::slice::from_ref(only),
            Postings::Few(list) => list,
            Postings::Many(set) => return set.tail(|it| *it < start),
        };
        Tail::of(&list[list.partition_point(|it| *it < start)..])
    }

    /// Adds a number that is not in the set.
    pub(super) fn insert(&mut self, number: u32) {
        match self {
            Postings::Empty => *self = Postings::One(number),
            Postings::One(old) => *self = Postings::Few(vec![number.min(*old), number.max(*old)]),
            Postings::Few(list) if list.len() < CHUNK_ITEMS_MAX => {
                // A new document usually has the highest number, and a search would miss the cache.
                let is_last = list.last().is_some_and(|last| *last < number);
                let at = if is_last { list.len() } else { list.partition_point(|it| *it < number) };
                heap::insert(list, at, number);
            }
            Postings::Few(list) => {
                let mut set = Sorted::default();
                list.iter().for_each(|old| set.insert(*old, |_| true));
                set.insert(number, |it| *it < number);
                *self = Postings::Many(Box::new(set));
            }
            Postings::Many(set) => set.insert(number, |it| *it < number),
        }
    }

    pub(super) fn compact(&mut self, walk: &mut Walk<'_>) -> Flow {
        match self {
            Postings::Empty | Postings::One(_) => {}
            Postings::Few(list) => walk.vec(list),
            Postings::Many(set) => {
                walk.boxed(set);
                return set.compact(walk);
            }
        }
        Flow::Continue(())
    }

    /// Removes a number that is in the set.
    pub(super) fn remove(&mut self, number: u32) {
        match self {
            Postings::Empty | Postings::One(_) => *self = Postings::Empty,
            Postings::Few(list) => {
                list.remove(list.partition_point(|it| *it < number));
                match list[..] {
                    [only] => *self = Postings::One(only),
                    _ => heap::trim(list),
                }
            }
            Postings::Many(set) => {
                set.remove(|it| *it < number);
                if set.len() <= CHUNK_ITEMS_MAX / 2 {
                    *self = Postings::Few(set.tail(|_| false).collect());
                }
            }
        }
    }
}
