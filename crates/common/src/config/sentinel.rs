//! Section `sentinel`: the names under which Sentinel clients ask for databases.

use super::value::{Expected, Kind, Raw, Setting};
use crate::limits::{SENTINEL_MASTERS_MAX, SENTINEL_NAME_BYTES_MAX};
use ::cluster::database::Database;
use std::fmt;

/// What the Sentinel port offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sentinel {
    /// The masters that clients can ask for.
    pub masters: Vec<Master>,
    /// Whether clients of the Sentinel port need a token, if the node has tokens.
    pub require_auth: bool,
}

/// A name by which Sentinel clients ask for the primary of a pinned database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    /// The name.
    pub name: String,
    /// A pinned database.
    pub database: Database,
}

impl Default for Sentinel {
    fn default() -> Sentinel {
        let master = Master { name: "mymaster".into(), database: Database::STANDALONE };
        Sentinel { masters: vec![master], require_auth: true }
    }
}

/// Parses the number of a pinned database.
pub(super) fn pinned_database(text: &str) -> Option<Database> {
    Database::new(text.trim().parse().ok()?).filter(|database| database.is_pinned())
}

impl Master {
    fn parse(text: &str) -> Option<Master> {
        let (name, database) = match text.split_once('=') {
            Some((name, number)) => (name.trim(), pinned_database(number)?),
            None => (text.trim(), Database::STANDALONE),
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        let fits = (1..=SENTINEL_NAME_BYTES_MAX).contains(&name.len());
        (fits && name.chars().all(is_plain)).then(|| Master { name: name.into(), database })
    }
}

impl fmt::Display for Master {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.database {
            Database::STANDALONE => f.write_str(&self.name),
            database => write!(f, "{}={database}", self.name),
        }
    }
}

/// Value type: a list of masters.
pub(super) struct Masters;

impl Kind<Vec<Master>> for Masters {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<Master>, Expected> {
        let expected = || {
            format!(
                "at most {SENTINEL_MASTERS_MAX} different names such as \"mymaster\" or \
                 \"billing=3\" (letters, digits, \".\", \"-\" and \"_\"; optionally a database \
                 from 1 to 16)"
            )
        };
        let list = raw.list().filter(|list| list.len() <= SENTINEL_MASTERS_MAX);
        let mut masters: Vec<Master> = Vec::new();
        for text in list.ok_or_else(expected)? {
            let is_new = |new: &Master| masters.iter().all(|other| other.name != new.name);
            masters.push(Master::parse(&text).filter(is_new).ok_or_else(expected)?);
        }
        Ok(masters)
    }

    fn show(value: &Vec<Master>) -> Setting {
        Setting::List(value.iter().map(Master::to_string).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, Masters, Raw};

    #[test]
    fn masters_have_different_names_and_pinned_databases() {
        let read = |text: &str| Masters::read(&Raw::Text(text.into()), ());
        let masters = read("mymaster, billing = 3, jobs=16").unwrap();
        assert_eq!(Masters::show(&masters).plain(), "mymaster,billing=3,jobs");
        for wrong in ["a=0", "a=17", "a=", "=3", "a b", "a,a=3", "a,,b"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
