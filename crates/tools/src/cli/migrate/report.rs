//! Counts the results of a migration, decides whether it is complete, and prints them.

use crate::limits::operators::MIGRATE_FAILED_KEYS_MAX;
use crate::wal::backup::Omissions;
use std::collections::{BTreeMap, HashSet};
use std::fmt;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The results of a migration.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// The source's database that is being copied or checked.
    pub(super) database: u64,
    pub(super) copied: u64,
    pub(super) existed: u64,
    pub(super) gone: u64,
    /// Bytes read from the source.
    pub(super) bytes: u64,
    /// Keys whose values were compared afterwards, and those that differed.
    pub(super) compared: u64,
    different: ByDatabase,
    /// Number of keys on each side afterwards.
    pub(super) source_keys: Option<u64>,
    pub(super) target_keys: Option<u64>,
    failed: ByDatabase,
    /// Hashes of the failed keys, so that the final check does not report them again.
    failed_hashes: HashSet<u64>,
    problems: Vec<String>,
    notes: Vec<String>,
}

/// Keys that are missing or differ, by their database on the source.
#[derive(Debug, Default)]
struct ByDatabase(BTreeMap<u64, Omissions>);

impl ByDatabase {
    fn count(&self) -> u64 {
        self.0.values().map(Omissions::count).sum()
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|(database, omissions)| omissions.lines(*database))
    }
}

impl Report {
    /// Counts a key of this type that was not copied.
    pub(super) fn fail(&mut self, key: &[u8], kind: &str, reason: &str) {
        self.failed.0.entry(self.database).or_default().add(key, kind, reason);
        if self.failed_hashes.len() < MIGRATE_FAILED_KEYS_MAX {
            self.failed_hashes.insert(xxh3_64_with_seed(key, self.database));
        }
    }

    pub(super) fn has_failed(&self, key: &[u8]) -> bool {
        self.failed_hashes.contains(&xxh3_64_with_seed(key, self.database))
    }

    /// Counts a key of this type whose value differs on the target.
    pub(super) fn differ(&mut self, key: &[u8], kind: &str) {
        let different = self.different.0.entry(self.database).or_default();
        different.add(key, kind, "written to after it was copied");
    }

    /// Adds a line that makes the migration incomplete.
    pub(super) fn problem(&mut self, line: String) {
        if !self.problems.contains(&line) {
            self.problems.push(line);
        }
    }

    /// Adds a line that does not.
    pub(super) fn note(&mut self, line: String) {
        if !self.notes.contains(&line) {
            self.notes.push(line);
        }
    }

    /// The lines that make it incomplete, without compared keys.
    pub(super) fn failures(&self) -> impl Iterator<Item = String> {
        let failed = self.failed.lines().map(|line| format!("not copied: {line}"));
        failed.chain(self.problems.iter().cloned())
    }

    pub(super) fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Keys counted so far.
    pub(super) fn keys(&self) -> u64 {
        self.copied + self.existed + self.gone + self.failed.count()
    }

    /// Whether the target has everything and the source lost nothing.
    pub(super) fn is_complete(&self) -> bool {
        self.failed.count() + self.different.count() == 0 && self.problems.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.keys() == 0 && self.is_complete() {
            writeln!(f, "The source has no keys to copy.")?;
        } else {
            writeln!(f, "copied: {} keys, {} MiB", self.copied, self.bytes >> 20)?;
        }
        if self.existed > 0 {
            writeln!(f, "already on the target: {} (--replace overwrites them)", self.existed)?;
        }
        if self.gone > 0 {
            writeln!(f, "expired or deleted during the copy: {}", self.gone)?;
        }
        self.failed.lines().try_for_each(|line| writeln!(f, "not copied: {line}"))?;
        if let (Some(source), Some(target), 1..) = (self.source_keys, self.target_keys, self.keys())
        {
            writeln!(f, "the source has {source} keys now, the target {target}")?;
        }
        if self.compared > 0 {
            let verdict = match self.different.count() {
                0 => "all equal".to_owned(),
                count => format!("{count} differ"),
            };
            writeln!(f, "compared: {} of the copied keys, {verdict}", self.compared)?;
        }
        self.different.lines().try_for_each(|line| writeln!(f, "different: {line}"))?;
        self.problems.iter().chain(&self.notes).try_for_each(|line| writeln!(f, "{line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::Report;

    #[test]
    fn failures_and_problems_make_a_report_incomplete() {
        let mut report = Report { copied: 1, bytes: 3 << 20, ..Report::default() };
        report.note("not checked: evictions".to_owned());
        assert!(report.is_complete());
        report.fail(b"doc:\x00", "module ReJSON-RL", "unsupported");
        assert!(!report.is_complete() && report.has_failed(b"doc:\x00"));
        let expected = "copied: 1 keys, 3 MiB\n\
            not copied: 1 (module ReJSON-RL), such as 'doc:\\x00': unsupported\n\
            not checked: evictions\n";
        assert_eq!(report.to_string(), expected);

        let mut report = Report::default();
        report.problem("not copied: database 1".to_owned());
        assert!(!report.is_complete() && !report.to_string().contains("no keys"));
    }
}
