//! Tells apart the logs that a group has before and after its cluster is restored from files.
//!
//! A restored cluster repeats its epochs, and so its positions. A primary therefore gives the log a
//! new random ID whenever it may have lost records, like Redis's replication ID. The positions that
//! a standby receives are *labelled*: the upper half of their epoch is the ID. A standby only
//! stores and returns them.

use crate::control::Position;
use crate::mutant::Mutant;
use crate::record::{Epoch, Seq};

const HALF_BITS: u32 = 32;
const LOWER_HALF: u64 = u32::MAX as u64;

/// The last two IDs of a group's log. Both are 0 until it gets its first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LogIds {
    /// The first epoch with the current ID.
    since: Epoch,
    current: u32,
    /// The ID of earlier epochs. A standby with an even older one counts as diverged.
    previous: u32,
}

/// What a new primary needs to decide whether its log gets a new ID.
#[derive(Clone, Copy, Debug)]
pub struct Succession {
    /// See [`crate::control::GroupConfig::continuous_since`].
    pub continuous_since: Epoch,
    /// A random number, which becomes the ID.
    pub random: u32,
}

impl LogIds {
    /// The IDs of a log whose last record is of epoch `last`; `None` if they stay the same.
    pub(super) fn renewed(self, last: Epoch, succession: Succession) -> Option<LogIds> {
        let Succession { continuous_since, random } = succession;
        // The log has no record of the epochs in between, but a lost log may have used them.
        let since = Epoch(last.0 + 1 + u64::from(Mutant::SkippedEpochKeepsLogId.is_on()));
        let is_due = last < continuous_since || Mutant::FailoverRenewsLogId.is_on();
        is_due.then_some(LogIds { since, current: random, previous: self.current })
    }

    /// A position of this log as a standby knows it.
    pub(super) fn label(self, position: Position) -> Position {
        let id = if position.epoch < self.since { self.previous } else { self.current };
        Position { epoch: Epoch(position.epoch.0 | u64::from(id) << HALF_BITS), ..position }
    }

    /// Whether a standby's position has the ID that this log has in the same epoch.
    pub(super) fn matches(self, labelled: Position) -> bool {
        let position = unlabelled(labelled);
        self.label(position) == labelled
            || Mutant::IgnoredLogId.is_on()
            || Mutant::IgnoredPreviousLogId.is_on() && position.epoch < self.since
    }

    /// The stored form, which takes the place of a position.
    pub(super) fn pack(self) -> Position {
        let ids = u64::from(self.current) << HALF_BITS | u64::from(self.previous);
        Position { epoch: self.since, seq: Seq(ids) }
    }

    /// The reverse of [`LogIds::pack`].
    pub(super) fn unpack(Position { epoch, seq }: Position) -> LogIds {
        let (current, previous) = ((seq.0 >> HALF_BITS) as u32, (seq.0 & LOWER_HALF) as u32);
        LogIds { since: epoch, current, previous }
    }
}

/// A standby's position without the ID of its log.
pub(super) fn unlabelled(position: Position) -> Position {
    Position { epoch: Epoch(position.epoch.0 & LOWER_HALF), ..position }
}
