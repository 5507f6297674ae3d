//! The one rule that decides whether a copy of a group may be given up.
//! `docs/internals/replication.md` lists the places that apply it.

use crate::mutant::Mutant;

/// Why a copy of a group is to be given up, with the facts that the decision depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grounds {
    /// The node no longer needs the copy, or needs its memory for a newer one.
    Redundant {
        /// Whether the node is in the in-sync set, or an undecided proposal may put it there.
        is_in_sync: bool,
        /// Whether the group has a current primary that holds its data.
        primary_holds: bool,
    },
    /// The copy is on a node that is down, and the group would restart empty because
    /// `lost_group_after` has passed.
    Unreachable {
        /// Whether the group belongs to database 0, and that is asynchronous.
        is_cache: bool,
    },
    /// A record or a resync may have been applied only in part.
    Damaged {
        /// Whether the copy still equals the group at some position of its log. If not, it is no
        /// copy any more.
        is_complete: bool,
    },
    /// A standby cannot continue its copy with the active cluster's records, and would replace it.
    Outdated {
        /// Whether the active cluster has all writes of the copy.
        source_has_writes: bool,
    },
    /// An operator's command continues without the copy.
    Operator {
        /// Whether the operator has accepted that data may be lost.
        accepts_loss: bool,
    },
}

/// Whether a copy may be dropped, emptied or left behind.
#[must_use]
pub fn may_discard(grounds: Grounds) -> bool {
    match grounds {
        Grounds::Redundant { is_in_sync, primary_holds } => {
            primary_holds && (!is_in_sync || Mutant::DiscardWhileInSync.is_on())
        }
        Grounds::Unreachable { is_cache } => is_cache,
        Grounds::Damaged { is_complete } => !is_complete,
        Grounds::Outdated { source_has_writes } => source_has_writes,
        Grounds::Operator { accepts_loss } => accepts_loss,
    }
}
