//! Passes the allocations of a tree to the compactor.

use super::{Node, Tree};
use crate::compaction::Compactor;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// Visits what the value at a position owns, and breaks if the step has ended within it.
type VisitValue<'a, V> = &'a mut dyn FnMut(usize, &mut V, &mut Compactor) -> ControlFlow<()>;

impl<K, V> Default for Node<K, V> {
    fn default() -> Node<K, V> {
        Node::Leaf(Vec::new())
    }
}

impl<K, V> Tree<K, V> {
    /// Visits the nodes and values from the entry at `from` on. Breaks with the position at which
    /// the next step continues.
    pub(in crate::stream) fn compact(
        &mut self,
        from: usize,
        compactor: &mut Compactor,
        visit_value: VisitValue<'_, V>,
    ) -> ControlFlow<usize> {
        self.root.compact((0, from), compactor, visit_value)
    }

    /// Like [`Tree::compact`], for one of several trees whose positions follow each other. `start`
    /// is the position of its first entry, and advances to that of the next tree.
    pub(in crate::stream) fn compact_nodes(
        &mut self,
        (start, from): (&mut usize, usize),
        compactor: &mut Compactor,
    ) -> ControlFlow<usize> {
        let first = std::mem::replace(start, *start + self.len);
        self.root.compact((first, from), compactor, &mut |_, _, _| Continue(()))
    }
}

impl<K, V> Node<K, V> {
    fn compact(
        &mut self,
        (mut start, from): (usize, usize),
        compactor: &mut Compactor,
        visit_value: VisitValue<'_, V>,
    ) -> ControlFlow<usize> {
        match self {
            Node::Leaf(items) => {
                if start >= from {
                    compactor.visit_vec(items);
                }
                for (at, (_, value)) in (start..).zip(items).skip(from.saturating_sub(start)) {
                    if at > from.max(start) && compactor.is_step_over() {
                        return Break(at);
                    }
                    visit_value(at, value, compactor).map_break(|()| at)?;
                }
            }
            Node::Inner(children) => {
                if start >= from {
                    compactor.visit_vec(children);
                }
                for child in children {
                    if start > from && compactor.is_step_over() {
                        return Break(start);
                    }
                    if start >= from {
                        compactor.visit_arc(&mut child.node);
                    }
                    if start + child.len > from
                        && let Some(node) = Arc::get_mut(&mut child.node)
                    {
                        node.compact((start, from), compactor, visit_value)?;
                    }
                    start += child.len;
                }
            }
        }
        Continue(())
    }
}
