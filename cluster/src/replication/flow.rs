//! Divides the groups into flows, whose records are sent independently of each other.
//!
//! Each pinned database is one flow, and database 0 has [`SPREAD_FLOWS`]. Only the sender knows
//! about flows: a replica accepts the next record of a group from any stream, and ignores records
//! that it already has.

use crate::bits::set_bits;
use crate::slot::{GROUPS, GROUPS_WITH_PINNED, Group};

/// Number of flows of database 0.
pub const SPREAD_FLOWS: usize = 16;
const FLOWS: usize = SPREAD_FLOWS + (GROUPS_WITH_PINNED - GROUPS) as usize;
const _: () = assert!(FLOWS == u32::BITS as usize);

/// A set of flows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flows(u32);

impl Flows {
    /// All flows.
    pub const ALL: Flows = Flows(u32::MAX);

    /// The flow of a group.
    #[inline]
    pub fn of(group: Group) -> Flows {
        let number = usize::from(group.number());
        let pinned = number.checked_sub(usize::from(GROUPS));
        Flows(1 << pinned.map_or(number % SPREAD_FLOWS, |index| SPREAD_FLOWS + index))
    }

    /// Assigns all flows to streams on this many lanes, and returns each stream's lane and flows.
    /// Databases never share a stream. Database 0 has only one per lane, to keep its batches large.
    pub fn streams(lanes: usize) -> impl Iterator<Item = (usize, Flows)> {
        let spread = (0..lanes.min(SPREAD_FLOWS)).map(move |lane| {
            (lane, Flows((lane..SPREAD_FLOWS).step_by(lanes).map(|flow| 1 << flow).sum()))
        });
        spread.chain((SPREAD_FLOWS..FLOWS).map(move |flow| (flow % lanes, Flows(1 << flow))))
    }

    /// Whether the group belongs to one of these flows.
    #[inline]
    pub fn contains(self, group: Group) -> bool {
        self.intersects(Flows::of(group))
    }

    /// Whether the two sets have a flow in common.
    #[inline]
    pub fn intersects(self, other: Flows) -> bool {
        self.0 & other.0 != 0
    }

    fn indexes(self) -> impl Iterator<Item = usize> {
        set_bits(self.0.into())
    }
}

impl FromIterator<Group> for Flows {
    fn from_iter<I: IntoIterator<Item = Group>>(groups: I) -> Flows {
        Flows(groups.into_iter().fold(0, |bits, group| bits | Flows::of(group).0))
    }
}

/// Where in the backlog each flow to one peer continues.
#[derive(Debug, Default)]
pub(super) struct Cursors {
    /// The flows that may have unsent records. Only their entries in `pieces` are valid.
    pub(super) unsent: Flows,
    pieces: [u64; FLOWS],
}

impl Cursors {
    /// Notes that this piece has unsent records of the group.
    pub(super) fn include(&mut self, group: Group, piece: u64) {
        let flow = Flows::of(group);
        let cursor = &mut self.pieces[flow.0.trailing_zeros() as usize];
        *cursor = if self.unsent.intersects(flow) { piece.min(*cursor) } else { piece };
        self.unsent.0 |= flow.0;
    }

    /// The first piece that may have unsent records of these flows.
    pub(super) fn first(&self, flows: Flows) -> Option<u64> {
        Flows(flows.0 & self.unsent.0).indexes().map(|flow| self.pieces[flow]).min()
    }

    /// Notes that these flows were sent up to the piece `next`, or completely.
    pub(super) fn advance(&mut self, flows: Flows, next: Option<u64>) {
        match next {
            Some(next) => {
                flows.indexes().for_each(|it| self.pieces[it] = self.pieces[it].max(next))
            }
            None => self.unsent.0 &= !flows.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Flows, Group};

    #[test]
    fn each_group_has_one_stream_and_databases_share_none() {
        for lanes in [1, 2, 3, 8, 64] {
            let mut all = Vec::new();
            for (lane, flows) in Flows::streams(lanes) {
                let groups: Vec<_> =
                    Group::with_pinned().filter(|it| flows.contains(*it)).collect();
                assert!(lane < lanes);
                assert!(groups.iter().all(|group| group.database() == groups[0].database()));
                all.extend(groups);
            }
            all.sort();
            assert!(all.into_iter().eq(Group::with_pinned()));
        }
        assert_eq!(Flows::streams(1).count(), 17);
    }
}
