//! The verdict of every command that moves data: counts what became of each key, collects what else
//! is missing, and decides the exit code.

use super::outcome::Outcome;
use super::{MigrateError, key_hash};
use crate::cli::backup::say;
use crate::cli::completeness::{Evidence, Policy, check_library, check_source};
use crate::cli::{Product, SharedCheck, WRONG_USE};
use crate::limits::operators::{MIGRATE_FAILED_KEYS_MAX, MIGRATE_FULL_MAX};
use crabcache_wal::wal::backup::{Omissions, StoredKey, library_name, quoted};
use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::process::ExitCode;

const FULL: &str = "the target is full: raise its memory.max_memory (maxmemory in Redis) or add \
    nodes, and run the same command again";

/// How every line begins that names a check which could not be made.
const NOT_CHECKED: &str = "not checked: ";
pub(super) const ACCEPT_UNCHECKED: &str = "what is not checked counts as incomplete, and gives \
    exit code 1. To accept that, add --allow-unchecked";

/// Whether a line names a check that could not be made.
pub(super) fn is_unchecked(line: &str) -> bool {
    line.starts_with(NOT_CHECKED)
}

/// The results of a run.
#[derive(Debug, Default)]
pub(in crate::cli) struct Report {
    /// What the command does to a key, if that is not "copied".
    verb: Option<&'static str>,
    /// The source's database that is being copied or checked.
    pub(in crate::cli) database: u64,
    pub(in crate::cli) copied: u64,
    pub(in crate::cli) existed: u64,
    pub(in crate::cli) gone: u64,
    /// Keys of a file that the options do not select.
    pub(in crate::cli) skipped: u64,
    /// Function libraries that were written.
    pub(in crate::cli) libraries: u64,
    /// Keys in a row for which the target had no memory.
    pub(in crate::cli) full: u32,
    /// Bytes read from the source.
    pub(in crate::cli) bytes: u64,
    /// Keys whose values were compared afterwards, and those that differed.
    pub(in crate::cli) compared: u64,
    different: ByDatabase,
    /// Number of keys on each side afterwards.
    pub(in crate::cli) source_keys: Option<u64>,
    pub(in crate::cli) target_keys: Option<u64>,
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

/// Prints the error of a run, if any. `Ok` has whether the target is complete.
pub(in crate::cli) fn exit_code(result: Result<bool, MigrateError>) -> ExitCode {
    match result.inspect_err(|error| eprintln!("crabcache: {error}")) {
        Ok(true) => ExitCode::SUCCESS,
        Err(MigrateError::Usage(_)) => ExitCode::from(WRONG_USE),
        Ok(false) | Err(_) => ExitCode::FAILURE,
    }
}

impl Report {
    /// A report in which missing keys are "not `verb`".
    pub(in crate::cli) fn with_verb(verb: &'static str) -> Report {
        Report { verb: Some(verb), ..Report::default() }
    }

    /// Counts what became of a key of this type. Fails if nothing more can be written.
    pub(in crate::cli) fn record(
        &mut self,
        key: &[u8],
        kind: &str,
        outcome: Outcome,
    ) -> Result<(), MigrateError> {
        self.full = if matches!(outcome, Outcome::Full(_)) { self.full + 1 } else { 0 };
        match outcome {
            Outcome::Copied => self.copied += 1,
            Outcome::Existed => self.existed += 1,
            Outcome::Gone => self.gone += 1,
            Outcome::Failed(reason) | Outcome::Retry(reason) => self.fail(key, kind, &reason),
            Outcome::Full(text) => {
                self.fail(key, kind, &text);
                self.problem(FULL.to_owned());
                if self.full >= MIGRATE_FULL_MAX {
                    return Err(MigrateError::Full(text));
                }
            }
            Outcome::Stop(side, text) => {
                let reason = side.explain(&text);
                return Err(MigrateError::Fatal(format!("{side} refuses: {reason}")));
            }
        }
        Ok(())
    }

