//! Passes the allocations of a stream to the compactor.

use super::Stream;
use crate::compaction::{Compactor, Cursor};
use std::ops::ControlFlow::{self, Continue};
use std::sync::Arc;

impl Stream {
    /// See [`Large::compact`](crate::Large::compact). The cursor's first tree is that of the
    /// blocks, and each consumer group is a further one.
    pub(crate) fn compact(
        &mut self,
        from: Cursor,
        compactor: &mut Compactor,
    ) -> ControlFlow<Cursor> {
        if from.tree == 0 {
            let blocks = self.blocks.compact(from.at, compactor, &mut |_, block, compactor| {
                compactor.visit_arc(block);
                Arc::get_mut(block).into_iter().for_each(|block| block.compact(compactor));
                Continue(())
            });
            blocks.map_break(|at| Cursor { tree: 0, at })?;
        }
        let (first, mut at) = (from.tree.saturating_sub(1), 0);
        let groups = self.groups.compact(first, compactor, &mut |index, group, compactor| {
            let start = if index + 1 == from.tree { from.at } else { 0 };
            if start == 0 {
                compactor.visit_arc(group);
            }
            let Some(group) = Arc::get_mut(group) else { return Continue(()) };
            group.compact(start, compactor).map_break(|next| at = next)
        });
        groups.map_break(|index| Cursor { tree: index + 1, at })
    }
}
