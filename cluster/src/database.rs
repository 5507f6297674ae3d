//! Numbered databases. Database 0 is spread over the cluster by hash slot; each of the others is
//! pinned to one group of its own. See `docs/internals/replication.md`.

use crate::slot::{GROUPS, Group, Slot};
use serde::{Deserialize, Deserializer, Serialize, de};
use std::fmt;

/// Number of pinned databases, which are numbered from 1.
pub const PINNED_DATABASES: u8 = 16;
/// Number of databases, including database 0.
pub const DATABASES: usize = PINNED_DATABASES as usize + 1;

/// One of [`DATABASES`] databases, by its real number. A listener may show it under another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Database(u8);

impl Database {
    /// Database 0, which is spread over the cluster.
    pub const SPREAD: Database = Database(0);
    /// Database 16, which the standalone port serves as database 0.
    pub const STANDALONE: Database = Database(PINNED_DATABASES);

    /// The database with this number, or `None` above [`PINNED_DATABASES`].
    pub const fn new(number: u8) -> Option<Database> {
        if number <= PINNED_DATABASES { Some(Database(number)) } else { None }
    }

    /// The database that contains a group.
    #[inline]
    pub(crate) fn of(group: Group) -> Database {
        Database(group.number().saturating_sub(GROUPS - 1) as u8)
    }

    /// Its number.
    #[inline]
    pub fn number(self) -> u8 {
        self.0
    }

    /// Its number, as an index into a table of [`DATABASES`] entries.
    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// Whether all its keys are in one group.
    #[inline]
    pub fn is_pinned(self) -> bool {
        self.0 != 0
    }

    /// All databases in order.
    pub fn all() -> impl Iterator<Item = Database> + Clone {
        (0..=PINNED_DATABASES).map(Database)
    }

    /// Databases 1 to 16.
    pub fn pinned() -> impl Iterator<Item = Database> + Clone {
        Database::all().skip(1)
    }

    /// The only group of a pinned database; `None` for database 0.
    #[inline]
    pub fn group(self) -> Option<Group> {
        self.is_pinned().then(|| Slot::pinned(self).group())
    }

    /// Its groups in order.
    pub fn groups(self) -> impl Iterator<Item = Group> + Clone {
        let numbers = self.group().map_or(0..GROUPS, |group| group.number()..group.number() + 1);
        numbers.filter_map(Group::from_number)
    }

    /// The slot of a key in this database. All keys of a pinned database have the same one, which
    /// lies beyond the hash slots and must not be shown to clients.
    #[inline]
    pub fn slot_of(self, key: &[u8]) -> Slot {
        if self.is_pinned() { Slot::pinned(self) } else { Slot::of(key) }
    }

    /// The group of a key in this database.
    #[inline]
    pub fn group_of(self, key: &[u8]) -> Group {
        self.slot_of(key).group()
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<'de> Deserialize<'de> for Database {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Database, D::Error> {
        Database::new(u8::deserialize(from)?).ok_or_else(|| de::Error::custom("no such database"))
    }
}

/// Names databases, given in ascending order, for people: `databases 1 to 4, 7`.
pub fn name_databases(databases: &[Database]) -> String {
    let run = |run: &[Database]| match run {
        [first, _, .., last] => format!("{first} to {last}"),
        _ => run.iter().map(Database::to_string).collect::<Vec<_>>().join(", "),
    };
    let runs: Vec<String> = databases.chunk_by(|a, b| a.0 + 1 == b.0).map(run).collect();
    format!("database{} {}", if databases.len() == 1 { "" } else { "s" }, runs.join(", "))
}

/// Names groups for a message, as in "3 groups of database 0 and databases 1 to 16".
pub fn name_groups(groups: &[Group]) -> String {
    let pinned: Vec<Database> =
        groups.iter().filter(|group| group.is_pinned()).map(|group| group.database()).collect();
    let count = groups.len() - pinned.len();
    let spread = format!("{count} group{} of database 0", if count == 1 { "" } else { "s" });
    match (count, pinned.len()) {
        (_, 0) => spread,
        (0, _) => name_databases(&pinned),
        _ => format!("{spread} and {}", name_databases(&pinned)),
    }
}

/// The numbers under which a listener shows databases. One database is shown as 0, and only as 0;
/// the others keep their numbers. If that is a pinned one, the spread database is hidden.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Numbering {
    /// The database that is shown as 0, in which connections begin.
    pub zero: Database,
}

impl Numbering {
    /// The database that a client means by this number, if any.
    pub fn real(self, shown: u8) -> Option<Database> {
        match shown {
            0 => Some(self.zero),
            _ => Database::new(shown).filter(|database| *database != self.zero),
        }
    }