    /// Like [`Report::record`], for a key with its value.
    pub(in crate::cli) fn record_key(
        &mut self,
        key: &StoredKey,
        outcome: Outcome,
    ) -> Result<(), MigrateError> {
        self.database = key.database;
        self.record(&key.name, &key.payload.as_deref().map_or("key".into(), rdb::kind_of), outcome)
    }

    /// Names something other than a single key that the target lacks.
    pub(in crate::cli) fn omit(&mut self, what: &str) {
        self.problem(self.omission(&what.replace(char::is_control, " ")));
    }

    /// Returns whether these servers can load a library, and otherwise names it as missing.
    pub(in crate::cli) fn check_library(
        &mut self,
        code: &[u8],
        targets: &[Product],
        load: SharedCheck<'_>,
    ) -> bool {
        let verdict = check_library(code, targets, load);
        let is_loadable = verdict.is_ok();
        match verdict {
            Ok(warning) => warning.into_iter().for_each(|line| self.note(line)),
            Err(reason) => self.omit(&format!("function library {}: {reason}", library_name(code))),
        }
        is_loadable
    }

    /// Names data that the source may lack, which is missing unless the user allows that.
    pub(in crate::cli) fn check_source(&mut self, evidence: Evidence<'_>, allow_partial: bool) {
        match check_source(evidence, Policy::of(allow_partial)) {
            Ok(warning) => warning.into_iter().for_each(|line| self.note(line)),
            Err(line) => self.problem(line),
        }
    }

    /// Points out a `--match` that has selected nothing, after all keys were counted.
    pub(in crate::cli) fn note_pattern(&mut self, pattern: Option<&str>) {
        if let Some(pattern) = pattern.filter(|_| self.keys() == 0) {
            self.note(format!(
                "--match {} selects no keys; a pattern must match the whole name, as in 'user:*'",
                quoted(pattern.as_bytes())
            ));
        }
    }

    fn omission(&self, what: &str) -> String {
        format!("not {}: {what}", self.verb.unwrap_or("copied"))
    }

    /// Prints the results of a run that has read a file, and returns whether it is complete.
    pub(in crate::cli) fn conclude(&self, headline: &str, quiet: bool) -> bool {
        self.conclude_with(headline, quiet, &say)
    }

    /// Like [`Report::conclude`], where `say` prints the lines that are not failures.
    pub(in crate::cli) fn conclude_with(
        &self,
        headline: &str,
        quiet: bool,
        say: &dyn Fn(&str),
    ) -> bool {
        if !quiet {
            say(headline);
            for (count, what, unit) in [
                (self.existed, "already present (--replace overwrites them)", " keys"),
                (self.gone, "already expired", " keys"),
                (self.skipped, "not selected", " keys"),
                (self.libraries, "function libraries", ""),
            ] {
                if count > 0 {
                    say(&format!("{what}: {count}{unit}"));
                }
            }
            self.notes.iter().for_each(|line| say(line));
        }
        self.failures().for_each(|line| eprintln!("crabcache: {line}"));
        self.is_complete()
    }

    /// Counts a key of this type that was not copied, once.
    pub(in crate::cli) fn fail(&mut self, key: &[u8], kind: &str, reason: &str) {
        if self.has_failed(self.database, key) {
            return;
        }
        self.failed.0.entry(self.database).or_default().add(key, kind, reason);
        if self.failed_hashes.len() < MIGRATE_FAILED_KEYS_MAX {
            self.failed_hashes.insert(key_hash(self.database, key));
        }
    }

    pub(in crate::cli) fn has_failed(&self, database: u64, key: &[u8]) -> bool {
        !self.failed_hashes.is_empty() && self.failed_hashes.contains(&key_hash(database, key))
    }

    /// Counts a key of this type whose value differs on the target.
    pub(in crate::cli) fn differ(&mut self, key: &[u8], kind: &str) {
        let different = self.different.0.entry(self.database).or_default();
        different.add(key, kind, "written to after it was copied");
    }

