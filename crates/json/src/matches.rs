//! The values that a path matches. A path can match a million values of a tiny document, so only
//! the first few are stored. To visit more, the path is evaluated again.

use crate::limits::MATCHES_MAX;
use crate::{Budget, Document, Error, Node, Path};

/// The values that a path matches. They may repeat and contain each other.
#[derive(Debug)]
pub struct Matches<'a> {
    document: Document<'a>,
    path: &'a Path,
    first: Option<Node>,
    /// Those after the first one, as far as the budget allows.
    further: Vec<Node>,
    len: usize,
    text_bytes: usize,
    /// Whether each begins after the previous one.
    pub(crate) is_ordered: bool,
}

impl<'a> Document<'a> {
    /// Finds the values that a path matches. The budget covers reading each of them once more.
    ///
    /// # Errors
    /// When there are too many, or the budget is exhausted.
    pub fn select(self, path: &'a Path) -> Result<Matches<'a>, Error> {
        let (first, further, is_ordered) = (None, Vec::new(), true);
        let mut matches =
            Matches { document: self, path, first, further, len: 0, text_bytes: 0, is_ordered };
        let mut next_start = 0;
        self.search(path, &mut |node| {
            matches.is_ordered &= node.start >= next_start;
            next_start = node.start + 1;
            matches.add(node)
        })?;
        if !matches.are_stored() {
            self.budget.retain_released();
        }
        self.budget.check().map(|()| matches)
    }
}

impl Matches<'_> {
    fn add(&mut self, node: Node) -> Result<(), Error> {
        let budget = self.document.budget;
        if self.first.is_none() {
            self.first = Some(node);
        } else if let Some(free) = budget.free_matches.get().checked_sub(1) {
            budget.free_matches.set(free);
            self.further.push(node);
        }
        self.len += 1;
        self.text_bytes += node.end - node.start;
        budget.spend(node.end - node.start);
        if self.len > MATCHES_MAX { Err(Error::TooComplex) } else { Ok(()) }
    }

    fn are_stored(&self) -> bool {
        self.len <= self.further.len() + 1
    }

    /// Their number.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The sum of their lengths.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// The first one.
    pub fn first(&self) -> Option<Node> {
        self.first
    }

    /// Forgets all but the first one.
    pub fn keep_first(&mut self) {
        self.further.clear();
        self.len = self.len.min(1);
        self.text_bytes = self.first.map_or(0, |node| node.end - node.start);
    }

    /// Visits them in the order of the path. This takes no further work or memory from the budget.
    ///
    /// # Errors
    /// When `visit` fails.
    pub fn try_for_each<E>(&self, mut visit: impl FnMut(Node) -> Result<(), E>) -> Result<(), E> {
        if self.are_stored() {
            return self.first.iter().chain(&self.further).try_for_each(|node| visit(*node));
        }
        let (unlimited, mut result) = (Budget::default(), Ok(()));
        unlimited.work_bytes.set(usize::MAX);
        // The same search has succeeded before, so only `visit` can end this one.
        let _ = Document::within(self.document.text, &unlimited).search(self.path, &mut |node| {
            result = visit(node);
            if result.is_ok() { Ok(()) } else { Err(Error::TooComplex) }
        });
        result
    }

    /// Like [`Matches::try_for_each`], for a visit that cannot fail.
    pub fn for_each(&self, mut visit: impl FnMut(Node)) {
        self.find_map(|node| {
            visit(node);
            None::<()>
        });
    }

    /// The first result of `find`.
    pub fn find_map<T>(&self, mut find: impl FnMut(Node) -> Option<T>) -> Option<T> {
        self.try_for_each(|node| find(node).map_or(Ok(()), Err)).err()
    }

    /// Visits each of them once, in the order of the text.
    pub(crate) fn each_distinct(
        &self,
        visit: impl FnMut(Node) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.is_ordered {
            return self.try_for_each(visit);
        }
        // A value takes two bytes or more, so removing the repeats frees half of a full table.
        let capacity = self.len.min(self.document.text.len() + 2);
        self.document.budget.reserve(capacity * size_of::<Node>())?;
        let remove_repeats = |nodes: &mut Vec<Node>| {
            nodes.sort_unstable();
            nodes.dedup();
        };
        let mut nodes = Vec::with_capacity(capacity);
        self.for_each(|node| {
            if nodes.len() == capacity {
                remove_repeats(&mut nodes);
            }
            nodes.push(node);
        });
        remove_repeats(&mut nodes);
        nodes.into_iter().try_for_each(visit)?;
        self.document.budget.release(capacity * size_of::<Node>());
        Ok(())
    }

    /// Like [`Matches::each_distinct`], for those that are not within others.
    pub(crate) fn each_outermost(
        &self,
        mut visit: impl FnMut(Node) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut end = 0;
        self.each_distinct(|node| {
            if node.from < end {
                return Ok(());
            }
            end = node.end;
            visit(node)
        })
    }
}
