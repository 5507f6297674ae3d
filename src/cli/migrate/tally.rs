//! Counts and reports the results for all keys. Pure.

use super::decide::Outcome;
use crate::limits::operators::MIGRATE_FAILURES_MAX;
use std::collections::BTreeMap;
use std::fmt;

/// Counts of a migration.
#[derive(Debug, Default)]
pub(super) struct Tally {
    copied: u64,
    existed: u64,
    gone: u64,
    bytes: u64,
    /// By what the key holds and why it was refused.
    refused: BTreeMap<(String, String), Refusals>,
    pub(super) check: Option<Check>,
}

#[derive(Debug)]
struct Refusals {
    keys: u64,
    /// The first of them.
    example: String,
}

/// The result of the final comparison.
#[derive(Debug, Default)]
pub(super) struct Check {
    /// Keys of the source and of the target.
    pub(super) sizes: (u64, u64),
    /// Keys that were compared.
    pub(super) compared: u64,
    /// The names of keys that differ.
    pub(super) different: Vec<String>,
}

/// A key as a person can read it, not too long.
pub(super) fn readable(key: &[u8]) -> String {
    const BYTES_MAX: usize = 60;
    let cut = &key[..key.len().min(BYTES_MAX)];
    format!("{}{}", cut.escape_ascii(), if cut.len() < key.len() { "…" } else { "" })
}

impl Tally {
    /// Counts a key that holds `kind`.
    pub(super) fn add(&mut self, key: &[u8], kind: &str, outcome: Outcome) {
        match outcome {
            Outcome::Copied => self.copied += 1,
            Outcome::Existed => self.existed += 1,
            Outcome::Gone => self.gone += 1,
            Outcome::Refused(reason)
            | Outcome::Again(reason)
            | Outcome::Full(reason)
            | Outcome::Stop(reason) => {
                let mut group = (kind.to_owned(), reason);
                if self.refused.len() >= MIGRATE_FAILURES_MAX && !self.refused.contains_key(&group)
                {
                    group = ("others".to_owned(), "various reasons".to_owned());
                }
                let example = || Refusals { keys: 0, example: readable(key) };
                self.refused.entry(group).or_insert_with(example).keys += 1;
            }
        }
    }

    /// Counts bytes that were read.
    pub(super) fn read(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    /// Bytes read so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Keys counted so far.
    pub(super) fn seen(&self) -> u64 {
        let refused: u64 = self.refused.values().map(|refusals| refusals.keys).sum();
        self.copied + self.existed + self.gone + refused
    }

    /// Whether the target has all keys, as far as was found.
    pub(super) fn is_complete(&self) -> bool {
        let different = self.check.as_ref().is_some_and(|check| !check.different.is_empty());
        self.refused.is_empty() && !different
    }

    /// A line about how far it is.
    pub(super) fn progress(&self, total: u64) -> String {
        format!("{} of about {total} keys, {} MiB", self.seen(), self.bytes >> 20)
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "copied: {} keys, {} MiB", self.copied, self.bytes >> 20)?;
        if self.existed > 0 {
            writeln!(f, "kept as the target had them: {} (--replace overwrites)", self.existed)?;
        }
        if self.gone > 0 {
            writeln!(f, "expired or deleted meanwhile: {}", self.gone)?;
        }
        for ((kind, reason), Refusals { keys, example }) in &self.refused {
            writeln!(f, "not copied: {keys} ({kind}), such as '{example}': {reason}")?;
        }
        if let Some(check) = &self.check {
            check.fmt(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Check { sizes: (source, target), compared, different } = self;
        writeln!(f, "the source has {source} keys now, the target {target}")?;
        match different.first() {
            None if *compared == 0 => Ok(()),
            None => writeln!(f, "compared: {compared} of the copied keys, all equal"),
            Some(example) => writeln!(
                f,
                "compared: {compared} of the copied keys, {} differ, such as '{example}'. They \
                 were written meanwhile, or the target has evicted them",
                different.len()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Check, Tally};
    use crate::cli::migrate::decide::Outcome;
    use crate::limits::operators::MIGRATE_FAILURES_MAX;

    #[test]
    fn a_report_names_types_and_reasons() {
        let mut tally = Tally::default();
        tally.read(3 << 20);
        tally.add(b"a", "string", Outcome::Copied);
        tally.add(b"b", "list", Outcome::Existed);
        assert!(tally.is_complete());
        for key in [b"doc:\x00".as_slice(), b"doc:2"] {
            tally.add(key, "module ReJSON-RL", Outcome::Refused("ERR Bad data format".into()));
        }
        let (sizes, different) = ((4, 2), vec!["a".to_owned()]);
        tally.check = Some(Check { sizes, compared: 1, different });
        let expected = "copied: 1 keys, 3 MiB\n\
            kept as the target had them: 1 (--replace overwrites)\n\
            not copied: 2 (module ReJSON-RL), such as 'doc:\\x00': ERR Bad data format\n\
            the source has 4 keys now, the target 2\n\
            compared: 1 of the copied keys, 1 differ, such as 'a'. They were written meanwhile, or \
            the target has evicted them\n";
        assert_eq!(tally.to_string(), expected);
        assert_eq!(tally.seen(), 4);
        assert!(!tally.is_complete());
    }

    #[test]
    fn a_thousand_reasons_are_not_listed() {
        let mut tally = Tally::default();
        for n in 0..1000 {
            tally.add(b"key", "string", Outcome::Refused(format!("reason {n}")));
        }
        assert_eq!(tally.seen(), 1000);
        assert_eq!(tally.to_string().lines().count(), MIGRATE_FAILURES_MAX + 2);
    }
}
