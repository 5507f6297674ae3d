//! Finds what a user means by a name: a directive of Redis, a setting, or an environment variable.

use super::translate::{ALIASES, WRITTEN, in_table};
use super::{NAMES, unsupported};
use crate::config::KEYS;

/// Shorter names differ from each other too little for a typing error to be recognised.
const SIMILAR_BYTES_MIN: usize = 7;
/// Most adjacent bytes that a typing error changes.
const TYPO_BYTES_MAX: usize = 2;

fn directives() -> impl Iterator<Item = &'static str> {
    let written = WRITTEN.iter().chain(ALIASES).map(|(name, _)| *name);
    NAMES.iter().map(|(name, _)| *name).chain(written).chain(["include"]).chain(unsupported::all())
}

/// Whether Redis or Valkey has a directive of this name, in any case.
pub(in crate::config) fn is_directive(name: &str) -> bool {
    directives().any(|known| known.eq_ignore_ascii_case(name))
}

/// The setting that a directive changes.
pub(in crate::config) fn setting_of(directive: &str) -> Option<&'static str> {
    let written = WRITTEN.iter().find(|(name, _)| *name == directive).map(|(_, key)| *key);
    written.or_else(|| in_table(directive).map(|(key, _)| key))
}

/// The directive that `name` is probably a misspelling of.
pub(in crate::config) fn nearest_directive(name: &str) -> Option<&'static str> {
    closest(name, directives().map(|known| (known, known)))
}

/// The setting that `name` stands for, by its full name, Redis's name, or its name without section.
pub(in crate::config) fn nearest_setting(name: &str) -> Option<&'static str> {
    let full = KEYS.iter().map(|key| (key.name, key.name));
    let redis = directives().filter_map(|name| Some((name, setting_of(name)?)));
    let short = KEYS.iter().filter_map(|key| Some((key.short_name()?, key.name)));
    closest(name, full.chain(redis).chain(short))
}

/// The meaning of the first spelling that is closest to `name`, apart from case and punctuation.
fn closest(
    name: &str,
    spellings: impl Iterator<Item = (&'static str, &'static str)>,
) -> Option<&'static str> {
    let letters = |text: &str| -> Vec<u8> {
        text.to_ascii_lowercase().bytes().filter(u8::is_ascii_alphanumeric).collect()
    };
    let name = letters(name);
    let tolerated = if name.len() < SIMILAR_BYTES_MIN { 0 } else { TYPO_BYTES_MAX };
    let scored = spellings.map(|(known, meaning)| (difference(&name, &letters(known)), meaning));
    let close = scored.filter(|(difference, _)| *difference <= tolerated);
    close.min_by_key(|(difference, _)| *difference).map(|(_, meaning)| meaning)
}

/// The length of what remains of the longer text without the common start and end.
fn difference(a: &[u8], b: &[u8]) -> usize {
    let start = a.iter().zip(b).take_while(|(x, y)| x == y).count();
    let ends = a[start..].iter().rev().zip(b[start..].iter().rev());
    a.len().max(b.len()) - start - ends.take_while(|(x, y)| x == y).count()
}
