//! Maps groups to shards. The shards of database 0 come first, and divide the slot groups among
//! them. One shard for each pinned database follows.

use super::SHARDS_MAX;
use cluster::database::{Database, PINNED_DATABASES};
use cluster::slot::{GROUPS, GROUPS_WITH_PINNED, Group};
use std::ops::Range;

/// Largest number of shards of all databases together.
pub(super) const ALL_SHARDS_MAX: usize = SHARDS_MAX + PINNED_DATABASES as usize;
/// A shift that makes the number of every group 0.
const SINGLE_GROUP_SHIFT: u8 = GROUPS_WITH_PINNED.ilog2() as u8 + 1;

/// The shards of an engine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    /// Number of shards of database 0, a power of two.
    spread: usize,
}

impl Layout {
    pub(super) fn new(spread: usize) -> Layout {
        Layout { spread }
    }

    /// The shards of all databases.
    pub(super) fn all(self) -> Range<usize> {
        0..self.spread + usize::from(PINNED_DATABASES)
    }

    /// The shards of a database.
    pub(super) fn shards(self, database: Database) -> Range<usize> {
        match database.is_pinned() {
            true => self.spread + database.index() - 1..self.spread + database.index(),
            false => 0..self.spread,
        }
    }

    #[inline]
    pub(super) fn shard_of(self, group: Group) -> usize {
        let number = usize::from(group.number());
        match group.is_pinned() {
            true => self.spread + number - usize::from(GROUPS),
            false => number & (self.spread - 1),
        }
    }

    /// The groups of a shard.
    pub(super) fn groups(self, shard: usize) -> ShardGroups {
        match shard.checked_sub(self.spread) {
            Some(pinned) => {
                ShardGroups { first: GROUPS + pinned as u16, shift: SINGLE_GROUP_SHIFT }
            }
            None => ShardGroups { first: shard as u16, shift: self.spread.trailing_zeros() as u8 },
        }
    }
}

/// The groups of one shard, which it numbers from 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardGroups {
    first: u16,
    /// The binary logarithm of the distance between its groups.
    shift: u8,
}

impl ShardGroups {
    pub(super) fn len(self) -> usize {
        (usize::from(GROUPS) >> self.shift).max(1)
    }

    /// The number of a group within the shard.
    #[inline]
    pub(super) fn local(self, group: Group) -> usize {
        usize::from(group.number()) >> self.shift
    }

    /// The group with this number within the shard.
    #[inline]
    pub(super) fn group(self, local: usize) -> Group {
        match Group::from_number((local << self.shift) as u16 | self.first) {
            Some(group) => group,
            None => unreachable!("a shard has its share of the groups"),
        }
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Group> {
        (0..self.len()).map(move |local| self.group(local))
    }

    /// The database that they belong to.
    #[inline]
    pub(super) fn database(self) -> Database {
        self.group(0).database()
    }
}

#[cfg(test)]
mod tests {
    use super::Layout;
    use cluster::slot::Group;

    #[test]
    fn every_group_is_in_exactly_one_shard_of_its_database() {
        for layout in [1, 4, 256].map(Layout::new) {
            let mut all: Vec<Group> = layout.all().flat_map(|s| layout.groups(s).iter()).collect();
            all.sort_unstable();
            assert!(all.into_iter().eq(Group::with_pinned()));
            for group in Group::with_pinned() {
                let (shard, database) = (layout.shard_of(group), group.database());
                let groups = layout.groups(shard);
                assert_eq!(groups.group(groups.local(group)), group);
                assert!(layout.shards(database).contains(&shard) && groups.database() == database);
            }
        }
    }
}
