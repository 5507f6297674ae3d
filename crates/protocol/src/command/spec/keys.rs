//! Describes which arguments of a command are keys, and how it uses them.

use crate::command::parse::number;
use crate::command::{Args, migrate};

/// How a command uses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFlag {
    /// Reads it.
    Ro,
    /// Reads and writes it.
    Rw,
    /// Overwrites it.
    Ow,
    /// Removes it.
    Rm,
    /// Returns something about its value.
    Access,
    /// Changes its value.
    Update,
    /// Adds data without changing existing data.
    Insert,
    /// Deletes data from its value.
    Delete,
    /// Not a key, but routed like one.
    NotKey,
    /// There may be more keys than described.
    Incomplete,
    /// Other flags depend on the options.
    VariableFlags,
}

impl KeyFlag {
    /// Name of the flag in COMMAND.
    pub const fn name(self) -> &'static str {
        match self {
            KeyFlag::Ro => "RO",
            KeyFlag::Rw => "RW",
            KeyFlag::Ow => "OW",
            KeyFlag::Rm => "RM",
            KeyFlag::Access => "access",
            KeyFlag::Update => "update",
            KeyFlag::Insert => "insert",
            KeyFlag::Delete => "delete",
            KeyFlag::NotKey => "not_key",
            KeyFlag::Incomplete => "incomplete",
            KeyFlag::VariableFlags => "variable_flags",
        }
    }
}

/// Keys among the arguments: a range at a fixed position, behind a word, or behind their number.
#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    /// Position of the first key, or of their number; the command's name is at 0. With a word, the
    /// search for it begins there.
    pub first: u16,
    /// The word before the first key, such as STREAMS.
    pub word: Option<&'static str>,
    /// Whether the number of keys comes before them.
    pub is_counted: bool,
    /// Position of the last key relative to the first; negative values count from the last
    /// argument.
    pub last: i16,
    /// Distance between two keys.
    pub step: u16,
    /// How the keys are used, in the order of COMMAND.
    pub flags: &'static [KeyFlag],
    /// A remark.
    pub notes: Option<&'static str>,
}

impl KeySpec {
    /// As `last`: the first half of the arguments are keys, as in XREAD.
    pub const FIRST_HALF: i16 = i16::MIN;

    /// A single key at this position.
    pub(in crate::command) const fn at(first: u16, flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first, word: None, is_counted: false, last: 0, step: 1, flags, notes: None }
    }

    /// Keys behind their number, which is at this position.
    pub(in crate::command) const fn counted(first: u16, flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { is_counted: true, ..KeySpec::at(first, flags) }
    }

    /// A key behind a word, which is looked for from this position on.
    pub(in crate::command) const fn behind(
        word: &'static str,
        from: u16,
        flags: &'static [KeyFlag],
    ) -> KeySpec {
        KeySpec { word: Some(word), ..KeySpec::at(from, flags) }
    }

    pub(in crate::command) const fn to(mut self, last: i16, step: u16) -> KeySpec {
        self.last = last;
        self.step = step;
        self
    }

    pub(in crate::command) const fn notes(mut self, notes: &'static str) -> KeySpec {
        self.notes = Some(notes);
        self
    }

    /// Whether the positions depend on the arguments.
    pub(super) const fn is_movable(&self) -> bool {
        self.word.is_some() || self.is_counted
    }

    /// Positions of the keys in a command.
    pub fn positions(&self, args: Args<'_>) -> impl Iterator<Item = usize> + use<> {
        let len = args.len();
        // The fields only approximate the keys of MIGRATE, whose password may be the word KEYS.
        if len > 0 && args.get(0).eq_ignore_ascii_case(b"migrate") {
            let find = if self.word.is_some() { migrate::listed_keys } else { migrate::single_key };
            return find(args).step_by(1);
        }
        let mut first = usize::from(self.first);
        if let Some(word) = self.word {
            let is_word = |i: &usize| args.get(*i).eq_ignore_ascii_case(word.as_bytes());
            // An option that is repeated counts as it was given last.
            let found = match self.last {
                KeySpec::FIRST_HALF => options(args, 1).find(is_word),
                _ => options(args, first).filter(is_word).last(),
            };
            first = found.map_or(len, |at| at + 1);
        }
        let end = if self.is_counted {
            let count = number::integer(args.get(first)).and_then(|n| usize::try_from(n).ok());
            first += 1;
            first.saturating_add(count.unwrap_or(0).saturating_mul(usize::from(self.step)))
        } else if self.last == KeySpec::FIRST_HALF {
            first + len.saturating_sub(first) / 2
        } else {
            let distance = usize::from(self.last.unsigned_abs());
            match self.last {
                ..0 => (len + 1).saturating_sub(distance),
                0.. => first + distance + 1,
            }
        };
        (first..end.min(len)).step_by(usize::from(self.step))
    }
}

/// The positions of the options from `first` on. It skips their values, because a key, pattern or
/// consumer may have the name of an option.
fn options(args: Args<'_>, first: usize) -> impl Iterator<Item = usize> {
    const VALUES: [(&str, usize); 5] =
        [("by", 1), ("get", 1), ("group", 2), ("store", 1), ("storedist", 1)];
    let next = move |&at: &usize| {
        let is_at = |name: &str| args.get(at).eq_ignore_ascii_case(name.as_bytes());
        let values = VALUES.iter().find(|(name, _)| is_at(name)).map_or(0, |(_, count)| *count);
        Some(at + 1 + values).filter(|next| *next < args.len())
    };
    std::iter::successors(Some(first).filter(|first| *first < args.len()), next)
}
