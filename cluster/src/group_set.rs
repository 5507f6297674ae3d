//! A set of groups, such as those that a node holds or that a request covers. Knows nothing of
//! their holders.

use crate::database::Database;
use crate::slot::{GROUPS, GROUPS_WITH_PINNED, Group};

const WORDS: usize = (GROUPS_WITH_PINNED as usize).div_ceil(64);

/// A set of groups, with one bit per group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSet([u64; WORDS]);

impl GroupSet {
    /// Number of 64-bit words in a set.
    pub const WORDS: usize = WORDS;

    /// Number of words that hold the slot groups. Those of pinned databases follow them.
    pub const SLOT_WORDS: usize = GROUPS as usize / 64;

    /// The groups of a database.
    pub fn of(database: Database) -> GroupSet {
        let mut set = GroupSet::default();
        match database.group() {
            Some(group) => set.insert(group),
            None => set.0[..GroupSet::SLOT_WORDS].fill(u64::MAX),
        }
        set
    }

    /// The groups of several databases.
    pub fn of_all(databases: impl Iterator<Item = Database>) -> GroupSet {
        databases.fold(GroupSet::default(), |set, database| set.union(&GroupSet::of(database)))
    }

    /// The set as words. The lowest bit of the first is group 0.
    pub fn words(&self) -> &[u64; WORDS] {
        &self.0
    }

    /// Builds a set from words. The lowest bit of the first is group 0.
    pub fn from_words(words: [u64; WORDS]) -> GroupSet {
        GroupSet(words)
    }

    /// The groups of both sets.
    #[must_use]
    pub fn union(&self, other: &GroupSet) -> GroupSet {
        GroupSet(std::array::from_fn(|i| self.0[i] | other.0[i]))
    }

    /// The groups that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &GroupSet) -> GroupSet {
        GroupSet(std::array::from_fn(|i| self.0[i] & other.0[i]))
    }

    /// The groups of this set that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &GroupSet) -> GroupSet {
        GroupSet(std::array::from_fn(|i| self.0[i] & !other.0[i]))
    }

    /// Whether `other` contains all groups of this set.
    pub fn is_subset(&self, other: &GroupSet) -> bool {
        self.intersection(other) == *self
    }

    /// Whether the set contains the group.
    #[inline]
    pub fn contains(&self, group: Group) -> bool {
        let number = usize::from(group.number());
        self.0[number / 64] >> (number % 64) & 1 == 1
    }

    /// Adds a group.
    pub fn insert(&mut self, group: Group) {
        let number = usize::from(group.number());
        self.0[number / 64] |= 1 << (number % 64);
    }

    /// Removes a group.
    pub fn remove(&mut self, group: Group) {
        let number = usize::from(group.number());
        self.0[number / 64] &= !(1 << (number % 64));
    }

    /// Number of groups in the set.
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Whether the set contains every slot group.
    pub fn is_full(&self) -> bool {
        self.0[..GroupSet::SLOT_WORDS].iter().all(|word| *word == u64::MAX)
    }

    /// The groups in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Group> + Clone {
        // One bit for each word that has groups, so that empty words cost no branch.
        let mut words = (0..WORDS).fold(0u32, |bits, i| bits | u32::from(self.0[i] != 0) << i);
        let (mut word, mut left) = (0, 0);
        std::iter::from_fn(move || {
            if left == 0 {
                word = words.trailing_zeros();
                left = *self.0.get(word as usize)?;
                words &= words - 1;
            }
            let bit = left.trailing_zeros();
            left &= left - 1;
            Group::from_number((word * 64 + bit) as u16)
        })
    }
}

impl FromIterator<Group> for GroupSet {
    fn from_iter<I: IntoIterator<Item = Group>>(groups: I) -> GroupSet {
        let mut set = GroupSet::default();
        groups.into_iter().for_each(|group| set.insert(group));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::GroupSet;
    use crate::slot::{GROUPS, Group};

    #[test]
    fn a_set_holds_what_was_put_into_it() {
        let odd: GroupSet = Group::all().filter(|group| group.number() % 2 == 1).collect();
        assert!(Group::all().all(|group| odd.contains(group) == (group.number() % 2 == 1)));
        assert_eq!(odd.len(), usize::from(GROUPS) / 2);
        assert!(odd.iter().map(Group::number).eq((1..GROUPS).step_by(2)));
        assert!(!odd.is_full() && !odd.is_empty());
        assert!(Group::all().collect::<GroupSet>().is_full());
        assert!(GroupSet::default().is_empty());
        let mut none = odd.clone();
        odd.iter().for_each(|group| none.remove(group));
        assert_eq!(none, GroupSet::default());
        assert_eq!(none.iter().next(), None);
    }
}
