//! Decides which databases an import or a migration copies, and which numbers they get.

use cluster::database::{Database, PINNED_DATABASES};
use std::collections::BTreeMap;
use std::str::FromStr;

/// The value of `--map`: a database of the source, and its number on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renumbering {
    /// The number on the source.
    pub from: u64,
    /// The database on the target.
    pub to: Database,
}

impl FromStr for Renumbering {
    type Err = String;

    fn from_str(text: &str) -> Result<Renumbering, String> {
        let numbers = text.split_once('=').and_then(|(from, to)| {
            Some((from.trim().parse().ok()?, to.trim().parse::<u64>().ok()?))
        });
        let (from, to) = numbers.ok_or("expected two database numbers, such as 0=16")?;
        let to = database(to).ok_or(format!("CrabCache has databases 0 to {PINNED_DATABASES}"))?;
        Ok(Renumbering { from, to })
    }
}

/// Why `--db` and `--map` cannot be followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MapError {
    /// A database of the source has two numbers.
    #[error("--map: database {0} is mapped twice")]
    Twice(u64),
    /// A mapped database is not the one that `--db` chooses.
    #[error("--map: database {0} is not copied, because only database {1} was chosen")]
    NotChosen(u64, u64),
    /// Keys with equal names would overwrite each other.
    #[error("databases {0} and {1} would both become database {2}: renumber one with --map")]
    Merged(u64, u64, Database),
}

/// What becomes of each database of the source. By default, 0 to 15 keep their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseMap {
    chosen: Option<u64>,
    renumbered: BTreeMap<u64, Database>,
}

impl DatabaseMap {
    /// With `chosen`, only that database is copied, and becomes database 0 unless it is renumbered.
    ///
    /// # Errors
    /// When the arguments contradict each other.
    pub fn new(chosen: Option<u64>, renumberings: &[Renumbering]) -> Result<DatabaseMap, MapError> {
        let mut map = DatabaseMap { chosen, renumbered: BTreeMap::new() };
        for &Renumbering { from, to } in renumberings {
            if let Some(chosen) = chosen.filter(|chosen| *chosen != from) {
                return Err(MapError::NotChosen(from, chosen));
            }
            if map.renumbered.insert(from, to).is_some_and(|earlier| earlier != to) {
                return Err(MapError::Twice(from));
            }
        }
        map.sources(map.renumbered.keys().copied(), Database::SPREAD)?;
        Ok(map)
    }

    /// The only database to copy, if there is one.
    pub fn chosen(&self) -> Option<u64> {
        self.chosen
    }

    /// Lets database 16 keep its number too, for a source that is a CrabCache.
    pub fn keep_standalone(&mut self) {
        if self.chosen.is_none() {
            self.renumbered.entry(PINNED_DATABASES.into()).or_insert(Database::STANDALONE);
        }
    }

    /// What a database of the source becomes; `None` if it is not copied.
    pub fn target(&self, source: u64) -> Option<Database> {
        self.renumbered.get(&source).copied().or_else(|| match self.chosen {
            Some(chosen) => (source == chosen).then_some(Database::SPREAD),
            None => database(source).filter(|target| *target != Database::STANDALONE),
        })
    }

    /// The source of each database of the target, given the databases that have keys. `zero` is
    /// the database that the target shows as 0.
    ///
    /// # Errors
    /// When two of them have the same target.
    pub fn sources(
        &self,
        with_keys: impl IntoIterator<Item = u64>,
        zero: Database,
    ) -> Result<BTreeMap<Database, u64>, MapError> {
        let mut sources = BTreeMap::new();
        for source in with_keys {
            let Some(target) = self.target(source) else { continue };
            let target = if target.is_pinned() { target } else { zero };
            if let Some(other) = sources.insert(target, source) {
                return Err(MapError::Merged(other, source, target));
            }
        }
        Ok(sources)
    }

    /// Describes what is wrongly left out of a source with these numbers of keys per database:
    /// those that need `--map`, or all if the chosen one is empty.
    pub fn omission(&self, key_counts: &BTreeMap<u64, u64>) -> Option<String> {
        let names = self.skipped(key_counts)?;
        match self.chosen {
            Some(chosen) if key_counts.contains_key(&chosen) => None,
            Some(chosen) => Some(format!(
                "{names}: the chosen database {chosen} is empty; choose another, or copy all"
            )),
            None => Some(format!("{names}: numbers above 15 need --map FROM=TO")),
        }
    }

    /// Lists those of these databases that are not copied, if there are any.
    pub fn skipped(&self, key_counts: &BTreeMap<u64, u64>) -> Option<String> {
        let skipped = key_counts.iter().filter(|(number, _)| self.target(**number).is_none());
        let names: Vec<_> = skipped.map(|(number, keys)| describe_size(*number, *keys)).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// `database 1 (5 keys)`.
pub fn describe_size(number: u64, keys: u64) -> String {
    format!("database {number} ({keys} keys)")
}

/// `databases: 1, 3, 0 as 16`; `None` if there is only database 0, under its own number.
pub fn describe_sources(sources: &BTreeMap<Database, u64>) -> Option<String> {
    let name = |(target, source): (&Database, &u64)| match u64::from(target.number()) == *source {
        true => source.to_string(),
        false => format!("{source} as {target}"),
    };
    let names = sources.iter().map(name).collect::<Vec<_>>().join(", ");
    (!matches!(names.as_str(), "" | "0")).then(|| format!("databases: {names}"))
}

fn database(number: u64) -> Option<Database> {
    Database::new(number.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::{Database, DatabaseMap, MapError, Renumbering, describe_sources};

    fn map(chosen: Option<u64>, texts: &[&str]) -> Result<DatabaseMap, MapError> {
        let renumberings: Vec<_> = texts.iter().map(|text| text.parse().unwrap()).collect();
        DatabaseMap::new(chosen, &renumberings)
    }

    #[test]
    fn databases_keep_their_numbers_unless_they_are_mapped_or_chosen() {
        let described = |map: DatabaseMap| {
            describe_sources(&map.sources([0, 3, 16, 300], Database::SPREAD).unwrap())
        };
        for (chosen, texts, expected) in [
            (None, &[][..], "0, 3"),
            (None, &["0=16", "300=0"], "300 as 0, 3, 0 as 16"),
            (None, &["0=3", "3=0"], "3 as 0, 0 as 3"),
            (Some(300), &[], "300 as 0"),
            (Some(3), &["3=3"], "3"),
        ] {
            let expected = format!("databases: {expected}");
            assert_eq!(described(map(chosen, texts).unwrap()), Some(expected));
        }
        assert_eq!(described(map(Some(0), &[]).unwrap()), None);
    }

    #[test]
    fn contradictions_are_refused() {
        let last = Database::STANDALONE;
        assert_eq!(map(None, &["0=1", "0=2"]), Err(MapError::Twice(0)));
        assert_eq!(map(Some(1), &["0=2"]), Err(MapError::NotChosen(0, 1)));
        assert_eq!(map(None, &["0=16", "1=16"]), Err(MapError::Merged(0, 1, last)));
        let to_last = map(None, &["1=16"]).unwrap();
        assert!(to_last.sources([0, 1], Database::SPREAD).is_ok());
        assert_eq!(to_last.sources([0, 1], last), Err(MapError::Merged(0, 1, last)));
        for text in ["", "1", "1=", "-1=2", "1=17", "1=256", "a=b", "1=2=3"] {
            assert!(text.parse::<Renumbering>().is_err(), "{text}");
        }
    }
}