    /// Adds a line that makes the migration incomplete.
    pub(in crate::cli) fn problem(&mut self, line: String) {
        if !self.problems.contains(&line) {
            self.problems.push(line);
        }
    }

    /// Adds a line that does not.
    pub(in crate::cli) fn note(&mut self, line: String) {
        if !self.notes.contains(&line) {
            self.notes.push(line);
        }
    }

    /// Names a check that could not be made. See [`Report::judge_unchecked`].
    pub(super) fn not_checked(&mut self, what: &str) {
        self.note(format!("{NOT_CHECKED}{what}"));
    }

    pub(super) fn has_unchecked(&self) -> bool {
        self.notes.iter().any(|line| is_unchecked(line))
    }

    /// Makes the report incomplete if a check could not be made, unless the user allows that. Call
    /// this after the last check.
    pub(super) fn judge_unchecked(&mut self, allow_unchecked: bool) {
        if self.has_unchecked() && !allow_unchecked {
            self.problems.extend(self.notes.extract_if(.., |line| is_unchecked(line)));
            self.problem(ACCEPT_UNCHECKED.to_owned());
        }
    }

    /// Adds the lines of another report.
    pub(super) fn add(&mut self, other: &Report) {
        other.failures().for_each(|line| self.problem(line));
        other.notes.iter().for_each(|line| self.note(line.clone()));
    }

    /// The lines that make it incomplete, without compared keys.
    pub(in crate::cli) fn failures(&self) -> impl Iterator<Item = String> {
        let failed = self.failed.lines().map(|line| self.omission(&line));
        failed.chain(self.problems.iter().cloned())
    }

    pub(in crate::cli) fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Keys counted so far.
    pub(in crate::cli) fn keys(&self) -> u64 {
        self.copied + self.existed + self.gone + self.failed.count()
    }

    /// Whether the target has everything and the source lost nothing.
    pub(in crate::cli) fn is_complete(&self) -> bool {
        self.failed.count() + self.different.count() == 0 && self.problems.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.keys() == 0 && self.is_complete() {
            writeln!(f, "There are no keys to copy.")?;
        } else {
            writeln!(f, "copied: {} keys, {} MiB", self.copied, self.bytes >> 20)?;
        }
        if self.existed > 0 {
            writeln!(f, "already on the target: {} (--replace overwrites them)", self.existed)?;
        }
        if self.gone > 0 {
            writeln!(f, "expired or deleted during the copy: {}", self.gone)?;
        }
        if self.libraries > 0 {
            writeln!(f, "function libraries: {}", self.libraries)?;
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
    fn skipped_check_makes_a_report_incomplete_unless_that_is_allowed() {
        let mut report = Report::default();
        report.judge_unchecked(false);
        report.not_checked("evictions");
        report.judge_unchecked(true);
        assert!(report.is_complete());
        report.judge_unchecked(false);
        let failures = Vec::from_iter(report.failures());
        assert_eq!(failures, ["not checked: evictions", super::ACCEPT_UNCHECKED]);
    }

    #[test]
    fn failures_and_problems_make_a_report_incomplete() {
        let mut report = Report { copied: 1, bytes: 3 << 20, ..Report::default() };
        report.note("not checked: evictions".to_owned());
        assert!(report.is_complete());
        report.fail(b"doc:\x00", "module TSDB-TYPE", "unsupported");
        assert!(!report.is_complete() && report.has_failed(0, b"doc:\x00"));
        let expected = "copied: 1 keys, 3 MiB\n\
            not copied: 1 (module TSDB-TYPE), such as 'doc:\\x00': unsupported\n\
            not checked: evictions\n";
        assert_eq!(report.to_string(), expected);

        let mut report = Report::default();
        report.problem("not copied: database 1".to_owned());
        assert!(!report.is_complete() && !report.to_string().contains("no keys"));
    }
}
