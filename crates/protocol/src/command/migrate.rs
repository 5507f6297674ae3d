//! The arguments of MIGRATE: its options, and which arguments are keys or secret.

use super::Args;
use super::parse::number;
use super::reply::errors;
use std::ops::Range;

const KEY_AT: usize = 3;
const OPTIONS_AT: usize = 6;
const KEY_WITH_KEYS: &str =
    "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string";

/// A parsed MIGRATE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Migrate {
    /// The database on the target.
    pub database: i64,
    /// The longest silence of the target.
    pub timeout_ms: i64,
    /// Whether the keys stay on the source.
    pub copy: bool,
    /// Whether keys on the target are overwritten.
    pub replace: bool,
    /// Positions of the arguments for the target's AUTH; empty if there are none.
    pub credentials: Range<usize>,
    /// Positions of the keys.
    pub keys: Range<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Word {
    Copy,
    Replace,
    Auth,
    Keys,
    /// An unknown or incomplete option, with everything after it.
    Invalid,
}

/// The options of a command, each with the positions of its values.
fn options(args: Args<'_>) -> impl Iterator<Item = (Word, Range<usize>)> {
    let mut at = OPTIONS_AT;
    std::iter::from_fn(move || {
        let left = args.len().checked_sub(at + 1)?;
        let is = |name: &str| args.get(at).eq_ignore_ascii_case(name.as_bytes());
        let (word, values) = match left {
            _ if is("copy") => (Word::Copy, at + 1..at + 1),
            _ if is("replace") => (Word::Replace, at + 1..at + 1),
            1.. if is("auth") => (Word::Auth, at + 1..at + 2),
            2.. if is("auth2") => (Word::Auth, at + 1..at + 3),
            _ if is("keys") => (Word::Keys, at + 1..args.len()),
            _ => (Word::Invalid, at..args.len()),
        };
        at = values.end;
        Some((word, values))
    })
}

impl Migrate {
    /// Parses all arguments but host and port.
    ///
    /// # Errors
    /// Redis's error for invalid arguments.
    pub fn parse(args: Args<'_>) -> Result<Migrate, &'static str> {
        let mut parsed = Migrate { keys: KEY_AT..KEY_AT + 1, ..Migrate::default() };
        for (word, values) in options(args) {
            match word {
                Word::Copy => parsed.copy = true,
                Word::Replace => parsed.replace = true,
                Word::Auth => parsed.credentials = values,
                Word::Keys if args.get(KEY_AT).is_empty() => parsed.keys = values,
                Word::Keys => return Err(KEY_WITH_KEYS),
                Word::Invalid => return Err(errors::SYNTAX),
            }
        }
        parsed.database = number::integer(args.get(4)).ok_or(errors::NOT_AN_INTEGER)?;
        parsed.timeout_ms = number::integer(args.get(5)).ok_or(errors::NOT_AN_INTEGER)?;
        Ok(parsed)
    }
}

/// The position of the key argument, unless KEYS replaces it.
pub(super) fn single_key(args: Args<'_>) -> Range<usize> {
    let has_list = options(args).any(|(word, _)| word == Word::Keys);
    KEY_AT..KEY_AT + usize::from(!has_list && args.len() > KEY_AT)
}

/// The positions of the keys after KEYS.
pub(super) fn listed_keys(args: Args<'_>) -> Range<usize> {
    let list = options(args).find(|(word, _)| *word == Word::Keys && args.get(KEY_AT).is_empty());
    list.map_or(0..0, |(_, keys)| keys)
}

/// For each argument, whether SLOWLOG and MONITOR must hide it. Arguments that cannot be parsed may
/// be misplaced passwords.
pub fn secrets(args: Args<'_>) -> Vec<bool> {
    let mut hidden: Vec<bool> = (0..args.len()).map(|i| i > 0 && args.len() < OPTIONS_AT).collect();
    for (word, values) in options(args) {
        if matches!(word, Word::Auth | Word::Invalid) {
            hidden[values].fill(true);
        }
    }
    hidden
}
