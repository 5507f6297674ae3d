//! Counts and names the keys that an import or a migration leaves behind.

use crate::limits::{IMPORT_NAME_BYTES_MAX, IMPORT_NAMES_MAX, IMPORT_REASONS_MAX};
use std::collections::BTreeMap;

/// Keys that were left behind, grouped by type and reason.
#[derive(Debug, Default)]
pub struct Omissions {
    groups: BTreeMap<(String, String), Group>,
}

#[derive(Debug, Default)]
struct Group {
    count: u64,
    /// The first distinct names.
    names: Vec<String>,
}

impl Omissions {
    /// Counts a key. `kind` is its type, or the command that failed on it.
    pub fn add(&mut self, key: &[u8], kind: &str, reason: &str) {
        let mut label = (kind.to_owned(), reason.replace(char::is_control, " "));
        if self.groups.len() >= IMPORT_REASONS_MAX && !self.groups.contains_key(&label) {
            label = ("other".to_owned(), "various reasons".to_owned());
        }
        let group = self.groups.entry(label).or_default();
        group.count += 1;
        if group.names.len() < IMPORT_NAMES_MAX && !group.names.contains(&quoted(key)) {
            group.names.push(quoted(key));
        }
    }

    /// How many were counted.
    pub fn count(&self) -> u64 {
        self.groups.values().map(|group| group.count).sum()
    }

    /// One line for each group: `2 (list) in database 1, such as 'a', 'b': reason`. Database 0 is
    /// not named.
    pub fn lines(&self, database: u64) -> impl Iterator<Item = String> {
        let place = if database == 0 { String::new() } else { format!(" in database {database}") };
        self.groups.iter().map(move |((kind, reason), Group { count, names })| {
            format!("{count} ({kind}){place}, such as {}: {reason}", names.join(", "))
        })
    }
}

/// A name in quotes, escaped and shortened for a terminal.
pub fn quoted(name: &[u8]) -> String {
    let start = &name[..name.len().min(IMPORT_NAME_BYTES_MAX)];
    format!("'{}{}'", start.escape_ascii(), if start.len() < name.len() { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::Omissions;
    use crate::limits::{IMPORT_NAMES_MAX, IMPORT_REASONS_MAX};

    #[test]
    fn keys_are_grouped_and_escaped() {
        let mut omissions = Omissions::default();
        omissions.add(b"a\x1b", "list", "too\nlong");
        omissions.add(b"b", "list", "too\nlong");
        let lines: Vec<_> = omissions.lines(0).collect();
        assert_eq!(lines, ["2 (list), such as 'a\\x1b', 'b': too long"]);
    }

    #[test]
    fn report_is_bounded() {
        let mut omissions = Omissions::default();
        for n in 0..1000 {
            omissions.add(format!("key{n}").as_bytes(), "string", &format!("reason {n}"));
        }
        assert_eq!((omissions.count(), omissions.lines(0).count()), (1000, IMPORT_REASONS_MAX + 1));
        assert!(omissions.lines(0).all(|line| line.matches("key").count() <= IMPORT_NAMES_MAX));
    }
}