    /// The number under which clients see a database; `None` if it is hidden.
    pub fn shown(self, database: Database) -> Option<u8> {
        match database == self.zero {
            true => Some(0),
            false => database.is_pinned().then_some(database.number()),
        }
    }

    /// The databases that clients can select, in the order of their shown numbers.
    pub fn databases(self) -> impl Iterator<Item = Database> + Clone {
        (0..=PINNED_DATABASES).filter_map(move |shown| self.real(shown))
    }
}

/// A set of databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSet(u32);

impl DatabaseSet {
    /// All databases.
    pub const ALL: DatabaseSet = DatabaseSet((2 << PINNED_DATABASES) - 1);

    /// Databases 1 to 16.
    pub const PINNED: DatabaseSet = DatabaseSet(DatabaseSet::ALL.0 - 1);

    /// Whether the set has this database.
    #[inline]
    pub fn contains(self, database: Database) -> bool {
        self.0 >> database.number() & 1 == 1
    }

    /// Whether the set is empty.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The databases of this set that `other` lacks.
    #[must_use]
    pub fn without(self, other: DatabaseSet) -> DatabaseSet {
        DatabaseSet(self.0 & !other.0)
    }

    /// The databases in ascending order.
    pub fn iter(self) -> impl Iterator<Item = Database> + Clone {
        Database::all().filter(move |database| self.contains(*database))
    }

    /// Parses numbers separated by commas or spaces, with or without brackets.
    pub fn parse(text: &str) -> Option<DatabaseSet> {
        let numbers = text.split([',', ' ', '[', ']']).filter(|number| !number.is_empty());
        numbers.map(|number| Database::new(number.parse().ok()?)).collect()
    }
}

impl fmt::Display for DatabaseSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<String> = self.iter().map(|database| database.to_string()).collect();
        f.write_str(&numbers.join(","))
    }
}

impl FromIterator<Database> for DatabaseSet {
    fn from_iter<I: IntoIterator<Item = Database>>(databases: I) -> DatabaseSet {
        DatabaseSet(databases.into_iter().fold(0, |bits, database| bits | 1 << database.number()))
    }
}

impl From<DatabaseSet> for u64 {
    fn from(set: DatabaseSet) -> u64 {
        set.0.into()
    }
}

impl TryFrom<u64> for DatabaseSet {
    type Error = ();

    fn try_from(bits: u64) -> Result<DatabaseSet, ()> {
        (bits <= DatabaseSet::ALL.into()).then_some(DatabaseSet(bits as u32)).ok_or(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Database, Numbering};
    use crate::group_set::GroupSet;
    use crate::slot::{Group, Slot};

    #[test]
    fn every_group_belongs_to_one_database() {
        let by_database = Database::all().flat_map(|db| db.groups().map(move |group| (group, db)));
        assert!(by_database.eq(Group::with_pinned().map(|group| (group, group.database()))));
        assert_eq!(Database::STANDALONE.group().map(Group::number), Some(1039));
        assert_eq!(Database::new(17), None);
        assert!(Database::all().all(|db| GroupSet::of(db).iter().eq(db.groups())));
    }

    #[test]
    fn a_listener_shows_each_database_under_at_most_one_number() {
        let standalone = Numbering { zero: Database::STANDALONE };
        assert_eq!((standalone.real(0), standalone.real(16)), (Some(Database::STANDALONE), None));
        assert_eq!(standalone.shown(Database::SPREAD), None);
        assert!(Numbering::default().databases().eq(Database::all()));
        for numbering in Database::all().map(|zero| Numbering { zero }) {
            for database in numbering.databases() {
                let shown = numbering.shown(database);
                assert_eq!(shown.and_then(|shown| numbering.real(shown)), Some(database));
            }
        }
    }

    #[test]
    fn only_database_0_hashes_its_keys() {
        assert_eq!(Database::SPREAD.slot_of(b"foo"), Slot::of(b"foo"));
        for database in Database::pinned() {
            assert_eq!(database.slot_of(b"foo"), database.slot_of(b"bar"));
            assert_eq!(Some(database.group_of(b"foo")), database.group());
        }
    }
}
