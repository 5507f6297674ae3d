//! Counts the work of a step. No step may take long, however large a shard is, and counts can be
//! tested on any machine.

use crate::limits::{
    STEP_BYTES_MAX, STEP_DEAD_BYTES_MAX, STEP_ITEMS_MAX, STEP_LEAVES_MAX, WEIGH_SEGMENTS_MAX,
};

/// Work of a step so far.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine::store) struct Work {
    /// Live items examined.
    pub(in crate::engine::store) items: usize,
    /// Bytes of items written.
    pub(in crate::engine::store) bytes: usize,
    /// Bytes of dead items passed, at most a cache line for each.
    pub(in crate::engine::store) dead: usize,
    /// Segments examined.
    pub(in crate::engine::store) segments: usize,
    /// Index leaves moved out of a block.
    pub(in crate::engine::store) leaves: usize,
}

/// Work after which a step ends. Finishing what it began may take as much again.
const LIMITS: Work = Work {
    items: STEP_ITEMS_MAX,
    bytes: STEP_BYTES_MAX,
    dead: STEP_DEAD_BYTES_MAX,
    segments: WEIGH_SEGMENTS_MAX,
    leaves: STEP_LEAVES_MAX,
};

impl Work {
    fn against(self, limits: Work) -> [(usize, usize); 5] {
        [
            (self.items, limits.items),
            (self.bytes, limits.bytes),
            (self.dead, limits.dead),
            (self.segments, limits.segments),
            (self.leaves, limits.leaves),
        ]
    }

    /// Whether the step should end.
    #[inline]
    pub(in crate::engine::store) fn is_enough(self) -> bool {
        self.against(LIMITS).iter().any(|(done, limit)| done >= limit)
    }

    /// Whether the step stayed within its limit.
    pub(in crate::engine::store) fn is_bounded(self) -> bool {
        self.against(LIMITS).iter().all(|(done, limit)| *done <= 2 * limit)
    }

    /// Asserts that the step stayed within its limit.
    #[inline]
    pub(in crate::engine::store) fn assert_bounded(self) {
        debug_assert!(self.is_bounded(), "a step did {self:?}");
    }
}
